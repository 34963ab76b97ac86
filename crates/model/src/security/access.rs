//! Roles and subjects for access control.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the administrator whose certificate is issued at bootstrap.
pub const FIRST_ADMIN: &str = "admin";

/// A role. Each user role includes the preceding ones, so an administrator may do what an operator
/// may. Node roles include no other.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Sees everything but secrets.
    Reader,
    /// Changes objects and tasks.
    Operator,
    /// Changes the cluster itself: members, agents and access control.
    Admin,
    /// A node that runs tasks. It acts only for itself and its own tasks.
    Agent,
    /// A member of the kernel.
    Member,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 5] = [
        Self::Reader,
        Self::Operator,
        Self::Admin,
        Self::Agent,
        Self::Member,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Agent => "agent",
            Self::Member => "member",
        }
    }

    /// Whether it is a user role, not a node role.
    pub fn is_user_role(self) -> bool {
        match self {
            Self::Reader | Self::Operator | Self::Admin => true,
            Self::Agent | Self::Member => false,
        }
    }

    /// Whether this role has the permissions of `needed`.
    pub fn includes(self, needed: Self) -> bool {
        if self.is_user_role() && needed.is_user_role() {
            self >= needed
        } else {
            self == needed
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The subject of a rule: a user or node named by a certificate or token (`alice`, `agt_7`), a user
/// of the identity provider (`oidc:alice@example.com`), or one of its groups (`group:shop-team`).
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct Subject(String);

impl Subject {
    /// Maximum length, in bytes.
    pub const MAX_BYTES: usize = 128;
    /// The prefix of names from the identity provider, which keeps them from impersonating
    /// identities that the cluster issued.
    pub const OIDC_PREFIX: &'static str = "oidc:";
    /// The prefix of groups.
    pub const GROUP_PREFIX: &'static str = "group:";

    /// As a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for Subject {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A string is not a valid subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is not a valid identity: write a name such as alice, oidc:alice@example.com or \
     group:shop-team"
)]
pub struct ParseSubjectError(String);

impl FromStr for Subject {
    type Err = ParseSubjectError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bare = [Self::OIDC_PREFIX, Self::GROUP_PREFIX]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix));
        // Colons are reserved for prefixes, so the typo `grup:shop` is rejected.
        let name = bare.unwrap_or(text);
        let is_plain = bare.is_some() || !name.contains(':');
        let is_named = !name.is_empty() && name.trim() == name && !name.contains(char::is_control);
        if is_plain && is_named && text.len() <= Self::MAX_BYTES {
            Ok(Self(text.to_owned()))
        } else {
            Err(ParseSubjectError(text.chars().take(40).collect()))
        }
    }
}

impl TryFrom<String> for Subject {
    type Error = ParseSubjectError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Subject> for String {
    fn from(subject: Subject) -> Self {
        subject.0
    }
}

/// A string is not a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown role '{0}'; expected reader, operator, admin, agent or member")]
pub struct ParseRoleError(String);

impl FromStr for Role {
    type Err = ParseRoleError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|role| role.name() == text);
        found.ok_or_else(|| ParseRoleError(text.chars().take(40).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_roles_are_hierarchical_and_node_roles_are_not() {
        assert!(Role::Admin.includes(Role::Reader));
        assert!(Role::Operator.includes(Role::Operator));
        assert!(!Role::Reader.includes(Role::Operator));
        for machine in [Role::Agent, Role::Member] {
            for person in [Role::Reader, Role::Operator, Role::Admin] {
                assert!(!machine.includes(person) && !person.includes(machine));
            }
            assert!(machine.includes(machine));
        }
        assert!(!Role::Agent.includes(Role::Member));
    }

    #[test]
    fn names_groups_and_provider_names_are_distinguished() {
        for good in ["alice", "agt_7", "oidc:urn:alice", "group:Shop Team"] {
            assert_eq!(
                good.parse::<Subject>().map(String::from),
                Ok(good.to_owned())
            );
        }
        let long = "a".repeat(Subject::MAX_BYTES + 1);
        for bad in ["", "group:", "grup:shop", " alice", "a\u{7}", &long] {
            assert!(bad.parse::<Subject>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_role_round_trips() {
        for role in Role::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
        }
        assert!("root".parse::<Role>().is_err());
    }
}
