//! Ephemeral agents: their drain at shutdown, and their removal.

use kelson_model::agent::{AgentDescription, AgentState, DEPARTING, EPHEMERAL};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::request::{DrainAgent, SetLossLimit};
use kelson_model::task::TaskState;
use kelson_state::Reply;
use kelson_state::command::{Command, ProcessAgentDeadlines, RegisterAgent};
use serde_json::{Value, json};

use crate::support::world::{
    World, desired, ns, service, spec, through_snapshot, volume_agent, with_volume,
};

const MINUTE: u64 = 60_000;

fn ephemeral() -> AgentDescription {
    let mut description = volume_agent(4, 1024);
    let attribute = (EPHEMERAL.to_owned(), "true".to_owned());
    description.attributes.extend([attribute]);
    description
}

fn attach_again(world: &mut World, id: AgentId, is_departing: bool) {
    let (agent, mut description) = (world.the_agent(id), ephemeral());
    let attribute = is_departing.then(|| (DEPARTING.to_owned(), "1m".to_owned()));
    description.attributes.extend(attribute);
    let reply = world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(id),
        token: agent.token.to_string(),
        incarnation: agent.incarnation + u64::from(!is_departing),
        description,
        cluster: String::new(),
    }));
    assert!(matches!(reply, Reply::Attached { .. }), "{reply:?}");
}

/// Four ephemeral agents, and a task on the first.
fn cluster(mut world: World, unreachable: Value) -> (World, [AgentId; 4], TaskId) {
    let agents = [(); 4].map(|()| world.attach(ephemeral()));
    let mut spec = spec("a", 1);
    spec["unreachable"] = unreachable;
    world.serve(&service("web"), spec);
    let task = world.launch(&service("web"), 0, agents[0]);
    world.report_state(task, TaskState::Running);
    (world, agents, task)
}

fn never() -> Value {
    json!({"replaceAfter": "never", "tasks": "keep"})
}

/// An agent's state after some more time, with the deadlines of all processed.
fn state_after(world: &mut World, agent: AgentId, millis: u64) -> AgentState {
    world.wait(millis);
    let agents = world.state.agents.keys().copied().collect();
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
    world.the_agent(agent).state
}

#[test]
fn a_shutdown_drains_until_the_next_start_and_leaves_an_operators_drain() {
    let (mut world, [first, second, ..], _) = cluster(World::new(), never());
    world.done(Command::DrainAgent(DrainAgent {
        agent: second,
        reason: "new disk".to_owned(),
        deadline: None,
    }));
    for agent in [first, second] {
        attach_again(&mut world, agent, true);
        assert!(!world.the_agent(agent).is_schedulable());
        attach_again(&mut world, agent, false);
    }
    assert!(world.the_agent(first).is_schedulable());
    assert!(!world.the_agent(second).is_schedulable());
}

#[test]
fn agents_that_shut_down_together_leave_without_a_mass_failure() {
    let (mut world, [busy, idle, other, _], task) = cluster(World::new(), never());
    for agent in [busy, idle, other] {
        attach_again(&mut world, agent, true);
        world.set_agent(agent, AgentState::Unreachable);
        assert_eq!(world.state.losses().away, 0);
    }
    assert_eq!(world.the_agent(idle).state, AgentState::Gone);
    // Its task may run until the end of the drain and of its grace period.
    assert_eq!(
        state_after(&mut world, busy, MINUTE),
        AgentState::Unreachable
    );
    assert_eq!(state_after(&mut world, busy, MINUTE / 2), AgentState::Gone);
    assert_eq!(world.seen(task).state(), TaskState::Lost);
}

#[test]
fn an_agent_that_vanishes_is_removed_after_the_timeouts_of_its_tasks() {
    let slow = json!({"replaceAfter": "10m", "tasks": "keep"});
    for (unreachable, minutes) in [(never(), 2), (slow, 10)] {
        let (mut world, [agent, ..], task) = cluster(World::new(), unreachable);
        world.set_agent(agent, AgentState::Unreachable);
        let before = state_after(&mut world, agent, minutes * MINUTE - 1000);
        assert_eq!(before, AgentState::Unreachable);
        assert_eq!(state_after(&mut world, agent, 1000), AgentState::Gone);
        assert_eq!(world.seen(task).state(), TaskState::Lost);
    }
}

#[test]
fn a_mass_failure_delays_the_removal_and_an_explicit_limit_prevents_it() {
    for (percent, expected) in [
        (None, AgentState::Gone),
        (Some(25), AgentState::Unreachable),
    ] {
        let (mut world, [first, second, ..], _) = cluster(World::new(), never());
        if let Some(percent) = percent {
            world.done(Command::SetLossLimit(SetLossLimit { percent }));
        }
        world.set_agent(first, AgentState::Unreachable);
        world.set_agent(second, AgentState::Unreachable);
        assert_eq!(
            state_after(&mut world, first, 14 * MINUTE),
            AgentState::Unreachable
        );
        assert_eq!(state_after(&mut world, first, MINUTE), expected);
        assert_eq!(state_after(&mut world, second, MINUTE), expected);
    }
}

#[test]
fn an_agent_with_tasks_stays_while_no_other_is_reachable() {
    let (mut world, agents, _) = cluster(World::new(), never());
    for agent in agents {
        world.set_agent(agent, AgentState::Unreachable);
    }
    assert_eq!(
        state_after(&mut world, agents[0], 60 * MINUTE),
        AgentState::Unreachable
    );
    assert_eq!(world.the_agent(agents[1]).state, AgentState::Gone);
    world.attach(ephemeral());
    assert_eq!(state_after(&mut world, agents[0], MINUTE), AgentState::Gone);
}

#[test]
fn an_older_cluster_treats_it_like_any_agent() {
    let (mut world, [agent, ..], _) = cluster(World::at(4), never());
    attach_again(&mut world, agent, true);
    assert!(world.the_agent(agent).is_schedulable());
    world.set_agent(agent, AgentState::Unreachable);
    assert_eq!(
        state_after(&mut world, agent, 60 * MINUTE),
        AgentState::Unreachable
    );
}

/// The agents that remain after some more time, with the deadlines of all processed.
fn agents_after(world: &mut World, millis: u64) -> Vec<AgentId> {
    world.wait(millis);
    let agents = world.state.agents.keys().copied().collect();
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
    let stored = through_snapshot(&world.state);
    stored.agents.keys().copied().collect()
}

#[test]
fn a_gone_agent_is_deleted_unless_it_is_permanent_has_volumes_or_is_the_model_of_a_pool() {
    let mut world = World::new();
    let permanent = world.attach(volume_agent(4, 1024));
    let with_data = world.attach(volume_agent(4, 1024));
    world.serve(&service("db"), with_volume(spec("db", 1), 1));
    world.launch(&service("db"), 0, with_data);
    attach_again(&mut world, with_data, false);
    let [idle, newest] = [(); 2].map(|()| world.attach(ephemeral()));
    let pool = ObjectKey::new("AgentPool", ns("default"), "workers");
    world.commit(vec![desired(&pool, json!({"atLeast": 1}))], Vec::new());
    let all = [permanent, with_data, idle, newest];
    for agent in all {
        world.set_agent(agent, AgentState::Gone);
    }
    assert_eq!(agents_after(&mut world, 59 * MINUTE), all);
    assert_eq!(
        agents_after(&mut world, MINUTE),
        [permanent, with_data, newest]
    );
    let next = world.attach(ephemeral());
    assert_eq!(agents_after(&mut world, 0), [permanent, with_data, next]);
}

#[test]
fn a_deleted_agent_returns_with_its_id() {
    let mut world = World::new();
    let id = world.attach(ephemeral());
    let agent = world.the_agent(id);
    world.set_agent(id, AgentState::Gone);
    assert!(agents_after(&mut world, 60 * MINUTE).is_empty());
    let reply = world.apply(Command::RegisterAgent(RegisterAgent {
        agent: Some(id),
        token: agent.token.to_string(),
        incarnation: agent.incarnation + 1,
        description: ephemeral(),
        cluster: world.state.cluster.clone(),
    }));
    assert!(matches!(reply, Reply::Attached { .. }), "{reply:?}");
    assert!(world.the_agent(id).is_schedulable());
}

#[test]
fn an_older_cluster_deletes_no_agent() {
    let mut world = World::at(4);
    let id = world.attach(ephemeral());
    world.set_agent(id, AgentState::Gone);
    assert_eq!(agents_after(&mut world, 120 * MINUTE), [id]);
}
