//! Kelson from outside: real processes, real git, the documented verbs and JSON, and nothing else.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod access;
mod alerts;
mod archives;
mod autoscale;
mod backups;
mod canary_analysis;
mod catalog;
mod certificates;
mod cluster;
mod cluster_config;
mod command_line;
mod compose_to_production;
mod containers;
mod crashes;
mod debugging;
mod declared_upgrade;
mod dev_ports;
mod documents;
mod drift;
mod endpoints;
mod first_steps;
mod fleet;
mod founded;
mod framework_upgrades;
mod frameworks;
mod git;
mod git_api;
mod images;
mod import;
mod import_project;
mod ingress;
mod jobs;
mod kubernetes_vm;
mod languages;
mod log_shipping;
mod machine;
mod members;
mod namespaces;
mod network_proxy;
mod operate;
mod operator_cli;
mod package_api;
mod packages;
mod pipelines;
mod placement;
mod policy_change;
mod policy_matrix;
mod policy_restore;
mod priorities;
mod recovery;
mod releases;
mod renewal;
mod reorganizations;
mod restarts;
mod rollbacks;
mod safeguards;
mod scraper;
mod secrets;
mod servers;
mod setup;
mod simulate;
mod sources;
mod spark;
mod stability;
mod stateful;
mod storm;
mod streaming;
mod task_network_hosts;
mod task_sandbox;
mod treaty;
mod two_tier;
mod unattended;
mod unavailable;
mod upgrade;
mod virtual_ips;
mod volume_setup;
mod volume_transfers;
mod volumes;
mod wait;
mod web_ui;
