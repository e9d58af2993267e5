//! The page's SQL on a real `PostgreSQL`, which the test starts itself.

use std::thread;

use leasewarden_harness::{Postgres, blocking::eventually};
use postgres::{Client, Config, NoTls, types::ToSql};

use crate::sql::{Database, Parameter, refuses_an_older_token, statement};

fn connect(server: &Postgres) -> Client {
    let mut config = Config::new();
    config.host_path(server.folder()).user("test").dbname("postgres");
    config.connect(NoTls).unwrap()
}

impl Database for Client {
    fn execute(&mut self, sql: &str, parameters: &[&dyn Parameter]) -> u64 {
        let parameters = parameters
            .iter()
            .map(|parameter| *parameter as &(dyn ToSql + Sync));
        Client::execute(self, sql, &parameters.collect::<Vec<_>>()).unwrap()
    }
}

#[test]
fn postgresql_refuses_an_older_token() {
    let server = Postgres::start();
    let (mut old, mut new) = (connect(&server), connect(&server));
    refuses_an_older_token(&mut old);

    // A late write may have to wait for the new leader's transaction. When that ends, the late write must be refused.
    let set_balance = statement("INSERT INTO balance");
    let mut transaction = new.transaction().unwrap();
    let parameters: [&(dyn ToSql + Sync); 3] = [&"savings", &300_i64, &10_i64];
    assert_eq!(transaction.execute(set_balance, &parameters).unwrap(), 1);
    let late =
        thread::spawn(move || Database::execute(&mut old, set_balance, &[&"savings", &250_i64, &9_i64]));
    let mut watcher = connect(&server);
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    eventually("the late write waits", || {
        watcher.query_one(waits, &[]).unwrap().get::<_, i64>(0) > 0
    });
    transaction.commit().unwrap();
    assert_eq!(late.join().unwrap(), 0);
}
