//! The keys of a service that have no counterpart, by how much their loss matters.

use super::merge::pairs;
use crate::tree::Node;
use crate::workload::Application;

/// Values that Kelson implies.
const DEFAULTS: [(&str, &str); 14] = [
    ("cgroup", "private"),
    ("deploy.endpoint_mode", "vip"),
    ("ipc", "private"),
    ("ipc", "shareable"),
    ("isolation", "default"),
    ("logging.driver", "json-file"),
    ("logging.driver", "local"),
    ("oom_kill_disable", "false"),
    ("privileged", "false"),
    ("pull_policy", "missing"),
    ("runtime", "crun"),
    ("runtime", "runc"),
    ("use_api_socket", "false"),
    ("userns_mode", "host"),
];

/// Keys that change what the application does, and what happens without them.
const BEHAVIOR: [(&str, &str); 11] = [
    (
        "privileged device_cgroup_rules",
        "list what it needs in cap_add and devices",
    ),
    ("pid ipc uts cgroup", "the container has its own namespace"),
    (
        "dns dns_search dns_opt",
        "it uses cluster DNS; choose outside servers with the agent's --dns-upstream",
    ),
    ("mac_address", "its interface has a generated address"),
    (
        "external_links",
        "import those containers into this namespace, with these aliases",
    ),
    (
        "use_api_socket provider models",
        "nodes have no Docker daemon or plugins",
    ),
    ("credential_spec isolation", "containers run on Linux"),
    (
        "pids_limit deploy.resources.limits.pids storage_opt blkio_config cpuset cpu_rt_runtime cpu_rt_period",
        "only the node's limits apply",
    ),
    (
        "deploy.endpoint_mode",
        "its name resolves to a virtual IP; set network.headless",
    ),
    (
        "deploy.resources.reservations.generic_resources",
        "request them in resources",
    ),
    ("logging.driver", "its output goes to `kelson logs`"),
];

/// Keys that concern only Docker, and why they are not needed.
const TOOLING: [(&str, &str); 6] = [
    (
        "labels label_file annotations deploy.labels",
        "metadata for Docker",
    ),
    ("attach develop", "a setting of the Compose command"),
    (
        "pull_policy pull_refresh_after",
        "a tag is resolved when the manifest is applied",
    ),
    (
        "platform",
        "each node pulls the image for its own architecture",
    ),
    ("logging.options", "the agent rotates logs"),
    (
        "cpu_shares cpu_count cpu_percent mem_swappiness memswap_limit oom_score_adj oom_kill_disable cgroup_parent",
        "under contention, reservations decide",
    ),
];

pub(super) fn report(name: &str, service: &Node, app: &mut Application) {
    service.accept_defaults(&DEFAULTS);
    let present = |keys: &'static str| {
        let is_set =
            |it: &Node| it.peek().is_some_and(|it| !it.is_empty()) || it.children().count() > 0;
        keys.split(' ')
            .map(|it| (it, service.get(it)))
            .filter(move |it| is_set(&it.1) && !it.1.is_read())
    };
    for (keys, effect) in BEHAVIOR {
        for (key, node) in present(keys) {
            app.action(&node, &format!("{name} runs without `{key}`: {effect}"));
            node.accept();
        }
    }
    if service.get("runtime").is(&["nvidia"]) {
        app.action(
            &service.get("runtime"),
            &format!("{name} gets only the GPUs in its resources.gpus"),
        );
    }
    for (key, node) in present("runtime userns_mode") {
        app.hold(
            &app.namespace.clone(),
            name,
            &node,
            &format!("it runs without the isolation that `{key}` selects"),
        );
        node.accept();
    }
    for (_, node) in present("labels deploy.labels") {
        if pairs(&node).iter().any(|it| {
            ["traefik.", "caddy"]
                .iter()
                .any(|proxy| it.0.starts_with(proxy))
        }) {
            app.action(&node, &format!("no proxy reads the labels of {name}; add a Route with the same hosts and access rules"));
        }
    }
    for (keys, reason) in TOOLING {
        present(keys).for_each(|it| it.1.reject(reason));
    }
}
