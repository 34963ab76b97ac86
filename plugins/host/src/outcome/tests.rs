//! The limits of a turn's output.
#![expect(clippy::unwrap_used, reason = "tests")]
use kelson_model::framework::Limits;
use kelson_scheduler_api::turn_size::TURN_BYTES;

use super::*;
use crate::bindings::outcome::Host;
use crate::meter::Meter;
use crate::sandbox::Call;

fn in_a_turn() -> Sandbox {
    let mut sandbox = Sandbox::new(&Limits::default());
    sandbox.call = Call::Turn;
    sandbox.meter = Meter::new(u64::MAX);
    sandbox.outcome = Outcome::new(&[], Limits::default().operations);
    sandbox
}

#[test]
fn demand_larger_than_a_turn_is_recorded_in_parts() {
    let mut sandbox = in_a_turn();
    let count = 10_000;
    let keys: Vec<u64> = (1..=count).collect();
    let ones = vec![1_u32; keys.len()];
    let (numbers, priorities) = (keys.clone(), vec![0_i32; keys.len()]);
    let stated = sandbox.demand(
        keys.clone(),
        numbers,
        keys,
        ones.clone(),
        ones.clone(),
        ones,
        priorities,
    );
    stated.unwrap();
    assert_eq!(sandbox.outcome.demand, None);
    let rows = TURN_BYTES / u64::from(RowCost::Demand.bytes());
    let noted = u64::try_from(sandbox.outcome.demand_changes.len()).unwrap();
    assert_eq!(noted, rows);
    assert!(sandbox.output_size.full().is_some());
}

#[test]
fn settings_before_a_demand_are_bounded_by_the_row_limit() {
    let mut sandbox = in_a_turn();
    let keys = |first: u64| (first..first + 60_000).collect::<Vec<u64>>();
    sandbox.demand_sparing(keys(0)).unwrap();
    sandbox.demand_agent(keys(0), vec![1; 60_000]).unwrap();
    assert!(sandbox.demand_sparing(keys(60_000)).is_err());
    assert_eq!(sandbox.outcome.sparing.len(), 60_000);
}

#[test]
fn output_beyond_the_limit_is_dropped_with_its_whole_group() {
    let mut sandbox = in_a_turn();
    sandbox.outcome.limit = 3;
    let forget = |sandbox: &mut Sandbox, group: Vec<u32>| {
        let tasks = (0..).take(group.len()).collect();
        sandbox.forget(group, tasks).unwrap();
    };
    forget(&mut sandbox, vec![0, 7, 8]);
    assert_eq!(sandbox.output_size.full(), None);
    forget(&mut sandbox, vec![7, 9]);
    sandbox.note(1, "more".to_owned()).unwrap();
    assert_eq!(sandbox.outcome.operations.len(), 3);
    let cut = [0, 7, 8, 9].map(|group| sandbox.output_size.is_truncated(group));
    assert_eq!(cut, [false, true, false, false]);
    assert_eq!(
        (
            sandbox.bytes_left().unwrap(),
            sandbox.operations_left().unwrap()
        ),
        (0, 0)
    );
}
