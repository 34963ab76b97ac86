//! Agents that are drained, and those that are declared gone.

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::quantity::Millis;
use kelson_model::request::{CordonAgent, DeclareGone, DrainAgent, ResumeAgent};
use kelson_model::task::{StopReason, TaskState};
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::command::{Command, ProcessAgentDeadlines};

use crate::support::world::{World, launch, service, spec, through_snapshot};

fn drain(agent: AgentId, deadline: Option<Millis>) -> Command {
    Command::DrainAgent(DrainAgent {
        agent,
        reason: "new disk".to_owned(),
        deadline,
    })
}

#[test]
fn a_draining_agent_gets_no_new_tasks_and_stops_none_by_itself() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let workload = world.serve(&service("web"), spec("a", 2));
    let task = world.launch(&service("web"), 0, agent);
    world.apply_as_user("alice", drain(agent, None));
    let known = world.the_agent(agent);
    assert_eq!(known.free().cpus.0, 0);
    assert_eq!(known.drain.as_ref().unwrap().by.actor, "alice");
    let refused = world.operate("default", vec![launch(workload, 1, 1, agent)]);
    assert_eq!(refused[0].reason, "the agent is drained");
    world.wait(10_000_000);
    let agents = vec![agent];
    world.done(Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
        agents,
    }));
    assert_eq!(world.task(task).stop, None);
    world.done(Command::ResumeAgent(ResumeAgent { agent }));
    world.launch(&service("web"), 1, agent);
}

#[test]
fn a_cordoned_agent_keeps_its_tasks_and_refuses_launches_until_it_is_resumed() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    let workload = world.serve(&service("web"), spec("a", 2));
    let task = world.launch(&service("web"), 0, agent);
    let reason = "bad fan".to_owned();
    world.done(Command::CordonAgent(CordonAgent { agent, reason }));
    world.state = through_snapshot(&world.state);
    let refused = world.operate("default", vec![launch(workload, 1, 1, agent)]);
    assert_eq!(refused[0].reason, "the agent is cordoned");
    assert_eq!(world.task(task).stop, None);
    world.done(Command::ResumeAgent(ResumeAgent { agent }));
    world.launch(&service("web"), 1, agent);
}

#[test]
fn remaining_tasks_are_stopped_at_the_drain_deadline_and_not_before() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 2));
    let task = world.launch(&service("web"), 0, agent);
    world.done(drain(agent, Some(Millis(60_000))));
    let settle = || {
        let agents = vec![agent];
        Command::ProcessAgentDeadlines(ProcessAgentDeadlines { agents })
    };
    world.wait(59_999);
    world.done(settle());
    assert_eq!(world.task(task).stop, None);
    world.wait(1);
    world.done(settle());
    assert_eq!(world.task(task).stop.unwrap().reason, StopReason::Drained);
    let order = assignment(&world.state, world.seen(task)).order;
    assert_eq!(order, AssignedAction::Stop(StopReason::Drained));
    assert!(!world.seen(task).is_stopped_manually());
    // Nothing more is due.
    assert_eq!(world.state.next_deadline(&world.the_agent(agent)), None);
    world.report_state(task, TaskState::Killed);
    world.done(Command::ResumeAgent(ResumeAgent { agent }));
    let next = world.launch(&service("web"), 0, agent);
    assert_eq!(world.task(next).attempts, 1, "it was no failure");
}

#[test]
fn only_an_unreachable_agent_can_be_declared_gone() {
    let mut world = World::new();
    let agent = world.agent(4, 1024);
    world.serve(&service("web"), spec("a", 1));
    let task = world.launch(&service("web"), 0, agent);
    let gone = |agent| Command::DeclareGone(DeclareGone { agent });
    assert_eq!(world.refused(gone(agent)).code, Code::AgentReachable);
    assert_eq!(world.refused(gone(AgentId(9))).code, Code::NoSuchAgent);
    world.set_agent(agent, AgentState::Unreachable);
    world.done(gone(agent));
    assert_eq!(world.task(task).state, TaskState::Lost);
    assert_eq!(world.the_agent(agent).state, AgentState::Gone);
    world.done(gone(agent));
}
