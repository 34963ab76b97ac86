//! The replicated configuration.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::id::Index;
use kelson_state::Reply;
use kelson_state::authz::AccessScope;
use kelson_state::command::{Command, RecordShipping, SetConfig};
use kelson_state::record::ConfigContent;

use crate::support::world::World;

pub(super) fn set(key: &str, replaces: Option<Index>) -> Command {
    let content = ConfigContent {
        fields: [("url".to_owned(), "https://logs.test".to_owned())]
            .into_iter()
            .collect(),
        secret_fields: vec!["headers".to_owned()],
        encrypted: "age".to_owned(),
        key_id: "01".to_owned(),
    };
    Command::SetConfig(SetConfig {
        key: key.to_owned(),
        replaces,
        content: Some(Arc::new(content)),
    })
}

pub(super) fn report(shipped: u64) -> Command {
    Command::RecordShipping(RecordShipping {
        sink: "logs".to_owned(),
        shipped: Index(shipped),
        health: Some((true, "refused".to_owned())),
    })
}

#[test]
fn only_a_cluster_admin_changes_the_configuration() {
    assert_eq!(
        set("git/a", None).required_role(&World::new().state),
        Some((Role::Admin, AccessScope::ClusterWide))
    );
}

#[test]
fn stale_misnamed_and_surplus_entries_are_rejected() {
    let mut world = World::new();
    for number in 0..16 {
        world.done(set(&format!("log-sink/{number}"), None));
    }
    for key in ["log-sink/0", "log-sink/16", "git/../a", "other/a"] {
        assert!(
            matches!(world.apply(set(key, None)), Reply::Refused(_)),
            "{key}"
        );
    }
    world.done(set(
        "log-sink/0",
        Some(world.state.config["log-sink/0"].version),
    ));
}

#[test]
fn a_sink_keeps_its_position_through_late_reports_and_updates() {
    let mut world = World::new();
    world.done(set("log-sink/logs", None));
    let created = world.state.index;
    world.done(report(created.0));
    world.done(report(0));
    world.done(set("log-sink/logs", Some(created)));
    assert_eq!(world.state.config["log-sink/logs"].shipped, created);
}
