//! Limits: they can be read, and are those that the host goes by.

use std::sync::Arc;

use kelson_model::quantity::Bytes;
use kelson_scheduler_api::{SchedulerHost, SeatRows};

use crate::bench::{Bench, View, notes, request, workload};

#[test]
fn a_scheduler_is_told_its_limits_and_what_is_left_of_its_state() {
    let bench = Bench::new();
    let mut turn = request("turn limits\nturn state-left\nturn set 0 key value\nturn state-left");
    turn.limits.operations = 7;
    turn.limits.state = Bytes(20);
    turn.pairs.insert("a".to_owned(), Arc::from(&b"old"[..]));
    let told = notes(&bench.host.turn(&turn).unwrap());
    let limits = "memory=67108864 fuel=150000000 operations=7 turn-bytes=258048 state-writes=1048576 state=20 \
        key-bytes=256 keys=1024 page-rows=4096 resources=1024 generations=10 ended-tasks=4 refusals=1000 \
        calls=64 call-bytes=65536 messages=64 message-bytes=4096 waiting-bytes=1048576 slot=1000000 \
        variables=32 variable-bytes=4096 demand-rows=100000 demand-choices=64 demand-together=2000 \
        answer-bytes=1048576 description-bytes=131072 problems=100 text-bytes=1000 reason-bytes=64 log-lines=100";
    assert_eq!(told, [limits, "16", "8"]);
}

#[test]
fn the_first_turn_after_a_restore_has_fuel_for_all_rows() {
    let bench = Bench::new();
    let mut turn = request("turn limits");
    turn.view = Arc::new(View {
        rows: SeatRows {
            workloads: (0..500).map(|id| workload(id, 1)).collect(),
            ..SeatRows::default()
        },
        ..View::default()
    });
    let fuel_of = |turn_no: u64| {
        turn.turn_no = turn_no;
        let told = notes(&bench.host.turn(&turn).unwrap());
        let mut limits = told[0].split(' ');
        limits.find_map(|limit| limit.strip_prefix("fuel=")?.parse::<u64>().ok())
    };
    // Then the instance is the same, and nothing is new to it.
    let told = [1, 2].map(fuel_of);
    assert_eq!(told, [Some(155_000_000), Some(150_000_000)]);
}
