//! Whether a lock applies to a caller.

use kelson_model::access::Subject;
use kelson_model::code::Code;
use kelson_model::request::Refusal;

use super::{Authorizer, CallerCredential, Known};
use crate::reply::refusal;

impl Known {
    pub(super) fn has_unlisted_groups(&self) -> bool {
        matches!(
            self.proof,
            CallerCredential::Provided {
                has_unlisted_groups: true,
                ..
            }
        )
    }

    /// Whether a lock on `subject` applies to this identity or one of its groups, which an unlisted
    /// group may be. Names from an identity provider match in any letter case, which users can
    /// often choose at login.
    pub fn matches_lock(&self, subject: &Subject) -> bool {
        fn folded(name: &str) -> impl Iterator<Item = char> {
            name.chars().flat_map(char::to_lowercase)
        }
        let CallerCredential::Provided { groups, .. } = &self.proof else {
            return self.name == subject.as_str();
        };
        let matches = |name: &str| folded(name).eq(folded(subject.as_str()));
        match subject.as_str().starts_with(Subject::GROUP_PREFIX) {
            true => self.has_unlisted_groups() || groups.iter().map(Subject::as_str).any(matches),
            false => matches(&self.name),
        }
    }
}

impl Authorizer<'_> {
    pub(super) fn ensure_not_locked_out(&self, known: &Known) -> Result<(), Refusal> {
        let is_out = |name: &&str| {
            let lockout = self.state.lockouts.get(*name);
            lockout.is_some_and(|lockout| !lockout.has_expired(self.wall))
        };
        let locked = match known.proof {
            CallerCredential::Provided { .. } => {
                let locks = self.state.lockouts.keys();
                let locks = locks.filter(|subject| known.matches_lock(subject));
                locks.map(Subject::as_str).find(is_out)
            }
            CallerCredential::Certificate { .. } | CallerCredential::Token(_) => {
                Some(known.name.as_str()).filter(is_out)
            }
        };
        let Some(name) = locked else {
            return Ok(());
        };
        let message = format!("{name} is locked out");
        let locked = refusal(
            Code::LockedOut,
            message,
            "ask an administrator of the cluster",
        );
        Err(
            match known.has_unlisted_groups() && name.starts_with(Subject::GROUP_PREFIX) {
                true => unlisted_groups(locked),
                false => locked,
            },
        )
    }
}

/// Adds to a refusal that the caller's groups are unknown.
pub(super) fn unlisted_groups(refusal: Refusal) -> Refusal {
    Refusal {
        message: format!(
            "{}, and the token does not list all of the user's groups",
            refusal.message
        ),
        hint:
            "have the identity provider send only the groups that are assigned to this application"
                .to_owned(),
        ..refusal
    }
}
