//! A real Prometheus that scrapes an operator, and evaluates the chart's rules without their delays.

use leasewarden_harness::{Process, command, eventually, http, require};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    operator::Operator,
    queries::{on, rules},
    support::{FULLNAME, NAMESPACE},
};

pub(crate) struct Prometheus {
    address: String,
    _process: Process,
    _folder: TempDir,
}

impl Prometheus {
    pub(crate) async fn start(operator: &Operator) -> Self {
        require("prometheus");
        let mut rules = rules(&on());
        rules["groups"][0]["interval"] = "500ms".into();
        for rule in rules["groups"][0]["rules"].as_array_mut().unwrap() {
            rule.as_object_mut().unwrap().remove("for");
        }
        let scrape = json!({
            "job_name": format!("{NAMESPACE}/{FULLNAME}"), "scrape_interval": "1s", "honor_labels": true,
            "static_configs": [{"targets": [operator.address().await]}],
        });
        let config = json!({"rule_files": ["rules.yml"], "scrape_configs": [scrape]});
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("rules.yml"), rules.to_string()).unwrap();
        std::fs::write(folder.path().join("config.yml"), config.to_string()).unwrap();
        let process = Process::start(command("prometheus").current_dir(&folder).args([
            "--config.file=config.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address=127.0.0.1:0",
            "--log.format=json",
        ]));
        process.logs("Server is ready").await;
        // An earlier line has the address with port 0.
        let listening = eventually("Prometheus logs its port", async || {
            process
                .events()
                .into_iter()
                .find(|event| event["msg"] == "Listening on")
        })
        .await;
        Self {
            address: listening["address"].as_str().unwrap().to_owned(),
            _process: process,
            _folder: folder,
        }
    }

    /// Waits until an alert fires for exactly these streams, which must be sorted.
    pub(crate) async fn fires_for(&self, name: &str, streams: &[&str]) {
        eventually((name, "fires for", streams), async || {
            let reply = http::get(&format!("http://{}/api/v1/alerts", self.address))
                .await
                .json();
            let is_firing =
                |alert: &&Value| alert["labels"]["alertname"] == name && alert["state"] == "firing";
            let alerts = reply["data"]["alerts"]
                .as_array()
                .unwrap()
                .iter()
                .filter(is_firing);
            let mut firing: Vec<_> = alerts
                .map(|alert| alert["labels"]["stream"].as_str().unwrap())
                .collect();
            firing.sort_unstable();
            if firing == streams { Ok(()) } else { Err(reply) }
        })
        .await;
    }
}
