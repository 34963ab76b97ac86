//! Grants: who has which role where, as people ask for them and see them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{Role, Subject};
use crate::object::Namespace;
use crate::principal::Principal;
use crate::report::API_VERSION;

/// Changes who may do what, POST /v1/access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessRequest {
    /// Who asks, where the connection does not say it.
    pub principal: Principal,
    /// What is to change.
    pub change: AccessChange,
}

/// A change of who may do what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum AccessChange {
    /// Gives somebody a role; one that they were given for the same place before is replaced.
    #[serde(rename_all = "camelCase")]
    Grant {
        /// Who gets it.
        who: Subject,
        /// One of people.
        role: Role,
        /// Where it holds: there and below; absent: everywhere.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<Namespace>,
    },
    /// Takes back what somebody was given.
    #[serde(rename_all = "camelCase")]
    Revoke {
        /// Who loses it.
        who: Subject,
        /// For which place it was given; absent: all that they were given.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespace: Option<Namespace>,
    },
    /// Lets nobody of a name in any more, whatever they show.
    Lock {
        /// A person, a machine or a group.
        who: Subject,
    },
    /// Lets people in by the tokens of an identity provider, instead of the one before.
    Provider(ProviderView),
    /// Lets nobody in by such tokens.
    NoProvider,
    /// Lets them in again, with what they had.
    Unlock {
        /// As they were locked out.
        who: Subject,
    },
}

/// An identity provider whose tokens let people in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProviderView {
    /// What its tokens say of who has issued them.
    pub issuer: String,
    /// For whom they have to be.
    pub audience: String,
    /// The claim that holds a person's name.
    pub name_claim: String,
    /// The claim that holds their groups.
    pub groups_claim: String,
    /// The address of its keys; absent: where the issuer says, or in `key_set`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// Its keys, a JWK set as JSON text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_set: Option<String>,
}

/// A change that was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessAnswer {
    /// The revision of the rules from now on.
    pub revision: u64,
}

/// A role that somebody was given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrantView {
    /// Who has it.
    pub who: Subject,
    /// Which.
    pub role: Role,
    /// Where; absent: everywhere.
    pub namespace: Option<Namespace>,
    /// Who gave it.
    pub by: String,
    /// When, RFC 3339.
    pub at: String,
}

/// Somebody who is locked out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockoutView {
    /// Who.
    pub who: Subject,
    /// Who has locked them out.
    pub by: String,
    /// When, RFC 3339.
    pub at: String,
}

/// Who may do what beside what certificates and tokens say, GET /v1/access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AccessList`.
    pub kind: String,
    /// Grows with each change.
    pub revision: u64,
    /// What was given, by whom it was given to.
    pub items: Vec<GrantView>,
    /// Who is let in no more.
    pub locked_out: Vec<LockoutView>,
    /// Whose tokens let people in.
    pub provider: Option<ProviderView>,
}

impl AccessList {
    /// Lists these.
    pub fn new(revision: u64, items: Vec<GrantView>, locked_out: Vec<LockoutView>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "AccessList".to_owned(),
            revision,
            items,
            locked_out,
            provider: None,
        }
    }
}

/// Whether somebody has a role somewhere, and why, GET /v1/access/check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessCheck {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `AccessCheck`.
    pub kind: String,
    /// Who.
    pub who: String,
    /// The role that was asked for.
    pub role: Role,
    /// Where; absent: everywhere.
    pub namespace: Option<Namespace>,
    /// Whether they may do what it allows.
    pub allowed: bool,
    /// A sentence.
    pub reason: String,
    /// All that they have.
    pub rights: Vec<RightView>,
}

/// A role that somebody has, and by what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RightView {
    /// Which.
    pub role: Role,
    /// Where; absent: everywhere.
    pub namespace: Option<Namespace>,
    /// `a certificate`, `tok_7`, `a grant to group:shop-team`.
    pub by: String,
}
