#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Amount;
use kelson_state::Records;
use kelson_state::object::Object;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::test_objects::object;

fn holds(cpus: u64, gpus: u64) -> Resources {
    let gpus = [(Arc::from("gpus"), Amount(gpus * 1000))];
    Resources {
        custom: gpus.into_iter().collect(),
        ..Resources::new(MilliCpus(cpus * 1000), Bytes(0), Bytes(0))
    }
}

fn seat(path: &str, framework: usize) -> SeatId {
    let default = Namespace::default_namespace();
    SeatId {
        framework: ObjectKey::new("Framework", default, &format!("f{framework}")),
        namespace: path.parse().unwrap(),
    }
}

/// A state that supports namespaces, with these specifications.
fn declared(specs: impl IntoIterator<Item = (&'static str, Value)>) -> State {
    let mut records = Records {
        cluster_version: 2,
        ..Records::default()
    };
    for (path, spec) in specs {
        let namespace: Namespace = path.parse().unwrap();
        let around = namespace.parent();
        let around = around.unwrap_or_else(Namespace::default_namespace);
        let name = path.rsplit('/').next().unwrap();
        let object = Object {
            key: ObjectKey::new(NAMESPACE, around, name),
            ..object(spec.into())
        };
        records.objects.insert(object.key.clone(), Arc::new(object));
    }
    State::from(records)
}

/// Each seat's demand: a task size and a count.
type Wants = BTreeMap<SeatId, (Resources, u32)>;

/// Serves all demand in batches of limited size, and returns the order in which seats got tasks.
/// `see` is called before each batch.
fn fill(
    mut queue: FairShareQueue,
    wants: &Wants,
    most: u32,
    see: impl Fn(&FairShareQueue, &SeatId, &Resources),
) -> Vec<SeatId> {
    let mut left: BTreeMap<&SeatId, u32> = wants.iter().map(|(id, want)| (id, want.1)).collect();
    let mut order = Vec::new();
    while let Some(id) = queue.first() {
        let shape = &wants[&id].0;
        if !queue.set_next_request(&id, Some(shape)) {
            continue;
        }
        let left = left.get_mut(&id).unwrap();
        let count = queue.batch_size(&id, shape, most.min(*left));
        if count == 0 {
            queue.remove(&id);
            continue;
        }
        let taken = shape.times(count.into());
        see(&queue, &id, &taken);
        queue.charge(&id, &taken);
        *left -= count;
        order.extend(std::iter::repeat_n(id, usize::try_from(count).unwrap()));
    }
    order
}

/// How many of the first `count` one-CPU tasks each seat gets if all request that many.
fn shares(state: &State, seats: &[SeatId], count: u32) -> Vec<usize> {
    let mut queue = FairShareQueue::new(state, seats.iter());
    queue.total = holds(count.into(), 0);
    let wants = seats.iter().map(|id| (id.clone(), (holds(1, 0), count)));
    let mut order = fill(queue, &wants.collect(), count, |_, _, _| {});
    order.truncate(usize::try_from(count).unwrap());
    let of = |id: &SeatId| order.iter().filter(|other| *other == id).count();
    seats.iter().map(of).collect()
}

#[test]
fn shares_follow_weights_at_each_level() {
    let weights = [("a", 1), ("a/b", 2), ("a/c", 1), ("e", 3)];
    let state = declared(weights.map(|(path, weight)| (path, json!({"weight": weight}))));
    let seats = [seat("a/b", 0), seat("a/c", 0), seat("e", 0)];
    let found = shares(&state, &seats, 120);
    let is_near = |(found, wanted): (&usize, usize)| found.abs_diff(wanted) <= 1;
    assert!(found.iter().zip([20, 10, 90]).all(is_near), "{found:?}");
}

#[test]
fn own_workloads_count_as_one_more_child_namespace() {
    let seats = [seat("a", 0), seat("a", 1), seat("a/b", 0)];
    assert_eq!(shares(&declared([]), &seats, 20), [5, 5, 10]);
}

#[test]
fn the_seat_furthest_below_a_guarantee_is_first_at_any_depth() {
    let sure = |cpus: &str| json!({"guarantee": {"cpus": cpus}});
    let state = declared([("a/b", sure("4")), ("e", sure("8"))]);
    let seats = [seat("a/b", 0), seat("a/c", 0), seat("e", 0), seat("f", 0)];
    // All guarantees are met, so the rest goes by share.
    assert_eq!(shares(&state, &seats, 12), [4, 0, 8, 0]);
    assert_eq!(shares(&state, &seats, 6), [2, 0, 4, 0]);
    assert_eq!(shares(&state, &seats, 24), [4, 4, 8, 8]);
}

#[test]
fn a_guarantee_does_not_favour_tasks_that_use_none_of_it() {
    let state = declared([("a", json!({"guarantee": {"gpus": "4"}}))]);
    let seats = [seat("a", 0), seat("e", 0)];
    assert_eq!(shares(&state, &seats, 20), [10, 10]);
    let mut queue = FairShareQueue::new(&state, seats.iter());
    queue.total = holds(20, 8);
    queue.charge(&seats[0], &holds(10, 3));
    let with_gpus = Wants::from(seats.map(|id| (id, (holds(1, 1), 2))));
    let order = fill(queue, &with_gpus, 1, |_, _, _| {});
    let order: Vec<String> = order.iter().map(|id| id.namespace.to_string()).collect();
    assert_eq!(order, ["a", "e", "e", "a"]);
}

#[test]
fn precedence_ranks_after_guarantees_and_before_shares() {
    let state = declared([("e", json!({"guarantee": {"cpus": "1"}}))]);
    let seats = [seat("a", 0), seat("b", 0), seat("e", 0)];
    let mut queue = FairShareQueue::new(&state, seats.iter());
    queue.total = holds(10, 0);
    queue.charge(&seats[1], &holds(5, 0));
    queue.set_precedence(&seats[1], true);
    let [a, b, e] = seats.clone();
    assert_eq!(queue.in_order(), [e, b.clone(), a.clone()]);
    queue.set_precedence(&b, false);
    assert_eq!(queue.in_order().last(), Some(&b));
}

const PATHS: [&str; 6] = ["a", "a/b", "a/b/d", "a/c", "e", "e/f"];

/// A randomly generated namespace.
#[derive(Debug, Clone)]
struct NamespaceCase {
    weight: u32,
    /// Cpus and gpus.
    guarantee: [Option<u64>; 2],
    limit: [Option<u64>; 2],
    /// Each seat's usage, task size and task count.
    seats: Vec<([u64; 2], [u64; 2], u32)>,
}

fn drawn() -> impl Strategy<Value = Vec<NamespaceCase>> {
    let amounts = |most: u64| {
        let one = || prop::option::of(0..most);
        [one(), one()]
    };
    let seat = ([0..5_u64, 0..5], [0..4_u64, 0..4], 1..40_u32);
    let seats = prop::collection::vec(seat, 0..3);
    let one = (1..5_u32, amounts(30), amounts(60), seats);
    let one = one.prop_map(|(weight, guarantee, limit, seats)| NamespaceCase {
        weight,
        guarantee,
        limit,
        seats,
    });
    prop::collection::vec(one, PATHS.len())
}

/// The amounts as written in a manifest.
fn amounts(drawn: [Option<u64>; 2]) -> Value {
    let named = ["cpus", "gpus"].into_iter().zip(drawn);
    let reported = named.filter_map(|(name, amount)| Some((name, amount?.to_string())));
    reported.collect()
}

fn ranked(drawn: &[NamespaceCase]) -> (FairShareQueue, Wants) {
    let specs = PATHS.into_iter().zip(drawn).map(|(path, drawn)| {
        let (guarantee, limit) = (amounts(drawn.guarantee), amounts(drawn.limit));
        let spec = json!({"weight": drawn.weight, "guarantee": guarantee, "limit": limit});
        (path, spec)
    });
    let state = declared(specs);
    let (mut wants, mut held) = (Wants::new(), Vec::new());
    for (path, drawn) in PATHS.into_iter().zip(drawn) {
        for (place, ([cpus, gpus], [each, each_gpus], count)) in drawn.seats.iter().enumerate() {
            let id = seat(path, place);
            wants.insert(id.clone(), (holds(*each, *each_gpus), *count));
            held.push((id, holds(*cpus, *gpus)));
        }
    }
    let mut queue = FairShareQueue::new(&state, wants.keys());
    queue.total = holds(500, 100);
    for (id, held) in held {
        queue.charge(&id, &held);
    }
    (queue, wants)
}

/// The usage and specification of each of a seat's ancestors.
fn ancestors(queue: &FairShareQueue, id: &SeatId) -> Vec<(Resources, Arc<NamespaceSpec>)> {
    let paths = id.namespace.ancestors();
    let nodes = paths.map(|path| queue.nodes.get(queue.namespaces[path]).unwrap());
    let reported = nodes.map(|node| (node.used.clone(), node.spec.clone().unwrap()));
    reported.collect()
}

/// Whether an ancestor of a seat is below its guarantee in all resources that a task uses.
fn is_below_guarantee(queue: &FairShareQueue, id: &SeatId, shape: &Resources) -> bool {
    ancestors(queue, id).iter().any(|(used, spec)| {
        let sure = spec.guarantee.iter();
        let taken = sure.filter(|(name, sure)| *sure > 0 && shape.amount_of(name) > 0);
        let parts: Vec<(&str, u64)> = taken.collect();
        !parts.is_empty()
            && parts
                .iter()
                .all(|(name, sure)| used.amount_of(name) < *sure)
    })
}

/// Whether a seat is first in each of its ancestors.
fn leads(queue: &FairShareQueue, id: &SeatId) -> bool {
    id.namespace.ancestors().all(|path| {
        let mut node = queue.nodes.get(queue.namespaces[path]).unwrap();
        while let Some((_, next)) = node.waiting.first() {
            node = queue.nodes.get(*next).unwrap();
        }
        node.seat.as_ref() == Some(id)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn batches_give_the_same_order_as_single_tasks(drawn in drawn()) {
        let fill = |most| {
            let (queue, wants) = ranked(&drawn);
            fill(queue, &wants, most, |_, _, _| {})
        };
        let one_by_one = fill(1);
        prop_assert_eq!(fill(7), one_by_one.clone());
        prop_assert_eq!(fill(u32::MAX), one_by_one);
    }

    #[test]
    fn no_quota_is_exceeded_at_any_level(drawn in drawn()) {
        let (queue, wants) = ranked(&drawn);
        fill(queue, &wants, u32::MAX, |queue, id, taken| {
            for (used, spec) in ancestors(queue, id) {
                assert_eq!(spec.limit.exceeded_by(&used.plus(taken)), None, "{id}");
            }
        });
    }

    #[test]
    fn no_guarantee_is_exceeded_while_a_seat_below_its_own_waits(drawn in drawn()) {
        let (queue, wants) = ranked(&drawn);
        fill(queue, &wants, 1, |queue, id, _| {
            let is_owed = |id: &SeatId| is_below_guarantee(queue, id, &wants[id].0);
            let mut waiting = queue.in_order().into_iter().filter(|other| leads(queue, other));
            assert!(is_owed(id) || !waiting.any(|other| is_owed(&other)), "{id}");
        });
    }
}
