//! The rules of who may do what, as rows. Each change of them gives them another revision.

use std::sync::Arc;

use kelson_model::access::Subject;
use kelson_model::time::WallTime;

use super::State;
use crate::record::{Grant, GrantKey, Lockout, Provider};

impl State {
    /// What somebody was granted.
    pub fn grants_of(&self, who: &Subject) -> impl Iterator<Item = (&GrantKey, &Grant)> {
        let first = GrantKey {
            who: who.clone(),
            namespace: None,
        };
        let grants = self.grants.range(first.clone()..);
        let own = grants.take_while(move |(key, _)| key.who == first.who);
        own.map(|(key, grant)| (key, &**grant))
    }

    pub(crate) fn put_grant(&mut self, key: GrantKey, grant: Grant) {
        self.records.grants.insert(key, Arc::new(grant));
        self.change_rules();
    }

    pub(crate) fn drop_grant(&mut self, key: &GrantKey) {
        self.records.grants.remove(key);
        self.change_rules();
    }

    pub(crate) fn put_lockout(&mut self, who: Subject, lockout: Lockout) {
        self.records.lockouts.insert(who, Arc::new(lockout));
        self.change_rules();
    }

    pub(crate) fn drop_lockout(&mut self, who: &Subject) {
        self.records.lockouts.remove(who);
        self.change_rules();
    }

    /// Forgets who was locked out for longer than anything of theirs lives.
    pub(crate) fn drop_past_lockouts(&mut self, wall: WallTime) {
        let lockouts = &mut self.records.lockouts;
        let past = lockouts.iter().filter(|(_, lockout)| lockout.is_past(wall));
        let past: Vec<Subject> = past.map(|(who, _)| who.clone()).collect();
        for who in past {
            lockouts.remove(&who);
        }
    }

    pub(crate) fn set_provider(&mut self, provider: Option<Provider>) {
        self.records.provider = provider.map(Arc::new);
        self.change_rules();
    }

    /// What was allowed by the rules before has to be asked again.
    pub(super) fn change_rules(&mut self) {
        self.records.rules = self.records.rules.saturating_add(1);
    }
}
