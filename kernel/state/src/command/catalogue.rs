//! The catalogue of commands, and the way from each to its file.

use kelson_model::overrides::SetOverride;
use kelson_model::request;
use kelson_model::request::{Refusal, Request};
use serde::Deserialize;

use super::*;
use crate::command::access::{
    create_token, follow_authorities, grant_role, lock_out, replace_authority, revoke_role,
    revoke_token, set_provider, unlock, use_token,
};
use crate::command::agents::{
    agent_state, batch, cordon_agent, declare_gone, drain_agent, record_agent_drift, record_proxy,
    record_unknown_tasks, register_agent, set_loss_limit, settle_agents,
};
use crate::command::cluster::{
    admit_member, advance_upgrade, bootstrap, change_upgrade, dismiss_member, finish_restore,
    record_member, set_clock, set_cluster_version, set_virtual_ip_range,
};
use crate::command::frameworks::{
    call_framework, commit_turn, end_probation, install_framework, isolate_workload, skip_workload,
    upgrade_framework,
};
use crate::command::routes::{record_acme, record_route_statuses};
use crate::command::sources::{
    accept, confirm, declare_source, record_drift, record_notified, record_revision_health,
    remove_object, report_source, request_fetch, set_field, set_namespace, set_override, stage,
};
use crate::command::storage::{delete_volume, forget_blobs, record_blobs, record_volumes};
use crate::command::tasks::{
    enforce_limit, move_tasks, preempt, record_statuses, record_task_messages, restart_workload,
    stop_task,
};
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Everything that can change the state. A member that meets one it does not know stops.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Command {
    /// Names the cluster; the first entry.
    FoundCluster(FoundCluster),
    /// Attaches an agent, new or known.
    RegisterAgent(RegisterAgent),
    /// Says that an agent can or cannot be reached.
    SetAgentState(SetAgentState),
    /// Records what an agent says of its tasks.
    RecordStatuses(RecordStatuses),
    /// Records what an agent sees differ on its machine.
    RecordAgentDrift(RecordAgentDrift),
    /// Makes a turn true.
    CommitTurn(CommitTurn),
    /// Puts a component in force.
    InstallFramework(Box<InstallFramework>),
    /// Says that a component could not be loaded.
    FailFramework(FailFramework),
    /// Lays objects beside the state.
    Stage(request::Stage),
    /// Flips to a staged revision.
    Accept(request::Accept),
    /// Says what the reconciler sees.
    ReportSource(request::SourceReport),
    /// Updates the drift ledger.
    RecordDrift(request::DriftReportUpdate),
    /// Changes a field by hand.
    SetField(request::SetField),
    /// Ends a task by hand.
    StopTask(request::StopTask),
    /// Releases a held revision.
    Confirm(request::Confirm),
    /// Sets a namespace's weight.
    SetNamespace(request::SetNamespace),
    /// Raises what all members know.
    #[serde(skip)]
    SetClusterVersion(SetClusterVersion),
    /// Says what time it is on the wall.
    #[serde(skip)]
    SetClock(SetClock),
    /// Gives a further member its id.
    #[serde(skip)]
    AdmitMember(AdmitMember),
    /// Records what a member says about itself.
    #[serde(skip)]
    RecordMember(RecordMember),
    /// Takes a member out for good.
    #[serde(skip)]
    DismissMember(DismissMember),
    /// Gives out a token.
    #[serde(skip)]
    CreateToken(CreateToken),
    /// A machine joins by a token.
    #[serde(skip)]
    UseToken(UseToken),
    /// Takes a token away.
    #[serde(skip)]
    RevokeToken(RevokeToken),
    /// What agents say at the same time.
    #[serde(skip)]
    Together(Together),
    /// Says which contents a quorum holds.
    #[serde(skip)]
    RecordBlobs(RecordBlobs),
    /// Lets contents go that nothing names.
    #[serde(skip)]
    ForgetBlobs(ForgetBlobs),
    /// Carries out what time has made due on agents.
    #[serde(skip)]
    SettleAgents(SettleAgents),
    /// Lets the tasks of an agent move off.
    #[serde(skip)]
    DrainAgent(request::DrainAgent),
    /// Stops scheduling on an agent without moving its tasks.
    #[serde(skip)]
    CordonAgent(request::CordonAgent),
    /// Lets tasks go to an agent again.
    #[serde(skip)]
    ResumeAgent(request::ResumeAgent),
    /// Says that an agent will not come back.
    #[serde(skip)]
    DeclareGone(request::DeclareGone),
    /// Sets how many agents may be lost at once.
    #[serde(skip)]
    SetLossLimit(request::SetLossLimit),
    /// Says which tasks an agent runs that are none of this cluster.
    #[serde(skip)]
    RecordStrangers(RecordStrangers),
    /// An agent reports the state of its network proxy.
    #[serde(skip)]
    RecordProxy(RecordProxy),
    /// Ends the wait for agents that a restored cluster does not know.
    #[serde(skip)]
    FinishRestore(request::FinishRestore),
    /// Sets the range of virtual IPs.
    #[serde(skip)]
    SetVirtualIpRange(request::SetVirtualIpRange),
    /// Gives somebody a role.
    #[serde(skip)]
    GrantRole(GrantRole),
    /// Takes back a role.
    #[serde(skip)]
    RevokeRole(RevokeRole),
    /// Lets nobody of a name in any more.
    #[serde(skip)]
    LockOut(LockOut),
    /// Lets somebody in again.
    #[serde(skip)]
    LetIn(LetIn),
    /// Says whose tokens let people in.
    #[serde(skip)]
    SetProvider(Box<SetProvider>),
    /// Leaves a row in the audit.
    #[serde(skip)]
    RecordDeed(RecordDeed),
    /// Takes a step from one CA to the next.
    #[serde(skip)]
    ReplaceAuthority(Box<ReplaceAuthority>),
    /// A machine has followed such a step.
    #[serde(skip)]
    FollowAuthorities(FollowAuthorities),
    /// Gives a volume up.
    #[serde(skip)]
    DeleteVolume(request::DeleteVolume),
    /// Says which volumes an agent has and has not.
    #[serde(skip)]
    RecordVolumes(RecordVolumes),
    /// Asks a framework's scheduler for something.
    #[serde(skip)]
    CallFramework(CallFramework),
    /// Records what tasks say to their schedulers.
    #[serde(skip)]
    RecordWords(RecordWords),
    /// Makes room for a demand of higher priority.
    #[serde(skip)]
    Preempt(Preempt),
    /// Lets tasks go elsewhere that might stay.
    #[serde(skip)]
    MoveTasks(request::MoveTasks),
    /// Gives notice to tasks for which the limit of a namespace has no room.
    #[serde(skip)]
    EnforceLimit(EnforceLimit),
    /// Puts another component in force, on probation.
    #[serde(skip)]
    UpgradeFramework(Box<UpgradeFramework>),
    /// Lets it stay, or brings the one before it back.
    #[serde(skip)]
    EndProbation(EndProbation),
    /// Isolates a workload that makes its scheduler fail, or releases it.
    #[serde(skip)]
    IsolateWorkload(isolate_workload::IsolateWorkload),
    /// Keeps a workload's specification from its scheduler.
    #[serde(skip)]
    SkipWorkload(request::SkipWorkload),
    /// Replaces the tasks of a workload.
    #[serde(skip)]
    RestartWorkload(request::RestartWorkload),
    /// Audits an exec or a port-forward.
    #[serde(skip)]
    RecordTaskAccess(RecordTaskAccess),
    /// Keeps a program, or hears what a machine has made of one.
    #[serde(skip)]
    ChangeUpgrade(Box<ChangeUpgrade>),
    /// Takes the steps of an upgrade of the cluster that are due.
    #[serde(skip)]
    AdvanceUpgrade(AdvanceUpgrade),
    /// Suspends, pins, promotes or approves; or ends that.
    #[serde(skip)]
    SetOverride(SetOverride),
    /// Says how a revision has turned out.
    #[serde(skip)]
    RecordFate(request::RecordFate),
    /// Declares a source by hand.
    #[serde(skip)]
    DeclareSource(Box<request::DeclareSource>),
    /// Removes an object that no source has.
    #[serde(skip)]
    RemoveObject(request::RemoveObject),
    /// Has the repository of a source looked at now.
    #[serde(skip)]
    AskFetch(request::AskFetch),
    /// Says how far receivers have been told of the history.
    #[serde(skip)]
    RecordTold(RecordTold),
    /// Sets the health of Routes.
    #[serde(skip)]
    RecordRouteStatuses(record_route_statuses::RecordRouteStatuses),
    /// Stores or deletes an ACME account or certificate.
    #[serde(skip)]
    RecordAcme(record_acme::RecordAcme),
    /// Keeps a sentence.
    #[cfg(feature = "next")]
    #[serde(skip)]
    Note(Note),
}

impl From<Request> for Command {
    fn from(request: Request) -> Self {
        match request {
            Request::Stage(stage) => Self::Stage(stage),
            Request::Accept(accept) => Self::Accept(accept),
            Request::ReportSource(report) => Self::ReportSource(report),
            Request::RecordDrift(update) => Self::RecordDrift(update),
            Request::SetField(set) => Self::SetField(set_field::of_request(set)),
            Request::StopTask(stop) => Self::StopTask(stop),
            Request::Confirm(confirm) => Self::Confirm(confirm),
            Request::SetNamespace(set) => Self::SetNamespace(set),
            Request::DrainAgent(drain) => Self::DrainAgent(drain),
            Request::CordonAgent(cordon) => Self::CordonAgent(cordon),
            Request::ResumeAgent(resume) => Self::ResumeAgent(resume),
            Request::DeclareGone(gone) => Self::DeclareGone(gone),
            Request::FinishRestore(finish) => Self::FinishRestore(finish),
            Request::SetVirtualIpRange(set) => Self::SetVirtualIpRange(set),
            Request::SetLossLimit(set) => Self::SetLossLimit(set),
            Request::MoveTasks(moving) => Self::MoveTasks(moving),
            Request::DeleteVolume(delete) => Self::DeleteVolume(delete),
            Request::CallFramework(call) => Self::CallFramework(call.into()),
            Request::RestartWorkload(restart) => Self::RestartWorkload(restart),
            Request::SkipWorkload(skip) => Self::SkipWorkload(skip),
            Request::SetOverride(set) => Self::SetOverride(set),
            Request::AskFetch(ask) => Self::AskFetch(ask),
            Request::RecordFate(fate) => Self::RecordFate(fate),
            Request::DeclareSource(declare) => Self::DeclareSource(Box::new(declare)),
            Request::RemoveObject(remove) => Self::RemoveObject(remove),
        }
    }
}

impl Command {
    /// Carries the command out; a refusal leaves behind whatever it had begun, and the caller drops
    /// that.
    pub(crate) fn apply(&self, state: &mut State, context: &Context) -> Result<Reply, Refusal> {
        match self {
            Self::FoundCluster(command) => bootstrap::apply(state, context, command),
            Self::RegisterAgent(command) => Ok(register_agent::apply(state, context, command)),
            Self::SetAgentState(command) => Ok(agent_state::apply(state, context, command)),
            Self::RecordStatuses(command) => Ok(record_statuses::apply(state, context, command)),
            Self::RecordAgentDrift(command) => {
                Ok(record_agent_drift::apply(state, context, command))
            }
            Self::CommitTurn(command) => Ok(commit_turn::apply(state, context, command)),
            Self::InstallFramework(command) => install_framework::apply(state, context, command),
            Self::FailFramework(command) => install_framework::apply_fault(state, context, command),
            Self::Stage(command) => stage::apply(state, context, command),
            Self::Accept(command) => accept::apply(state, context, command),
            Self::ReportSource(command) => report_source::apply(state, context, command),
            Self::RecordDrift(command) => record_drift::apply(state, context, command),
            Self::SetField(command) => set_field::apply(state, context, command),
            Self::StopTask(command) => stop_task::apply(state, context, command),
            Self::Confirm(command) => confirm::apply(state, context, command),
            Self::SetNamespace(command) => set_namespace::apply(state, context, command),
            Self::SetClusterVersion(command) => set_cluster_version::apply(state, context, command),
            Self::SetClock(command) => Ok(set_clock::apply(state, context, command)),
            Self::AdmitMember(command) => admit_member::apply(state, context, command),
            Self::RecordMember(command) => record_member::apply(state, context, command),
            Self::DismissMember(command) => dismiss_member::apply(state, context, command),
            Self::CreateToken(command) => create_token::apply(state, context, command),
            Self::UseToken(command) => use_token::apply(state, context, command),
            Self::RevokeToken(command) => revoke_token::apply(state, context, command),
            Self::Together(command) => Ok(batch::apply(state, context, command)),
            Self::RecordBlobs(command) => record_blobs::apply(state, context, command),
            Self::ForgetBlobs(command) => forget_blobs::apply(state, context, command),
            Self::SettleAgents(command) => Ok(settle_agents::apply(state, context, command)),
            Self::DrainAgent(command) => drain_agent::apply(state, context, command),
            Self::CordonAgent(command) => cordon_agent::apply(state, context, command),
            Self::ResumeAgent(command) => drain_agent::apply_resume(state, context, command),
            Self::DeclareGone(command) => declare_gone::apply(state, context, command),
            Self::FinishRestore(command) => finish_restore::apply(state, context, command),
            Self::SetVirtualIpRange(command) => {
                Ok(set_virtual_ip_range::apply(state, context, command))
            }
            Self::SetLossLimit(command) => set_loss_limit::apply(state, context, command),
            Self::RecordProxy(command) => Ok(record_proxy::apply(state, context, command)),
            Self::RecordStrangers(command) => record_unknown_tasks::apply(state, context, command),
            Self::GrantRole(command) => grant_role::apply(state, context, command),
            Self::RevokeRole(command) => revoke_role::apply(state, context, command),
            Self::LockOut(command) => lock_out::apply(state, context, command),
            Self::LetIn(command) => unlock::apply(state, context, command),
            Self::SetProvider(command) => set_provider::apply(state, context, command),
            Self::RecordDeed(_) | Self::RecordTaskAccess(_) => Ok(context.done(None)),
            Self::ReplaceAuthority(command) => replace_authority::apply(state, context, command),
            Self::FollowAuthorities(command) => follow_authorities::apply(state, context, command),
            Self::DeleteVolume(command) => delete_volume::apply(state, context, command),
            Self::RecordVolumes(command) => record_volumes::apply(state, context, command),
            Self::CallFramework(command) => call_framework::apply(state, context, command),
            Self::RecordWords(command) => record_task_messages::apply(state, context, command),
            Self::Preempt(command) => Ok(preempt::apply(state, context, command)),
            Self::MoveTasks(command) => move_tasks::apply(state, context, command),
            Self::EnforceLimit(command) => Ok(enforce_limit::apply(state, context, command)),
            Self::UpgradeFramework(command) => upgrade_framework::apply(state, context, command),
            Self::EndProbation(command) => end_probation::apply(state, context, command),
            Self::IsolateWorkload(command) => isolate_workload::apply(state, context, command),
            Self::RestartWorkload(command) => restart_workload::apply(state, context, command),
            Self::SkipWorkload(command) => skip_workload::apply(state, context, command),
            Self::ChangeUpgrade(command) => change_upgrade::apply(state, context, command),
            Self::AdvanceUpgrade(command) => Ok(advance_upgrade::apply(state, context, command)),
            Self::SetOverride(command) => set_override::apply(state, context, command),
            Self::AskFetch(command) => request_fetch::apply(state, context, command),
            Self::RecordFate(command) => Ok(record_revision_health::apply(state, context, command)),
            Self::RecordRouteStatuses(it) => Ok(record_route_statuses::apply(state, context, it)),
            Self::RecordAcme(command) => Ok(record_acme::apply(state, context, command)),
            Self::RecordTold(command) => Ok(record_notified::apply(state, context, command)),
            Self::DeclareSource(command) => declare_source::apply(state, context, command),
            Self::RemoveObject(command) => remove_object::apply(state, context, command),
            #[cfg(feature = "next")]
            Self::Note(_) => Ok(context.done(None)),
        }
    }
}
