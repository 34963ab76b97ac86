//! Together: gives the tasks of a demand places where enough of them have one at once, and holds
//! room back where they have not and the demand has precedence.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::AgentId;
use kelson_model::resources::Resources;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::State;
use kelson_state::placement::{Room, is_apart};

use super::capacity_index::Rooms;
use super::precedence::{MOST_TRIED, Precedence};
use super::search::Search;
use super::{Cut, Wish};

impl Cut<'_> {
    /// Gives tasks of a demand places, `wanted` at the most, and none where fewer have one than
    /// must have one at once; returns how many have one.
    pub(super) fn serve(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        if wanted < wish.least {
            // The limit of a namespace is in its way: no room would help.
            if wish.is_first {
                self.precedence.end(self.state.index);
            }
            return 0;
        }
        let placed = self.place(wish, wanted);
        let tried = std::mem::take(&mut self.tried);
        let is_first = std::mem::take(&mut wish.is_first);
        let is_away = is_first && self.is_first_away;
        if placed >= wish.least && !is_away {
            if is_first {
                self.precedence.end(self.state.index);
            }
            wish.least = 0;
            if placed > 0 {
                self.precedence.count(&wish.template.resources, placed);
            }
            return placed;
        }
        let found = std::mem::take(&mut wish.given);
        wish.is_passed = wish.least > 1 || self.lacks_room(wish);
        if is_first && (is_away || wish.is_passed) {
            self.empty_agents(wish, &found, wish.least.saturating_sub(placed));
            self.held_back.extend(found.into_keys());
            return 0;
        }
        if is_first {
            self.precedence.end(self.state.index);
        }
        for (agent, before) in tried {
            self.change(agent, |room| *room = before);
        }
        0
    }

    /// Whether a demand of which no task has a place lacks nothing but room.
    fn lacks_room(&self, wish: &Wish<'_>) -> bool {
        let Some(agent) = wish.demand.agent else {
            return wish.search.as_ref().is_some_and(Search::lacks_room)
                || self.is_kept_apart(wish);
        };
        let room = self.rooms.of(agent);
        room.is_some_and(|room| !room.has_resources(&wish.template.resources, &wish.namespace))
    }

    /// Whether the other tasks of a demand leave it an agent that would have room without others.
    fn is_kept_apart(&self, wish: &Wish<'_>) -> bool {
        if !is_apart(&wish.template) {
            return false;
        }
        let ground = self.ground(wish);
        let domains = ground.domains();
        let wanted = &wish.template.resources;
        let mut allowed = ground.suiting().filter(|room| domains.allow(&room.agent));
        allowed.any(|room| room.could_have(wanted, 1, &wish.namespace, &Resources::default()) > 0)
    }

    /// Keeps everybody else off agents that are large enough for tasks without a place, beside
    /// those that have `found` one there: what comes free stays free until it is enough. Only
    /// agents will do on which enough tasks end by themselves, those first where one did last, and
    /// never more than half of all, so that whatever else must start finds a place.
    fn empty_agents(&mut self, wish: &Wish<'_>, found: &BTreeMap<AgentId, u32>, missing: u32) {
        let wanted = &wish.template.resources;
        let only = wish.demand.agent;
        // Where the first of several tasks goes decides where the next one may.
        let domains = (wish.least <= 1 && only.is_none()).then(|| self.ground(wish).domains());
        let could_have = |room: &Room| {
            let will_do = only.is_none_or(|only| only == room.agent.id)
                && domains.as_ref().is_none_or(|it| it.allow(&room.agent));
            if !will_do || !self.pools.has(&wish.pool, room) {
                return 0;
            }
            let has = found.get(&room.agent.id).copied().unwrap_or(0);
            let stays = self.precedence.stays_on(self.state, room.agent.id);
            let all = room.could_have(wanted, missing.saturating_add(has), &wish.namespace, &stays);
            all.saturating_sub(has)
        };
        let mut agents = BTreeSet::new();
        let mut places = 0_u32;
        let emptied = self.precedence.emptied();
        let known = emptied.iter().filter_map(|agent| self.rooms.of(*agent));
        for room in known {
            let more = could_have(room);
            if more > 0 {
                places = places.saturating_add(more);
                agents.insert(room.agent.id);
            }
        }
        if places < missing {
            let most = self.rooms.all().count() / 2;
            let mut others = self.precedence.churning();
            others.retain(|agent| !agents.contains(agent));
            others.drain(..others.len().saturating_sub(MOST_TRIED));
            while places < missing
                && agents.len() < most
                && let Some(agent) = others.pop()
            {
                let more = self.rooms.of(agent).map_or(0, &could_have);
                if more > 0 {
                    places = places.saturating_add(more);
                    agents.insert(agent);
                }
            }
        }
        for agent in &agents {
            self.change(*agent, |room| room.close(&wish.namespace));
        }
        self.held_back.extend(&agents);
        self.precedence.set_emptied(agents);
    }
}

/// For how many tasks of a demand there are places on the agents as they are, of those that must
/// have one at once.
pub(crate) fn count_places(state: &State, seat: &SeatId, demand: &Demand) -> u32 {
    let (mut rooms, mut precedence) = (Rooms::default(), Precedence::default());
    rooms.follow(&state.agents);
    let mut cut = Cut::new(state, &mut rooms, &mut precedence);
    let Ok(mut wish) = cut.begin(seat, demand) else {
        return 0;
    };
    let least = wish.least;
    cut.place(&mut wish, least)
}
