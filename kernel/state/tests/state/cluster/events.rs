//! Events, and the row keys that identify them while they are retained.

use kelson_model::event::Event;
use kelson_model::id::{Index, TaskId};
use kelson_model::task::TaskState;
use kelson_state::command::{AgentBatch, AgentCommand, Command, RecordStatuses};
use kelson_state::{Records, Reply, RowKey, State};

use crate::support::world::{World, desired, launch, service, spec, status};

#[test]
fn a_row_key_identifies_its_event_after_earlier_ones_of_its_entry_are_evicted() {
    let mut world = World::new();
    let before = world.state.index;
    let objects =
        (0..Event::MAX_RETAINED + 200).map(|n| desired(&service(&format!("s{n}")), spec("a", 0)));
    world.commit(objects.collect(), Vec::new());
    let state = &world.state;
    assert!(!state.retains_events_since(before));
    assert!(state.retains_events_since(state.index));
    let rows: Vec<(u64, u32)> = state
        .changed_since(before)
        .unwrap()
        .into_iter()
        .filter_map(|key| match key {
            RowKey::Event(index, place) => Some((index, place)),
            _ => None,
        })
        .collect();
    let kept: Vec<(u64, u32)> = state
        .events
        .iter()
        .map(|event| (event.index.0, event.place))
        .collect();
    assert_eq!(rows, kept);
    for (index, place) in rows {
        let event = state.event(Index(index), place).unwrap();
        assert_eq!((event.index.0, event.place), (index, place));
    }
    assert!(state.event(state.index, 0).is_none(), "it is not kept");
}

#[test]
fn events_of_a_snapshot_that_does_not_number_them_are_numbered() {
    let mut world = World::new();
    world.commit(
        vec![
            desired(&service("a"), spec("a", 0)),
            desired(&service("b"), spec("a", 0)),
        ],
        Vec::new(),
    );
    let mut older = Records::clone(&world.state);
    for event in older.events.iter_mut() {
        std::sync::Arc::make_mut(event).place = 0;
    }
    let read = State::from(older);
    assert_eq!(read.events, world.state.events);
    assert!(!read.retains_events_since(Index(0)));
}

/// The events of the newest entry, by reason.
fn newest_events(state: &State) -> Vec<(&str, &str)> {
    let events = state.events.iter();
    let newest = events.filter(|event| event.index == state.index);
    newest
        .map(|event| (event.reason.as_str(), event.message.as_str()))
        .collect()
}

#[test]
fn many_simultaneous_task_starts_are_one_event_and_a_few_are_one_each() {
    let mut world = World::new();
    let agents = [world.agent(8, 8192), world.agent(8, 8192)];
    let web = world.serve(&service("web"), spec("a", 12));
    let api = world.serve(&service("api"), spec("a", 2));
    let many = (0..12).map(|slot| launch(web, 1, slot, agents[usize::from(slot % 2 == 1)]));
    let few = (0..2).map(|slot| launch(api, 1, slot, agents[0]));
    let refusals = world.operate("default", many.chain(few).collect());
    assert!(refusals.is_empty(), "{refusals:?}");
    let launched = "12 tasks of generation 1, web.0 among them, are assigned to 2 agents";
    assert_eq!(
        newest_events(&world.state),
        [
            ("TaskLaunched", launched),
            (
                "TaskLaunched",
                "api.0 (tsk_13) of generation 1 is assigned to agt_1"
            ),
            (
                "TaskLaunched",
                "api.1 (tsk_14) of generation 1 is assigned to agt_1"
            ),
        ]
    );

    // It is also one event if their agents report separately in one batch.
    let statuses = agents.map(|agent| {
        let tasks = (1..=12).map(TaskId);
        let own = tasks.filter(|task| world.seen(*task).agent() == agent);
        AgentCommand::Statuses(RecordStatuses {
            agent,
            incarnation: 1,
            statuses: own
                .map(|task| status(task, 1, TaskState::Running))
                .collect(),
        })
    });
    let commands = statuses.into();
    let reply = world.apply(Command::AgentBatch(AgentBatch { commands }));
    assert!(matches!(reply, Reply::Together(_)), "{reply:?}");
    let running = "12 tasks of generation 1, web.0 among them, run on 2 agents";
    assert_eq!(newest_events(&world.state), [("TaskRunning", running)]);
}
