use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;
use kelson_model::task::TaskState;
use kelson_state::Reply;
use kelson_state::command::{AgentBatch, AgentCommand, Command, RecordStatuses, SetAgentState};

use crate::support::world::{World, service, session_end, spec, status};

fn unreachable(agent: AgentId) -> AgentCommand {
    AgentCommand::State(SetAgentState {
        agent,
        incarnation: 1,
        session: None,
        state: AgentState::Unreachable,
        is_leaving: false,
    })
}

#[test]
fn the_commands_of_a_batch_apply_independently_and_in_order() {
    let mut world = World::new();
    let (one, two) = (world.agent(8, 8192), world.agent(8, 8192));
    let web = service("web");
    world.serve(&web, spec("true", 1));
    let task = world.launch(&web, 0, two);
    let statuses = |agent, incarnation, sequence, state| {
        AgentCommand::Statuses(RecordStatuses {
            agent,
            incarnation,
            statuses: vec![status(task, sequence, state)],
        })
    };
    let commands = vec![
        unreachable(one),
        statuses(two, 1, 1, TaskState::Running),
        unreachable(AgentId(99)),
        statuses(two, 9, 2, TaskState::Failed),
        statuses(two, 1, 3, TaskState::Stopping),
    ];
    let Reply::Together(replies) = world.apply(Command::AgentBatch(AgentBatch { commands })) else {
        panic!("one reply for each");
    };
    let [first, second, unknown, older, last] = replies.try_into().unwrap();
    for done in [first, second, last] {
        assert!(matches!(done, Reply::Done { .. }), "{done:?}");
    }
    assert_eq!(session_end(unknown), SessionEnd::UnknownAgent);
    assert_eq!(session_end(older), SessionEnd::Superseded);
    assert_eq!(world.the_agent(one).state, AgentState::Unreachable);
    assert_eq!(world.seen(task).state(), TaskState::Stopping);
}
