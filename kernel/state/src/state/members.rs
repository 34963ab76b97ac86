//! Stores the records of admitted and removed kernel members.

use std::sync::Arc;

use kelson_model::id::MemberId;

use super::State;
use crate::record::MemberRecord;

/// Maximum number of removed members retained. The lowest IDs are evicted first.
const RETAINED_REMOVED: usize = 1_000;

impl State {
    /// The members that were not removed, by id.
    pub fn active_members(&self) -> impl Iterator<Item = &Arc<MemberRecord>> + '_ {
        self.members.values().filter(|member| !member.is_removed())
    }

    /// An unused member ID, which is consumed when its record is written.
    pub(crate) fn next_member(&self) -> MemberId {
        // ID 1 belongs to the bootstrap member.
        MemberId(self.records.last_member.0.max(1) + 1)
    }

    /// Writes a member's record.
    pub(crate) fn put_member(&mut self, member: MemberRecord) {
        let last = &mut self.records.last_member;
        *last = (*last).max(member.id);
        if member.is_removed() {
            self.bump_rules_revision();
        }
        let members = &mut self.records.members;
        members.insert(member.id, Arc::new(member));
        let removed = members.values().filter(|member| member.is_removed());
        let removed: Vec<MemberId> = removed.map(|member| member.id).collect();
        // The bootstrap member's record stays, or its ID would look unused.
        let spare = removed.len().saturating_sub(RETAINED_REMOVED);
        for id in removed.iter().filter(|id| id.0 != 1).take(spare) {
            members.remove(id);
        }
    }
}
