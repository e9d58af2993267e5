//! The help of the program itself: an example, and the subcommands in groups. clap has headings only for options.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Run your program as the leader", &["run", "serve"]),
    ("See who leads", &["status", "dashboard", "history"]),
    ("Check in scripts", &["who", "wait", "verify"]),
    ("Change who leads", &["transfer", "pause", "resume", "release"]),
    ("Find and fix problems", &["doctor", "selftest", "checkpoint"]),
    ("Set up", &["operator", "crd", "completion", "version"]),
];

const STREAMS: &str = "A stream is work that only one replica may do at a time, such as processing a queue. You choose its name. Each \
                       stream has a lock, which is a Lease in your cluster, unless --store names another place. The replica that \
                       holds the lock is the leader. If it stops, another replica takes over.";

const EXAMPLE: &str = if cfg!(target_os = "linux") {
    "run orders --store local -- sleep 600

Start this in two terminals. Only one runs the command. If you stop it, the
other one takes over. Without --store, the lock is a Lease in your cluster."
} else {
    "status --all-namespaces

This shows who leads in your cluster. The command `run` needs Linux."
};

/// Gives `command` a help with an example and with the subcommands in groups. `program` is what the user types to start it.
pub(super) fn grouped(command: Command, program: &str) -> Command {
    let style = command.get_styles().get_header();
    let heading = |text: &str| format!("{style}{text}:{style:#}");
    let groups: Vec<_> = GROUPS
        .iter()
        .filter(|(_, names)| names.iter().any(|name| command.find_subcommand(name).is_some()))
        .map(|(title, names)| format!("{}\n{}", heading(title), list(&command, names)))
        .collect();
    let template = format!(
        "{{about}}

{example}
  {program} {EXAMPLE}

{{before-help}}{{usage-heading}} {{usage}}

{groups}
{options}
{{options}}

`{program} help COMMAND` explains a command.",
        example = heading("Example"),
        groups = groups.join("\n"),
        options = heading("Options"),
    );
    command.before_long_help(STREAMS).help_template(template)
}

/// A line for each subcommand that this operating system has, aligned and wrapped by clap.
fn list(command: &Command, names: &[&'static str]) -> String {
    let summary = |&name: &&'static str| {
        Some(Command::new(name).about(command.find_subcommand(name)?.get_about()?.clone()))
    };
    let mut group = Command::new("group")
        .subcommands(names.iter().filter_map(summary))
        .disable_help_subcommand(true)
        .help_template("{subcommands}");
    group.render_help().ansi().to_string()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::program::cli::entry::definition;

    #[test]
    fn each_subcommand_is_in_one_group() {
        let program = definition(false);
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut all: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all, "put each subcommand into one of GROUPS");
    }
}
