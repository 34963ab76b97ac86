//! Stores grants, lockouts and the identity provider. Each change increments the revision of the
//! access rules.

use std::sync::Arc;

use kelson_model::access::Subject;
use kelson_model::time::WallTime;

use super::State;
use crate::record::{Grant, GrantKey, Lockout, Provider};

impl State {
    /// The grants of a subject.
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
        self.bump_rules_revision();
    }

    pub(crate) fn drop_grant(&mut self, key: &GrantKey) {
        self.records.grants.remove(key);
        self.bump_rules_revision();
    }

    pub(crate) fn put_lockout(&mut self, who: Subject, lockout: Lockout) {
        self.records.lockouts.insert(who, Arc::new(lockout));
        self.bump_rules_revision();
    }

    pub(crate) fn drop_lockout(&mut self, who: &Subject) {
        self.records.lockouts.remove(who);
        self.bump_rules_revision();
    }

    /// Deletes the lockouts that have outlived all credentials of their subjects.
    pub(crate) fn drop_expired_lockouts(&mut self, wall: WallTime) {
        let lockouts = &mut self.records.lockouts;
        let past = lockouts
            .iter()
            .filter(|(_, lockout)| lockout.has_expired(wall));
        let past: Vec<Subject> = past.map(|(who, _)| who.clone()).collect();
        for who in past {
            lockouts.remove(&who);
        }
    }

    pub(crate) fn set_provider(&mut self, provider: Option<Provider>) {
        self.records.provider = provider.map(Arc::new);
        self.bump_rules_revision();
    }

    /// Forces requests authorized under the previous rules to be authorized again.
    pub(super) fn bump_rules_revision(&mut self) {
        self.records.rules = self.records.rules.saturating_add(1);
    }
}
