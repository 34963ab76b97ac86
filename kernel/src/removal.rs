//! Removal: whether those that stay can go on without a member.
//!
//! A change of the voters counts once a majority of the new ones has it, and until then nothing
//! else does: one that they cannot confirm ends the cluster. So the leader looks before a member is
//! dismissed, and again before it is taken out of the log. *Caveats:* a member that dies right
//! after that has to be started again.

use std::time::Duration;

use kelson_kernel_core::State;
use kelson_model::code::Code;
use kelson_model::id::MemberId;
use kelson_model::request::Refusal;
use tokio::time::{Instant, sleep};

use crate::kernel::Kernel;
use crate::members::{AdmitError, MembersError};
use crate::raft::{ChangeError, MemberView, ReadError, Role};

/// How long members are given to answer before a removal is refused: the leader may be new.
const ANSWER: Duration = Duration::from_secs(1);
/// Between two looks at who does.
const LOOK: Duration = Duration::from_millis(50);

impl Kernel {
    /// Refuses to dismiss a member that the others cannot do without. This member must lead.
    ///
    /// # Errors
    /// They cannot, or it does not lead.
    pub(crate) async fn ensure_dispensable(&self, member: MemberId) -> Result<(), MembersError> {
        // Only a leader knows who answers.
        let leads = self.member().leader_barrier().await;
        leads.map_err(|error| match error {
            ReadError::Stopped { reason } => ChangeError::Stopped { reason },
            ReadError::NotLeader { leader } => ChangeError::NotLeader {
                leader,
                address: None,
            },
            ReadError::NoQuorumInTime => ChangeError::Unclear {
                reason: error.to_string(),
            },
        })?;
        let deadline = Instant::now() + ANSWER;
        loop {
            let state = self.state();
            // Whoever asks again is told the same.
            if is_dismissed(&state, member.0) {
                return Ok(());
            }
            match objection(&state, &self.member().members(), member) {
                None => return Ok(()),
                Some(_) if Instant::now() < deadline => sleep(LOOK).await,
                Some(refusal) => return Err(AdmitError::Refused(refusal).into()),
            }
        }
    }

    /// Says whether a member that is dismissed may be taken out of the log now.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn may_take_out(&self, member: MemberId) -> Result<(), String> {
        let objection = objection(&self.state(), &self.member().members(), member);
        objection.map_or(Ok(()), |refusal| Err(refusal.message))
    }
}

fn is_dismissed(state: &State, member: u64) -> bool {
    let record = state.members.get(&MemberId(member));
    record.is_some_and(|record| record.is_dismissed())
}

/// Why the others cannot do without a member, as the leader sees them.
fn objection(state: &State, members: &[MemberView], member: MemberId) -> Option<Refusal> {
    let voters = members.iter().filter(|one| one.role == Role::Voter);
    let (going, next): (Vec<_>, Vec<_>) = voters.partition(|one| one.id == member.0);
    if going.is_empty() {
        return None;
    }
    let refuse = |message: String, hint: &str| Refusal {
        code: Code::MemberRefused.into(),
        message,
        hint: hint.to_owned(),
    };
    // Others that are dismissed vote until it is their turn.
    let mut last = next.clone();
    last.retain(|one| !is_dismissed(state, one.id));
    if last.is_empty() {
        return Some(refuse(
            format!("{member} is the only voter"),
            "let another member join first, and wait until `kelson members` shows that it votes",
        ));
    }
    [last, next].into_iter().find_map(|voters| {
        let silent = voters.iter().filter(|one| one.is_reachable != Some(true));
        let silent: Vec<String> = silent.map(|one| MemberId(one.id).to_string()).collect();
        (2 * silent.len() >= voters.len()).then(|| {
            let silent = silent.join(" and ");
            refuse(
                format!("without {member} there is no majority: {silent} cannot be reached"),
                "start what cannot be reached, or remove that first; see `kelson members`",
            )
        })
    })
}
