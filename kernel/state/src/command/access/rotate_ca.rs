//! Advances a rotation of the cluster's CA by one step.
//!
//! First all nodes trust the new CA alongside the issuing one. Then the new CA issues certificates
//! and all nodes renew theirs. Finally the old CA is dropped. *Guarantees:* no step starts before
//! all nodes have acknowledged the previous one, so they always trust each other. Agents can be
//! skipped, members cannot.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::Refusal;
use kelson_model::text;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::record::TrustedCas;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Maximum size of a CA certificate.
const MAX_CERTIFICATE_BYTES: usize = 4 << 10;

/// A step of a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RotateCa {
    /// Trusts a new CA alongside the issuing one. It replaces any earlier new CA that does not
    /// issue certificates yet.
    Begin {
        /// The issuing CA's certificate, as PEM. One recorded in the state takes precedence.
        current: String,
        /// The new CA's certificate.
        next: String,
    },
    /// Makes the new CA issue certificates.
    Switch {
        /// Do not wait for agents.
        skip_agents: bool,
    },
    /// Stops trusting the old CA.
    Drop {
        /// Do not wait for agents.
        skip_agents: bool,
    },
}

impl Form for RotateCa {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Begin {
                current: present,
                next,
            } => {
                to.number(0);
                present.put(to);
                next.put(to);
            }
            Self::Switch {
                skip_agents: anyway,
            } => {
                to.number(1);
                anyway.put(to);
            }
            Self::Drop {
                skip_agents: anyway,
            } => {
                to.number(2);
                anyway.put(to);
            }
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Begin {
                current: Form::take(from)?,
                next: Form::take(from)?,
            },
            1 => Self::Switch {
                skip_agents: Form::take(from)?,
            },
            2 => Self::Drop {
                skip_agents: Form::take(from)?,
            },
            number => {
                return Err(CodecError::Unknown {
                    what: "step from one CA to the next",
                    number,
                });
            }
        })
    }
}

impl ClientCommand for RotateCa {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        let step = match self {
            Self::Begin { .. } => "a new CA is believed",
            Self::Switch { .. } => "the new CA certifies",
            Self::Drop { .. } => "the old CA is dropped",
        };
        Some(step.to_owned())
    }
}

fn refuse(message: impl Into<String>, hint: &str) -> Refusal {
    refusal(Code::CaRotationRefused, message, hint)
}

/// Rejects the step if it would cut off nodes that have not acknowledged the previous one.
fn ensure_acknowledged(state: &State, skip_agents: bool) -> Result<(), Refusal> {
    let members = state
        .members_pending_ca()
        .map(|member| member.id.to_string());
    let agents = state.agents_pending_ca().filter(|_| !skip_agents);
    let mut awaited = members.chain(agents);
    let Some(first) = awaited.next() else {
        return Ok(());
    };
    let count = u64::try_from(awaited.count() + 1).unwrap_or(u64::MAX);
    let count = text::pluralize(count, "machine");
    Err(refuse(
        format!("waiting for {count} to acknowledge the CA change, including {first}"),
        "`kelson access ca` lists them; start or remove missing members; --anyway skips agents, which must then rejoin",
    ))
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RotateCa,
) -> Result<Reply, Refusal> {
    let known = state.authorities.as_deref();
    let (trusted, newest_issues, message) = match command {
        RotateCa::Begin { current, next } => {
            let is_short = |text: &String| text.len() <= MAX_CERTIFICATE_BYTES;
            if ![current, next].into_iter().all(is_short) {
                let message = format!("a certificate has at most {MAX_CERTIFICATE_BYTES} bytes");
                return Err(refuse(message, "this is a bug in Kelson; please report it"));
            }
            if known.is_some_and(|known| known.trusted.len() > 1 && known.newest_issues) {
                return Err(refuse(
                    "the previous CA is still trusted",
                    "drop it first: kelson access ca drop",
                ));
            }
            let current = known
                .and_then(|known| known.trusted.first())
                .unwrap_or(current);
            let trusted = vec![current.clone(), next.clone()];
            (trusted, false, "a new CA is trusted alongside the old one")
        }
        RotateCa::Switch { skip_agents } => {
            let begun = known.filter(|known| known.trusted.len() > 1 && !known.newest_issues);
            let Some(begun) = begun else {
                let hint = "start a rotation: kelson access ca begin";
                return Err(refuse("there is no new CA to switch to", hint));
            };
            ensure_acknowledged(state, *skip_agents)?;
            (
                begun.trusted.clone(),
                true,
                "the new CA now issues certificates",
            )
        }
        RotateCa::Drop { skip_agents } => {
            let replaced = known.filter(|known| known.newest_issues);
            let newest = replaced.and_then(|known| match known.trusted.as_slice() {
                [_, newest] => Some(newest.clone()),
                _ => None,
            });
            let Some(newest) = newest else {
                let hint = "see `kelson access ca`";
                return Err(refuse("there is no old CA to drop", hint));
            };
            ensure_acknowledged(state, *skip_agents)?;
            (vec![newest], true, "the old CA is no longer trusted")
        }
    };
    state.push_event(context.event("AuthorityReplaced", None, message.to_owned()));
    state.set_trusted_cas(TrustedCas {
        trusted,
        newest_issues,
        since: context.index,
    });
    Ok(context.done(None))
}
