//! Proposes commands to the log, locally or through the leader, and returns their replies.
//!
//! *Flow:* a follower forwards the entry to the leader in one hop and retries if leadership
//! changes. Retries are safe: client requests are deduplicated by client ID and sequence, and the
//! commands of agents and members are idempotent. *Guarantees:* a write can be read on this member
//! once it is answered. Without a leader, a call fails in bounded time. Client requests are
//! authorized, and an entry has no effect if the access rules changed while it was in flight.
//! *Caveats:* leader-only commands go through [`LeaderTerm`] and are never retried.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use bytes::Bytes;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::principal::Principal;
use kelson_model::request::{Refusal, Submission};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::authz::{AccessScope, CallerCredential, Requester};
use kelson_state::command::{Command, RecordAudit};
use kelson_state::{Entry, Reply, RequestOrigin, codec as state_codec};
use tokio::time::{Instant, sleep, timeout_at};

use crate::handle::admission::{self, OnDenial};
use crate::handle::kernel::Kernel;
use crate::metrics::Stopwatch;
use crate::storage::codec;
use kelson_kernel_raft::{Committed, MAX_PAYLOAD_BYTES, ProposeError};
use kelson_kernel_runtime::faults::{Bug, has_bug};

/// How long a command is retried across leader changes.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times a request is authorized while the access rules keep changing.
const MAX_AUTHORIZATION_ATTEMPTS: usize = 10;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Why a command has no reply.
#[derive(Debug, thiserror::Error)]
pub enum SubmitError {
    /// The log rejected the command, or the outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command cannot be encoded or its reply decoded.
    #[error(transparent)]
    Codec(#[from] codec::CodecError),
}

impl SubmitError {
    /// Whether a retry with the same sequence may succeed, here or on another member.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Propose(error) => match error {
                ProposeError::NotLeader { .. }
                | ProposeError::TermOver { .. }
                | ProposeError::NoLeaderInTime
                | ProposeError::Unknown { .. } => true,
                ProposeError::TooLarge { .. }
                | ProposeError::DiskFull
                | ProposeError::Stopped { .. } => false,
            },
            Self::Codec(_) => false,
        }
    }

    /// Whether the log has stopped permanently. Loops log any other error and continue.
    pub fn has_stopped(&self) -> bool {
        matches!(self, Self::Propose(ProposeError::Stopped { .. }))
    }
}

/// The `outcome` label of a proposal's metric.
fn outcome_label<T>(outcome: &Result<T, SubmitError>) -> &'static str {
    match outcome {
        Ok(_) => "applied",
        Err(SubmitError::Codec(_)) => "unreadable",
        Err(SubmitError::Propose(error)) => match error {
            ProposeError::NotLeader { .. } => "notLeader",
            ProposeError::TermOver { .. } => "termOver",
            ProposeError::TooLarge { .. } => "tooLarge",
            ProposeError::DiskFull => "diskFull",
            ProposeError::NoLeaderInTime => "noLeader",
            ProposeError::Unknown { .. } => "unknown",
            ProposeError::Stopped { .. } => "stopped",
        },
    }
}

impl Kernel {
    /// Proposes a leader-only command in `term` and waits until it is applied.
    pub(crate) async fn propose_in_term(
        &self,
        term: u64,
        command: Command,
    ) -> Result<Reply, SubmitError> {
        let entry = self.stamped(term, entry(Principal::kernel(), command));
        let since = Stopwatch::start();
        let version = match self.check_command_version(&entry.command) {
            Ok(version) => version,
            Err(refused) => return Ok(Reply::Refused(refused)),
        };
        let payload = codec::encode_entry(&entry, version)?;
        let outcome = match self.append(Some(term), payload.into()).await {
            Ok(committed) => codec::decode_reply(&committed.reply).map_err(Into::into),
            Err(error) => Err(error.into()),
        };
        self.metrics()
            .record_proposal(outcome_label(&outcome), since);
        outcome
    }

    /// Proposes a command of an agent, a member or the kernel through the leader. It may be applied
    /// twice.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn propose(&self, command: Command) -> Result<Reply, SubmitError> {
        self.execute(entry(Principal::kernel(), command)).await
    }

    /// Authorizes and proposes a caller's command. It is applied once, even across leader changes.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub(crate) async fn propose_for(
        &self,
        who: &Requester,
        claimed: Principal,
        command: Command,
    ) -> Result<Reply, SubmitError> {
        let entry = self.with_unique_client(entry(who.principal(claimed), command));
        self.authorize_and_execute(who, entry, OnDenial::Refuse, None)
            .await
    }

    /// Audits an operation that does not change the replicated state.
    ///
    /// If the Raft log rejects the record, it goes to the process log instead: a backup must still
    /// be possible on a full disk.
    pub(crate) async fn record_audit(
        &self,
        who: &Requester,
        claimed: Principal,
        record: RecordAudit,
    ) {
        let command = Command::RecordAudit(record.clone());
        let why = match self.propose_for(who, claimed, command).await {
            Ok(Reply::Refused(refusal)) => refusal.to_string(),
            Ok(_) => return,
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            ?who,
            deed = ?record,
            why,
            "this command cannot be recorded in the audit log"
        );
    }

    /// Gives the entry a fresh client ID for deduplication, as each CLI invocation does.
    fn with_unique_client(&self, entry: Entry) -> Entry {
        // A joining node is identified by its key. Thousands may join together, and that many
        // client IDs would evict the other clients.
        if matches!(entry.command, Command::UseToken(_)) {
            return entry;
        }
        let random = || RandomState::new().hash_one(0);
        Entry {
            client: Some((format!("{:016x}{:016x}", random(), random()), 1)),
            since: Some(self.state().time),
            ..entry
        }
    }

    /// Executes an in-process client's request, once per client and sequence.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn submit(&self, submission: Submission) -> Result<Reply, SubmitError> {
        self.submit_for(&Requester::Local, submission).await
    }

    /// Authorizes and executes a caller's request, once per client and sequence.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub async fn submit_for(
        &self,
        who: &Requester,
        submission: Submission,
    ) -> Result<Reply, SubmitError> {
        self.submit_with(who, submission, OnDenial::Refuse, None)
            .await
    }

    /// Like [`Self::submit_for`], for a request that may ask to override the Policies, or has
    /// passed the signature check with this fingerprint.
    pub(crate) async fn submit_with(
        &self,
        who: &Requester,
        submission: Submission,
        on_denial: OnDenial,
        signature_check: Option<[u8; 32]>,
    ) -> Result<Reply, SubmitError> {
        let principal = who.principal(submission.principal);
        let client = if has_bug(Bug::AnswerOfAnother) {
            "everybody".to_owned()
        } else {
            scoped_client_id(who, submission.client)
        };
        let mut command = submission.request.into();
        if let Command::Accept(accept) = &mut command {
            // The reconciler does not know the cluster version, and can plan without the list.
            accept
                .unfinished
                .take_if(|_| !self.state().has(Feature::UnfinishedRevisions));
        }
        if !self.state().has(Feature::Releases) {
            match &mut command {
                Command::Stage(stage) => stage.objects.iter_mut().for_each(|it| it.commits.clear()),
                Command::UndoRollout(undo) => {
                    let state = self.state();
                    let running = state.objects.get(&undo.object).map(|it| it.release());
                    if undo.release != 0 && Some(undo.release) != running {
                        // No object has this generation, so the request is refused as stale.
                        undo.generation = 0;
                    }
                    (undo.release, undo.anyway) = (0, false);
                }
                _ => {}
            }
        }
        let entry = Entry {
            client: Some((client, submission.sequence)),
            since: Some(submission.since),
            ..entry(principal, command)
        };
        match self
            .authorize_and_execute(who, entry, on_denial, signature_check)
            .await
        {
            // A retry cannot succeed, so return a final refusal.
            Err(SubmitError::Propose(ProposeError::TooLarge { bytes })) => {
                Ok(Reply::Refused(too_large(bytes)))
            }
            other => other,
        }
    }

    /// Proposes an entry that another member forwarded. This member must be the leader.
    pub(crate) async fn propose_forwarded(&self, entry: Entry) -> Result<Committed, SubmitError> {
        let leader_term = self.leader_term();
        let entry = self.stamped(leader_term.unwrap_or_default(), entry);
        let version = match self.check_command_version(&entry.command) {
            Ok(version) => version,
            // The forwarding member may run an older version.
            Err(refused) => {
                let version = self.state().cluster_version;
                return Ok(Committed {
                    at: *self.member().watch_applied().borrow(),
                    reply: codec::encode_reply(&Reply::Refused(refused), version)?.into(),
                });
            }
        };
        let payload = codec::encode_entry(&entry, version)?;
        Ok(self.append(leader_term, payload.into()).await?)
    }

    /// Appends an entry only in the leader term in which it was timestamped. Cluster time jumps
    /// when a term begins, so an older timestamp would make the entry's timers expire early.
    async fn append(
        &self,
        leader_term: Option<u64>,
        payload: Bytes,
    ) -> Result<Committed, ProposeError> {
        if let Some(term) = leader_term {
            let member = self.member();
            return match self.state().has(Feature::GroupCommit) {
                true => self.group_commit().propose(member, term, payload).await,
                false => member.propose_in_term(term, payload).await,
            };
        }
        self.member().check_payload(&payload)?;
        let (leader, address) = self.remote_leader().ok_or(ProposeError::NoLeaderInTime)?;
        Err(ProposeError::NotLeader {
            leader: Some(leader),
            address: Some(address),
        })
    }

    /// Rejects a command that the cluster version does not support, and returns that version.
    fn check_command_version(&self, command: &Command) -> Result<u32, Refusal> {
        let state = self.state();
        state_codec::check_cluster_version(command, &state)?;
        Ok(state.cluster_version)
    }

    /// Authorizes against the local rules, and again if they changed before the entry was applied.
    async fn authorize_and_execute(
        &self,
        who: &Requester,
        mut entry: Entry,
        on_denial: OnDenial,
        signature_check: Option<[u8; 32]>,
    ) -> Result<Reply, SubmitError> {
        for _ in 0..MAX_AUTHORIZATION_ATTEMPTS {
            let state = self.state();
            if let Some((role, place)) = entry.command.required_role(&state)
                && let Err(refusal) = self.rules(&state).authorize(who, &[role], &place)
            {
                self.record_denial(who, entry.command.name(), &refusal);
                return Ok(Reply::Refused(refusal));
            }
            if let Some(refusal) = crate::handle::volume_owner::refusal(&state, &entry.command) {
                return Ok(Reply::Refused(refusal));
            }
            let denial = admission::refusal(self, who, &state, &entry.command, on_denial);
            if let Some(refusal) = denial.await {
                return Ok(Reply::Refused(refusal));
            }
            let rules = self.rules(&state);
            let by_team =
                (rules.authorize(who, &[Role::Operator], &AccessScope::ClusterWide)).is_err();
            if let Command::SetOverride(set) = &mut entry.command {
                set.by_team = by_team && state.has(Feature::TeamOperators);
            }
            entry.command.restrict_to(state.cluster_version);
            let asked = RequestOrigin {
                rules_revision: state.rules,
                from: who.from(),
                by_team: by_team && state.has(Feature::SourceTracking),
                signature_check,
                #[cfg(feature = "faults")]
                member: kelson_model::id::MemberId(
                    match state.cluster_version < kelson_state::version::CLUSTER_VERSION {
                        true => 0,
                        false => self.member().id(),
                    },
                ),
            };
            drop(state);
            let entry = Entry {
                asked: Some(asked),
                ..entry.clone()
            };
            match self.execute(entry).await? {
                Reply::RulesChanged => {}
                reply => return Ok(reply),
            }
        }
        let reason = "the rules of who may do what change all the time".to_owned();
        Err(ProposeError::Unknown { reason }.into())
    }

    async fn execute(&self, entry: Entry) -> Result<Reply, SubmitError> {
        let since = Stopwatch::start();
        let outcome = self.propose_with_retries(entry).await;
        self.metrics()
            .record_proposal(outcome_label(&outcome), since);
        outcome
    }

    async fn propose_with_retries(&self, mut entry: Entry) -> Result<Reply, SubmitError> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        loop {
            let leader_term = self.leader_term();
            entry = self.stamped(leader_term.unwrap_or_default(), entry);
            match self.attempt(leader_term, &entry, deadline).await {
                Err(error) if error.is_retryable() && Instant::now() + RETRY_DELAY < deadline => {
                    tracing::debug!(%error, "retrying a proposal");
                    sleep(RETRY_DELAY).await;
                    if has_bug(Bug::RetryWithoutNumber) {
                        entry.client = None;
                    }
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(
        &self,
        leader_term: Option<u64>,
        entry: &Entry,
        deadline: Instant,
    ) -> Result<Reply, SubmitError> {
        let version = match self.check_command_version(&entry.command) {
            Ok(version) => version,
            Err(refused) => return Ok(Reply::Refused(refused)),
        };
        let payload = Bytes::from(codec::encode_entry(entry, version)?);
        let reply = match self.append(leader_term, payload.clone()).await {
            Ok(committed) => committed.reply,
            Err(ProposeError::NotLeader {
                leader: Some(leader),
                address: Some(address),
            }) if leader != self.member().id() => {
                let mut leadership = self.member().watch_leadership();
                let leader_changed = leadership.wait_for(|now| now.leader != Some(leader));
                let forwarded = self.relays().propose(leader, &address, payload, deadline);
                let (index, reply) = tokio::select! {
                    forwarded = forwarded => forwarded?,
                    // A hung leader never replies, so stop waiting once it is replaced.
                    _ = leader_changed => return Err(ProposeError::Unknown {
                        reason: format!("member {leader} is no longer the leader"),
                    }.into()),
                };
                if !has_bug(Bug::AnswerBeforeApplied) {
                    self.wait_until_applied(index, deadline).await;
                }
                reply
            }
            Err(error) => return Err(error.into()),
        };
        Ok(codec::decode_reply(&reply)?)
    }

    /// Waits until `index` is applied locally or the deadline passes.
    pub(crate) async fn wait_until_applied(&self, index: u64, deadline: Instant) {
        let mut applied = self.member().watch_applied();
        let reached = applied.wait_for(|applied| applied.index >= index);
        if timeout_at(deadline, reached).await.is_err() {
            tracing::warn!(
                index,
                "this member has not yet applied the entry that it is replying to"
            );
        }
    }

    fn stamped(&self, term: u64, entry: Entry) -> Entry {
        Entry {
            at: self.now(),
            wall: self.wall(),
            term,
            ..entry
        }
    }
}

/// Scopes a client ID to its caller, so that no caller can read another's replies or consume its
/// sequence numbers.
fn scoped_client_id(who: &Requester, name: String) -> String {
    let Requester::Known(known) = who else {
        return name;
    };
    match &known.proof {
        // The name is not unique, because the token's creator chooses it.
        CallerCredential::Token(token) => format!("{token} {name}"),
        CallerCredential::Certificate { .. } | CallerCredential::Provided { .. } => {
            format!("{} {name}", known.name)
        }
    }
}

/// An entry without its time and term.
fn entry(principal: Principal, command: Command) -> Entry {
    Entry {
        principal,
        at: ClusterTime::default(),
        wall: WallTime::default(),
        term: 0,
        client: None,
        since: None,
        asked: None,
        command,
    }
}

/// The refusal for a request that exceeds the entry limit.
fn too_large(bytes: usize) -> Refusal {
    Refusal {
        code: Code::RequestLimitExceeded.into(),
        message: format!("the request has {bytes} bytes; the limit is {MAX_PAYLOAD_BYTES}"),
        hint: "split it into smaller requests".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use kelson_model::access::{Role, Subject};
    use kelson_state::command::{GrantRole, RevokeRole};

    use super::*;
    use crate::support;

    #[tokio::test]
    async fn a_retry_after_a_lost_reply_returns_the_same_reply() {
        let folder = tempfile::tempdir().unwrap();
        let kernel = support::start(folder.path()).await;
        let who: Subject = "alice".parse().unwrap();
        let grant = Command::GrantRole(GrantRole {
            who: who.clone(),
            role: Role::Reader,
            namespace: None,
        });
        let revoke = Command::RevokeRole(RevokeRole {
            who,
            namespace: None,
        });
        let admin = Principal::new("admin", "test");
        let granted = kernel
            .propose_for(&Requester::Local, admin.clone(), grant)
            .await;
        assert!(matches!(granted.unwrap(), Reply::Done { .. }));
        // A failing leader may have committed it, and the next leader receives it too.
        let revoke = kernel.with_unique_client(entry(admin, revoke));
        let first = kernel
            .authorize_and_execute(&Requester::Local, revoke.clone(), OnDenial::Refuse, None)
            .await;
        let first = first.unwrap();
        assert!(matches!(first, Reply::Done { .. }), "{first:?}");
        let again = kernel
            .authorize_and_execute(&Requester::Local, revoke, OnDenial::Refuse, None)
            .await;
        assert_eq!(again.unwrap(), first);
        // A member that was shut down fails without waiting for a leader.
        kernel.member().shutdown().await;
        let late = kernel.propose(Command::RevokeRole(RevokeRole {
            who: "bob".parse().unwrap(),
            namespace: None,
        }));
        assert!(late.await.unwrap_err().has_stopped());
    }

    #[test]
    fn callers_with_the_same_client_id_do_not_collide() {
        let client = |token: &str| {
            let who = Requester::Known(kelson_state::authz::Known {
                name: "alice".to_owned(),
                proof: CallerCredential::Token(token.parse().unwrap()),
                from: [127, 0, 0, 1].into(),
            });
            scoped_client_id(&who, "script".to_owned())
        };
        assert_eq!(client("tok_1"), client("tok_1"));
        assert_ne!(client("tok_1"), client("tok_2"));
    }
}
