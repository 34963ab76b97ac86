//! Derives the initial state after a restore from a backup, or a recovery from quorum loss.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::access::FIRST_ADMIN;
use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::{Digest, MemberId};

use super::{Records, State};
use crate::tasks::TaskRef;

impl State {
    /// The state with which `survivor` continues this cluster as its only member.
    ///
    /// It may lag, so this is a strict restore that keeps the cluster's ID, CAs, lockouts and user
    /// tokens. Join tokens are dropped, because lost entries may have used them up.
    pub fn recovered_by(&self, survivor: MemberId, skipped: u64, missing: &[Digest]) -> Self {
        let mut state = self.restored_as(&self.cluster, skipped, missing);
        let records = &mut state.records;
        records.lockouts = self.lockouts.clone();
        records.authorities = self.authorities.clone();
        records.followers = self.followers.clone();
        for token in self.tokens.values().filter(|it| it.role.is_user_role()) {
            state.put_token((**token).clone());
        }
        for member in self.members.values() {
            let mut member = (**member).clone();
            member.removed_at =
                (member.id != survivor).then(|| member.removed_at.unwrap_or(self.time));
            state.put_member(member);
        }
        state.hold_until_finished();
        state
    }

    /// The initial state of a new cluster that replaces this one.
    ///
    /// Indexes and IDs advance by `skipped`, past those that the old cluster may have assigned
    /// since. Members, tokens and client sessions are dropped; old clients' requests are rejected
    /// and never mistaken for new ones. The new cluster has its own CA, so its first administrator
    /// is not locked out, nor are its members, whose IDs restart. Agents are awaited: each must be
    /// told to rejoin, and then treats the new cluster's assignments as newer. The `missing` blobs
    /// are forgotten.
    pub fn restored_as(&self, cluster: &str, skipped: u64, missing: &[Digest]) -> Self {
        let mut records = Records::clone(&self.records);
        let skip = |number: &mut u64| *number = number.saturating_add(skipped);
        cluster.clone_into(&mut records.cluster);
        for (key, _) in self
            .backup_repositories()
            .filter(|_| cluster != self.cluster)
        {
            let record = records.backups.entry(key.clone()).or_default();
            record.repository.predecessors.push(self.cluster.clone());
        }
        skip(&mut records.index.0);
        skip(&mut records.last_task.0);
        skip(&mut records.last_agent.0);
        skip(&mut records.last_workload.0);
        // Older cluster versions have no volumes, and cannot encode this counter.
        if records.has(Feature::Volumes) {
            skip(&mut records.last_volume.0);
        }
        // Clients may have cached addresses that the old cluster allocated after the snapshot.
        if let Some(pool) = &mut records.address_pool {
            pool.advance(pool.size() / 4);
        }
        records.term = 0;
        records.members = OrdMap::new();
        records.last_member = MemberId::default();
        records.tokens = OrdMap::new();
        records.lockouts.remove(FIRST_ADMIN);
        for name in self.lockouts.keys() {
            if name.as_str().parse::<MemberId>().is_ok() {
                records.lockouts.remove(name);
            }
        }
        records.authorities = None;
        records.followers = OrdMap::new();
        if let Some(upgrade) = records.upgrade.as_mut().map(Arc::make_mut) {
            upgrade.members.clear();
            upgrade.replacements.clear();
            upgrade.open = None;
        }
        records.clients = OrdMap::new();
        records.forgotten = Some(records.time);
        // A session that begins before the first new entry must not count as forgotten.
        records.time.0 = records.time.0.saturating_add(1);
        for digest in missing {
            records.blobs.remove(digest);
        }
        // The old cluster may have used these volumes again.
        for id in self
            .volumes
            .values()
            .filter(|it| it.note.is_some())
            .map(|it| it.id)
        {
            if let Some(volume) = records.volumes.get_mut(&id) {
                Arc::make_mut(volume).note = None;
            }
        }
        let (now, index) = (records.time, records.index);
        let agents = records.agents.iter().map(|(id, agent)| {
            let mut agent = Arc::clone(agent);
            if agent.state != AgentState::Gone {
                let awaited = Arc::make_mut(&mut agent);
                if awaited.state == AgentState::Ready {
                    awaited.state = AgentState::Unreachable;
                    awaited.state_since = now;
                }
                awaited.session = index;
                awaited.is_awaited = true;
            }
            (*id, agent)
        });
        records.agents = agents.collect();
        let live = self.tasks.iter().filter(|task| !task.state().is_terminal());
        for mut task in live.map(TaskRef::draft) {
            task.advance_assignment(skipped);
            records.tasks.put(task);
        }
        let mut state = Self::from(records);
        state.abandon_transfers();
        state.skip_lost_addresses();
        state.track_unaccounted(&Self::default());
        state
    }
}
