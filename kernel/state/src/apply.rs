//! Applies one log entry to the state, deterministically.
//!
//! *Flow:* `apply` checks whether the request is a duplicate, executes the command, which has its
//! own file, settles the derived tables, and caches the reply for the client. *Guarantees:* the
//! same entries produce the same state on every member. A command that is rejected, or was
//! authorized under outdated rules, has no effect, although the index and time advance. *Assumes:*
//! the caller passes each entry once, in log order.

use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::request::Submission;

use crate::codec::{command_form, min_cluster_version};
use crate::context::Context;
use crate::entry::Entry;
use crate::lifecycle::settle;
use crate::record::AuditRecord;
use crate::reply::{Reply, refusal};
use crate::state::{DedupStatus, State};

/// Applies an entry as if its command had its oldest encoding.
pub fn apply(state: &mut State, index: Index, entry: &Entry) -> Reply {
    let since = min_cluster_version(&command_form(&entry.command));
    apply_versioned(state, index, entry, since)
}

/// Applies an entry whose encoding was introduced in cluster version `since`. The command is
/// rejected if the cluster version is older.
pub fn apply_versioned(state: &mut State, index: Index, entry: &Entry, since: u32) -> Reply {
    state.begin_entry(index, entry.at);
    if let Some((client, sequence)) = &entry.client {
        match state.dedup_status(client, *sequence, entry.since) {
            DedupStatus::New => {}
            DedupStatus::Answered(reply) => return reply,
            DedupStatus::TooLate(newest) => return too_late(*sequence, newest),
            DedupStatus::SessionExpired => return session_expired(),
        }
    }
    if entry
        .asked
        .is_some_and(|asked| asked.rules_revision != state.rules)
    {
        // This reply is not cached: the proposer retries under the new rules.
        return Reply::RulesChanged;
    }
    let context = Context {
        index,
        now: state.time,
        wall: entry.wall,
        term: entry.term,
        principal: entry.principal.clone(),
    };
    // The command may delete what identifies its tenant.
    let asked = entry
        .asked
        .map(|asked| (asked, entry.command.tenant(state)));
    let before = state.clone();
    let allowed = command_form(&entry.command).check_cluster_version(since, state.cluster_version);
    let allowed = allowed.and_then(|()| match entry.asked {
        Some(asked) if asked.by_team => entry.command.check_team_change(state, &context),
        Some(_) | None => Ok(()),
    });
    let passed = entry.asked.and_then(|it| it.signature_check);
    let allowed = allowed.and_then(|()| entry.command.require_signature_check(state, passed));
    let applied = allowed.and_then(|()| entry.command.apply(state, &context));
    let reply = match applied.and_then(|it| settle(state, &before, &context).map(|()| it)) {
        Ok(reply) => {
            // While the clone exists, every write copies the data first.
            drop(before);
            reply
        }
        Err(refused) => {
            *state = before;
            Reply::Refused(refused)
        }
    };
    if let Some((asked, tenant)) = asked
        && let Some(about) = entry.command.audit_subject()
    {
        state.push_audit_record(AuditRecord {
            index,
            at: entry.wall,
            by: entry.principal.clone(),
            from: asked.from,
            action: entry.command.audit_action().to_owned(),
            target: about,
            refused: reply.refused().map(|refusal| refusal.code.clone()),
            tenant,
            #[cfg(feature = "next")]
            member: asked.member,
        });
    }
    if let Some((client, sequence)) = &entry.client {
        state.cache_reply(client, *sequence, entry.since, &reply);
    }
    reply
}

fn too_late(sequence: u64, newest: u64) -> Reply {
    let window = Submission::WINDOW;
    Reply::Refused(refusal(
        Code::SequenceTooOld,
        format!(
            "request {sequence} of this client arrived after request {newest}, and its reply is no longer retained"
        ),
        format!("use increasing sequence numbers, with at most {window} requests in flight"),
    ))
}

fn session_expired() -> Reply {
    Reply::Refused(refusal(
        Code::ClientExpired,
        "this client's session has expired, so the outcome of the request is unknown",
        "check whether the request was applied; if not, retry with a new client ID",
    ))
}
