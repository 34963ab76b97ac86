//! Turns: what a scheduler sees, what becomes of its operations, and what aborts a turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bench::{Bench, View, malformed, notes, offer, request, seat, workload};
use kelson_model::framework::LogLevel;
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::{Amount, CustomResources, Resources};
use kelson_model::task::{CheckState, StopReason, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_plugin_host::WasmHost;
use kelson_scheduler_api::refusal::{RefusalCode, RefusalDetails, RefusedOp};
use kelson_scheduler_api::{
    AgentRow, Availability, CallRow, Demand, Endpoint, Message, Op, Placement, RefusalRow,
    SchedulerHost, SeatRows, SeatView, TaskRow, TurnError, TurnRequest,
};

fn task(id: u64) -> TaskRow {
    TaskRow {
        id: TaskId(id),
        workload: WorkloadId(1),
        generation: 1,
        template: 0,
        template_id: 1,
        slot: 0,
        agent: AgentId(7),
        state: TaskState::Failed,
        health: CheckState::Unhealthy,
        is_ready: true,
        is_stop_requested: false,
        is_stopped_manually: true,
        is_out_of_memory: false,
        is_agent_lost: false,
        is_port_taken: false,
        is_node_unfit: false,
        is_gone: true,
        state_since: ClusterTime(5),
        healthy_since: Some(ClusterTime(6)),
        deadline: None,
        exit_code: None,
        attempts: 1,
    }
}

fn agent(id: u64) -> AgentRow {
    AgentRow {
        id: AgentId(id),
        state: Availability::Unreachable,
        since: ClusterTime(5),
        deadline: None,
        total: Resources::new(MilliCpus(2_000), Bytes(3), Bytes(4)),
        free: Resources::new(MilliCpus(1_500), Bytes(1), Bytes(2)),
        attributes: Arc::default(),
    }
}

/// Amounts of resources that only some agents have.
fn others(amounts: &[(&str, u64)]) -> CustomResources {
    let amounts = amounts.iter();
    let amounts = amounts.map(|(name, amount)| ((*name).into(), Amount(*amount)));
    amounts.collect()
}

/// A turn in which workload 1 has an offer for two tasks.
fn with_offer(script: &str) -> TurnRequest {
    TurnRequest {
        offers: vec![offer(3, 1, 7, 2)],
        ..request(script)
    }
}

#[test]
fn a_turn_sees_changed_rows_offers_and_refusals() {
    let bench = Bench::new();
    let mut turn = request("turn rows\nturn refusal-details 0");
    turn.changed = SeatRows {
        workloads: vec![workload(1, 4)],
        tasks: vec![task(9)],
        agents: vec![agent(7), agent(8)],
    };
    turn.changed.workloads[0].is_gone = true;
    turn.offers = vec![offer(3, 1, 7, 2), offer(3, 1, 8, 1)];
    turn.refusals = vec![RefusalRow {
        group: 0,
        subject: 9,
        reason: "no room".to_owned(),
        details: RefusalDetails {
            kind: RefusedOp::Launch,
            code: RefusalCode::NoPlace,
            slot: 4,
        },
    }];
    let outcome = bench.host.turn(&turn).unwrap();
    assert_eq!(
        notes(&outcome),
        [
            concat!(
                "workloads [1] [4] [1] [\"web-1\"]; tasks [9] [5] [21] [2] [-1] [6]; ",
                "agents [7, 8] [2, 2] [1500, 1500] [\"Some([(\\\"zone\\\", \\\"a\\\")])\", \"None\"]; ",
                "offers [0, 1] [3, 3] [7, 8] [2, 1]; refusals [9] [\"no room\"]; pages 1"
            ),
            "[1] [5] [4]"
        ]
    );
}

#[test]
fn what_only_some_agents_have_is_told_beside_their_rows() {
    let bench = Bench::new();
    let mut turn = request("turn resources");
    let mut rows = vec![agent(7), agent(8), agent(9)];
    rows[0].total.custom = others(&[("gpus", 2_000), ("tapes", 4_000)]);
    rows[0].free.custom = others(&[("gpus", 500)]);
    rows[2].total.custom = others(&[("gpus", 1_000)]);
    rows[2].free.custom = others(&[("gpus", 1_000)]);
    turn.changed.agents = rows;
    let outcome = bench.host.turn(&turn).unwrap();
    assert_eq!(
        notes(&outcome),
        [
            "gpus [2000, 0, 1000] [500, 0, 1000]",
            "tapes [4000, 0, 0] [0, 0, 0]",
            "nothing more: 0",
        ]
    );
}

#[test]
fn calls_are_shown_with_their_arguments_and_answered_in_words_that_can_be_handed_on() {
    let bench = Bench::new();
    let call = CallRow {
        id: Index(7),
        since: ClusterTime(5),
        verb: "feed".to_owned(),
        caller: "alice".to_owned(),
        arguments: "[1]".into(),
    };
    let script = "turn calls\nturn reply 0 7 [2]\nturn refuse 3 8 no\nturn reply 0 9 {";
    let turn = TurnRequest {
        calls: vec![call],
        ..request(script)
    };
    let outcome = bench.host.turn(&turn).unwrap();
    let expected = r#"[7] ["feed"] ["alice"] [Some("[1]")]"#;
    assert_eq!(notes(&outcome), [expected]);
    let told = outcome.operations.iter().filter_map(|operation| {
        let Op::Reply { call, answer } = &operation.op else {
            return None;
        };
        let text = answer.text.get(..19).unwrap_or(&answer.text);
        Some((operation.group, call.0, answer.is_done, text))
    });
    let expected = [
        (0, 7, true, "[2]"),
        (3, 8, false, "no"),
        (0, 9, false, "the scheduler's ans"),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
}

#[test]
fn what_tasks_say_is_shown_and_what_is_said_to_them_is_json() {
    let bench = Bench::new();
    let message = |task, number, body: &str| Message {
        task: TaskId(task),
        number,
        body: body.into(),
    };
    let turn = TurnRequest {
        messages: vec![message(9, 1, "{}"), message(9, 2, "3")],
        ..request("turn messages\nturn send 4 9 [1]")
    };
    let outcome = bench.host.turn(&turn).unwrap();
    assert_eq!(notes(&outcome), [r#"[9, 9] [1, 2] ["{}", "3"]"#]);
    let said = outcome.operations.last().unwrap();
    let (task, body) = (TaskId(9), "[1]".to_owned());
    assert_eq!((said.group, &said.op), (4, &Op::Send { task, body }));
    let long = format!("turn send 0 9 {}", "1".repeat(4097));
    for (script, why) in [
        ("turn send 0 9 {", "not JSON"),
        (long.as_str(), "4097 bytes"),
    ] {
        let message = malformed(&bench, &request(script));
        assert!(message.contains(why), "{message}");
    }
}

#[test]
fn endpoints_are_told_of_any_tasks_that_are_asked_for() {
    let bench = Bench::new();
    let told = bench.notes("turn endpoints 8 9 7");
    let expected = concat!(
        "[8, 7, 7] [\"10.0.0.1\", \"10.0.0.1\", \"10.0.0.1\"] ",
        "[\"\", \"admin\", \"http\"] [0, 20002, 20001]"
    );
    assert_eq!(told, [expected]);
    let many = format!("turn endpoints{}", " 1".repeat(4097));
    let message = malformed(&bench, &request(&many));
    assert!(message.contains("more than 4096 tasks"), "{message}");
}

#[test]
fn tables_come_in_pages() {
    let bench = Bench::new();
    let mut turn = request("turn rows");
    turn.changed.tasks = (0..10_000).map(task).collect();
    let note = notes(&bench.host.turn(&turn).unwrap()).concat();
    // The note is cut: only its end tells the pages, so ask for less.
    assert!(note.starts_with("workloads []"), "{note}");
    let mut turn = request("turn cache");
    turn.changed.workloads = (0..5_000).map(|id| workload(id, 1)).collect();
    turn.turn_no = 2;
    let outcome = bench.host.turn(&turn).unwrap();
    assert!(notes(&outcome)[0].contains("99: 1"));
}

#[test]
fn every_operation_arrives() {
    let bench = Bench::new();
    let script = "turn launch 5 1 1 0 2 0\nturn kill 5 9 3\nturn forget 0 8\nturn status 0 1 4 2 2 RolledBack back_to_3\n\
        turn good 0 1 3\nturn quarantine 0 1 4 unhealthy\nturn demand 3 1 1 0 2 1\nturn wake 900\nturn wake 800\nturn wake 850\n\
        turn wake-by-wall 1800\nturn wake-by-wall 1700\n\
        turn set 5 key value\nturn delete 0 other";
    let outcome = bench.host.turn(&with_offer(script)).unwrap();
    let workload = WorkloadId(1);
    let operations: Vec<(u32, Op)> = outcome
        .operations
        .into_iter()
        .map(|operation| (operation.group, operation.op))
        .collect();
    assert_eq!(
        operations,
        [
            (
                5,
                Op::Launch {
                    workload,
                    generation: 1,
                    template: 0,
                    slot: 2,
                    agent: AgentId(7),
                    environment: BTreeMap::new(),
                    resources: BTreeMap::new(),
                }
            ),
            (
                5,
                Op::Kill {
                    task: TaskId(9),
                    reason: StopReason::Unhealthy
                }
            ),
            (0, Op::Forget { task: TaskId(8) }),
            (
                0,
                Op::SetStatus {
                    workload,
                    generation: 4,
                    health: Health::Degraded,
                    rollout: RolloutState::RolledBack,
                    reason: "RolledBack".to_owned(),
                    message: "back to 3".to_owned()
                }
            ),
            (
                0,
                Op::SetGoodGeneration {
                    workload,
                    generation: 3
                }
            ),
            (
                0,
                Op::Quarantine {
                    workload,
                    generation: 4,
                    reason: "unhealthy".to_owned()
                }
            ),
        ]
    );
    let demand = Demand {
        key: 3,
        workload,
        generation: 1,
        template: 0,
        count: 2,
        placement: Placement::Pack,
        priority: 0,
        agent: None,
        choices: 0,
        together: None,
        spares_others: false,
    };
    assert_eq!(outcome.demand, Some(vec![demand]));
    assert_eq!(outcome.wake_at, Some(ClusterTime(800)));
    assert_eq!(outcome.wake_at_wall, Some(WallTime(1700)));
    let writes: Vec<(u32, &str, Option<&[u8]>)> = outcome
        .writes
        .iter()
        .map(|write| (write.group, write.key.as_str(), write.value.as_deref()))
        .collect();
    assert_eq!(
        writes,
        [(5, "key", Some(&b"value"[..])), (0, "other", None)]
    );
    assert!(outcome.fuel > 0);
}

#[test]
fn each_device_of_an_agent_is_told_with_its_id_and_what_is_free_of_it() {
    let bench = Bench::new();
    let told = ["7 8 gpus", "7 8 tapes"].map(|of| bench.notes(&format!("turn devices {of}")));
    assert_eq!(told, [["[7, 7] [1000, 300] [a,b]"], ["[] [] []"]]);
}

#[test]
fn the_slots_that_have_volumes_are_told_with_their_agents() {
    let bench = Bench::new();
    let notes = ["1 0", "1 1", "2 0"].map(|of| bench.notes(&format!("turn volumes {of}")));
    assert_eq!(notes, [["[0, 4] [7, 0]"], ["[] []"], ["[] []"]]);
}

#[test]
fn time_and_seed_are_those_of_the_request() {
    let bench = Bench::new();
    assert_eq!(bench.notes("turn clock"), ["1000 42"]);
    assert_eq!(
        bench.notes("turn times"),
        ["1000 1700000000000 42 1, restored at 1700000000000"]
    );
}

#[test]
fn state_reads_see_committed_pairs_and_the_writes_of_the_turn() {
    let bench = Bench::new();
    let script =
        "turn get a\nturn set 0 a new\nturn get a\nturn delete 0 b\nturn list  \nturn get b";
    let mut turn = request(script);
    for key in ["a", "b", "c"] {
        turn.pairs
            .insert(key.to_owned(), Arc::from(&b"committed"[..]));
    }
    let outcome = bench.host.turn(&turn).unwrap();
    assert_eq!(notes(&outcome), ["committed", "new", "a,c", "none"]);
}

#[test]
fn variables_go_to_the_launch_that_they_are_for() {
    let bench = Bench::new();
    let launch = "turn launch 0 1 1 0 3 0";
    let script = format!("turn env 0 RANK 2\nturn env 0 RANK 3\n{launch}\n{launch}");
    let outcome = bench.host.turn(&with_offer(&script)).unwrap();
    let environments = outcome.operations.iter().map(|operation| {
        let Op::Launch { environment, .. } = &operation.op else {
            return None;
        };
        Some(environment.clone())
    });
    let rank = BTreeMap::from([("RANK".to_owned(), "3".to_owned())]);
    let expected = [Some(rank), Some(BTreeMap::new())];
    assert_eq!(environments.collect::<Vec<_>>(), expected);
    let message = malformed(&bench, &with_offer(&format!("turn env 1 RANK 2\n{launch}")));
    assert!(message.contains("has no row 1"), "{message}");
}

#[test]
fn what_breaks_the_scheduler_api_aborts_the_turn() {
    let bench = Bench::new();
    for (script, what) in [
        ("turn unequal", "kill: columns of unequal length"),
        ("turn kill 0 1 9", "unknown reason 9"),
        ("turn status 0 1 1 9 0 R m", "unknown health 9"),
        ("turn status 0 1 1 0 9 R m", "unknown rollout 9"),
        ("turn demand 1 1 1 0 1 9", "unknown placement 9"),
        (
            "turn set-large key 1048576",
            "state writes exceed the limits per turn: 1Mi",
        ),
        ("turn set 0  value", "a state key has 0 bytes"),
    ] {
        let message = malformed(&bench, &request(script));
        assert!(message.contains(what), "{script}: {message}");
    }
    assert!(bench.host.turn(&request("turn forget-many 6000")).is_ok());
}

#[test]
fn a_status_that_was_said_last_says_nothing_unless_the_turn_has_said_another() {
    let bench = Bench::new();
    let said = |script: &str| bench.host.turn(&request(script)).unwrap().operations.len();
    let (before, now) = (
        "turn status 0 1 1 0 1 R as-before",
        "turn status 0 1 1 0 1 R now",
    );
    assert_eq!(said(before), 0);
    assert_eq!(said(&format!("{before}\n{now}\n{before}")), 2);
}

#[test]
fn a_turn_is_told_what_it_may_still_say_and_what_it_costs() {
    let bench = Bench::new();
    let script =
        "turn room\nturn forget-many 10\nturn set 0 key value\nturn demand 1 1 1 0 1 0\nturn room";
    let prices = "[48, 20, 20, 36, 32, 32, 24, 56, 16]";
    let note = format!("258048 10000 {prices}");
    let said = 24 + note.len() + 10 * 20 + (16 + 3 + 5) + 56;
    let left = 258_048 - said;
    assert_eq!(bench.notes(script), [note, format!("{left} 9989 {prices}")]);
}

#[test]
fn a_framework_can_lower_its_limits() {
    let bench = Bench::new();
    let mut turn = request("turn forget-many 3");
    turn.limits.operations = 2;
    let outcome = bench.host.turn(&turn).unwrap();
    assert_eq!(outcome.operations.len(), 2);
    let (_, line) = outcome.log.last().unwrap();
    assert!(line.contains("more than 2 operations"), "{line}");
    let mut turn = request("turn set 0 key value");
    turn.limits.state_writes = Bytes(7);
    assert!(malformed(&bench, &turn).contains("state writes exceed the limits per turn: 7"));
    let mut turn = request("turn set 0 key value");
    turn.limits.state = Bytes(7);
    // The kernel refuses it, with its group.
    assert_eq!(bench.host.turn(&turn).unwrap().writes.len(), 1);
}

#[test]
fn operations_outside_a_turn_trap() {
    let bench = Bench::new();
    for script in [
        "restore set 0 a b",
        "restore wake 5",
        "restore delete 0 a",
        "restore kill 0 1 0",
    ] {
        match bench.host.turn(&request(script)) {
            Err(TurnError::Trapped { call, message }) => {
                assert_eq!(call, "restore");
                assert!(message.contains("during `turn` only"), "{message}");
            }
            other => assert!(other.is_err(), "{script}: {other:?}"),
        }
    }
}

#[test]
fn long_texts_are_cut_and_lines_of_log_are_counted() {
    let bench = Bench::new();
    let outcome = bench
        .host
        .turn(&request("turn long-status\nturn long-log\nturn log 150"))
        .unwrap();
    match &outcome.operations[0].op {
        Op::SetStatus {
            reason, message, ..
        } => {
            assert_eq!(reason.len(), 64);
            assert_eq!(message.len(), 1_000);
        }
        other => assert!(matches!(other, Op::SetStatus { .. })),
    }
    assert_eq!(outcome.log.len(), 101);
    assert_eq!(outcome.log[0].1.len(), 1_000);
    assert_eq!(
        outcome.log[100],
        (LogLevel::Warn, "51 more lines were dropped".to_owned())
    );
}

#[test]
fn restore_sees_all_rows_and_the_turn_what_has_changed() {
    let bench = Bench::new();
    let mut turn = request("turn cache\nturn rows");
    turn.view = Arc::new(View {
        rows: SeatRows {
            workloads: vec![workload(1, 1), workload(2, 1)],
            ..SeatRows::default()
        },
        ..View::default()
    });
    turn.changed.workloads = vec![workload(2, 2)];
    let notes = notes(&bench.host.turn(&turn).unwrap());
    assert_eq!(notes[0], "{1: 1, 2: 2}");
    assert!(notes[1].starts_with("workloads [2] [2]"), "{}", notes[1]);
}

#[test]
fn an_instance_stays_warm_while_turns_follow_each_other() {
    let bench = Bench::new();
    let mut turn = request("turn turns\nturn forget 0 1");
    let count = |turn: &TurnRequest| notes(&bench.host.turn(turn).unwrap()).concat();
    assert_eq!(count(&turn), "1");
    turn.turn_no = 2;
    assert_eq!(count(&turn), "2");
    // The same number again: the last turn did not count.
    assert_eq!(count(&turn), "1");
    turn.turn_no = 4;
    assert_eq!(count(&turn), "1");
    turn.turn_no = 5;
    assert_eq!(count(&turn), "2");
    turn.turn_no = 6;
    turn.limits.operations = 50;
    assert_eq!(count(&turn), "1");
    turn.turn_no = 7;
    turn.config = "turn turns".into();
    assert_eq!(count(&turn), "1");
    // That one changed nothing, so its number may come again.
    assert_eq!(count(&turn), "2");
    turn.turn_no = 8;
    bench.host.drop_instance(&turn.seat);
    assert_eq!(count(&turn), "1");
}

/// Drops the seat's instance in the middle of a turn, when the scheduler asks for a specification.
struct Interrupting {
    host: Arc<WasmHost>,
}

impl SeatView for Interrupting {
    fn all_rows(&self) -> SeatRows {
        SeatRows::default()
    }

    fn row_count(&self) -> usize {
        0
    }

    fn spec(&self, _workload: WorkloadId, _generation: u64) -> Option<String> {
        self.host.drop_instance(&seat("default"));
        // A second turn of the seat meanwhile has no instance to share, and leaves none.
        let nested = self.host.turn(&request("turn turns")).unwrap();
        Some(notes(&nested).concat())
    }

    fn name(&self, _workload: WorkloadId) -> Option<String> {
        None
    }

    fn attributes(&self, _agent: AgentId) -> Option<Arc<Vec<(String, String)>>> {
        None
    }

    fn exit_reason(&self, _task: TaskId) -> Option<String> {
        None
    }

    fn endpoint(&self, _task: TaskId) -> Option<Endpoint> {
        None
    }

    fn volumes(&self, _: WorkloadId, _: u64, _: u32) -> Vec<(u32, Option<AgentId>)> {
        Vec::new()
    }

    fn devices(&self, _agent: AgentId, _resource: &str) -> Vec<Amount> {
        Vec::new()
    }

    fn device_ids(&self, _agent: AgentId, _resource: &str) -> Vec<String> {
        Vec::new()
    }

    fn is_status_unchanged(&self, _status: &Op) -> bool {
        false
    }

    fn demand(&self) -> Arc<Vec<Demand>> {
        Arc::default()
    }
}

#[test]
fn an_instance_that_is_dropped_during_its_turn_does_not_come_back() {
    let host = Arc::new(Bench::new().host);
    let mut turn = request("turn spec 1 1\nturn turns");
    turn.view = Arc::new(Interrupting {
        host: Arc::clone(&host),
    });
    assert_eq!(notes(&host.turn(&turn).unwrap()), ["1", "1"]);
    turn.turn_no = 2;
    turn.view = Arc::new(View::default());
    assert_eq!(notes(&host.turn(&turn).unwrap()), ["", "1"]);
    turn.turn_no = 3;
    assert_eq!(notes(&host.turn(&turn).unwrap()), ["", "2"]);
}

#[test]
fn a_throw_away_turn_neither_uses_nor_leaves_an_instance() {
    let bench = Bench::new();
    let mut turn = request("turn turns");
    bench.host.turn(&turn).unwrap();
    turn.turn_no = 2;
    turn.is_throw_away = true;
    assert_eq!(notes(&bench.host.turn(&turn).unwrap()), ["1"]);
    turn.is_throw_away = false;
    assert_eq!(notes(&bench.host.turn(&turn).unwrap()), ["2"]);
}

#[test]
fn only_so_many_instances_are_kept_and_the_oldest_goes() {
    let bench = Bench::with(|config| config.warm_instances = 2);
    let count = |namespace: &str, turn_no: u64| {
        let mut turn = request("turn turns");
        turn.seat = seat(namespace);
        turn.turn_no = turn_no;
        notes(&bench.host.turn(&turn).unwrap()).concat()
    };
    assert_eq!(
        [count("a", 1), count("b", 1), count("a", 2)].concat(),
        "112"
    );
    assert_eq!(count("c", 1), "1");
    assert_eq!(count("a", 3), "3");
    assert_eq!(count("b", 2), "1");
}

#[test]
fn a_query_sees_all_rows_and_changes_nothing() {
    let bench = Bench::new();
    let mut turn = request("");
    turn.view = Arc::new(View {
        rows: SeatRows {
            workloads: vec![workload(1, 1)],
            ..SeatRows::default()
        },
        ..View::default()
    });
    let query = |verb: &str| bench.host.query(&turn, verb, "[1]");
    let answer = r#"{"asked":{"verb":"show","arguments":[1]},"workloads":1}"#;
    assert_eq!(query("show").unwrap(), answer);
    assert!(
        matches!(query("fail"), Err(TurnError::Failed { call: "query", message }) if message == "no such verb")
    );
    assert!(
        matches!(query("garbage"), Err(TurnError::Malformed { message }) if message.contains("not JSON"))
    );
    assert!(matches!(
        query("set"),
        Err(TurnError::Trapped { call: "query", .. })
    ));
}

#[test]
fn validation_sees_nothing_but_the_specification() {
    let bench = Bench::new();
    let digest = &crate::bench::probe().0;
    let problems = bench.host.validate(digest, "Probe", "{}").unwrap();
    let asked = r#"{"kind":"Probe","spec":{}}"#;
    assert_eq!(problems[0].message, format!("{asked} 0 null 0"));
    assert!(matches!(
        bench.host.validate(digest, "Probe", "\"set\""),
        Err(TurnError::Trapped {
            call: "validate",
            ..
        })
    ));
    assert!(matches!(
        bench.host.validate(digest, "Probe", "\"loop\""),
        Err(TurnError::OutOfFuel { call: "validate" })
    ));
}

#[test]
fn who_does_not_know_how_to_validate_has_no_objection_and_no_answer_is_a_fault() {
    let bench = Bench::new();
    let validate = |spec| {
        let digest = &crate::bench::probe().0;
        bench.host.validate(digest, "Probe", spec)
    };
    // The kernel's own look at the specification follows.
    let problems = validate("\"unknown\"").unwrap();
    assert!(problems[0].message.starts_with("invalid task template"));
    let garbage = validate("\"garbage\"").unwrap_err().to_string();
    let why = "the answer to validate cannot be read";
    assert!(garbage.contains(why), "{garbage}");
}

#[test]
fn an_activated_standby_instance_needs_no_restore() {
    for (is_activated, restores) in [(true, 0), (false, 1)] {
        let bench = Bench::new();
        let (_, standby) = bench.host.standby(&request("")).unwrap();
        if is_activated {
            standby.activate();
        }
        bench.host.turn(&request("")).unwrap();
        assert_eq!(bench.host.usage()[0].1.restores, restores);
    }
}
