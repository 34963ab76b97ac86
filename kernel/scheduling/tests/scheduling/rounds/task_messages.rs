//! Scheduling with task messages.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::TaskState;
use kelson_scheduler_api::{Op, TaskRow, TurnOutcome};
use kelson_scheduling::round::{PlannedTurn, is_no_op};
use kelson_state::command::{CallFramework, Command, RecordTaskMessages, TaskMessageUpdate};

use crate::leader::{Leader, trapped};
use crate::support::world::{ns, service, spec, through_snapshot};

/// A leader whose cluster knows messages, with two tasks whose seat has nothing to do.
fn leader() -> (Leader, AgentId, [TaskId; 2]) {
    let mut leader = Leader::new();
    let agent = leader.world.agent(4, 1024);
    leader.world.serve(&service("web"), spec("a", 2));
    let tasks = [0, 1].map(|slot| leader.world.launch(&service("web"), slot, agent));
    leader.settle();
    (leader, agent, tasks)
}

fn words(task: TaskId, first: u64, messages: &[&str], taken: u64) -> TaskMessageUpdate {
    TaskMessageUpdate {
        task,
        first,
        messages: messages.iter().map(|body| (*body).to_owned()).collect(),
        acknowledged: taken,
        recorded: 0,
    }
}

fn record(leader: &mut Leader, agent: AgentId, tasks: Vec<TaskMessageUpdate>) {
    leader
        .world
        .done(Command::RecordTaskMessages(RecordTaskMessages {
            agent,
            incarnation: 1,
            tasks,
        }));
}

/// What a turn hears, by task and number.
fn heard(turn: &PlannedTurn) -> Vec<(TaskId, u64, &str)> {
    let messages = turn.request.messages.iter();
    messages
        .map(|one| (one.task, one.number, &*one.body))
        .collect()
}

/// Commits a turn that wants nothing, as a leader does.
fn commit(leader: &mut Leader, turn: &PlannedTurn, is_full: bool) {
    let outcome = TurnOutcome {
        is_full,
        ..TurnOutcome::default()
    };
    let (state, now) = (&leader.world.state, leader.world.now);
    assert!(!is_no_op(state, &turn.request.seat, &outcome, now));
    leader.world.apply(turn.commit(outcome, &leader.memory));
    leader.memory.turn_succeeded(turn, &leader.world.state);
}

#[test]
fn task_messages_are_delivered_in_order_to_one_turn_that_commits_as_a_whole() {
    let (mut leader, agent, [one, other]) = leader();
    let messages = vec![words(one, 1, &["1", "2"], 0), words(other, 1, &["3"], 0)];
    record(&mut leader, agent, messages);
    let turn = leader.one();
    let expected = [(one, 1, "1"), (one, 2, "2"), (other, 1, "3")];
    assert_eq!(heard(&turn), expected);
    // Resent with more messages, and with a gap.
    let messages = vec![
        words(one, 2, &["2", "4"], 0),
        words(other, 3, &["lost"], 0),
        words(TaskId(999), 1, &["whose?"], 0),
    ];
    record(&mut leader, agent, messages);
    assert!(through_snapshot(&leader.world.state) == leader.world.state);
    commit(&mut leader, &turn, false);
    let turn = leader.one();
    assert_eq!(heard(&turn), [(one, 3, "4")]);
    commit(&mut leader, &turn, true);
    let turn = leader.one();
    assert_eq!(heard(&turn), [(one, 3, "4")], "what it did may be missing");
    commit(&mut leader, &turn, false);
    assert!(leader.is_quiet());
    assert_eq!(leader.world.state.mailbox_of(one).unwrap().last_received, 3);
}

#[test]
fn a_burst_is_delivered_in_parts_and_the_exit_of_its_task_comes_with_the_last() {
    let (mut leader, agent, [task, _]) = leader();
    let body = format!("\"{}\"", "x".repeat(3838));
    for number in 1..=40 {
        record(&mut leader, agent, vec![words(task, number, &[&body], 0)]);
    }
    leader.world.report_state(task, TaskState::Finished);
    let mut shown = Vec::new();
    for _ in 0..3 {
        let turn = leader.one();
        let state = |rows: &[TaskRow]| rows.iter().find(|it| it.id == task).map(|it| it.state);
        let warm = state(&turn.request.changed.tasks);
        assert_eq!(warm, state(&turn.request.view.all_rows().tasks));
        shown.push((heard(&turn).len(), warm.unwrap()));
        commit(&mut leader, &turn, false);
    }
    let (stopping, finished) = (TaskState::Stopping, TaskState::Finished);
    assert_eq!(shown, [(16, stopping), (16, stopping), (8, finished)]);
    assert!(leader.is_quiet());
}

#[test]
fn task_messages_continue_from_the_sequence_number_of_the_previous_cluster() {
    let (mut leader, agent, [task, _]) = leader();
    record(&mut leader, agent, vec![words(task, 1, &["1"], 0)]);
    let later = TaskMessageUpdate {
        recorded: 9,
        ..words(task, 10, &["10"], 0)
    };
    record(&mut leader, agent, vec![later]);
    assert_eq!(heard(&leader.one()), [(task, 1, "1"), (task, 10, "10")]);
    record(&mut leader, agent, vec![words(task, 10, &["10", "11"], 0)]);
    assert_eq!(
        leader.world.state.mailbox_of(task).unwrap().last_received,
        11
    );
}

#[test]
fn messages_that_repeatedly_abort_turns_are_dropped() {
    let (mut leader, agent, [task, _]) = leader();
    record(&mut leader, agent, vec![words(task, 1, &["0"], 0)]);
    let mut aborted_turns = 0;
    for _ in 0..600 {
        if let Some(turn) = leader.plan().turns.first() {
            if turn.request.messages.is_empty() {
                commit(&mut leader, turn, false);
            } else {
                let now = leader.world.now;
                leader.memory.turn_aborted(turn, &trapped(), now);
                aborted_turns += 1;
            }
        }
        leader.world.wait(1000);
    }
    assert_eq!(aborted_turns, 8);
    assert!(leader.is_quiet());
    record(&mut leader, agent, vec![words(task, 2, &["1"], 0)]);
    assert_eq!(heard(&leader.one()), [(task, 2, "1")]);
}

#[test]
fn a_call_that_aborts_turns_loses_no_message() {
    let (mut leader, agent, [task, _]) = leader();
    let call = Command::CallFramework(CallFramework {
        framework: "service".to_owned(),
        namespace: ns("default"),
        verb: "trap".to_owned(),
        arguments: "{}".to_owned(),
    });
    record(&mut leader, agent, vec![words(task, 1, &["0"], 0)]);
    let mut hearings = Vec::new();
    for second in 0..700 {
        // Its caller tries again and again.
        if second % 3 == 0 && second < 190 {
            leader.world.done(call.clone());
        }
        if let Some(turn) = leader.plan().turns.first() {
            if turn.request.calls.is_empty() {
                let commit = turn.commit(TurnOutcome::default(), &leader.memory);
                leader.world.apply(commit);
                leader.memory.turn_succeeded(turn, &leader.world.state);
                hearings.extend(heard(turn).iter().map(|_| second));
            } else {
                let now = leader.world.now;
                leader.memory.turn_aborted(turn, &trapped(), now);
            }
        }
        leader.world.wait(1000);
    }
    assert!(matches!(hearings[..], [..10]), "{hearings:?}");
}

#[test]
fn a_message_to_a_full_mailbox_is_rejected_and_accepted_when_resent() {
    let (mut leader, agent, [task, other]) = leader();
    let many = ["0"; 70];
    record(&mut leader, agent, vec![words(task, 1, &many, 0)]);
    let reported = |leader: &Leader| leader.world.state.mailbox_of(task).unwrap().last_received;
    assert_eq!(reported(&leader), 64);
    let rest = words(task, 65, &["0"; 6], 0);
    assert!(!leader.world.state.has_message_changes(agent, &rest));
    let others = words(other, 1, &["0"], 0);
    assert!(leader.world.state.has_message_changes(agent, &others));
    let turn = leader.one();
    assert_eq!(turn.request.messages.len(), 64);
    commit(&mut leader, &turn, false);
    record(&mut leader, agent, vec![rest]);
    assert_eq!(reported(&leader), 70);
}

#[test]
fn a_message_to_a_task_waits_until_it_is_taken_or_the_task_ends() {
    let (mut leader, agent, [task, other]) = leader();
    let send = |task, body: &str| {
        let body = body.to_owned();
        Op::Send { task, body }
    };
    let before = leader.world.state.index;
    let ops = vec![
        send(task, "1"),
        send(task, "2"),
        send(other, "3"),
        send(TaskId(999), "4"),
    ];
    let refusals = leader.world.operate("default", ops);
    let refused: Vec<u64> = refusals.iter().map(|row| row.subject).collect();
    assert_eq!(refused, [999]);
    let state = &leader.world.state;
    let reported = state.messaged_tasks_since(before).unwrap();
    assert_eq!(reported, [(agent, task), (agent, other)]);
    assert!(state.messaged_tasks_since(state.index).unwrap().is_empty());
    record(&mut leader, agent, vec![words(task, 1, &[], 1)]);
    let talk = leader.world.state.mailbox_of(task).unwrap();
    let waiting: Vec<&str> = talk.waiting.iter().map(|body| &**body).collect();
    assert_eq!((talk.first_waiting(), waiting), (Some(2), vec!["2"]));
    leader.world.report_state(task, TaskState::Finished);
    assert_eq!(
        leader.world.state.mailbox_of(task).unwrap().first_waiting(),
        None
    );
    let mut ops = vec![send(task, "5")];
    ops.extend((0..64).map(|_| send(other, "6")));
    let refusals = leader.world.operate("default", ops);
    let refused: Vec<u64> = refusals.iter().map(|row| row.subject).collect();
    assert_eq!(refused, [task.0, other.0], "it has ended, and 64 wait");
}

#[test]
fn messages_that_abort_a_turn_only_together_are_all_delivered() {
    let (mut leader, agent, [task, _]) = leader();
    for number in 1..=20 {
        record(&mut leader, agent, vec![words(task, number, &["0"], 0)]);
    }
    let mut delivered = Vec::new();
    for _ in 0..600 {
        if let Some(turn) = leader.plan().turns.first() {
            if turn.request.messages.len() > 2 {
                leader
                    .memory
                    .turn_aborted(turn, &trapped(), leader.world.now);
            } else {
                delivered.extend(turn.request.messages.iter().map(|it| it.number));
                commit(&mut leader, turn, false);
            }
        }
        leader.world.wait(1000);
    }
    assert_eq!(delivered, Vec::from_iter(1..=20));
}
