//! The state hash: equal for equal states, and able to locate the rows that differ.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::framework::FrameworkFailureCause;
use kelson_model::id::Index;
use kelson_model::request::{Refusal, SetNamespace, Stage};
use kelson_model::task::{Exit, TaskState};
use kelson_state::codec::{StateHash, Table};
use kelson_state::command::{Command, FailFramework};
use kelson_state::{Records, Reply, State};

use super::samples;
use crate::support::world::{
    World, component, desired, framework, ns, revision, service, spec, status,
};

fn rows(state: &State, table: Table) -> Vec<(String, StateHash)> {
    let mut rows = Vec::new();
    state.for_each_row_hash(&mut |of, name, hash| {
        if of == table {
            rows.push((name, hash));
        }
    });
    rows
}

/// The tables and names of the rows that differ between two states.
fn differences(one: &State, other: &State) -> Vec<(Table, Vec<String>)> {
    let (these, those) = (one.hashed(), other.hashed());
    let tables = these.tables().zip(those.tables());
    let differ = tables.filter(|(one, other)| one != other);
    differ
        .map(|((table, _), _)| {
            let (these, those) = (rows(one, table), rows(other, table));
            let only = these.iter().filter(|row| !those.contains(row));
            (table, only.map(|(name, _)| name.clone()).collect())
        })
        .collect()
}

#[test]
fn a_difference_is_narrowed_to_its_rows() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 2));
    let first = world.launch(&service("web"), 0, agent);
    world.launch(&service("web"), 1, agent);
    let before = world.state.clone();
    assert_eq!(before.hash(), world.state.hash());
    world.report_state(first, TaskState::Starting);
    let after = &world.state;
    assert_ne!(before.hash(), after.hash());
    assert_eq!(
        differences(after, &before),
        [(Table::Tasks, vec![first.to_string()])]
    );
}

#[test]
fn entry_counters_are_not_hashed() {
    let mut world = World::new();
    let hash = world.state.hash();
    let set = SetNamespace {
        namespace: ns("shop"),
        weight: 0,
    };
    world.refused(Command::SetNamespace(set));
    assert_eq!(world.state.hash(), hash);
    assert!(world.state.index > Index(2));
}

#[test]
fn every_table_is_hashed_and_a_state_from_a_snapshot_has_the_same_hash() {
    let state = samples::state();
    assert_eq!(
        crate::support::world::through_snapshot(&state).hash(),
        state.hash()
    );
    for (table, hash) in state.hashed().tables() {
        // The journal is not hashed.
        let is_journal = matches!(table, Table::Tombstones | Table::SeatTombstones);
        assert_eq!(hash == Default::default(), is_journal, "{table:?}");
    }
}

#[test]
fn a_cluster_version_without_new_encodings_keeps_the_hashes_of_rows() {
    let mut world = World::new();
    let before = world.state.hashed();
    let version = world.state.cluster_version + 1;
    world.raise(version);
    let after = world.state.hashed_from(&before);
    let differ = after.tables().zip(before.tables());
    let differ: Vec<Table> = differ
        .filter(|(now, before)| now != before)
        .map(|((table, _), _)| table)
        .collect();
    // The change of version is an event.
    assert_eq!(differ, [Table::Head, Table::Events, Table::EventLogs]);
}

#[test]
fn a_state_has_the_same_hash_whatever_earlier_or_later_one_it_is_made_from() {
    let mut world = World::new();
    let stage = |part: u32, names: &[&str]| {
        Command::Stage(Stage {
            source: "other".to_owned(),
            revision: revision(9),
            part,
            objects: names
                .iter()
                .map(|name| desired(&service(name), spec("a", 1)))
                .collect(),
            prune: Vec::new(),
        })
    };
    world.done(stage(0, &["a", "b"]));
    let earlier = world.state.clone();
    // The same revision is staged once more, with other objects and more parts.
    world.done(stage(0, &["c"]));
    world.done(stage(1, &["d", "e"]));
    let later = &world.state;
    let made = |state: &State, of: &State| state.hashed_from(&of.hashed()).hash();
    assert_eq!(made(later, &earlier), later.hash());
    assert_eq!(made(&earlier, later), earlier.hash());
}

#[test]
fn the_messages_of_events_history_refusals_and_upgrades_are_not_hashed() {
    let sample = samples::state();
    let with_message = |wording: &str| {
        let mut records = Records::clone(&sample);
        let reword = |field: &mut String| wording.clone_into(field);
        for event in records.events.iter_mut() {
            reword(&mut Arc::make_mut(event).message);
        }
        for row in records.history.iter_mut() {
            reword(&mut Arc::make_mut(row).message);
        }
        for id in sample.seats.keys() {
            let seat = Arc::make_mut(records.seats.get_mut(id).unwrap());
            for row in Arc::make_mut(&mut seat.refusals).iter_mut() {
                reword(&mut row.reason);
            }
        }
        let name = sample.clients.keys().next().unwrap();
        let client = records.clients.get_mut(name).unwrap();
        let reason = wording.to_owned();
        client.earlier.insert(0, Reply::Void { reason });
        client.reply = Reply::Refused(Refusal {
            code: Code::NoSuchTask.into(),
            message: wording.to_owned(),
            hint: wording.to_owned(),
        });
        let upgrade = Arc::make_mut(records.upgrade.as_mut().unwrap());
        upgrade.halt = Some(wording.to_owned());
        reword(&mut upgrade.condition.message);
        State::from(records)
    };
    let differ = differences(&with_message("so"), &with_message("in other words"));
    assert!(differ.is_empty(), "{differ:?}");
}

#[test]
fn the_messages_of_a_task_exit_and_a_framework_failure_do_not_affect_the_hash() {
    let with_message = |wording: &str| {
        let mut world = World::new();
        let agent = world.agent(4, 1024);
        world.serve(&service("web"), spec("a", 1));
        let task = world.launch(&service("web"), 0, agent);
        let mut ended = status(task, 1, TaskState::Failed);
        ended.exit = Some(Exit {
            reason: wording.to_owned(),
            ..Exit::default()
        });
        world.report(ended);
        // No member treats the second as a change, whatever message it stored for the first.
        for reason in [wording, "so"] {
            let cause = FrameworkFailureCause::BadComponent;
            world.done(Command::FailFramework(FailFramework {
                is_built_in: true,
                ..FailFramework::new(framework(), component("2"), cause, reason)
            }));
        }
        world.state
    };
    let differ = differences(&with_message("so"), &with_message("in other words"));
    assert!(differ.is_empty(), "{differ:?}");
}
