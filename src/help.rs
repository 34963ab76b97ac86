//! The layout of `--help`: commands in groups, each with examples.

#[cfg(test)]
mod reference;

use clap::{Command, CommandFactory as _};

use crate::arguments::Arguments;

/// Headings and examples. A command is listed where its examples are.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Getting started",
        &[
            "init hello",
            "dev",
            "dev hello --listen 127.0.0.1:0",
            "ui",
            "ui --no-browser --port 8460",
        ],
    ),
    (
        "Manifests",
        &[
            "validate",
            "validate --ref main",
            "import compose.yaml --out kelson/shop",
            "render --env prod",
            "plan",
            "plan --ref my-branch -o markdown",
            "scale web 5",
            "scale web 10 --env prod",
            "image set registry.example/shop:1.5.0 --overlay staging --push",
            "explain Service.spec.update",
            "explain cronjob.schedule",
            "schema Service",
            "comment plan.md --forge gitea --api $API --repository shop/deploy --request 12",
        ],
    ),
    (
        "Packages",
        &[
            "package list",
            "package search database",
            "package show valkey",
            "package install valkey --wait",
            "package install valkey --name sessions --set memory=2Gi -n shop --dry-run",
            "package install queue --catalog https://git.example.com/catalog.git#v2 --signer ada.pub",
            "package upgrade sessions --set replicas=3 --wait",
            "package uninstall sessions",
            "package new queue",
            "package lint ./queue",
            "package test ./queue --test smoke",
        ],
    ),
    (
        "Inspection",
        &[
            "status -A",
            "status -l team=shop --watch",
            "get services -A",
            "get web -o json",
            "describe web",
            "describe web.0",
            "describe agent node-1",
            "tasks web --live",
            "tasks --agent node-1",
            "why web",
            "events --since 10m",
            "events web --watch",
            "endpoints web",
            "wait web --for healthy --timeout 5m",
        ],
    ),
    (
        "Debugging",
        &[
            "timeline web --since 12h",
            "logs Route/site --errors",
            "logs web --follow",
            "logs web.0 --previous --lines 50",
            "top -A --sort memory",
            "exec web -it -- sh",
            "port-forward web 8080:http",
        ],
    ),
    (
        "Workloads",
        &[
            "rollout status web",
            "rollout promote web",
            "rollout pause web",
            "rollout resume web",
            "restart web",
            "stop web.0",
            "set web spec.instances=5",
            "run web flush KEYS=all",
            "jobs run backup",
            "jobs history backup",
            "jobs cancel backup",
            "volumes -A",
            "volumes delete vol_3",
            "backup create db --wait",
            "backup list db",
            "backup status -A",
            "rebalance --plan",
        ],
    ),
    (
        "GitOps",
        &[
            "source",
            "source add shop https://git.example.com/shop.git --branch main",
            "history web",
            "trace web.0",
            "drift -A --exit-code",
            "drift show web",
            "drift accept web",
            "drift revert web",
            "confirm HEAD",
            "apply release.plan",
            "promote prod",
            "rollback --source prod --reason incident",
            "pin 4f2a9c1 --source prod --reason freeze",
            "unpin --source prod",
            "suspend web --reason incident",
            "resume web",
        ],
    ),
    (
        "Cluster",
        &[
            "agents -l zone=a",
            "agents drain node-1 --deadline 30m --wait",
            "agents resume node-1",
            "cordon node-1 --reason maintenance",
            "uncordon node-1",
            "members",
            "members transfer mbr_2",
            "namespaces -o wide",
            "virtual-ips -A",
            "frameworks",
            "frameworks logs service",
            "frameworks new queue --lang rust",
            "snapshot save backup.kelson --passphrase-file passphrase",
            "snapshot inspect backup.kelson",
            "cluster key upgrade.key",
            "cluster upload ./kelson",
        ],
    ),
    (
        "Nodes",
        &[
            "setup",
            "setup --agent",
            "setup 10.0.0.1 --token $TOKEN",
            "setup 10.0.0.1 --token $TOKEN -- --attribute rack=r7",
            "kernel init --data-dir /var/lib/kelson/kernel --listen 10.0.0.1:7460",
            "kernel --data-dir /var/lib/kelson/kernel",
            "agent join 10.0.0.1:7460 --token $TOKEN --data-dir /var/lib/kelson/agent",
            "agent --data-dir /var/lib/kelson/agent",
            "doctor --data-dir /var/lib/kelson/kernel",
            "simulate . --agents 5000 --zones 3",
        ],
    ),
    (
        "Security",
        &[
            "login 10.0.0.1:7460 --token $TOKEN --context prod",
            "context use prod",
            "context set prod -n shop",
            "token create --role reader --name alice --ttl 720h",
            "token revoke tok_7",
            "access grant alice operator -n shop",
            "access whoami",
            "secret show db-password",
            "secret edit db-password",
            "secret rotate --new-key",
            "workload-ca show",
            "workload-ca rotate --wait",
            "config list",
            "config set receiver chat endpoint=@slack-url sources=Source/shop",
            "config set git acme url=https://forge.example.org/acme/ token=@-",
            "config set registry docker.io mirrors=https://mirror.example",
            "config set log-sink logs url=syslog+tls://logs.example",
            "audit --refused",
        ],
    ),
    ("Other", &["completions bash", "version -o json"]),
];

/// The definition of the command line, with its help layout.
pub(crate) fn command() -> Command {
    let command = Arguments::command();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}Global options:\n{{options}}{{after-help}}",
        listing(&command)
    );
    command
        .help_template(template)
        .mut_subcommands(|it| with_examples(it, ""))
}

fn names(examples: &[&'static str]) -> Vec<&'static str> {
    let mut names = Vec::from_iter(examples.iter().filter_map(|it| it.split(' ').next()));
    names.dedup();
    names
}

fn listing(root: &Command) -> String {
    let mut text = String::new();
    for (heading, examples) in GROUPS {
        text.push_str(&format!("{heading}:\n"));
        for command in names(examples)
            .iter()
            .filter_map(|it| root.find_subcommand(it))
        {
            let about = command
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            text.push_str(&format!("  {:14}{about}", command.get_name()));
            text.extend(
                command
                    .get_visible_aliases()
                    .map(|it| format!(" [alias: {it}]")),
            );
            text.push('\n');
        }
        text.push('\n');
    }
    text
}

fn with_examples(mut command: Command, parent: &str) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let examples = GROUPS.iter().flat_map(|group| group.1);
    let own = examples.filter(|it| it.starts_with(&path) || **it == path.trim_end());
    let lines = String::from_iter(own.map(|it| format!("\n  kelson {it}")));
    if !lines.is_empty() {
        let notes = command
            .get_after_help()
            .map(|it| format!("{it}\n\n"))
            .unwrap_or_default();
        command = command.after_help(format!("{notes}Examples:{lines}"));
    }
    command.mut_subcommands(|it| with_examples(it, &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_once() {
        let root = command();
        let visible = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut visible = Vec::from_iter(visible.map(Command::get_name));
        let mut listed = Vec::from_iter(GROUPS.iter().flat_map(|group| names(group.1)));
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn every_example_parses() {
        let errors = GROUPS
            .iter()
            .flat_map(|group| group.1)
            .filter_map(|example| {
                let parsed = command().try_get_matches_from(format!("kelson {example}").split(' '));
                Some(format!("{example}: {}", parsed.err()?))
            });
        assert_eq!(String::from_iter(errors), "");
    }
}
