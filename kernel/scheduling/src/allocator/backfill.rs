//! Passing: who goes to an agent while it makes room for somebody else.
//!
//! Only who finds no other place. *Guarantees:* it takes no more than is left beside those that the
//! room is for, unless its priority is higher than theirs and those that leave would give way to it
//! as well; then the room may not be enough any more, and is looked for anew. Nobody goes where
//! tasks only leave to stand better; where they end for a limit, all that is free may be taken.
//! *Caveats:* [`MOST`] agents are tried for a demand.

use kelson_model::id::AgentId;
use kelson_model::resources::Resources;
use kelson_state::TaskRef;
use kelson_state::placement::{Room, demanded_template, gives_way, is_apart, still_suits};

use super::{Cut, Wish};

/// Agents that are tried for one demand in one round, of those that have its resources.
const MOST: usize = 64;

impl Cut<'_> {
    /// Gives tasks of a demand room on agents that make some for others, `wanted` at the most;
    /// returns how many have some.
    pub(super) fn place_in_passing(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        let demand = wish.demand;
        // Where one task goes decides where the next one may.
        let wanted = match is_apart(&wish.template) && demand.agent.is_none() {
            true => wanted.min(u32::from(wish.given.is_empty())),
            false => wanted,
        };
        let will_do = |room: &&Room| {
            demand.agent.is_none_or(|only| only == room.agent.id)
                && room.has_resources(&wish.template.resources, &wish.namespace)
                && !wish.has_declined(room)
        };
        let rooms = self.rooms.claimed().filter(will_do).take(MOST);
        let agents: Vec<AgentId> = rooms.map(|room| room.agent.id).collect();
        let mut placed = 0;
        for agent in agents {
            let room = self.rooms.as_it_is(agent).filter(|_| placed < wanted);
            let count = room.and_then(|room| self.count_passing(wish, room, wanted - placed));
            if let Some(count) = count {
                self.give(wish, agent, count);
                placed += count;
            }
        }
        placed
    }

    /// How many tasks of a demand may go to an agent that makes room, up to `most`, where any may.
    fn count_passing(&self, wish: &Wish<'_>, room: &Room, most: u32) -> Option<u32> {
        let (state, demand) = (self.state, wish.demand);
        let claim = room.agent.claim.as_ref()?;
        let offered = self.apart.get(&(demand.workload, demand.template));
        let suits = |count: u32| {
            count > 0 && still_suits(state, demand, &wish.template, &room.agent, offered)
        };
        let mut count = room.count_of(&wish.template, most, &wish.namespace);
        if claim.is_for_limit() {
            return suits(count).then_some(count);
        }
        let (_, row) = state.demand_of(claim)?;
        let leaving = || claim.leaving.iter().filter_map(|id| state.tasks.get(*id));
        let rank = state.priority_of(demand.workload, demand.template);
        let preempts = state.allowance(&wish.namespace).preempts;
        let would_go = |task: TaskRef<'_>| {
            let own = state.priority_of(task.workload(), task.template());
            gives_way(own, rank, preempts)
        };
        let comes_first = state.priority_of(row.workload, row.template) < rank
            && !demand.spares_others
            && leaving().all(would_go);
        if !comes_first {
            let live = leaving().filter(|task| !task.state().is_terminal());
            let coming: Resources = live.map(TaskRef::resources).sum();
            let claimed = demanded_template(state, row)?
                .resources
                .times(claim.count.into());
            let spare = room
                .open_to(Some(&wish.namespace))
                .plus(&coming)
                .minus(&claimed);
            count = u32::try_from(spare.count_of(&wish.template.resources, count.into())).ok()?;
        }
        suits(count).then_some(count)
    }
}
