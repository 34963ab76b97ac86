//! Which offer each start takes: spread over the agents that have the fewest tasks of the workload,
//! or packed on those that have the most. Which agents will do at all is settled by the offers.

use std::collections::{BTreeMap, BTreeSet};

use crate::rows::Offer;
use crate::turn::Placement;

/// Gives the places in `offers` that so many starts take, as far as there is room. `load` says how
/// many tasks of the workload an agent has.
pub(crate) fn place(
    starts: usize,
    offers: &[Offer],
    load: &BTreeMap<u32, u32>,
    placement: Placement,
) -> Vec<usize> {
    let rank = |load: u32, left: u32| match placement {
        Placement::Spread => (load, 0),
        // Where most of it is already, and then where most of the rest has room.
        Placement::Pack => (u32::MAX - load, u32::MAX - left),
    };
    // By rank and then by the order of the offers, so that the same rows give the same places.
    let mut room: BTreeSet<((u32, u32), usize)> = BTreeSet::new();
    // For each offer the tasks that its agent has, and how many more it has room for.
    let mut agents: Vec<(u32, u32)> = Vec::with_capacity(offers.len());
    for (place, offer) in offers.iter().enumerate() {
        let load = load.get(&offer.agent).copied().unwrap_or(0);
        agents.push((load, offer.count));
        if offer.count > 0 {
            room.insert((rank(load, offer.count), place));
        }
    }
    let best = || {
        let (_, place) = room.pop_first()?;
        let (load, left) = agents.get_mut(place)?;
        *load = load.saturating_add(1);
        *left -= 1;
        if *left > 0 {
            room.insert((rank(*load, *left), place));
        }
        Some(place)
    };
    std::iter::from_fn(best).take(starts).collect()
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
