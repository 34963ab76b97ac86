//! The `Command` enum, who proposes each variant, and its dispatch to a handler.

use kelson_model::overrides::SetOverride;
use kelson_model::request;
use kelson_model::request::{Refusal, Request};
use serde::Deserialize;

use super::*;
use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Every possible change to the state. A member stops if it meets an unknown command.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Command {
    /// Bootstraps the cluster by setting its ID; the first entry.
    #[serde(rename = "foundCluster")]
    BootstrapCluster(BootstrapCluster),
    /// Attaches an agent, new or known.
    RegisterAgent(RegisterAgent),
    /// Marks an agent reachable or unreachable.
    SetAgentState(SetAgentState),
    /// Records an agent's task status updates.
    RecordStatuses(RecordStatuses),
    /// Records drift that an agent detected on its node.
    RecordAgentDrift(RecordAgentDrift),
    /// Commits a scheduler turn.
    CommitTurn(CommitTurn),
    /// Activates a framework's component.
    InstallFramework(Box<InstallFramework>),
    /// Records that a component could not be loaded.
    FailFramework(FailFramework),
    /// Stages objects of a revision.
    Stage(request::Stage),
    /// Switches to a staged revision atomically.
    Accept(request::Accept),
    /// Records the reconciler's status of a source.
    ReportSource(request::SourceReport),
    /// Updates the drift ledger.
    RecordDrift(request::DriftReportUpdate),
    /// Edits a field manually.
    SetField(request::SetField),
    /// Stops a task manually.
    StopTask(request::StopTask),
    /// Releases a held revision.
    Confirm(request::Confirm),
    /// Sets a namespace's weight.
    SetNamespace(request::SetNamespace),
    /// Raises the cluster version.
    #[serde(skip)]
    SetClusterVersion(SetClusterVersion),
    /// Maps cluster time to wall time.
    #[serde(skip)]
    SetClock(SetClock),
    /// Assigns an ID to a new member.
    #[serde(skip)]
    AdmitMember(AdmitMember),
    /// Updates a member's description.
    #[serde(skip)]
    RecordMember(RecordMember),
    /// Removes a member permanently.
    #[serde(skip)]
    RemoveMember(RemoveMember),
    /// Issues a token.
    #[serde(skip)]
    CreateToken(CreateToken),
    /// Joins a node with a token.
    #[serde(skip)]
    UseToken(UseToken),
    /// Revokes a token.
    #[serde(skip)]
    RevokeToken(RevokeToken),
    /// Applies a batch of agent commands.
    #[serde(skip)]
    AgentBatch(AgentBatch),
    /// Records blobs that a quorum has stored.
    #[serde(skip)]
    RecordBlobs(RecordBlobs),
    /// Deletes the records of unreferenced blobs.
    #[serde(skip)]
    ForgetBlobs(ForgetBlobs),
    /// Processes expired deadlines on agents.
    #[serde(skip)]
    ProcessAgentDeadlines(ProcessAgentDeadlines),
    /// Marks tasks lost during a mass failure.
    #[serde(skip)]
    HealTasks(process_deadlines::HealTasks),
    /// Drains an agent.
    #[serde(skip)]
    DrainAgent(request::DrainAgent),
    /// Stops scheduling on an agent without moving its tasks.
    #[serde(skip)]
    CordonAgent(request::CordonAgent),
    /// Makes an agent schedulable again.
    #[serde(skip)]
    ResumeAgent(request::ResumeAgent),
    /// Declares an agent permanently gone.
    #[serde(skip)]
    DeclareGone(request::DeclareGone),
    /// Sets how many agents may be lost at once.
    #[serde(skip)]
    SetLossLimit(request::SetLossLimit),
    /// Removes the agent loss limit.
    #[serde(skip)]
    ResetLossLimit(request::ResetLossLimit),
    /// Records the unknown tasks that an agent runs.
    #[serde(skip)]
    RecordUnknownTasks(RecordUnknownTasks),
    /// An agent reports the state of its network proxy.
    #[serde(skip)]
    RecordProxy(RecordProxy),
    /// An agent reports its conditions and the results of its probes.
    #[serde(skip)]
    RecordNodeHealth(node_health::RecordNodeHealth),
    /// The leader attributes a failure of the data path to a node.
    #[serde(skip)]
    SetNetworkFault(node_health::SetNetworkFault),
    /// Ends the wait for agents that a restored cluster does not know.
    #[serde(skip)]
    FinishRestore(request::FinishRestore),
    /// Sets the range of virtual IPs.
    #[serde(skip)]
    SetVirtualIpRange(request::SetVirtualIpRange),
    /// Grants a role.
    #[serde(skip)]
    GrantRole(GrantRole),
    /// Revokes a role.
    #[serde(skip)]
    RevokeRole(RevokeRole),
    /// Locks a subject out.
    #[serde(skip)]
    LockOut(LockOut),
    /// Unlocks a subject.
    #[serde(skip)]
    Unlock(Unlock),
    /// Configures the identity provider.
    #[serde(skip)]
    SetProvider(Box<SetProvider>),
    /// Adds an audit record.
    #[serde(skip)]
    RecordAudit(RecordAudit),
    /// Advances a CA rotation by one step.
    #[serde(skip)]
    RotateCa(Box<RotateCa>),
    /// Records that a node has completed a CA rotation step.
    #[serde(skip)]
    AcknowledgeCaRotation(AcknowledgeCaRotation),
    /// Deletes a volume.
    #[serde(skip)]
    DeleteVolume(request::DeleteVolume),
    /// Records which volumes an agent has found or is missing.
    #[serde(skip)]
    RecordVolumes(RecordVolumes),
    /// Starts or cancels a move or restore.
    #[serde(skip)]
    ChangeVolumes(kelson_model::volume_transfer::ChangeVolumes),
    /// Records a step of a move or restore.
    #[serde(skip)]
    AdvanceVolumes(advance_volumes::AdvanceVolumes),
    /// Queues a call to a framework's scheduler.
    #[serde(skip)]
    CallFramework(CallFramework),
    /// Records messages from tasks to their schedulers.
    #[serde(skip)]
    RecordTaskMessages(RecordTaskMessages),
    /// Preempts tasks for a demand of higher priority.
    #[serde(skip)]
    Preempt(Preempt),
    /// Evicts tasks for rebalancing.
    #[serde(skip)]
    MoveTasks(request::MoveTasks),
    /// Starts evicting tasks that exceed a namespace's quota.
    #[serde(skip)]
    EnforceQuota(EnforceQuota),
    /// Activates a new component, on probation.
    #[serde(skip)]
    UpgradeFramework(Box<UpgradeFramework>),
    /// Confirms the new component or rolls it back.
    #[serde(skip)]
    EndProbation(EndProbation),
    /// Isolates a workload that makes its scheduler fail, or releases it.
    #[serde(skip)]
    IsolateWorkload(isolate_workload::IsolateWorkload),
    /// Withholds a workload's specification from its scheduler.
    #[serde(skip)]
    SkipWorkload(request::SkipWorkload),
    /// Replaces the tasks of a workload.
    #[serde(skip)]
    RestartWorkload(request::RestartWorkload),
    /// Returns a workload to an earlier generation.
    #[serde(skip)]
    UndoRollout(kelson_model::rollback::UndoRollout),
    /// Audits an exec or a port-forward.
    #[serde(skip)]
    RecordTaskAccess(RecordTaskAccess),
    /// Registers an uploaded binary, or records a node's upgrade progress.
    #[serde(skip)]
    ChangeUpgrade(Box<ChangeUpgrade>),
    /// Performs the cluster upgrade steps that are due.
    #[serde(skip)]
    AdvanceUpgrade(AdvanceUpgrade),
    /// Sets or lifts a suspension, pin, promotion or approval.
    #[serde(skip)]
    SetOverride(SetOverride),
    /// Records the health of a revision.
    #[serde(skip)]
    RecordFate(request::RecordFate),
    /// Declares a source manually.
    #[serde(skip)]
    DeclareSource(Box<request::DeclareSource>),
    /// Removes an object that no source owns.
    #[serde(skip)]
    RemoveObject(request::RemoveObject),
    /// Requests an immediate fetch of a source.
    #[serde(skip)]
    AskFetch(request::AskFetch),
    /// Records the last history row for which notifications were sent.
    #[serde(skip)]
    RecordNotified(RecordNotified),
    /// Fires and resolves alerts.
    #[serde(skip)]
    RecordAlerts(record_alerts::RecordAlerts),
    /// Sets the health of Routes.
    #[serde(skip)]
    RecordRouteStatuses(record_route_statuses::RecordRouteStatuses),
    /// Stores or deletes an ACME account or certificate.
    #[serde(skip)]
    RecordAcme(record_acme::RecordAcme),
    /// Asks for a backup.
    #[serde(skip)]
    CreateBackup(kelson_model::backup_status::CreateBackup),
    /// Asks for a restore test.
    #[serde(skip)]
    TestBackup(kelson_model::backup_test::TestBackup),
    /// Updates the status of an object's backups.
    #[serde(skip)]
    RecordBackups(backups::RecordBackups),
    /// Accepts a lost, replaced or new repository of backups.
    #[serde(skip)]
    AcceptRepository(kelson_model::backup_store::AcceptRepository),
    /// Remembers the repository that a backup went to.
    #[serde(skip)]
    RecordRepository(repositories::RecordRepository),
    /// Forgets the nodes and volumes of a restored cluster.
    #[serde(skip)]
    DeclareAllLost(declare_all_lost::DeclareAllLost),
    /// Changes the replicated configuration.
    #[serde(skip)]
    SetConfig(config::SetConfig),
    /// Records the progress or health of a log sink.
    #[serde(skip)]
    RecordShipping(config::RecordShipping),
    /// Sets the counts of autoscaled workloads.
    #[serde(skip)]
    Scale(Scale),
    /// Creates or rotates the workload CA.
    #[serde(skip)]
    ChangeWorkloadCa(Box<ChangeWorkloadCa>),
    /// Records a note, to test upgrades.
    #[cfg(feature = "next")]
    #[serde(skip)]
    Note(Note),
}

/// Matches the commands that only the leader proposes. They need the member role, are not audited,
/// and cannot be forwarded.
macro_rules! leader_commands {
    () => {
        Command::BootstrapCluster(_)
            | Command::CommitTurn(_)
            | Command::InstallFramework(_)
            | Command::FailFramework(_)
            | Command::UpgradeFramework(_)
            | Command::EndProbation(_)
            | Command::IsolateWorkload(_)
            | Command::AdvanceUpgrade(_)
            | Command::SetClusterVersion(_)
            | Command::SetClock(_)
            | Command::RecordNotified(_)
            | Command::RecordAlerts(_)
            | Command::Scale(_)
            | Command::RecordRouteStatuses(_)
            | Command::RecordAcme(_)
            | Command::RecordBackups(_)
            | Command::RecordRepository(_)
            | Command::DeclareAllLost(_)
            | Command::SetNetworkFault(_)
            | Command::ProcessAgentDeadlines(_)
            | Command::HealTasks(_)
            | Command::AdvanceVolumes(_)
            | Command::Preempt(_)
            | Command::EnforceQuota(_)
            | Command::ForgetBlobs(_)
    };
}

/// Matches the commands that any member proposes, for itself or for an agent. They need the member
/// role and are not audited, except for a rotation of the workload CA that a user requests.
macro_rules! member_commands {
    () => {
        Command::RegisterAgent(_)
            | Command::SetAgentState(_)
            | Command::RecordStatuses(_)
            | Command::RecordAgentDrift(_)
            | Command::AgentBatch(_)
            | Command::ChangeWorkloadCa(_)
            | Command::RecordShipping(_)
            | Command::RecordMember(_)
            | Command::AcknowledgeCaRotation(_)
            | Command::RecordBlobs(_)
            | Command::RecordUnknownTasks(_)
            | Command::RecordProxy(_)
            | Command::RecordNodeHealth(_)
            | Command::RecordTaskMessages(_)
            | Command::RecordVolumes(_)
    };
}

pub(crate) use {leader_commands, member_commands};

impl From<Request> for Command {
    fn from(request: Request) -> Self {
        match request {
            Request::Stage(stage) => Self::Stage(stage),
            Request::Accept(accept) => Self::Accept(accept),
            Request::ReportSource(report) => Self::ReportSource(report),
            Request::RecordDrift(update) => Self::RecordDrift(update),
            Request::SetField(set) => Self::SetField(set_field::normalize(set)),
            Request::StopTask(stop) => Self::StopTask(stop),
            Request::Confirm(confirm) => Self::Confirm(confirm),
            Request::SetNamespace(set) => Self::SetNamespace(set),
            Request::DrainAgent(drain) => Self::DrainAgent(drain),
            Request::CordonAgent(cordon) => Self::CordonAgent(cordon),
            Request::ResumeAgent(resume) => Self::ResumeAgent(resume),
            Request::DeclareGone(gone) => Self::DeclareGone(gone),
            Request::FinishRestore(finish) => Self::FinishRestore(finish),
            Request::SetVirtualIpRange(set) => Self::SetVirtualIpRange(set),
            Request::ResetLossLimit(reset) => Self::ResetLossLimit(reset),
            Request::SetLossLimit(set) => Self::SetLossLimit(set),
            Request::MoveTasks(moving) => Self::MoveTasks(moving),
            Request::ChangeVolumes(change) => Self::ChangeVolumes(change),
            Request::DeleteVolume(delete) => Self::DeleteVolume(delete),
            Request::CallFramework(call) => Self::CallFramework(call.into()),
            Request::RestartWorkload(restart) => Self::RestartWorkload(restart),
            Request::UndoRollout(undo) => Self::UndoRollout(undo),
            Request::AcceptRepository(accept) => Self::AcceptRepository(accept),
            Request::CreateBackup(create) => Self::CreateBackup(create),
            Request::TestBackup(test) => Self::TestBackup(test),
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
    /// Whether it originates from a client, an agent or a member rather than a leader loop.
    pub fn is_forwardable(&self) -> bool {
        if let Self::ChangeUpgrade(change) = self {
            return match **change {
                ChangeUpgrade::Requested(_) | ChangeUpgrade::Reported(..) => true,
                ChangeUpgrade::Halt(_) | ChangeUpgrade::AdvanceWithoutRestart(_) => false,
            };
        }
        !matches!(self, leader_commands!())
    }

    /// Executes the command. After a refusal the state may be partly modified, and the caller must
    /// discard it.
    pub(crate) fn apply(&self, state: &mut State, context: &Context) -> Result<Reply, Refusal> {
        match self {
            Self::BootstrapCluster(command) => bootstrap::apply(state, context, command),
            Self::RegisterAgent(command) => Ok(register_agent::apply(state, context, command)),
            Self::SetAgentState(command) => Ok(agent_state::apply(state, context, command)),
            Self::RecordStatuses(command) => Ok(record_statuses::apply(state, context, command)),
            Self::RecordAgentDrift(command) => {
                Ok(record_agent_drift::apply(state, context, command))
            }
            Self::CommitTurn(command) => Ok(commit_turn::apply(state, context, command)),
            Self::InstallFramework(command) => install_framework::apply(state, context, command),
            Self::FailFramework(command) => {
                install_framework::apply_failure(state, context, command)
            }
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
            Self::RemoveMember(command) => remove_member::apply(state, context, command),
            Self::CreateToken(command) => create_token::apply(state, context, command),
            Self::UseToken(command) => use_token::apply(state, context, command),
            Self::RevokeToken(command) => revoke_token::apply(state, context, command),
            Self::AgentBatch(command) => Ok(batch::apply(state, context, command)),
            Self::RecordBlobs(command) => record_blobs::apply(state, context, command),
            Self::ForgetBlobs(command) => forget_blobs::apply(state, context, command),
            Self::HealTasks(command) => Ok(process_deadlines::heal(state, context, command)),
            Self::ProcessAgentDeadlines(command) => {
                Ok(process_deadlines::apply(state, context, command))
            }
            Self::DrainAgent(command) => drain_agent::apply(state, context, command),
            Self::CordonAgent(command) => cordon_agent::apply(state, context, command),
            Self::ResumeAgent(command) => drain_agent::apply_resume(state, context, command),
            Self::DeclareGone(command) => declare_gone::apply(state, context, command),
            Self::FinishRestore(command) => finish_restore::apply(state, context, command),
            Self::SetVirtualIpRange(command) => {
                Ok(set_virtual_ip_range::apply(state, context, command))
            }
            Self::ResetLossLimit(_) => Ok(set_loss_limit::reset(state, context)),
            Self::SetLossLimit(command) => set_loss_limit::apply(state, context, command),
            Self::RecordNodeHealth(it) => Ok(node_health::record(state, context, it)),
            Self::SetNetworkFault(it) => Ok(node_health::set_fault(state, context, it)),
            Self::RecordProxy(command) => Ok(record_proxy::apply(state, context, command)),
            Self::RecordUnknownTasks(command) => {
                record_unknown_tasks::apply(state, context, command)
            }
            Self::GrantRole(command) => grant_role::apply(state, context, command),
            Self::RevokeRole(command) => revoke_role::apply(state, context, command),
            Self::LockOut(command) => lock_out::apply(state, context, command),
            Self::Unlock(command) => unlock::apply(state, context, command),
            Self::SetProvider(command) => set_provider::apply(state, context, command),
            Self::RecordAudit(_) | Self::RecordTaskAccess(_) => Ok(context.done(None)),
            Self::RotateCa(command) => rotate_ca::apply(state, context, command),
            Self::AcknowledgeCaRotation(command) => {
                acknowledge_ca_rotation::apply(state, context, command)
            }
            Self::DeleteVolume(command) => delete_volume::apply(state, context, command),
            Self::ChangeVolumes(command) => change_volumes::apply(state, context, command),
            Self::AdvanceVolumes(command) => Ok(advance_volumes::apply(state, context, command)),
            Self::RecordVolumes(command) => record_volumes::apply(state, context, command),
            Self::CallFramework(command) => call_framework::apply(state, context, command),
            Self::RecordTaskMessages(command) => {
                record_task_messages::apply(state, context, command)
            }
            Self::Preempt(command) => Ok(preempt::apply(state, context, command)),
            Self::MoveTasks(command) => move_tasks::apply(state, context, command),
            Self::EnforceQuota(command) => Ok(enforce_quota::apply(state, context, command)),
            Self::UpgradeFramework(command) => upgrade_framework::apply(state, context, command),
            Self::EndProbation(command) => end_probation::apply(state, context, command),
            Self::IsolateWorkload(command) => isolate_workload::apply(state, context, command),
            Self::RestartWorkload(command) => restart_workload::apply(state, context, command),
            Self::UndoRollout(command) => undo_rollout::apply(state, context, command),
            Self::SkipWorkload(command) => skip_workload::apply(state, context, command),
            Self::ChangeUpgrade(command) => change_upgrade::apply(state, context, command),
            Self::AdvanceUpgrade(command) => Ok(advance_upgrade::apply(state, context, command)),
            Self::SetOverride(command) => set_override::apply(state, context, command),
            Self::AskFetch(command) => request_fetch::apply(state, context, command),
            Self::RecordFate(command) => Ok(record_revision_health::apply(state, context, command)),
            Self::RecordRouteStatuses(it) => Ok(record_route_statuses::apply(state, context, it)),
            Self::CreateBackup(command) => backups::create(state, context, command),
            Self::TestBackup(command) => backups::test(state, context, command),
            Self::RecordBackups(command) => Ok(backups::record(state, context, command)),
            Self::AcceptRepository(command) => repositories::accept(state, context, command),
            Self::RecordRepository(command) => Ok(repositories::record(state, context, command)),
            Self::DeclareAllLost(command) => declare_all_lost::apply(state, context, command),
            Self::SetConfig(command) => config::set(state, context, command),
            Self::RecordShipping(command) => Ok(config::record_shipping(state, context, command)),
            Self::RecordAcme(command) => Ok(record_acme::apply(state, context, command)),
            Self::ChangeWorkloadCa(command) => {
                Ok(change_workload_ca::apply(state, context, command))
            }
            Self::Scale(command) => Ok(scale::apply(state, context, command)),
            Self::RecordAlerts(command) => Ok(record_alerts::apply(state, context, command)),
            Self::RecordNotified(command) => Ok(record_notified::apply(state, context, command)),
            Self::DeclareSource(command) => declare_source::apply(state, context, command),
            Self::RemoveObject(command) => remove_object::apply(state, context, command),
            #[cfg(feature = "next")]
            Self::Note(_) => Ok(context.done(None)),
        }
    }
}
