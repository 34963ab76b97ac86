use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;
use kelson_model::task::TaskState;
use kelson_state::RowKey;
use kelson_state::command::{Command, RegisterAgent, SetAgentState};

use crate::support::world::{World, is_unchanged, node_description, service, session_end, spec};

#[test]
fn an_unreachable_agent_keeps_its_tasks_and_offers_nothing() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    let before = world.state.index;
    world.set_agent(agent, AgentState::Unreachable);
    assert_eq!(world.task(task).state, TaskState::Staging);
    assert_eq!(world.the_agent(agent).free().cpus.0, 0);
    let changed: Vec<_> = world.state.changed_since(before).unwrap();
    assert!(changed.contains(&RowKey::Task(task)));
    world.set_agent(agent, AgentState::Ready);
    assert_eq!(world.the_agent(agent).free().cpus.0, 3000);
}

#[test]
fn the_tasks_of_a_gone_agent_are_lost_and_hold_nothing() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 2));
    let ended = world.launch(&service("web"), 0, agent);
    world.report_state(ended, TaskState::Finished);
    let running = world.launch(&service("web"), 1, agent);
    world.set_agent(agent, AgentState::Gone);
    assert_eq!(world.task(ended).state, TaskState::Finished);
    assert_eq!(world.task(running).state, TaskState::Lost);
    assert!(!world.seen(running).is_stopped_manually());
    assert_eq!(world.the_agent(agent).used.cpus.0, 0);
}

#[test]
fn a_state_change_from_an_older_session_is_ignored() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let before = world.state.clone();
    world.done(Command::SetAgentState(SetAgentState {
        agent,
        incarnation: 0,
        session: None,
        state: AgentState::Gone,
        is_leaving: false,
    }));
    assert!(is_unchanged(&before, &world.state));
    let unknown = session_end(world.apply(Command::SetAgentState(SetAgentState {
        agent: AgentId(9),
        incarnation: 1,
        session: None,
        state: AgentState::Gone,
        is_leaving: false,
    })));
    assert_eq!(unknown, SessionEnd::UnknownAgent);
}

#[test]
fn a_new_session_wins_over_a_late_unreachable_report() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let older = world.the_agent(agent).session;
    world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(agent),
        token: "token-1".to_owned(),
        incarnation: 1,
        description: node_description(4, 1024),
        cluster: String::new(),
    }));
    let unreachable = |session| {
        Command::SetAgentState(SetAgentState {
            agent,
            incarnation: 1,
            session: Some(session),
            state: AgentState::Unreachable,
            is_leaving: false,
        })
    };
    world.done(unreachable(older));
    assert_eq!(world.the_agent(agent).state, AgentState::Ready);
    let newer = world.the_agent(agent).session;
    world.done(unreachable(newer));
    assert_eq!(world.the_agent(agent).state, AgentState::Unreachable);
}
