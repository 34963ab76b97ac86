#![expect(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::describe::Description;
use crate::rows::{Agent, AgentState, Check, Message, Supply, Task, TaskState, Workload};
use crate::testing::{Asked, Stage, TurnBytes};
use crate::turn::{Demand, KillReason, Level, Placement, Together};

/// Demands one task per workload, kills every task in slot 13, echoes messages, and fails on
/// workload 666.
#[derive(Debug, Default)]
struct Simple {
    seen: Vec<u64>,
}

impl Scheduler for Simple {
    fn describe() -> Description {
        Description {
            name: "simple".into(),
            version: "1".into(),
            ..Description::default()
        }
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        self.seen = cluster.changes().workloads.iter().copied().collect();
        for task in cluster.tasks().filter(|task| task.slot == 13) {
            turn.kill(task.id, KillReason::Removed);
        }
        let demand = cluster.workloads().map(|row| Demand {
            placement: Placement::Pack,
            agent: (row.id == 77).then_some(2),
            choices: if row.id == 77 { 0 } else { 8 },
            together: (row.id == 77).then_some(Together {
                min: 3,
                until: 9000,
            }),
            spares_others: row.id == 77,
            ..Demand::of(row, 1)
        });
        turn.set_demand(demand.collect());
        for offer in turn.offers() {
            turn.launch(offer.workload, 1, 0, 0, &offer);
        }
        for message in turn.messages().to_vec() {
            turn.send(message.task, &message.body);
        }
        turn.log(Level::Warn, "looked");
        match cluster.workload(666) {
            Some(_) => Err("666".into()),
            None => Ok(()),
        }
    }

    fn query(
        &self,
        cluster: &Cluster,
        read: Reads<'_>,
        verb: &str,
        arguments: &serde_json::Value,
    ) -> Result<serde_json::Value, String> {
        match verb {
            "count" => Ok(serde_json::json!({
                "tasks": cluster.tasks().count(), "name": read.name(1), "asked": arguments
            })),
            other => Err(format!("no verb {other}")),
        }
    }
}

fn workload(id: u64) -> Workload {
    Workload {
        id,
        generation: 1,
        good_generation: None,
        quarantined_generation: Some(3),
        template_id: 5,
        good_template_id: None,
        generation_since: 10,
        kind: 0,
        is_gone: false,
    }
}

fn task(id: u64, workload: u64, slot: u32) -> Task {
    Task {
        id,
        workload,
        generation: 1,
        template: 0,
        template_id: 5,
        slot,
        agent: 2,
        state: TaskState::Failed,
        health: Check::Unhealthy,
        is_ready: true,
        is_stop_asked: false,
        is_ended_by_hand: true,
        is_out_of_memory: true,
        is_agent_lost: true,
        is_port_taken: true,
        is_machine_unfit: true,
        state_since: 20,
        healthy_since: Some(15),
        deadline: Some(30),
        exit_code: Some(0),
        attempts: 3,
    }
}

fn agent(state: AgentState) -> Agent {
    let gpus = Supply {
        total: 2000,
        free: 500,
    };
    Agent {
        id: 2,
        state,
        since: 7,
        deadline: Some(8),
        free_cpus: 1,
        free_memory: 2,
        free_disk: 3,
        others: [("gpus".to_owned(), gpus)].into(),
    }
}

fn turn(runner: &mut Runner<Simple>, stage: &mut Stage) -> Asked {
    runner.turn(stage, 100, 0, 1).unwrap();
    stage.take()
}

#[test]
fn rows_come_out_of_columns_as_they_went_in() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.workloads = vec![workload(1)];
    stage.tasks = vec![(task(4, 1, 0), false)];
    stage.agents = vec![agent(AgentState::Unreachable)];
    runner.restore(&stage).unwrap();
    let cluster = runner.cluster();
    assert_eq!(cluster.workload(1), Some(&workload(1)));
    assert_eq!(cluster.task(4), Some(&task(4, 1, 0)));
    assert_eq!(cluster.agent(2), Some(&agent(AgentState::Unreachable)));
    assert!(!cluster.is_reachable(2) && cluster.is_reachable(9));
    let seen = cluster.agent(2).unwrap();
    assert_eq!((seen.free("gpus"), seen.free("tapes")), (500, 0));
}

#[test]
fn states_that_came_after_a_scheduler_void_none_of_its_turns() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    let new = Task {
        state: TaskState::Other(17),
        ..task(4, 1, 0)
    };
    stage.workloads = vec![workload(1)];
    stage.tasks = vec![(new.clone(), false)];
    stage.agents = vec![agent(AgentState::Other(9))];
    runner.restore(&stage).unwrap();
    turn(&mut runner, &mut stage);
    let cluster = runner.cluster();
    assert_eq!(cluster.task(4), Some(&new));
    assert!(!new.state.is_terminal() && cluster.is_reachable(2));
}

#[test]
fn a_health_and_flags_that_came_after_a_scheduler_say_nothing() {
    let known = Task {
        health: Check::Unknown,
        ..task(4, 1, 0)
    };
    let mut page = crate::testing::pages::of_tasks(&[(known.clone(), false)]);
    page.health = vec![9];
    page.task_flags
        .iter_mut()
        .for_each(|flags| *flags |= 1 << 31);
    assert_eq!(columns::task(&page, &[30], 0), Ok((known, false)));
}

#[test]
fn a_turn_sees_what_has_changed_and_the_one_after_does_not() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.workloads = vec![workload(1), workload(2)];
    runner.restore(&stage).unwrap();
    stage.take();
    turn(&mut runner, &mut stage);
    assert_eq!(runner.scheduler.seen, [1, 2], "everything after a restore");
    turn(&mut runner, &mut stage);
    assert_eq!(runner.scheduler.seen, [] as [u64; 0]);
    stage.tasks = vec![(task(4, 2, 0), false)];
    turn(&mut runner, &mut stage);
    assert_eq!(runner.scheduler.seen, [2]);
}

#[test]
fn a_task_that_is_gone_leaves_even_if_its_row_has_no_more_than_an_id() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.workloads = vec![workload(1)];
    stage.tasks = vec![(task(4, 1, 7), false), (task(5, 1, 8), false)];
    turn(&mut runner, &mut stage);
    stage.tasks = vec![(task(4, 0, 0), true), (task(99, 0, 0), true)];
    turn(&mut runner, &mut stage);
    assert_eq!(runner.cluster().tasks().count(), 1);
    assert_eq!(runner.cluster().tasks_in(1, 8).count(), 1);
    assert_eq!(runner.scheduler.seen, [1]);
}

#[test]
fn a_removed_workload_stays_while_it_has_tasks() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    let gone = Workload {
        is_gone: true,
        ..workload(1)
    };
    stage.workloads = vec![gone];
    stage.tasks = vec![(task(4, 1, 7), false)];
    turn(&mut runner, &mut stage);
    assert!(runner.cluster().workload(1).is_some());
    stage.tasks = vec![(task(4, 1, 7), true)];
    turn(&mut runner, &mut stage);
    assert!(runner.cluster().workload(1).is_none());
}

#[test]
fn the_same_demand_is_not_stated_twice() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.workloads = vec![workload(1)];
    let asked = turn(&mut runner, &mut stage);
    assert_eq!(asked.demand.map(|rows| rows.len()), Some(1));
    assert_eq!(turn(&mut runner, &mut stage).demand, None);
    stage.workloads = vec![workload(2)];
    let asked = turn(&mut runner, &mut stage);
    assert_eq!(asked.demand.map(|rows| rows.len()), Some(2));
}

#[test]
fn demand_says_what_else_is_asked_of_agents_and_tasks_however_it_is_stated() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    let said = |asked: Asked| {
        let rows = asked.demand.unwrap().into_iter();
        let of_two = rows.filter(|row| row.workload < 100);
        let told = of_two.map(|row| {
            let least = row.together.map(|together| together.min);
            (
                row.workload,
                row.agent,
                row.choices,
                least,
                row.spares_others,
            )
        });
        told.collect::<Vec<_>>()
    };
    let both = [(1, None, 8, None, false), (77, Some(2), 0, Some(3), true)];
    stage.workloads = vec![workload(1), workload(77)];
    assert_eq!(said(turn(&mut runner, &mut stage)), both);
    // For a demand this large, only the changes are sent.
    stage.workloads = (100..=300).map(workload).collect();
    turn(&mut runner, &mut stage);
    stage.workloads = [1, 77]
        .map(|id| Workload {
            generation: 2,
            ..workload(id)
        })
        .into();
    assert_eq!(said(turn(&mut runner, &mut stage)), both);
}

#[test]
fn a_turn_that_fails_asks_for_nothing() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.workloads = vec![workload(666)];
    stage.tasks = vec![(task(4, 666, 13), false)];
    assert_eq!(runner.turn(&stage, 100, 0, 1), Err("666".into()));
    let asked = stage.take();
    assert_eq!(asked.log.len(), 1, "lines are for its author in any case");
    assert_eq!(
        Asked {
            log: Vec::new(),
            ..asked
        },
        Asked::default()
    );
}

#[test]
fn what_is_asked_for_together_has_a_group_of_its_own() {
    let stage = Stage::default();
    let draft = Draft::default();
    let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
    let offer = crate::rows::Offer::default();
    turn.launch(1, 1, 0, 0, &offer);
    for slot in [1, 3] {
        turn.together(|turn| {
            turn.launch(1, 1, 0, slot, &offer);
            turn.launch(1, 1, 0, slot + 1, &offer);
        });
    }
    turn.launch(1, 1, 0, 5, &offer);
    assert_eq!(turn.operations(), 6);
    turn.flush(&mut DemandSync::default()).unwrap();
    let mut stage = stage;
    let groups: Vec<u32> = stage.take().launches.iter().map(|row| row.group).collect();
    assert_eq!(groups, [0, 0, 1, 1, 2, 2]);
}

/// Rings at the next full hour.
#[derive(Debug, Default)]
struct Bell;

impl Scheduler for Bell {
    fn describe() -> Description {
        Simple::describe()
    }

    fn turn(&mut self, _cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        let hour = 3_600_000;
        let next = (turn.wall() / hour + 1) * hour;
        turn.wake_at_wall(next + hour);
        turn.wake_at_wall(next);
        Ok(())
    }
}

#[test]
fn a_scheduler_knows_the_wall_time_and_is_woken_by_it() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Bell>::default();
    stage.wall = 1_700_000_000_000;
    runner.turn(&stage, 100, 0, 1).unwrap();
    let asked = stage.take();
    assert_eq!(
        (asked.wake_at, asked.wake_at_wall),
        (None, Some(1_700_002_800_000))
    );
}

#[test]
fn a_task_gets_the_variables_that_it_is_launched_with_and_no_others() {
    let mut stage = Stage::default();
    let draft = Draft::default();
    let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
    let offer = crate::rows::Offer::default();
    turn.launch(1, 1, 0, 0, &offer);
    turn.launch_with(1, 1, 0, 1, &offer, &[("RANK", "1"), ("PEERS", "a:1")]);
    turn.flush(&mut DemandSync::default()).unwrap();
    let launches = stage.take().launches;
    let environments: Vec<String> = launches
        .iter()
        .map(|launch| format!("{:?}", launch.environment))
        .collect();
    assert_eq!(environments, ["{}", r#"{"PEERS": "a:1", "RANK": "1"}"#]);
}

#[test]
fn the_task_that_is_launched_next_takes_less_and_the_others_all_that_their_template_asks_for() {
    let mut stage = Stage::default();
    let draft = Draft::default();
    let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
    let offer = crate::rows::Offer::default();
    let before = turn.bytes_left();
    turn.launch(1, 1, 0, 0, &offer);
    turn.take_less(&[("memory", 64 << 20), ("gpus", 500)]);
    turn.launch(1, 1, 0, 1, &offer);
    turn.launch(1, 1, 0, 2, &offer);
    let said = before - turn.bytes_left();
    assert_eq!(said, turn.bytes_of_launches(3) + 2 * 16 + 6 + 4);
    turn.flush(&mut DemandSync::default()).unwrap();
    assert_eq!(
        stage.bytes_left(),
        before - said,
        "the kernel counts the same"
    );
    let launches = stage.take().launches;
    let sizes: Vec<String> = launches
        .iter()
        .map(|launch| format!("{:?}", launch.resources))
        .collect();
    let less = r#"{"gpus": 500, "memory": 67108864}"#;
    assert_eq!(sizes, ["{}", less, "{}"]);
}

#[test]
fn where_tasks_are_is_told_of_any_number_of_them() {
    let endpoint = |task: u64| crate::rows::Endpoint {
        task,
        address: "10.0.0.1".into(),
        name: "http".into(),
        port: 20_001,
    };
    let mut stage = Stage::default();
    stage.endpoints = vec![endpoint(1), endpoint(5000)];
    let tasks: Vec<u64> = (1..=5000).collect();
    let told = Reads::new(&stage).endpoints(&tasks);
    assert_eq!(told, stage.endpoints);
}

#[test]
fn what_a_task_says_is_heard_once_and_can_be_answered() {
    let (mut runner, mut stage) = (Runner::<Simple>::default(), Stage::default());
    stage.messages.push(Message {
        task: 7,
        number: 1,
        body: serde_json::json!({"done": 3}),
    });
    let sent = [(7, r#"{"done":3}"#.to_owned())];
    assert_eq!(turn(&mut runner, &mut stage).sent, sent);
    assert!(turn(&mut runner, &mut stage).sent.is_empty());
}

#[test]
fn a_question_is_answered_in_json_and_one_that_cannot_be_read_or_is_not_known_says_so() {
    let stage = Stage::default();
    let runner = Runner::<Simple>::default();
    let ask = |question, arguments| runner.ask(&stage, question, arguments);
    let answer = ask("describe", "{}").unwrap();
    assert_eq!(answer, r#"{"kinds":[],"name":"simple","version":"1"}"#);
    // A later kernel may send fields that this SDK does not know.
    let about = r#"{"kind":"Simple","spec":{},"since":7}"#;
    assert_eq!(ask("validate", about).unwrap(), r#"{"problems":[]}"#);
    let answer = ask("query", r#"{"verb":"count","arguments":[1]}"#).unwrap();
    assert_eq!(answer, r#"{"asked":[1],"name":"wkl_1","tasks":0}"#);
    for (question, arguments, why) in [
        ("query", r#"{"verb":"fly","arguments":null}"#, "no verb fly"),
        ("query", "{", "the arguments of query cannot be read"),
        ("validate", "{}", "the arguments of validate cannot be read"),
        ("dream", "{}", "unknown question"),
    ] {
        let error = ask(question, arguments).unwrap_err();
        assert!(error.starts_with(why), "{error}");
    }
}

#[test]
fn a_demand_larger_than_a_turn_is_stated_in_parts() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Simple>::default();
    stage.turn_bytes = TurnBytes(72 * 150);
    stage.workloads = (1..=400).map(workload).collect();
    let mut sizes = Vec::new();
    loop {
        let asked = turn(&mut runner, &mut stage);
        sizes.push(asked.demand.map(|rows| rows.len()));
        if asked.wake_at != Some(100) {
            break;
        }
    }
    assert_eq!(sizes, [Some(150), Some(300), Some(400)]);
    // Later, only the changes are sent.
    stage.workloads = vec![Workload {
        is_gone: true,
        ..workload(7)
    }];
    turn(&mut runner, &mut stage);
    let asked = turn(&mut runner, &mut stage);
    assert_eq!(asked.demand.map(|rows| rows.len()), Some(399));
    // Rows are smaller if none of the remaining ones is a gang.
    stage.workloads = (1001..=1400).map(workload).collect();
    let asked = turn(&mut runner, &mut stage);
    assert_eq!(asked.demand.map(|rows| rows.len()), Some(399 + 192));
}

/// Writes as many notes as the budget allows.
#[derive(Debug, Default)]
struct Talker;

impl Scheduler for Talker {
    fn describe() -> Description {
        Simple::describe()
    }

    fn turn(&mut self, _cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        while turn.bytes_left() >= 88 {
            turn.note(1, "x".repeat(64));
        }
        Ok(())
    }
}

/// Records its launches, alone or in groups, and never checks the budget.
#[derive(Debug, Default)]
struct Flood;

impl Scheduler for Flood {
    fn describe() -> Description {
        Simple::describe()
    }

    fn turn(&mut self, _cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        turn.set_state("alone", b"all is ended");
        turn.together(|turn| {
            turn.set_state("together", b"1 is ended");
            turn.kill(1, KillReason::Removed);
        });
        turn.together(|turn| {
            turn.set_state("cut", b"99 are ended");
            for task in 2..=99 {
                turn.kill(task, KillReason::Removed);
            }
        });
        Ok(())
    }
}

#[test]
fn of_a_full_turn_as_much_counts_as_in_the_sandbox() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Flood>::default();
    stage.turn_bytes = TurnBytes(2000);
    runner.turn(&stage, 100, 0, 1).unwrap();
    let asked = stage.take();
    assert!(asked.is_full);
    assert_eq!(
        asked.kills.len(),
        1,
        "the other group has no room as a whole"
    );
    let pairs = ["alone", "together", "cut"].map(|key| stage.pair(key).is_some());
    assert_eq!(pairs, [false, true, false]);
    stage.turn_bytes = TurnBytes::default();
    runner.turn(&stage, 100, 0, 2).unwrap();
    let asked = stage.take();
    assert_eq!((asked.is_full, asked.kills.len()), (false, 99));
    assert!(stage.pair("alone").is_some() && stage.pair("cut").is_some());
}

#[test]
fn who_looks_at_the_room_of_a_turn_says_no_more_than_fits() {
    let mut stage = Stage::default();
    let mut runner = Runner::<Talker>::default();
    stage.turn_bytes = TurnBytes(2000);
    runner.turn(&stage, 100, 0, 1).unwrap();
    assert_eq!(stage.take().notes.len(), 22);
}

#[test]
fn a_row_of_demand_has_a_key_of_its_own_for_as_long_as_it_is_wanted() {
    let (mut stage, mut stated) = (Stage::default(), DemandSync::default());
    let mut keys = |agents: &[Option<u32>]| {
        let row = |agent: &Option<u32>| Demand {
            agent: *agent,
            ..Demand::of(&workload(1), 1)
        };
        stated.want(agents.iter().map(row).collect()).ok()?;
        stated.send(&stage, &crate::budget::Budget::new(&stage));
        let rows = stage.take().demand.unwrap();
        Some(Vec::from_iter(rows.iter().map(|row| row.key)))
    };
    let all = keys(&[None, Some(1), Some(2)]).unwrap();
    assert_eq!(keys(&[Some(2)]).as_deref(), all.get(2..));
    assert!(!all.contains(keys(&[Some(1)]).unwrap().first().unwrap()));
    assert_eq!(keys(&[Some(1), Some(1)]), None);
}
