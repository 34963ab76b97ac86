//! What `add-demand` and `sync-demand` record over the turns of one instance.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::framework::Limits;
use kelson_model::id::AgentId;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::demand::demand_after;
use kelson_scheduler_api::turn_size::TURN_BYTES;
use kelson_scheduler_api::{Demand, GangSpec, Placement};

use crate::bindings::outcome::Host as _;
use crate::limits::TURN_FUEL;
use crate::meter::Meter;
use crate::outcome::Outcome;
use crate::sandbox::{Call, OutputSize, Sandbox};

/// An instance in a turn, and the kernel's copy of its demand.
struct Seat {
    sandbox: Sandbox,
    demand: Vec<Demand>,
}

impl Seat {
    fn new() -> Self {
        let mut sandbox = Sandbox::new(&Limits::default());
        sandbox.call = Call::Turn;
        sandbox.meter = Meter::new(TURN_FUEL);
        let demand = Vec::new();
        Self { sandbox, demand }
    }

    /// Adds a row for one task on each agent.
    fn add(&mut self, workload: u64, agents: impl Iterator<Item = u32>) -> wasmtime::Result<()> {
        let agents: Vec<u32> = agents.collect();
        let counts = vec![1; agents.len()];
        self.sandbox
            .add_demand(workload, 1, 0, agents, counts, 0, 0, 0, 0, 0)
    }

    /// Ends the turn with a sync, commits it, and begins the next.
    fn sync(&mut self, workloads: &[u64]) -> Outcome {
        self.sandbox.sync_demand(workloads.to_vec()).unwrap();
        assert_eq!(self.sandbox.output_size.full(), None);
        let outcome = std::mem::take(&mut self.sandbox.outcome);
        let (whole, changes) = (outcome.demand.as_deref(), &outcome.demand_changes);
        if let Some(demand) = demand_after(&self.demand, whole, changes).unwrap() {
            self.demand = demand;
        }
        self.sandbox.output_size = OutputSize::default();
        self.sandbox.meter = Meter::new(TURN_FUEL);
        outcome
    }

    fn workloads(&self) -> Vec<u64> {
        self.demand.iter().map(|row| row.workload.0).collect()
    }
}

fn is_silent(outcome: &Outcome) -> bool {
    outcome.demand.is_none() && outcome.demand_changes.is_empty() && outcome.wake_at.is_none()
}

#[test]
fn only_the_first_sync_withdraws_the_demand_of_an_earlier_instance() {
    let mut seat = Seat::new();
    assert_eq!(seat.sync(&[]).demand, Some(Vec::new()));
    assert!(is_silent(&seat.sync(&[])));
}

#[test]
fn a_sync_replaces_the_listed_workloads_and_does_not_repeat_unchanged_rows() {
    let mut seat = Seat::new();
    seat.add(1, 0..1).unwrap();
    seat.add(2, 7..9).unwrap();
    seat.sync(&[1, 2]);
    assert_eq!(seat.workloads(), [1, 2, 2]);
    seat.add(2, 7..9).unwrap();
    assert!(is_silent(&seat.sync(&[2])));
    let kept = seat.demand.last().cloned();
    seat.add(2, 8..9).unwrap();
    seat.sync(&[2]);
    assert_eq!(seat.workloads(), [1, 2]);
    assert_eq!(seat.demand.last().cloned(), kept);
    seat.sync(&[1]);
    assert_eq!(seat.workloads(), [2]);
}

#[test]
fn a_repeated_row_keeps_its_first_settings_unless_its_tag_differs() {
    let mut seat = Seat::new();
    let sandbox = &mut seat.sandbox;
    let mut add = |tag, agent, options, priority| {
        sandbox.add_demand(1, 1, tag, vec![agent], vec![2], options, priority, 4, 3, 90)
    };
    for (tag, agent, options, priority) in [(0, 0, 3, 9), (0, 0, 0, -9), (5, 0, 0, 1), (7, 6, 0, 0)]
    {
        add(tag, agent, options, priority).unwrap();
    }
    seat.sync(&[1]);
    let summary = |row: &Demand| {
        (
            row.key % 8,
            row.key >> 52,
            row.agent,
            row.count,
            row.priority,
        )
    };
    let expected = [
        (0, 0, None, 4, 9),
        (5, 0, None, 2, 1),
        (7, 1, Some(AgentId(6)), 2, 0),
    ];
    assert_eq!(Vec::from_iter(seat.demand.iter().map(summary)), expected);
    let row = seat.demand.first().unwrap();
    let until = ClusterTime(90);
    assert_eq!(
        (row.placement, row.spares_others, row.choices, row.together),
        (Placement::Pack, true, 4, Some(GangSpec { min: 3, until }))
    );
}

#[test]
fn demand_beyond_the_budget_follows_in_later_turns_with_withdrawals_first() {
    let mut seat = Seat::new();
    seat.add(1, 1..10_001).unwrap();
    assert!(seat.sync(&[1]).wake_at.is_some());
    assert!(seat.sync(&[]).wake_at.is_some());
    assert!(seat.sync(&[]).wake_at.is_none());
    assert_eq!(seat.demand.len(), 10_000);

    seat.add(1, 3..10_003).unwrap();
    // Operations have left bytes for three rows.
    assert!(seat.sandbox.output_size.try_add(0, TURN_BYTES - 200));
    let changes = seat.sync(&[1]).demand_changes;
    let counts: Vec<u32> = changes.iter().map(|row| row.count).collect();
    assert_eq!(counts, [0, 0, 1]);
    assert_eq!(seat.sync(&[]).demand_changes.len(), 1);
    assert!(is_silent(&seat.sync(&[])));
}

#[test]
fn the_memory_limit_bounds_the_rows_of_one_turn_and_of_several() {
    let message = Seat::new().add(1, 0..140_000).unwrap_err().to_string();
    assert!(message.contains("140000 demand rows exceed"), "{message}");
    let mut seat = Seat::new();
    seat.add(1, 0..70_000).unwrap();
    seat.sync(&[1]);
    seat.add(2, 0..70_000).unwrap();
    let message = seat.sandbox.sync_demand(vec![2]).unwrap_err().to_string();
    assert!(message.contains("140000 demand rows exceed"), "{message}");
}

#[test]
fn each_sync_pays_for_the_rows_that_still_wait() {
    let mut seat = Seat::new();
    seat.add(1, 0..10_000).unwrap();
    seat.sync(&[1]);
    seat.sandbox.meter = Meter::new(1_000_000);
    assert!(seat.sandbox.sync_demand(Vec::new()).is_err());
}

#[test]
fn unlisted_values_abort_the_turn() {
    for (tag, options, choices, counts, expected) in [
        (8, 0, 0, 1, "unknown tag 8"),
        (0, 4, 0, 1, "unknown options 4"),
        (0, 0, 65, 1, "65 agents exceed"),
        (0, 0, 0, 2, "unequal length"),
    ] {
        let (mut sandbox, counts) = (Seat::new().sandbox, vec![1; counts]);
        let added = sandbox.add_demand(1, 1, tag, vec![0], counts, options, 0, choices, 0, 0);
        let message = added.unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}
