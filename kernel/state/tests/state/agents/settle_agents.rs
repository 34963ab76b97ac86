//! When tasks on unreachable agents count as lost, and when none does.

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::request::{DeclareGone, SetLossLimit};
use kelson_model::task::{ExitCause, TaskState};
use kelson_state::assignment::full_assignment;
use kelson_state::command::{Command, ProcessAgentDeadlines, RegisterAgent};
use kelson_state::{Entry, LEASE, State, apply};
use serde_json::{Value, json};

use crate::support::world::{World, node_description, service, spec};

fn waiting(replace_after: &str) -> Value {
    let mut spec = spec("a", 1);
    spec["unreachable"] = json!({"replaceAfter": replace_after});
    spec
}

impl World {
    fn settle(&mut self, agent: AgentId) {
        self.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
            agents: vec![agent],
        }));
    }

    fn has_event(&self, reason: &str) -> bool {
        self.state.events.iter().any(|event| event.reason == reason)
    }

    fn is_lost(&self, task: TaskId) -> bool {
        self.task(task).state == TaskState::Lost
    }

    fn reconnect(&mut self, agent: AgentId) {
        let known = self.the_agent(agent);
        self.apply(Command::RegisterAgent(RegisterAgent {
            agent: Some(agent),
            token: known.token.to_string(),
            incarnation: known.incarnation,
            description: node_description(4, 1024),
            cluster: String::new(),
        }));
    }
}

#[test]
fn a_task_is_lost_at_its_workloads_timeout_and_never_before() {
    let mut world = World::new();
    let (agent, _other) = (world.agent(4, 1024), world.agent(4, 1024));
    world.serve(&service("soon"), waiting("20s"));
    world.serve(&service("later"), waiting("5m"));
    world.serve(&service("never"), waiting("never"));
    let tasks = ["soon", "later", "never"].map(|name| world.launch(&service(name), 0, agent));
    world.report_state(tasks[0], TaskState::Running);
    world.settle(agent);
    world.set_agent(agent, AgentState::Unreachable);
    let lost = |world: &World| tasks.map(|task| world.is_lost(task));
    for (wait, expected) in [
        (19_999, [false; 3]),
        (1, [true, false, false]),
        (279_999, [true, false, false]),
        (1, [true, true, false]),
        (u64::from(u32::MAX), [true, true, false]),
    ] {
        world.wait(wait);
        let due = world.state.next_deadline(&world.the_agent(agent));
        world.settle(agent);
        assert_eq!(lost(&world), expected);
        let is_due = due.is_some_and(|due| due <= world.now);
        assert_eq!(is_due, wait == 1, "the leader looks when it is due");
    }
    let exit = world.task(tasks[0]).exit.unwrap();
    assert_eq!(exit.cause, Some(ExitCause::AgentGone));
    assert_eq!(exit.reason, "its agent was unreachable for 20s");
    // The agent returns: its lost tasks stay lost, and the others keep running.
    world.reconnect(agent);
    let left: Vec<TaskId> = full_assignment(&world.state, agent)
        .iter()
        .map(|one| one.task)
        .collect();
    assert_eq!(left, [tasks[2]]);
    assert!(world.has_event("AgentBack"));
    assert!(world.is_lost(tasks[0]), "what is lost stays lost");
}

#[test]
fn the_timeout_comes_from_the_latest_commit_without_a_new_task() {
    let mut world = World::new();
    let (agent, _other) = (world.agent(4, 1024), world.agent(4, 1024));
    world.serve(&service("web"), waiting("never"));
    let task = world.launch(&service("web"), 0, agent);
    world.set_agent(agent, AgentState::Unreachable);
    world.wait(600_000);
    world.settle(agent);
    assert!(!world.is_lost(task));
    world.serve(&service("web"), waiting("5m"));
    world.settle(agent);
    assert!(world.is_lost(task));
}

#[test]
fn a_fenced_task_is_lost_only_after_it_has_stopped_however_short_its_timeout() {
    let mut world = World::new();
    let (agent, _other) = (world.agent(4, 1024), world.agent(4, 1024));
    let spec = |grace: &str, tasks: &str| {
        let mut spec = waiting("10s");
        spec["stop"] = json!({"grace": grace});
        spec["unreachable"]["tasks"] = json!(tasks);
        spec
    };
    world.serve(&service("kept"), spec("2m", "keep"));
    world.serve(&service("fenced"), spec("2m", "fence"));
    let tasks = ["kept", "fenced"].map(|name| world.launch(&service(name), 0, agent));
    world.set_agent(agent, AgentState::Unreachable);
    // An agent that announces its own shutdown may still have a lease.
    world.wait(LEASE.0 + 120_000);
    world.settle(agent);
    assert_eq!(tasks.map(|task| world.is_lost(task)), [true, false]);
    world.wait(60_000);
    world.settle(agent);
    let reason = world.task(tasks[1]).exit.unwrap().reason;
    assert!(reason.ends_with("it was fenced there"), "{reason}");
}

#[test]
fn an_agent_is_not_declared_gone_before_its_fenced_tasks_have_stopped() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let mut spec = waiting("never");
    spec["stop"] = json!({"grace": "2m"});
    spec["unreachable"]["tasks"] = json!("fence");
    world.serve(&service("fenced"), spec);
    let task = world.launch(&service("fenced"), 0, agent);
    world.set_agent(agent, AgentState::Unreachable);
    let gone = Command::DeclareGone(DeclareGone { agent });
    world.wait(LEASE.0 + 120_000);
    let refused = world.refused(gone.clone());
    let deadline_message = format!("{task} is fenced, and may run on {agent} for ");
    assert!(refused.message.starts_with(&deadline_message), "{refused}");
    assert!(!world.is_lost(task));
    world.wait(20_000);
    world.done(gone);
    assert!(world.is_lost(task));
}

#[test]
fn no_task_is_lost_while_no_agent_is_reachable() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), waiting("20s"));
    let task = world.launch(&service("web"), 0, agent);
    world.set_agent(agent, AgentState::Unreachable);
    world.wait(1_000_000);
    world.settle(agent);
    assert!(!world.is_lost(task));
    assert!(
        !world.has_event("LossesHeld"),
        "one node is no mass failure"
    );
    world.agent(4, 1024);
    world.settle(agent);
    assert!(world.is_lost(task));
}

#[test]
fn nodes_that_fail_one_by_one_are_not_a_mass_failure() {
    let mut world = World::new();
    let agents: Vec<AgentId> = (0..6).map(|_| world.agent(4, 1024)).collect();
    for agent in &agents[..5] {
        world.set_agent(*agent, AgentState::Unreachable);
        world.wait(60_000);
        world.settle(*agent);
    }
    assert!(!world.has_event("LossesHeld"));
    assert_eq!(world.state.losses().away, 0);
}

/// A cluster of this many agents with one task each. The invariants are not checked.
fn fleet(count: u64) -> World {
    let mut world = World::new();
    world.serve(&service("web"), waiting("1m"));
    for number in 0..count {
        act(
            &mut world,
            Command::RegisterAgent(RegisterAgent {
                agent: None,
                token: format!("t{number}"),
                incarnation: 1,
                description: node_description(4, 1024),
                cluster: String::new(),
            }),
        );
    }
    world
}

fn act(world: &mut World, command: Command) {
    let entry: Entry = world.entry(kelson_model::principal::Principal::kernel(), command);
    let state: &mut State = &mut world.state;
    let index = Index(state.index.0 + 1);
    apply(state, index, &entry);
}

fn mark(world: &mut World, agent: u64, state: AgentState) {
    act(
        world,
        Command::SetAgentState(kelson_state::command::SetAgentState {
            agent: AgentId(agent),
            incarnation: 1,
            session: None,
            state,
            is_leaving: false,
        }),
    );
}

#[test]
fn in_a_mass_failure_no_task_is_lost_until_enough_agents_return() {
    for (count, most) in [(3, 1), (10, 2), (10_000, 2500)] {
        let mut world = fleet(count);
        let task = world.launch(&service("web"), 0, AgentId(1));
        for agent in 1..=most {
            mark(&mut world, agent, AgentState::Unreachable);
        }
        assert!(!world.state.losses().exceed_limit(), "{most} of {count}");
        mark(&mut world, most + 1, AgentState::Unreachable);
        assert!(world.state.losses().exceed_limit());
        assert!(world.has_event("LossesHeld"));
        world.wait(10_000_000);
        world.settle(AgentId(1));
        assert!(!world.is_lost(task), "{} of {count}", most + 1);
        mark(&mut world, most + 1, AgentState::Ready);
        assert!(world.has_event("LossesReleased"));
        world.settle(AgentId(1));
        assert!(
            !world.is_lost(task),
            "the others have a moment to come back"
        );
        world.wait(10_000);
        world.settle(AgentId(1));
        assert!(world.is_lost(task), "{most} of {count}");
    }
}

#[test]
fn the_loss_limit_is_configurable() {
    let mut world = fleet(10);
    for agent in 1..=5 {
        mark(&mut world, agent, AgentState::Unreachable);
    }
    assert!(world.state.losses().exceed_limit());
    world.done(Command::SetLossLimit(SetLossLimit { percent: 50 }));
    assert!(!world.state.losses().exceed_limit());
    world.refused(Command::SetLossLimit(SetLossLimit { percent: 101 }));
}

#[test]
fn healing_loses_only_the_named_tasks_that_are_overdue_on_unreachable_agents() {
    let mut world = fleet(6);
    let tasks =
        [0, 1, 2].map(|slot| world.launch(&service("web"), slot, AgentId(1 + u64::from(slot))));
    let heal = |world: &mut World, named: &[TaskId]| {
        world.done(Command::HealTasks(kelson_state::command::HealTasks {
            tasks: named.to_vec(),
        }));
        tasks.map(|task| world.is_lost(task))
    };
    for agent in [1, 2] {
        mark(&mut world, agent, AgentState::Unreachable);
    }
    assert_eq!(heal(&mut world, &tasks), [false; 3]);
    world.wait(60_000);
    assert_eq!(heal(&mut world, &tasks[1..]), [false, true, false]);
    world.settle(AgentId(1));
    world.done(Command::SetLossLimit(SetLossLimit { percent: 25 }));
    assert_eq!(heal(&mut world, &tasks), [false, true, false]);
}

#[test]
fn simulated_agents_beside_real_ones_take_no_tasks_and_cause_no_mass_failure() {
    use kelson_model::agent::{SIMULATED, TAKES_TASKS};
    let mut world = World::new();
    let simulate = |world: &mut World, mode: &str| {
        let mut description = node_description(4, 1024);
        description
            .attributes
            .insert(SIMULATED.to_owned(), mode.to_owned());
        world.attach(description)
    };
    let early = simulate(&mut world, "true");
    assert!(world.the_agent(early).is_schedulable());
    let real = world.agent(4, 1024);
    world.set_agent(real, AgentState::Unreachable);
    let all = [
        early,
        simulate(&mut world, "true"),
        simulate(&mut world, TAKES_TASKS),
    ];
    assert_eq!(
        all.map(|it| world.the_agent(it).is_schedulable()),
        [false, false, true]
    );
    assert!(
        world.state.losses().exceed_limit(),
        "no real agent could take over"
    );
    world.reconnect(real);
    for agent in all {
        world.set_agent(agent, AgentState::Unreachable);
    }
    assert!(!world.state.losses().exceed_limit());
}
