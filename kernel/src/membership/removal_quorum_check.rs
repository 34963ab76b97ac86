//! Checks that removing a member loses neither quorum nor blobs.
//!
//! A voter change commits once a majority of the new voters has it, and nothing else commits before
//! that, so a change that they cannot confirm halts the cluster. The leader therefore checks before
//! it dismisses a member, and again before it removes it from the Raft group. By then a quorum of
//! the remaining voters holds every blob that any reachable member has. *Caveats:* a member that
//! fails right after the check must be restarted.

use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::MemberId;
use kelson_model::request::Refusal;
use kelson_state::State;
use tokio::time::{Instant, sleep, timeout};

use crate::handle::kernel::Kernel;
use crate::membership::member_changes::{AdmitError, MembersError};
use crate::peers::blob_transfers::BlobHandoff;
use kelson_kernel_raft::{ChangeError, MemberView, ReadError, Role};

/// How long to wait for members to respond before refusing a removal, since the leader may be new.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between reachability checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Kernel {
    /// Checks that the cluster can continue without `member`.
    ///
    /// # Errors
    /// It cannot, or this member is not the leader.
    pub(crate) async fn ensure_removable(&self, member: MemberId) -> Result<(), MembersError> {
        // Only the leader knows which members are reachable.
        let leads = self.member().leader_barrier().await;
        leads.map_err(|error| match error {
            ReadError::Stopped { reason } => ChangeError::Stopped { reason },
            ReadError::NotLeader { leader } => ChangeError::NotLeader {
                leader,
                address: None,
            },
            ReadError::NoQuorumInTime => ChangeError::OutcomeUnknown {
                reason: error.to_string(),
            },
        })?;
        let deadline = Instant::now() + REACHABILITY_TIMEOUT;
        loop {
            let state = self.state();
            // A retry gets the same result.
            if is_dismissed(&state, member.0) {
                return Ok(());
            }
            match quorum_refusal(&state, &self.member().members(), member) {
                None => return self.ensure_blobs_retained(member).await,
                Some(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Some(refusal) => return Err(AdmitError::Refused(refusal).into()),
            }
        }
    }

    /// Copies every blob to the remaining members before the dismissal, because a dismissed leader
    /// can do nothing else until it is removed.
    async fn ensure_blobs_retained(&self, member: MemberId) -> Result<(), MembersError> {
        // An unreachable member cannot hand off anything.
        let members = self.member().members();
        let responds = |one: &MemberView| one.id == member.0 && one.is_reachable == Some(true);
        if !members.iter().any(responds) {
            return Ok(());
        }
        self.let_agents_learn_members(member).await;
        // A retry resumes from this progress.
        let mut handoff = self.blob_handoff().lock().await;
        let transfer = self.hand_off_blobs(member, &mut handoff);
        let why = match timeout(BlobHandoff::REQUEST_TIMEOUT, transfer).await {
            Ok(Ok(())) => {
                *handoff = BlobHandoff::default();
                // A member may have failed in the meantime.
                let objection = quorum_refusal(&self.state(), &self.member().members(), member);
                return objection.map_or(Ok(()), |one| Err(AdmitError::Refused(one).into()));
            }
            Ok(Err(why)) => why,
            Err(_) => "they are still fetching blobs".to_owned(),
        };
        let refusal = Refusal {
            code: Code::MemberRefused.into(),
            message: format!("cannot remove {member} yet: {why}"),
            hint: "check their free disk space, then retry".to_owned(),
        };
        Err(AdmitError::Refused(refusal).into())
    }

    /// Keeps `leaving` available until no ready agent can depend on its address alone.
    ///
    /// An agent gets the member list when it attaches and with each renewal, and it attaches again
    /// after five eighths of a lease without one. Without a session it stays ready for at most a
    /// lease.
    async fn let_agents_learn_members(&self, leaving: MemberId) {
        let (begun, lease, state) = (Instant::now(), self.config().lease, self.state());
        let ready = state
            .agents
            .values()
            .filter(|it| it.state == AgentState::Ready);
        let mut pending: Vec<_> = ready.map(|it| it.id).collect();
        loop {
            let is_renewed = begun.elapsed() >= lease * 5 / 8;
            match self.liveness().as_ref() {
                Some(table) => pending.retain(|it| {
                    table
                        .member_of(*it)
                        .is_none_or(|via| via == leaving.0 && !is_renewed)
                }),
                None => tracing::debug!("this member does not track agent sessions yet"),
            }
            if pending.is_empty() || begun.elapsed() >= lease {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Prepares the removal of a dismissed member from the Raft group.
    ///
    /// # Errors
    /// The reason why it cannot be removed yet.
    pub(crate) async fn prepare_removal(
        &self,
        member: MemberId,
        handoff: &mut BlobHandoff,
    ) -> Result<(), String> {
        let check_quorum = || {
            let objection = quorum_refusal(&self.state(), &self.member().members(), member);
            objection.map_or(Ok(()), |refusal| Err(refusal.message))
        };
        check_quorum()?;
        let in_time = timeout(
            BlobHandoff::TIME_SLICE,
            self.hand_off_blobs(member, handoff),
        )
        .await;
        in_time.map_err(|_| "the remaining members are still fetching blobs")??;
        check_quorum()
    }

    /// Ensures that a quorum of the remaining voters holds every recorded blob and the secret keys.
    async fn hand_off_blobs(
        &self,
        leaving: MemberId,
        handoff: &mut BlobHandoff,
    ) -> Result<(), String> {
        self.ensure_keys_replicated(Some(leaving)).await?;
        let (state, members) = (self.state(), self.member().members());
        let stays = |one: &&MemberView| {
            one.role == Role::Voter && one.id != leaving.0 && !is_dismissed(&state, one.id)
        };
        let to: Vec<u64> = members.iter().filter(stays).map(|one| one.id).collect();
        self.replicate_blobs_to(&to, handoff).await
    }
}

fn is_dismissed(state: &State, member: u64) -> bool {
    let record = state.members.get(&MemberId(member));
    record.is_some_and(|record| record.is_removed())
}

/// Returns a refusal if, in the leader's view, removing `member` would lose quorum.
fn quorum_refusal(state: &State, members: &[MemberView], member: MemberId) -> Option<Refusal> {
    let voters = members.iter().filter(|one| one.role == Role::Voter);
    let (leaving, next): (Vec<_>, Vec<_>) = voters.partition(|one| one.id == member.0);
    if leaving.is_empty() {
        return None;
    }
    let refuse = |message: String, hint: &str| Refusal {
        code: Code::MemberRefused.into(),
        message,
        hint: hint.to_owned(),
    };
    // Other dismissed members keep voting until they are removed.
    let mut last = next.clone();
    last.retain(|one| !is_dismissed(state, one.id));
    if last.is_empty() {
        return Some(refuse(
            format!("{member} is the only voter"),
            "let another member join first, and wait until `kelson members` shows that it votes",
        ));
    }
    [last, next].into_iter().find_map(|voters| {
        let unreachable = voters.iter().filter(|one| one.is_reachable != Some(true));
        let unreachable: Vec<String> = unreachable
            .map(|one| MemberId(one.id).to_string())
            .collect();
        (2 * unreachable.len() >= voters.len()).then(|| {
            let unreachable = unreachable.join(" and ");
            refuse(
                format!("without {member} there is no majority: {unreachable} cannot be reached"),
                "start or remove the unreachable members first; see `kelson members`",
            )
        })
    })
}
