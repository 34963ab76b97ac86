//! Authorization: role-based access control over the rules in the replicated state.
//!
//! *Flow:* the member that receives a request checks its [`Requester`] against the rules before it
//! answers or proposes anything. The entry carries the revision of those rules (`Requested`), and
//! `apply` rejects it if they have changed since. *Guarantees:* access is denied by default, and a
//! revocation takes effect with the next entry. *Assumes:* the receiving member has verified
//! certificates and token secrets.

mod lockouts;
mod manual_changes;
mod signature_check;

use core::net::IpAddr;

use kelson_model::access::{Role, Subject};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, MemberId, TokenId};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::request::Refusal;
use kelson_model::time::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};

pub use self::signature_check::SignatureCheck;
pub use crate::access_scope::AccessScope;
use crate::record::{Grant, GrantKey};
use crate::reply::refusal;
use crate::state::State;

/// Maximum number of role bindings that a denial lists.
const MAX_LISTED_RIGHTS: usize = 3;

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requester {
    /// A user on this node, connected to a plaintext listener.
    Local,
    /// An unauthenticated client, with its address if known.
    #[serde(rename = "Stranger")]
    Anonymous(Option<IpAddr>),
    /// A client authenticated by a certificate or token.
    Known(Known),
}

/// An authenticated identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// `alice`, `agt_7`.
    pub name: String,
    /// How it authenticated.
    pub proof: CallerCredential,
    /// The client's address.
    pub from: IpAddr,
}

/// The credential that authenticated a caller. It was verified when presented; expiry and
/// revocation are checked on every request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallerCredential {
    /// A certificate of the cluster's CA.
    Certificate {
        /// The role in the certificate.
        role: Role,
        /// Start of the validity period.
        from: WallTime,
        /// End of the validity period.
        until: WallTime,
    },
    /// The secret of a token.
    Token(TokenId),
    /// A token of the identity provider.
    Provided {
        /// The user's groups.
        groups: Vec<Subject>,
        /// Whether the user has groups that the token does not list.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_unlisted_groups: bool,
        /// When the token expires.
        until: WallTime,
    },
}

impl Requester {
    /// The principal of a request. The claimed one is trusted from local callers and members;
    /// otherwise the connection's identity is used. A token's creator chooses its name, so the
    /// token ID is included, ahead of anything that the bearer supplies.
    pub fn principal(&self, claimed: Principal) -> Principal {
        match self {
            Self::Local | Self::Anonymous(_) => claimed,
            Self::Known(known) if known.node_role() == Some(Role::Member) => claimed,
            Self::Known(known) => match &known.proof {
                CallerCredential::Token(id) if known.name != id.to_string() => {
                    Principal::new(&known.name, &format!("{id}, {}", claimed.via))
                }
                CallerCredential::Token(_)
                | CallerCredential::Certificate { .. }
                | CallerCredential::Provided { .. } => Principal::new(&known.name, &claimed.via),
            },
        }
    }

    /// The caller's address; `None` for a local caller.
    pub fn from(&self) -> Option<IpAddr> {
        match self {
            Self::Local => None,
            Self::Anonymous(from) => *from,
            Self::Known(known) => Some(known.from),
        }
    }
}

impl Known {
    /// The groups from the identity provider.
    pub fn groups(&self) -> &[Subject] {
        match &self.proof {
            CallerCredential::Provided { groups, .. } => groups,
            CallerCredential::Certificate { .. } | CallerCredential::Token(_) => &[],
        }
    }

    /// The role of a node; `None` for a user.
    pub fn node_role(&self) -> Option<Role> {
        match self.proof {
            CallerCredential::Certificate { role, .. } if !role.is_user_role() => Some(role),
            CallerCredential::Certificate { .. }
            | CallerCredential::Token(_)
            | CallerCredential::Provided { .. } => None,
        }
    }
}

impl Known {
    /// The agent ID, if this identity is an agent.
    pub fn agent(&self) -> Option<AgentId> {
        let is_agent = self.node_role() == Some(Role::Agent);
        is_agent.then(|| self.name.parse().ok()).flatten()
    }
}

/// A role that a subject has, with its scope and origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleBinding {
    /// The role.
    pub role: Role,
    /// Applies in this namespace and its descendants; `None` means cluster-wide.
    pub namespace: Option<Namespace>,
    /// Where the role comes from.
    pub origin: BindingOrigin,
}

/// The origin of a role binding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BindingOrigin {
    /// Local access to a kernel that serves plaintext.
    LocalAccess,
    /// The caller's certificate.
    Certificate,
    /// The caller's token.
    Token(TokenId),
    /// A grant to the caller or one of their groups.
    Grant(Subject),
}

impl RoleBinding {
    fn from_grant(key: &GrantKey, grant: &Grant) -> Self {
        Self {
            role: grant.role,
            namespace: key.namespace.clone(),
            origin: BindingOrigin::Grant(key.who.clone()),
        }
    }

    /// Restricts the binding to `bound`, if given; `None` if the two do not overlap.
    fn within(self, bound: Option<&Namespace>) -> Option<Self> {
        match (bound, &self.namespace) {
            (None, _) => Some(self),
            (Some(bound), Some(own)) if own.is_within(bound) => Some(self),
            (Some(bound), Some(own)) if !bound.is_within(own) => None,
            (Some(bound), _) => Some(Self {
                namespace: Some(bound.clone()),
                ..self
            }),
        }
    }

    fn covers(&self, place: &AccessScope) -> bool {
        match (&self.namespace, place) {
            (None, _) | (Some(_), AccessScope::Unscoped) => true,
            (Some(own), AccessScope::In(namespace)) => namespace.is_within(own),
            (Some(_), AccessScope::ClusterWide) => false,
        }
    }
}

impl std::fmt::Display for RoleBinding {
    /// `operator in shop`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} in {namespace}", self.role),
            None => write!(f, "{}", self.role),
        }
    }
}

/// Evaluates the access rules at one point in time.
#[derive(Debug, Clone)]
pub struct Authorizer<'a> {
    /// The state that contains the rules.
    pub state: &'a State,
    /// Cluster time.
    pub now: ClusterTime,
    /// Wall time, which determines certificate validity.
    pub wall: WallTime,
}

impl Authorizer<'_> {
    /// Allows a request if the caller has one of `roles` in its scope, or if `roles` is empty. A
    /// member is allowed everything, because it forwards requests that it has authorized itself.
    ///
    /// # Errors
    /// The caller is unauthenticated, locked out or lacks the role.
    pub fn authorize(
        &self,
        who: &Requester,
        roles: &[Role],
        place: &AccessScope,
    ) -> Result<(), Refusal> {
        if roles.is_empty() {
            return Ok(());
        }
        match who {
            Requester::Local => Ok(()),
            Requester::Anonymous(_) => Err(unauthenticated(
                "the request is not authenticated".to_owned(),
            )),
            Requester::Known(known) => {
                // A removed member may still make unscoped peer requests, so that it learns of its
                // removal from the log.
                if *place != AccessScope::Unscoped || roles != [Role::Member] {
                    self.ensure_not_removed(known)?;
                }
                let rights = self.rights(known)?;
                let found = find_binding(&known.name, &rights, roles, place).map(drop);
                found.map_err(|it| match known.has_unlisted_groups() {
                    true => lockouts::unlisted_groups(it),
                    false => it,
                })
            }
        }
    }

    /// All role bindings of an identity.
    ///
    /// # Errors
    /// Its credential is no longer valid, or it is locked out.
    pub fn rights(&self, known: &Known) -> Result<Vec<RoleBinding>, Refusal> {
        let name = &known.name;
        self.ensure_not_locked_out(known)?;
        let own = match &known.proof {
            CallerCredential::Certificate { role, from, until } => {
                let is_valid = (*from..=*until).contains(&self.wall);
                let right = RoleBinding {
                    role: *role,
                    namespace: None,
                    origin: BindingOrigin::Certificate,
                };
                if !is_valid {
                    return Err(unauthenticated(format!(
                        "the certificate of {name} has expired"
                    )));
                }
                Some(right)
            }
            CallerCredential::Token(token) => {
                Some(self.token_binding(*token).ok_or_else(|| {
                    unauthenticated(format!("the token of {name} has expired, or was revoked"))
                })?)
            }
            CallerCredential::Provided { until, .. } => {
                if self.wall > *until || self.state.provider.is_none() {
                    return Err(unauthenticated(format!(
                        "the token of {name} is no longer valid"
                    )));
                }
                None
            }
        };
        // A namespace administrator chooses the names of the tokens they create, so grants to that
        // name must not extend a token beyond its namespace.
        let bound = own.as_ref().and_then(|right| right.namespace.clone());
        let mut rights: Vec<RoleBinding> = own.into_iter().collect();
        // Grants do not apply to nodes.
        if known.node_role().is_none()
            && let Ok(who) = name.parse()
        {
            let all = known.groups().iter().chain([&who]);
            let granted = all.flat_map(|who| self.granted(who));
            rights.extend(granted.filter_map(|right| right.within(bound.as_ref())));
        }
        Ok(rights)
    }

    /// Time until the caller's credential expires; `None` if only a rule change can end the access.
    pub fn remaining_validity(&self, who: &Requester) -> Option<Millis> {
        let Requester::Known(known) = who else {
            return None;
        };
        match &known.proof {
            CallerCredential::Certificate { until, .. } => {
                Some(Millis(until.0.saturating_sub(self.wall.0)))
            }
            CallerCredential::Provided { until, .. } => {
                Some(Millis(until.0.saturating_sub(self.wall.0)))
            }
            CallerCredential::Token(id) => {
                let token = self.state.tokens.get(id)?;
                Some(token.remaining(self.now, self.wall))
            }
        }
    }

    /// The bindings of a subject other than the caller, from their tokens and grants.
    pub fn rights_of(&self, who: &Subject) -> Vec<RoleBinding> {
        let tokens = self.state.tokens.values();
        let own = tokens.filter(|token| token.name == who.as_str());
        let own = own.filter_map(|token| self.token_binding(token.id));
        own.chain(self.granted(who)).collect()
    }

    fn ensure_not_removed(&self, known: &Known) -> Result<(), Refusal> {
        let member = known.name.parse::<MemberId>().ok();
        let member = member.filter(|_| known.node_role() == Some(Role::Member));
        let record = member.and_then(|member| self.state.members.get(&member));
        if record.is_none_or(|record| !record.is_removed()) {
            return Ok(());
        }
        let message = format!("{} was removed from the cluster", known.name);
        Err(refusal(
            Code::LockedOut,
            message,
            "it may join again, as a new member",
        ))
    }

    /// The binding that a valid user token confers.
    fn token_binding(&self, id: TokenId) -> Option<RoleBinding> {
        let token = self.state.tokens.get(&id)?;
        let is_valid = token.role.is_user_role() && !token.has_expired(self.now, self.wall);
        is_valid.then(|| RoleBinding {
            role: token.role,
            namespace: token.namespace.clone(),
            origin: BindingOrigin::Token(id),
        })
    }

    fn granted(&self, who: &Subject) -> impl Iterator<Item = RoleBinding> {
        let grants = self.state.grants_of(who);
        grants.map(|(key, grant)| RoleBinding::from_grant(key, grant))
    }
}

/// Finds the binding that permits a request.
///
/// # Errors
/// No binding does.
pub fn find_binding<'a>(
    name: &str,
    rights: &'a [RoleBinding],
    roles: &[Role],
    place: &AccessScope,
) -> Result<Option<&'a RoleBinding>, Refusal> {
    let member = rights.iter().find(|right| right.role == Role::Member);
    let is_wanted = |right: &&RoleBinding| roles.iter().any(|needed| right.role.includes(*needed));
    let matching = rights.iter().filter(is_wanted);
    if roles.is_empty() || member.is_some() {
        return Ok(member);
    }
    if let Some(right) = matching.clone().find(|right| right.covers(place)) {
        return Ok(Some(right));
    }
    let denied = |message: String, hint: &str| Err(refusal(Code::Denied, message, hint));
    if matching.clone().next().is_none() {
        let wanted: Vec<&str> = roles.iter().map(|role| role.name()).collect();
        let wanted = wanted.join(" or ");
        let has = match list(rights.iter()) {
            none if none.is_empty() => "has no role".to_owned(),
            has => format!("is {has}"),
        };
        return denied(
            format!("permission denied: \"{name}\" {has}, but the role {wanted} is required"),
            "ask an administrator of the cluster",
        );
    }
    let (about, hint) = match place {
        AccessScope::In(namespace) => (
            format!("namespace \"{namespace}\""),
            "select a namespace that you have access to with -n",
        ),
        AccessScope::Unscoped | AccessScope::ClusterWide => (
            "the whole cluster".to_owned(),
            "this request needs a cluster-wide role; if it lists objects, select one of your \
             namespaces with -n",
        ),
    };
    denied(
        format!(
            "permission denied: \"{name}\" has no access to {about} (role: {})",
            list(matching)
        ),
        hint,
    )
}

fn list<'a>(rights: impl Iterator<Item = &'a RoleBinding>) -> String {
    let mut listed: Vec<String> = rights
        .take(MAX_LISTED_RIGHTS)
        .map(ToString::to_string)
        .collect();
    // A token and a grant can give the same role.
    listed.dedup();
    listed.join(" and ")
}

fn unauthenticated(message: String) -> Refusal {
    let hint = "authenticate with a certificate or a valid token of this cluster";
    refusal(Code::Unauthenticated, message, hint)
}
