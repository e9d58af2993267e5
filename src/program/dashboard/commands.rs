//! The commands that the page offers for copying. Names come from the store, so a shell must never take one for code or for an option.

use serde::Serialize;

use crate::{
    lease::Naming,
    lock::Phase,
    program::observe::ObservedStream,
    support::shell::{option, quote},
};

/// The parts that all commands share.
pub(crate) struct Commands {
    pub(crate) program: &'static str,
    /// The options that choose the store or the cluster, already quoted.
    pub(crate) options: Vec<String>,
    /// Where a first stream would appear. `None` outside Kubernetes.
    pub(crate) namespace: Option<String>,
    pub(crate) naming: Naming,
}

#[derive(Serialize)]
pub(super) struct Command {
    purpose: String,
    line: String,
}

impl Commands {
    /// A command that leads a first stream.
    pub(super) fn first_stream(&self) -> String {
        let options = self.options_for(self.namespace.as_deref(), &self.naming);
        format!("{} run orders{options} -- sleep 600", self.program)
    }

    /// The commands for `stream`. Empty if no command can address its Lease, because another tool has named that Lease.
    pub(super) fn of(&self, stream: &ObservedStream) -> Vec<Command> {
        // Infer the naming from the Lease, because without --name-prefix or --exact-name the page shows Leases of any naming.
        let naming = match stream.lease_name() {
            None => Some(self.naming.clone()),
            Some(lease) => Naming::of(lease, &stream.name),
        };
        let Some(naming) = naming else { return Vec::new() };
        let (program, name) = (self.program, quote(&stream.name));
        let options = self.options_for(stream.namespace(), &naming);
        let command = |purpose: &str, verb: &str, own: &str| Command {
            purpose: purpose.to_owned(),
            line: if stream.name.starts_with('-') {
                format!("{program} {verb}{own}{options} -- {name}")
            } else {
                format!("{program} {verb} {name}{own}{options}")
            },
        };
        let mut commands = vec![command("Show it in a terminal", "status", "")];
        if stream.lease_name().is_some() {
            commands.push(command("List its leaders", "history", ""));
        }
        if stream.is_foreign() {
            return commands;
        }
        if stream.pause().is_some() {
            commands.push(command("End the pause", "resume", ""));
            return commands;
        }
        match stream.standbys.as_deref() {
            _ if !can_move(stream) => {}
            Some([]) => {}
            Some([standby, ..]) => {
                let to = format!(" {}", option("to", standby));
                commands.push(command("Move it to a standby", "transfer", ""));
                commands.push(command("Move it to a certain standby", "transfer", &to));
            }
            None => commands.push(command(
                "Stop the leader, so that a standby takes over. If there is none, nobody may lead afterwards",
                "transfer",
                "",
            )),
        }
        commands.push(command("Let nobody lead it", "pause", " --reason=maintenance"));
        commands
    }

    fn options_for(&self, namespace: Option<&str>, naming: &Naming) -> String {
        let namespace = namespace.map(|name| option("namespace", name));
        let naming = match naming {
            Naming::Derived => None,
            Naming::Prefixed(prefix) => Some(option("name-prefix", prefix)),
            Naming::Exact => Some("--exact-name".to_owned()),
        };
        let all = self.options.iter().chain(&namespace).chain(&naming);
        all.flat_map(|option| [" ", option]).collect()
    }
}

/// Whether the leader stops on request, and a standby could go on with its work. That excludes a job, and another tool, which has no token.
fn can_move(stream: &ObservedStream) -> bool {
    let is_job = stream.work.as_ref().is_some_and(|work| work.hold_until.is_some());
    stream.phase == Phase::Working { renews: true } && stream.token().is_some() && !is_job
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_names_the_prefix_of_its_lease() {
        let commands = Commands {
            program: "kubectl leasewarden",
            options: vec![option("context", "my cluster")],
            namespace: Some("default".to_owned()),
            naming: Naming::Derived,
        };
        let status = |lease: &str| {
            let stream = ObservedStream::of_lease("orders", "shop", lease, None, jiff::Timestamp::UNIX_EPOCH);
            commands.of(&stream).first().map(|command| command.line.clone())
        };
        let plain = "kubectl leasewarden status orders --context='my cluster' --namespace=shop";
        assert_eq!(status("orders").unwrap(), plain);
        assert_eq!(status("eu.orders").unwrap(), format!("{plain} --name-prefix=eu"));
        assert_eq!(status("another-name"), None);
        let exact = ObservedStream::of_lease(
            "eu.orders",
            "shop",
            "eu.orders",
            None,
            jiff::Timestamp::UNIX_EPOCH,
        );
        assert!(
            commands.of(&exact)[0]
                .line
                .ends_with("--namespace=shop --exact-name")
        );
    }
}
