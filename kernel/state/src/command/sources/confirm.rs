//! Releases one hold of a revision on a user's confirmation.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::history::{Happening, Outcome};
use kelson_model::id::{Digest, Revision};
use kelson_model::reason::HoldReason;
use kelson_model::request::{Confirm, Refusal};
use kelson_model::source::{Held, Release, SourceRecord};

use super::roles;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Maximum number of confirmations stored per revision. There are fewer kinds of holds.
const MAX_RELEASED: usize = 8;

form!(Confirm { source as Name, revision, hold });

impl ClientCommand for Confirm {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        roles::for_confirmation(state, self)
    }

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} {}", self.source, self.revision))
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &Confirm,
) -> Result<Reply, Refusal> {
    let mut named = state.sources.values().filter_map(|record| {
        let is_source = command.source.is_empty() || record.name == command.source;
        let digits = command.revision.as_str();
        let observed = record.observed.as_ref()?;
        let is_named = digits.len() >= 7 && observed.as_str().starts_with(digits);
        (is_source && is_named && record.held.is_some()).then_some((record, observed))
    });
    let Some((record, revision)) = named.next() else {
        return Err(refusal(
            Code::NotHeld,
            format!("no held revision begins with '{}'", command.revision),
            held_revisions_hint(state),
        ));
    };
    if let Some((other, _)) = named.next() {
        let (one, other) = (&record.name, &other.name);
        let message = format!("{one} and {other} both hold {}", revision.short());
        return Err(refusal(Code::NotHeld, message, "select one with --source"));
    }
    drop(named);
    let release = select_hold(record, revision, &command.hold)?;
    let mut record = SourceRecord::clone(record);
    let message = format!(
        "{} released revision {} from {}",
        context.principal, command.revision, release.reason
    );
    record
        .released
        .retain(|known| known.reason != release.reason);
    let plan = (release.reason == HoldReason::Approval).then(|| release.digest.clone());
    if release.reason.is_history() && record.observed == record.applied {
        // There is nothing to accept.
        record.baselines.history = None;
    }
    record.released.push(release);
    let surplus = record.released.len().saturating_sub(MAX_RELEASED);
    record.released.drain(..surplus);
    let revision = record.observed.as_ref();
    let row = context.history_row(&record.name, revision, Outcome::Confirmed, &message);
    state.push_history(Happening { plan, ..row });
    state.push_event(context.event("RevisionConfirmed", None, message));
    state.put_source(record);
    Ok(context.done(None))
}

fn held_revisions_hint(state: &State) -> String {
    let held: Vec<&str> = state
        .sources
        .values()
        .filter(|record| record.held.is_some())
        .filter_map(|record| record.observed.as_ref().map(|revision| revision.short()))
        .collect();
    if held.is_empty() {
        "no revision is held now".to_owned()
    } else {
        format!("held now: {}", held.join(", "))
    }
}

/// Selects the hold to release. If there are several, `hold` must name one.
fn select_hold(record: &SourceRecord, revision: &Revision, hold: &str) -> Result<Release, Refusal> {
    let holds: Vec<Release> = holds(record)
        .filter_map(|held| {
            Some(Release {
                reason: held.reason.clone(),
                digest: digest(held, revision)?,
            })
        })
        .collect();
    let reasons: Vec<&str> = holds.iter().map(|hold| hold.reason.word()).collect();
    match holds.as_slice() {
        [] => Err(refusal(
            Code::NotHeld,
            format!(
                "revision {} has a hold that cannot be released by confirmation",
                revision.short()
            ),
            holds_messages(record),
        )),
        [only] if hold.is_empty() => Ok(only.clone()),
        [_, ..] if hold.is_empty() => Err(refusal(
            Code::NotHeld,
            format!(
                "revision {} is held for {} reasons: {}",
                revision.short(),
                reasons.len(),
                reasons.join(", ")
            ),
            format!(
                "release each one separately: `kelson confirm {} --hold {}`",
                revision.short(),
                reasons.join("|")
            ),
        )),
        [_, ..] => holds
            .iter()
            .find(|known| known.reason.word() == hold || known.digest.to_string() == hold)
            .cloned()
            .ok_or_else(|| {
                refusal(
                    Code::NotHeld,
                    format!(
                        "revision {} is not held by '{hold}', or that hold has changed",
                        revision.short()
                    ),
                    format!("it is held by {}", reasons.join(", ")),
                )
            }),
    }
}

/// All holds, including the single one of a legacy record.
fn holds(record: &SourceRecord) -> impl Iterator<Item = &Held> {
    let only = record.held.iter().filter(|_| record.holds.is_empty());
    record.holds.iter().chain(only)
}

/// The digest that a confirmation refers to; `None` if the hold cannot be confirmed.
fn digest(held: &Held, revision: &Revision) -> Option<Digest> {
    let is_legacy = held.digest.is_none() && held.confirm.is_some();
    is_legacy
        .then(|| Held::digest_of(&held.reason, revision, &held.objects))
        .or_else(|| held.digest.clone())
}

fn holds_messages(record: &SourceRecord) -> String {
    let messages: Vec<&str> = holds(record).map(|held| held.message.as_str()).collect();
    messages.join("; ")
}
