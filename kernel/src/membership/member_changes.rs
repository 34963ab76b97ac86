//! Adds, promotes and removes members by reconciling the Raft membership with the member records.
//!
//! *Flow:* an entry admits a node and assigns its ID, and the member then registers its
//! description. The leader adds it as a learner and promotes it once it has caught up and holds
//! every blob. A dismissed member is removed from the Raft group. *Guarantees:* an ID belongs to
//! one data directory and is never reused. The records are the desired state, so the next leader
//! resumes an unfinished change. No member is dismissed or removed if the others could not continue
//! (`removal_quorum_check.rs`). A blocked step does not delay other steps. *Caveats:* a member that
//! never starts is shown as an unreachable learner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_model::code::Code;
use kelson_model::id::MemberId;
use kelson_model::member::{
    MemberChange, MemberDescription, MemberRequest, MemberRole, MemberRow, MemberState, Supports,
};
use kelson_model::request::Refusal;
use kelson_state::authz::Requester;
use kelson_state::command::{
    AdmitMember, Command, RecordAudit, RecordMember, RemoveMember, SetClusterVersion,
};
use kelson_state::record::MemberRecord;
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Reply, State};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::proposals::SubmitError;
use crate::handle::throttled_watch::ThrottledWatch;
use crate::peers::blob_transfers::BlobHandoff;
use kelson_kernel_raft::{ChangeError, MemberView, Role};

/// The cluster versions that this binary supports.
pub const SUPPORTED_VERSIONS: Supports = Supports {
    oldest: 0,
    newest: CLUSTER_VERSION,
};
/// How often the leader rechecks an unsettled membership, since a learner may have caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a member retries its registration.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a request waits for its change to complete.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a node was not admitted as a member.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    /// The kernel refuses it.
    #[error("{0}")]
    Refused(Refusal),
    /// The kernel could not record it.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

/// Why a membership change failed.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    /// It is not admitted.
    #[error(transparent)]
    Admit(#[from] AdmitError),
    /// Raft rejected the change.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The change is still in progress.
    #[error("the removal of {0} is still in progress: leave it running until it exits")]
    InProgress(MemberId),
}

impl Kernel {
    /// Executes an authorized membership request. This member must be the leader.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn change_members(
        &self,
        caller: &Requester,
        request: MemberRequest,
    ) -> Result<MemberId, MembersError> {
        match request.change {
            MemberChange::Add { name, address } => {
                let description = MemberDescription {
                    name,
                    address,
                    ..MemberDescription::default()
                };
                let admit = Command::AdmitMember(AdmitMember { description });
                let proposed = self.propose_for(caller, request.principal, admit).await;
                match proposed.map_err(AdmitError::from)? {
                    Reply::Admitted { member } => Ok(member),
                    reply => Err(AdmitError::Refused(refused(reply)).into()),
                }
            }
            MemberChange::Promote { member } => {
                self.ensure_promotable(member).await?;
                self.member().promote(member.0).await?;
                let action = RecordAudit::Promote(member);
                self.record_audit(caller, request.principal, action).await;
                Ok(member)
            }
            MemberChange::Transfer { member } => {
                self.member().transfer(member.0).await?;
                let action = RecordAudit::Transfer(member);
                self.record_audit(caller, request.principal, action).await;
                Ok(member)
            }
            MemberChange::Remove { member } => {
                self.ensure_removable(member).await?;
                let dismiss = Command::RemoveMember(RemoveMember { member });
                let proposed = self.propose_for(caller, request.principal, dismiss).await;
                match proposed.map_err(AdmitError::from)? {
                    Reply::Done { .. } => {}
                    reply => return Err(AdmitError::Refused(refused(reply)).into()),
                }
                let mut applied = self.member().watch_applied();
                let is_in = || self.member().members().iter().any(|one| one.id == member.0);
                let is_out = async { while is_in() && applied.changed().await.is_ok() {} };
                let in_time = timeout(CHANGE_TIMEOUT, is_out).await;
                in_time.map_err(|_| MembersError::InProgress(member))?;
                Ok(member)
            }
        }
    }

    /// Fails if the learner lags or lacks a blob. This member must be the leader.
    async fn ensure_promotable(&self, member: MemberId) -> Result<(), MembersError> {
        self.member().wait_caught_up(member.0).await?;
        let votes = |one: &MemberView| one.id == member.0 && one.role == Role::Voter;
        if self.member().members().iter().any(votes) {
            return Ok(());
        }
        // A retry resumes from this progress.
        let mut handoff = self.blob_handoff().lock().await;
        let prepared = self
            .prepare_promotion(member, &mut handoff, BlobHandoff::REQUEST_TIMEOUT)
            .await;
        if let Err(message) = prepared {
            let refusal = Refusal {
                code: Code::MemberRefused.into(),
                message,
                hint: "check its free disk space; it becomes a voter once it has all blobs"
                    .to_owned(),
            };
            return Err(AdmitError::Refused(refusal).into());
        }
        *handoff = BlobHandoff::default();
        Ok(())
    }

    /// Copies every blob to a learner, because another voter may enlarge the quorum.
    async fn prepare_promotion(
        &self,
        member: MemberId,
        handoff: &mut BlobHandoff,
        time_limit: Duration,
    ) -> Result<(), String> {
        let to = [member.0];
        let in_time = timeout(time_limit, self.replicate_blobs_to(&to, handoff)).await;
        let held = in_time.unwrap_or_else(|_| Err("it is still fetching blobs".to_owned()));
        held.map_err(|why| format!("{member} cannot vote yet: {why}"))
    }

    /// This member's description.
    fn own_description(&self) -> MemberDescription {
        let place = &self.config().identity;
        MemberDescription {
            name: place.name.clone(),
            address: place.address.clone(),
            version: crate::version::version().to_owned(),
            supports: SUPPORTED_VERSIONS,
        }
    }

    /// Lists all members for display. The leader has the most complete information.
    pub fn member_rows(&self) -> Vec<MemberRow> {
        let state = self.state();
        let views = self.member().members();
        let views: BTreeMap<u64, MemberView> = views.into_iter().map(|one| (one.id, one)).collect();
        let last = views
            .values()
            .filter(|view| view.is_leader)
            .find_map(|view| view.matched);
        let of_record = |record: &MemberRecord| row(record, views.get(&record.id.0), last);
        let mut rows: Vec<MemberRow> = state.active_members().map(|one| of_record(one)).collect();
        // A member that bootstrapped the cluster with an earlier version has no record yet.
        let unrecorded = views.values().filter(|view| {
            let record = state.members.get(&MemberId(view.id));
            record.is_none_or(|record| record.is_removed())
        });
        rows.extend(unrecorded.map(|view| {
            let record = MemberRecord {
                id: MemberId(view.id),
                key: None,
                description: MemberDescription {
                    address: view.address.clone(),
                    ..MemberDescription::default()
                },
                removed_at: None,
            };
            row(&record, Some(view), last)
        }));
        rows.sort_by_key(|row| row.id.parse::<MemberId>().unwrap_or_default());
        rows
    }
}

fn refused(reply: Reply) -> Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        reply => Refusal {
            code: Code::NotForClients.into(),
            message: format!("unexpected reply {reply:?}"),
            hint: "this is a bug in Kelson; please report it".to_owned(),
        },
    }
}

fn row(record: &MemberRecord, view: Option<&MemberView>, last: Option<u64>) -> MemberRow {
    let description = &record.description;
    let index = view.and_then(|view| view.matched);
    let is_reachable = view.is_some_and(|view| view.is_reachable != Some(false));
    MemberRow {
        id: record.id.to_string(),
        name: description.name.clone(),
        address: description.address.clone(),
        role: match view.map(|view| view.role) {
            Some(Role::Voter) => MemberRole::Voter,
            Some(Role::Learner) | None => MemberRole::Learner,
        },
        state: match view {
            Some(view) if view.is_leader && is_reachable => MemberState::Leader,
            Some(_) if is_reachable => MemberState::Follower,
            Some(_) | None => MemberState::Unreachable,
        },
        index,
        lag: last
            .zip(index)
            .map(|(last, index)| last.saturating_sub(index)),
        version: Some(description.version.clone()).filter(|version| !version.is_empty()),
    }
}

/// Updates this member's record if it is stale. Returns once it is current or the member is
/// dismissed.
pub async fn run_self_registration(kernel: Kernel) {
    let own = kernel.own_description();
    let id = kernel.config().identity.member;
    let mut view = kernel.watch();
    if own.address.is_empty() {
        // Without an address no peer can join, so no record is needed.
        return;
    }
    loop {
        let known = view.borrow_and_update().members.get(&id).cloned();
        match known {
            Some(known) if known.description == own => return,
            Some(known) if known.is_removed() => return,
            Some(_) | None => {}
        }
        let record = RecordMember {
            member: id,
            description: own.clone(),
        };
        match kernel.propose(Command::RecordMember(record)).await {
            Ok(Reply::Refused(refusal)) => {
                warn!(%refusal, "cannot update this member's record");
                return;
            }
            Ok(_) => {}
            Err(error) if error.has_stopped() => return,
            Err(error) => {
                info!(%error, "cannot update this member's record; retrying");
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// The leader loop that reconciles the Raft membership with the records.
pub(crate) async fn run_membership(leader: LeaderTerm) -> LeaderLoopResult {
    let watchdog = leader.watchdog().register("members");
    let mut view = ThrottledWatch::new(leader.watch());
    // Progress is per member, so that one step does not restart another.
    let mut handoff: BTreeMap<MemberId, BlobHandoff> = BTreeMap::new();
    // Why steps were blocked in the previous pass.
    let mut logged: Vec<String> = Vec::new();
    loop {
        watchdog.working("looks at the members", CHANGE_TIMEOUT.saturating_mul(3));
        let state = view.latest();
        let members = leader.member().members();
        if let Some(version) = next_version(&state, &members) {
            let raise = Command::SetClusterVersion(SetClusterVersion { version });
            match leader.propose(raise).await {
                Ok(_) => continue,
                Err(error) if error.has_stopped() => return Ok(()),
                Err(error) => info!(%error, "cannot raise the cluster version yet"),
            }
        }
        let mut has_changed = false;
        let mut reasons = Vec::new();
        for step in steps(&state, &members) {
            watchdog.working("changes the members", CHANGE_TIMEOUT.saturating_mul(3));
            let prepared = match &step {
                Step::Add(..) | Step::Move(..) => Ok(()),
                Step::Promote(id) => {
                    let handoff = handoff.entry(*id).or_default();
                    leader
                        .prepare_promotion(*id, handoff, BlobHandoff::TIME_SLICE)
                        .await
                }
                Step::Remove(id) => {
                    let handoff = handoff.entry(*id).or_default();
                    leader.prepare_removal(*id, handoff).await
                }
            };
            if let Err(why) = prepared {
                if !logged.contains(&why) {
                    warn!(?step, why, "a membership change is pending");
                }
                reasons.push(why);
                continue;
            }
            // Copying blobs is slow, and the learner may have been dismissed or failed since.
            if !steps(&leader.state(), &leader.member().members()).contains(&step) {
                continue;
            }
            let outcome = match &step {
                Step::Add(id, address) => leader.member().add_learner(id.0, address.clone()).await,
                Step::Move(id, address) => leader.member().relocate(id.0, address).await,
                Step::Promote(id) => leader.member().promote(id.0).await,
                Step::Remove(id) => leader.member().remove(id.0).await,
            };
            match outcome {
                Ok(()) => {
                    info!(?step, "the membership has changed");
                    // Copies confirmed for this change may be lost before the next one.
                    handoff.clear();
                    has_changed = true;
                    break;
                }
                Err(ChangeError::Stopped { .. }) => return Ok(()),
                // The member is down or lagging. Other steps need not wait for it.
                Err(error) => info!(?step, %error, "cannot change the membership yet"),
            }
        }
        logged = reasons;
        if has_changed {
            continue;
        }
        watchdog.waiting("for a change", None);
        let is_settled = is_settled(&state, &leader.member().members());
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return Ok(()) },
            () = sleep(POLL_INTERVAL), if !is_settled => {}
        }
    }
}

/// The highest version that all members support, if it exceeds the current one and no Cluster
/// object holds it back.
fn next_version(state: &State, members: &[MemberView]) -> Option<u32> {
    let known = members.iter().map(|view| {
        let record = state.members.get(&MemberId(view.id));
        let registered = record.filter(|record| !record.description.version.is_empty());
        registered.map(|record| record.description.supports.newest)
    });
    let known: Option<Vec<u32>> = known.collect();
    let admitted = state
        .active_members()
        .filter(|one| !one.description.version.is_empty())
        .map(|one| one.description.supports.newest);
    let newest = known?.into_iter().chain(admitted).min()?;
    (newest > state.cluster_version && !state.is_version_held()).then_some(newest)
}

/// Whether the voters are exactly the admitted members.
fn is_settled(state: &State, members: &[MemberView]) -> bool {
    let votes = |id: MemberId| {
        let mut members = members.iter();
        members.any(|view| view.id == id.0 && view.role == Role::Voter)
    };
    steps(state, members).is_empty() && state.active_members().all(|one| votes(one.id))
}

/// One change to the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Add(MemberId, String),
    Move(MemberId, String),
    Promote(MemberId),
    Remove(MemberId),
}

/// The pending steps, most urgent first.
fn steps(state: &State, members: &[MemberView]) -> Vec<Step> {
    let in_log = |id: MemberId| members.iter().find(|member| member.id == id.0);
    let dismissed = state.members.values().filter(|one| one.is_removed());
    let gone = dismissed.filter(|one| in_log(one.id).is_some());
    // Only members that have registered are added. Adding the others would be harmless but
    // pointless.
    let registered = || {
        let members = state.active_members();
        members.filter(|one| !one.description.version.is_empty())
    };
    let new = registered().filter(|one| in_log(one.id).is_none());
    let has_moved = |one: &&Arc<MemberRecord>| {
        in_log(one.id).is_some_and(|view| view.address != one.description.address)
    };
    let moved = registered().filter(has_moved);
    let is_ready = |one: &&Arc<MemberRecord>| {
        in_log(one.id).is_some_and(|view| {
            view.role == Role::Learner && view.is_reachable == Some(true) && view.matched.is_some()
        })
    };
    (gone.map(|one| Step::Remove(one.id)))
        .chain(new.map(|one| Step::Add(one.id, one.description.address.clone())))
        .chain(moved.map(|one| Step::Move(one.id, one.description.address.clone())))
        .chain(
            registered()
                .filter(is_ready)
                .map(|one| Step::Promote(one.id)),
        )
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(id: u64, role: Role, is_reachable: Option<bool>, matched: Option<u64>) -> MemberView {
        MemberView {
            id,
            address: if id == 1 { "a:1" } else { "b:1" }.to_owned(),
            role,
            matched,
            is_leader: id == 1,
            is_reachable,
            clock_ahead: None,
        }
    }

    fn next_step(state: &State, members: &[MemberView]) -> Option<Step> {
        steps(state, members).into_iter().next()
    }

    fn state(commands: Vec<Command>) -> State {
        let mut state = State::default();
        for (place, command) in (1..).zip(commands) {
            let entry = kelson_state::Entry {
                principal: kelson_model::principal::Principal::kernel(),
                at: kelson_model::time::ClusterTime(place),
                wall: kelson_model::time::WallTime(place),
                term: 1,
                client: None,
                since: None,
                asked: None,
                command,
            };
            let reply = kelson_state::apply(&mut state, kelson_model::id::Index(place), &entry);
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        state
    }

    fn describe(name: &str, version: &str) -> MemberDescription {
        MemberDescription {
            name: name.to_owned(),
            address: format!("{name}:1"),
            version: version.to_owned(),
            supports: SUPPORTED_VERSIONS,
        }
    }

    #[test]
    fn the_cluster_version_is_the_highest_that_all_members_support() {
        let describe = |name: &str, newest: u32| MemberDescription {
            supports: Supports { oldest: 0, newest },
            ..describe(name, "1")
        };
        let first = Command::RecordMember(RecordMember {
            member: MemberId(1),
            description: describe("a", 9),
        });
        let first_member = view(1, Role::Voter, Some(true), Some(9));
        let unsaid = std::slice::from_ref(&first_member);
        assert_eq!(
            next_version(&State::default(), unsaid),
            None,
            "nobody says it"
        );
        let known = state(vec![first.clone()]);
        assert_eq!(next_version(&known, unsaid), Some(9));
        let admit = Command::AdmitMember(AdmitMember {
            description: describe("b", 5),
        });
        let known = state(vec![first, admit]);
        assert_eq!(
            next_version(&known, unsaid),
            Some(5),
            "who is on the way counts"
        );
    }

    #[test]
    fn registered_members_are_added_then_promoted_and_dismissed_ones_removed() {
        let first = Command::RecordMember(RecordMember {
            member: MemberId(1),
            description: describe("a", "1"),
        });
        let admit = |name: &str, version: &str| {
            Command::AdmitMember(AdmitMember {
                description: describe(name, version),
            })
        };
        let commands = vec![first, admit("b", "1"), admit("c", "")];
        let known = state(commands.clone());
        let first_member = view(1, Role::Voter, Some(true), Some(9));
        let add = Step::Add(MemberId(2), "b:1".to_owned());
        assert_eq!(
            next_step(&known, std::slice::from_ref(&first_member)),
            Some(add)
        );
        let lost = view(2, Role::Learner, Some(false), None);
        assert_eq!(next_step(&known, &[first_member.clone(), lost]), None);
        let there = view(2, Role::Learner, Some(true), Some(3));
        let promote = Some(Step::Promote(MemberId(2)));
        assert_eq!(next_step(&known, &[first_member.clone(), there]), promote);
        let voter = view(2, Role::Voter, Some(true), Some(9));
        let before = MemberView {
            address: "b:2".to_owned(),
            ..voter.clone()
        };
        let follow = Some(Step::Move(MemberId(2), "b:1".to_owned()));
        assert_eq!(next_step(&known, &[first_member.clone(), before]), follow);
        assert_eq!(
            next_step(&known, &[first_member.clone(), voter.clone()]),
            None
        );
        let mut commands = commands;
        let member = MemberId(2);
        commands.push(Command::RemoveMember(RemoveMember { member }));
        let known = state(commands);
        let remove = Some(Step::Remove(MemberId(2)));
        assert_eq!(next_step(&known, &[first_member.clone(), voter]), remove);
        assert_eq!(next_step(&known, &[first_member]), None);
    }
}
