//! Samples of backups, moves, restores and rollbacks for the codec's tests.

use kelson_model::access::Role;
use kelson_model::backup_test::TestBackup;
use kelson_model::capability::Capability;
use kelson_model::id::{Index, VolumeId};
use kelson_model::quantity::Bytes;
use kelson_model::volume::VolumeLabel;
use kelson_state::authz::AccessScope;
use kelson_state::command::{AdvanceVolumes, Command, RecordVolumes};
use serde_json::{Value, json};

use super::{backups, config};
use crate::support::world::{World, label, service, volume_agent};

fn change(request: Value) -> Command {
    Command::ChangeVolumes(serde_json::from_value(request).unwrap())
}

pub(crate) fn commands() -> impl Iterator<Item = Command> {
    let volume = json!({"slot": 0, "name": "data", "store": "offsite", "backup": "ab"});
    let restore = json!({"object": service("db"), "from": "shop", "to": 2, "volumes": [volume], "emptied": [1], "onlyMissing": true});
    let report = AdvanceVolumes::Report(Index(7), (Bytes(1), Bytes(2)), "retrying".to_owned());
    backups::commands().into_iter().chain([
        change(json!({"restore": restore})),
        Command::AdvanceVolumes(report),
        Command::TestBackup(TestBackup {
            object: service("db"),
        }),
        crate::tasks::workload_record::undo("web", 2, 1),
        config::set("log-sink/logs", None),
        config::report(7),
        crate::tasks::scale::scale(kelson_model::id::WorkloadId(1), 3, 2),
    ])
}

pub(crate) fn put_rows(world: &mut World) {
    world.done(backups::commands()[0].clone());
    world.done(config::set("log-sink/logs", None));
    world.done(crate::sources::alerts::transition("failing", Some("Down")));
    let [agent, to] = ["source", "target"].map(|name| {
        let mut description = volume_agent(4, 1024);
        description.name = name.to_owned();
        description.attributes.extend([
            Capability::TEMPLATE_V4.advertised(),
            Capability::ENFORCED_SIZES.advertised(),
        ]);
        world.attach(description)
    });
    let found = vec![VolumeLabel {
        is_enforced: true,
        ..label(90, 9)
    }];
    world.done(Command::RecordVolumes(RecordVolumes {
        agent,
        incarnation: 1,
        found,
        missing: Vec::new(),
    }));
    world.done(change(json!({"move": {"volume": VolumeId(90), "to": to}})));
    crate::tasks::workload_record::put_rows(world);
}

#[test]
fn only_a_cluster_admin_restores_the_backups_of_another_namespace() {
    let needs = |from: &str| {
        let restore = json!({"object": service("db"), "from": from, "volumes": [], "emptied": [], "onlyMissing": false});
        change(json!({"restore": restore})).required_role(&World::new().state)
    };
    assert_eq!(needs("shop"), Some((Role::Admin, AccessScope::ClusterWide)));
    assert_eq!(
        needs("default"),
        Some((Role::Operator, AccessScope::In(service("db").namespace)))
    );
}
