//! Chooses the offer for each launch: spreads over the agents with the fewest tasks of the
//! workload, or packs onto those with the most. The offers already limit this to eligible agents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use crate::rows::Offer;
use crate::turn::Placement;

/// Returns an index into `offers` for each of `starts` launches, as far as capacity allows. `load`
/// has the workload's number of tasks on each agent.
pub(crate) fn place(
    starts: usize,
    offers: &[Offer],
    load: &BTreeMap<u32, u32>,
    placement: Placement,
) -> Vec<usize> {
    // The agent's tasks, the offer's index, and its remaining capacity. The index breaks ties,
    // which makes the result deterministic.
    let mut room: Vec<(u32, usize, u32)> = Vec::with_capacity(offers.len());
    for (place, offer) in offers.iter().enumerate() {
        if offer.count > 0 {
            let load = load.get(&offer.agent).copied().unwrap_or(0);
            room.push((load, place, offer.count));
        }
    }
    match placement {
        Placement::Spread => spread(starts, room),
        Placement::Pack => pack(starts, room),
    }
}

fn spread(starts: usize, mut room: Vec<(u32, usize, u32)>) -> Vec<usize> {
    room.sort_unstable();
    // Offers are taken in order, so those that return with one more task stay in order too.
    let (mut unused, mut used) = (room.iter(), VecDeque::new());
    let mut places = Vec::with_capacity(starts);
    while places.len() < starts {
        let is_next = |it| unused.as_slice().first().is_none_or(|other| it < other);
        let best = match used.front().is_some_and(is_next) {
            true => used.pop_front(),
            false => unused.next().copied(),
        };
        let Some((load, place, left)) = best else {
            break;
        };
        places.push(place);
        if left > 1 {
            used.push_back((load.saturating_add(1), place, left - 1));
        }
    }
    places
}

/// Prefers the agent with the most tasks, and then the one with the most capacity.
fn pack(starts: usize, mut room: Vec<(u32, usize, u32)>) -> Vec<usize> {
    room.sort_unstable_by_key(|(load, place, left)| (Reverse((*load, *left)), *place));
    let all = |(_, place, left)| (0..left).map(move |_| place);
    room.into_iter().flat_map(all).take(starts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(agent: u32, count: u32) -> Offer {
        Offer {
            agent,
            count,
            ..Offer::default()
        }
    }

    #[test]
    fn tasks_go_where_the_workload_has_the_fewest() {
        let load = BTreeMap::from([(1, 2)]);
        let offers = [offer(1, 5), offer(2, 5)];
        assert_eq!(place(4, &offers, &load, Placement::Spread), [1, 1, 0, 1]);
    }

    #[test]
    fn a_workload_that_is_packed_takes_the_fewest_agents() {
        let load = BTreeMap::from([(3, 1)]);
        let offers = [offer(1, 2), offer(2, 4), offer(3, 1)];
        assert_eq!(place(5, &offers, &load, Placement::Pack), [2, 1, 1, 1, 1]);
    }

    #[test]
    fn no_offer_is_used_more_often_than_it_counts() {
        let offers = [offer(1, 2), offer(2, 0), offer(3, 1)];
        let places = place(5, &offers, &BTreeMap::new(), Placement::Spread);
        assert_eq!(places, [0, 2, 0]);
    }
}
