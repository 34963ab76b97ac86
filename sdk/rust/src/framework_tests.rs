#![expect(clippy::unwrap_used, reason = "tests")]

use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::rows::{Refusal, RefusedWish};
use crate::runner::Runner;
use crate::scheduler_api::SchedulerApi;
use crate::slots::Slots;
use crate::starts::Start;
use crate::testing::{Asked, Stage, working_task};

/// Requests a task, stores a value and notes each pass. It stores each message, and replies.
#[derive(Deserialize, JsonSchema)]
struct Diary {
    /// The delay until its next pass, in ms.
    #[serde(default)]
    pause: u64,
    #[serde(default)]
    has_slots: bool,
}

impl Spec for Diary {
    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let (id, now) = (work.row.id, work.turn.now);
        work.keep("page", &1);
        if self.has_slots {
            Slots::count(1).keep(work);
        } else {
            work.start(1, &[Start::from(1)]);
        }
        work.turn.note(id, "looked");
        work.wake_at(now + self.pause);
        Ok(())
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, said: &[Message]) {
        for message in said {
            turn.keep(workload, "heard", &message.body);
            turn.send(message.task, &json!("thanks"));
            if message.body == "bye" {
                turn.forget(message.task);
            }
        }
    }
}

struct Diaries;

impl Defined for Diaries {
    fn framework() -> Framework {
        Framework::new("diaries", "1").kind::<Diary>()
    }
}

/// With workload 1.
fn begin() -> (Runner<Schedules<Diaries>>, Stage) {
    let mut stage = Stage::default();
    stage.workloads.push(Workload {
        id: 1,
        generation: 1,
        ..Workload::default()
    });
    stage.names.insert(1, "mine".to_owned());
    let spec = json!({"run": {"command": "write"}});
    stage.specs.insert((1, 1), spec.to_string());
    (Runner::default(), stage)
}

fn turn(runner: &mut Runner<Schedules<Diaries>>, stage: &mut Stage) -> Asked {
    runner.turn(&*stage, 0, 0, 1).unwrap();
    stage.take()
}

#[test]
fn fields_that_a_template_gets_later_change_nothing() {
    let known = json!({"run": {"command": "write"}});
    let later = json!({"image": "diary:2", "run": {"command": "write", "shell": true}});
    let [known, later] = [known, later].map(|spec| {
        assert_eq!(Schedules::<Diaries>::validate("Diary", &spec, None), []);
        let (mut runner, mut stage) = begin();
        stage.specs.insert((1, 1), spec.to_string());
        turn(&mut runner, &mut stage)
    });
    assert_eq!(later.demand.as_ref().map(Vec::len), Some(1));
    assert_eq!(later, known);
}

#[test]
fn a_workload_whose_writes_are_refused_rests_until_the_state_has_more_room() {
    let (mut runner, mut stage) = begin();
    stage.set(0, "ballast", &[0; 100]);
    let mut asked = turn(&mut runner, &mut stage);
    assert_eq!(asked.demand.as_ref().map(Vec::len), Some(1));
    for _ in 0..2 {
        assert_eq!(asked.notes.len(), 1);
        stage.refusals.push(Refusal {
            group: 1,
            wish: RefusedWish::Write,
            ..Refusal::default()
        });
        asked = turn(&mut runner, &mut stage);
    }
    assert_eq!((asked.notes.len(), asked.wake_at), (0, None));
    assert_eq!(asked.demand, Some(Vec::new()));
    assert_eq!(asked.statuses.first().unwrap().reason, "NotScheduled");
    assert_eq!(turn(&mut runner, &mut stage), Asked::default());
    stage.delete(0, "ballast");
    assert_eq!(turn(&mut runner, &mut stage).notes.len(), 1);
}

/// Refuses the writes of two passes, and returns the operations of the next turn.
fn refused_twice(mut spec: Value) -> (Runner<Schedules<Diaries>>, Stage, Asked) {
    let (mut runner, mut stage) = begin();
    let run = json!({"command": "write"});
    spec.as_object_mut().unwrap().insert("run".to_owned(), run);
    stage.specs.insert((1, 1), spec.to_string());
    let mut asked = turn(&mut runner, &mut stage);
    for _ in 0..2 {
        stage.refusals.push(Refusal {
            group: 1,
            wish: RefusedWish::Write,
            ..Refusal::default()
        });
        asked = turn(&mut runner, &mut stage);
    }
    (runner, stage, asked)
}

#[test]
fn a_workload_that_rests_is_looked_at_when_its_time_has_come() {
    let (mut runner, mut stage, asked) = refused_twice(json!({"pause": 500}));
    assert_eq!((asked.notes.len(), asked.wake_at), (0, Some(500)));
    runner.turn(&stage, 500, 0, 1).unwrap();
    assert_eq!(stage.take().notes.len(), 1);
}

#[test]
fn slots_are_filled_though_the_state_is_full() {
    let (_, _, asked) = refused_twice(json!({"has_slots": true}));
    assert_eq!((asked.notes.len(), asked.demand), (1, None));
}

#[test]
fn the_end_of_a_round_through_many_workloads_makes_no_room() {
    let (mut runner, mut stage, _) = refused_twice(json!({}));
    stage.set(0, "place", b"1");
    turn(&mut runner, &mut stage);
    stage.delete(0, "place");
    assert_eq!(turn(&mut runner, &mut stage), Asked::default());
}

/// The stored value after this message from a task that can receive no reply.
fn kept_unanswered(body: Value) -> Option<Value> {
    let (mut runner, mut stage) = begin();
    stage.tasks.push((working_task(7), false));
    stage.deaf.insert(7);
    stage.messages.push(Message {
        task: 7,
        number: 1,
        body,
    });
    assert!(turn(&mut runner, &mut stage).sent.is_empty());
    Reads::new(&stage).kept(1, "heard").unwrap()
}

#[test]
fn what_is_kept_of_a_message_stays_though_the_answer_is_refused() {
    assert_eq!(kept_unanswered(json!(42)), Some(json!(42)));
}

#[test]
fn an_answer_stays_in_its_group_where_an_order_could_take_along_what_was_kept() {
    assert_eq!(kept_unanswered(json!("bye")), None);
}
