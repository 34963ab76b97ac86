//! The table of commands, and the conversion of a client's request to one.
//!
//! A row has the command's variant and then:
//!
//! - its tag in the log, which is never reused, and its name in messages and audit records;
//! - the cluster version that introduced each version of its encoding;
//! - its [`Proposer`];
//! - its handler, which returns a [`Reply`] or a `Result` of one.
//!
//! Rows are in the order of their tags. Only the commands of storage format 1 are read with serde;
//! all others have `#[serde(skip)]`.

use kelson_model::backup_status::CreateBackup;
use kelson_model::backup_store::AcceptRepository;
use kelson_model::backup_test::TestBackup;
use kelson_model::overrides::SetOverride;
use kelson_model::request::{self, Refusal, Request};
use kelson_model::rollback::UndoRollout;
use kelson_model::volume_transfer::ChangeVolumes;
use serde::Deserialize;

use super::dispatch::{CommandEncoding, HandlerResult, only_audit};
use super::proposer::Proposer;
use super::*;
use crate::context::Context;
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::reply::Reply;
use crate::state::State;

commands! {
    /// Bootstraps the cluster by setting its ID; the first entry.
    #[serde(rename = "foundCluster")]
    BootstrapCluster(BootstrapCluster)
        = 1 "foundCluster" since [0] by leader => bootstrap::apply;

    /// Attaches an agent, new or known.
    RegisterAgent(RegisterAgent)
        = 2 "registerAgent" since [0, 2, 3] by member => register_agent::apply;

    /// Marks an agent reachable or unreachable.
    SetAgentState(SetAgentState)
        = 3 "setAgentState" since [0] by member => agent_state::apply;

    /// Records an agent's task status updates.
    RecordStatuses(RecordStatuses)
        = 4 "recordStatuses" since [0, 4] by member => record_statuses::apply;

    /// Records drift that an agent detected on its node.
    RecordAgentDrift(RecordAgentDrift)
        = 5 "recordAgentDrift" since [0] by member => record_agent_drift::apply;

    /// Commits a scheduler turn.
    CommitTurn(CommitTurn)
        = 6 "commitTurn" since [0, 2] by leader => commit_turn::apply;

    /// Activates a framework's component.
    InstallFramework(Box<InstallFramework>)
        = 7 "installFramework" since [0] by leader => install_framework::apply;

    /// Records that a component could not be loaded.
    FailFramework(FailFramework)
        = 8 "failFramework" since [0] by leader => install_framework::apply_failure;

    /// Stages objects of a revision.
    Stage(request::Stage)
        = 9 "stage" since [0, 2, 5] by client => stage::apply;

    /// Switches to a staged revision atomically.
    Accept(request::Accept)
        = 10 "accept" since [0, 2, 5] by client => accept::apply;

    /// Records the reconciler's status of a source.
    ReportSource(request::SourceReport)
        = 11 "reportSource" since [0, 5] by client => report_source::apply;

    /// Updates the drift ledger.
    RecordDrift(request::DriftReportUpdate)
        = 12 "recordDrift" since [0] by client => record_drift::apply;

    /// Edits a field manually.
    SetField(request::SetField)
        = 13 "setField" since [0] by client => set_field::apply;

    /// Stops a task manually.
    StopTask(request::StopTask)
        = 14 "stopTask" since [0] by client => stop_task::apply;

    /// Releases a held revision.
    Confirm(request::Confirm)
        = 15 "confirm" since [0] by client => confirm::apply;

    /// Sets a namespace's weight.
    SetNamespace(request::SetNamespace)
        = 16 "setNamespace" since [0] by client => set_namespace::apply;

    /// Raises the cluster version.
    #[serde(skip)]
    SetClusterVersion(SetClusterVersion)
        = 17 "setClusterVersion" since [0] by leader => set_cluster_version::apply;

    /// Assigns an ID to a new member.
    #[serde(skip)]
    AdmitMember(AdmitMember)
        = 18 "admitMember" since [0] by client => admit_member::apply;

    /// Updates a member's description.
    #[serde(skip)]
    RecordMember(RecordMember)
        = 19 "recordMember" since [0] by member => record_member::apply;

    /// Removes a member permanently.
    #[serde(skip)]
    RemoveMember(RemoveMember)
        = 20 "dismissMember" since [0] by client => remove_member::apply;

    /// Maps cluster time to wall time.
    #[serde(skip)]
    SetClock(SetClock)
        = 21 "setClock" since [2] by leader => set_clock::apply;

    /// Issues a token.
    #[serde(skip)]
    CreateToken(CreateToken)
        = 30 "createToken" since [0] by client => create_token::apply;

    /// Joins a node with a token.
    #[serde(skip)]
    UseToken(UseToken)
        = 31 "useToken" since [0] by joining_node => use_token::apply;

    /// Revokes a token.
    #[serde(skip)]
    RevokeToken(RevokeToken)
        = 32 "revokeToken" since [0] by client => revoke_token::apply;

    /// Applies a batch of agent commands.
    #[serde(skip)]
    AgentBatch(AgentBatch)
        = 40 "together" since [0, 2, 3, 4] by member => batch::apply;

    /// Processes expired deadlines on agents.
    #[serde(skip)]
    ProcessAgentDeadlines(ProcessAgentDeadlines)
        = 45 "settleAgents" since [0] by leader => process_deadlines::apply;

    /// Drains an agent.
    #[serde(skip)]
    DrainAgent(request::DrainAgent)
        = 46 "drainAgent" since [0] by client => drain_agent::apply;

    /// Makes an agent schedulable again.
    #[serde(skip)]
    ResumeAgent(request::ResumeAgent)
        = 47 "resumeAgent" since [0] by client => drain_agent::apply_resume;

    /// Declares an agent permanently gone.
    #[serde(skip)]
    DeclareGone(request::DeclareGone)
        = 48 "declareGone" since [0] by client => declare_gone::apply;

    /// Sets how many agents may be lost at once.
    #[serde(skip)]
    SetLossLimit(request::SetLossLimit)
        = 49 "setLossLimit" since [0] by client => set_loss_limit::apply;

    /// Records blobs that a quorum has stored.
    #[serde(skip)]
    RecordBlobs(RecordBlobs)
        = 50 "recordBlobs" since [0] by member => record_blobs::apply;

    /// Deletes the records of unreferenced blobs.
    #[serde(skip)]
    ForgetBlobs(ForgetBlobs)
        = 51 "forgetBlobs" since [0] by leader => forget_blobs::apply;

    /// Records the unknown tasks that an agent runs.
    #[serde(skip)]
    RecordUnknownTasks(RecordUnknownTasks)
        = 52 "recordStrangers" since [0, 4] by member => record_unknown_tasks::apply;

    /// Ends the wait for agents that a restored cluster does not know.
    #[serde(skip)]
    FinishRestore(request::FinishRestore)
        = 53 "finishRestore" since [3] by client => finish_restore::apply;

    /// An agent reports the state of its network proxy.
    #[serde(skip)]
    RecordProxy(RecordProxy)
        = 54 "recordProxy" since [3] by member => record_proxy::apply;

    /// An agent reports its conditions and the results of its probes.
    #[serde(skip)]
    RecordNodeHealth(RecordNodeHealth)
        = 55 "recordNodeHealth" since [4] by member => node_health::record;

    /// The leader attributes a failure of the data path to a node.
    #[serde(skip)]
    SetNetworkFault(SetNetworkFault)
        = 56 "setNetworkFault" since [4] by leader => node_health::set_fault;

    /// Grants a role.
    #[serde(skip)]
    GrantRole(GrantRole)
        = 60 "grantRole" since [0] by client => grant_role::apply;

    /// Revokes a role.
    #[serde(skip)]
    RevokeRole(RevokeRole)
        = 61 "revokeRole" since [0] by client => revoke_role::apply;

    /// Locks a subject out.
    #[serde(skip)]
    LockOut(LockOut)
        = 62 "lockOut" since [0] by client => lock_out::apply;

    /// Unlocks a subject.
    #[serde(skip)]
    Unlock(Unlock)
        = 63 "letIn" since [0] by client => unlock::apply;

    /// Configures the identity provider.
    #[serde(skip)]
    SetProvider(Box<SetProvider>)
        = 64 "setProvider" since [0] by client => set_provider::apply;

    /// Advances a CA rotation by one step.
    #[serde(skip)]
    RotateCa(Box<RotateCa>)
        = 65 "replaceAuthority" since [0] by client => rotate_ca::apply;

    /// Records that a node has completed a CA rotation step.
    #[serde(skip)]
    AcknowledgeCaRotation(AcknowledgeCaRotation)
        = 66 "followAuthorities" since [0] by member => acknowledge_ca_rotation::apply;

    /// Adds an audit record.
    #[serde(skip)]
    RecordAudit(RecordAudit)
        = 67 "recordDeed" since [2] by client => only_audit;

    /// Audits an exec or a port-forward.
    #[serde(skip)]
    RecordTaskAccess(RecordTaskAccess)
        = 68 "recordTaskAccess" since [3] by client => only_audit;

    /// Deletes a volume.
    #[serde(skip)]
    DeleteVolume(request::DeleteVolume)
        = 70 "deleteVolume" since [2] by client => delete_volume::apply;

    /// Records which volumes an agent has found or is missing.
    #[serde(skip)]
    RecordVolumes(RecordVolumes)
        = 71 "recordVolumes" since [2, 4] by member => record_volumes::apply;

    /// Queues a call to a framework's scheduler.
    #[serde(skip)]
    CallFramework(CallFramework)
        = 80 "callFramework" since [2] by client => call_framework::apply;

    /// Records messages from tasks to their schedulers.
    #[serde(skip)]
    RecordTaskMessages(RecordTaskMessages)
        = 81 "recordWords" since [2] by member => record_task_messages::apply;

    /// Activates a new component, on probation.
    #[serde(skip)]
    UpgradeFramework(Box<UpgradeFramework>)
        = 82 "upgradeFramework" since [2] by leader => upgrade_framework::apply;

    /// Confirms the new component or rolls it back.
    #[serde(skip)]
    EndProbation(EndProbation)
        = 83 "endProbation" since [2] by leader => end_probation::apply;

    /// Withholds a workload's specification from its scheduler.
    #[serde(skip)]
    SkipWorkload(request::SkipWorkload)
        = 84 "skipWorkload" since [2] by client => skip_workload::apply;

    /// Isolates a workload that makes its scheduler fail, or releases it.
    #[serde(skip)]
    IsolateWorkload(IsolateWorkload)
        = 85 "isolateWorkload" since [3] by leader => isolate_workload::apply;

    /// Preempts tasks for a demand of higher priority.
    #[serde(skip)]
    Preempt(Preempt)
        = 90 "preempt" since [2] by leader => preempt::apply;

    /// Evicts tasks for rebalancing.
    #[serde(skip)]
    MoveTasks(request::MoveTasks)
        = 91 "moveTasks" since [2] by client => move_tasks::apply;

    /// Starts evicting tasks that exceed a namespace's quota.
    #[serde(skip)]
    EnforceQuota(EnforceQuota)
        = 92 "enforceLimit" since [2] by leader => enforce_quota::apply;

    /// Replaces the tasks of a workload.
    #[serde(skip)]
    RestartWorkload(request::RestartWorkload)
        = 93 "restartWorkload" since [3] by client => restart_workload::apply;

    /// Stops scheduling on an agent without moving its tasks.
    #[serde(skip)]
    CordonAgent(request::CordonAgent)
        = 94 "cordonAgent" since [3] by client => cordon_agent::apply;

    /// Marks tasks lost during a mass failure.
    #[serde(skip)]
    HealTasks(HealTasks)
        = 95 "healTasks" since [4] by leader => process_deadlines::heal;

    /// Removes the agent loss limit.
    #[serde(skip)]
    ResetLossLimit(request::ResetLossLimit)
        = 96 "resetLossLimit" since [4] by client => set_loss_limit::reset;

    /// Returns a workload to an earlier generation.
    #[serde(skip)]
    UndoRollout(UndoRollout)
        = 97 "undoRollout" since [4, 5] by client => undo_rollout::apply;

    /// Sets or lifts a suspension, pin, promotion or approval.
    #[serde(skip)]
    SetOverride(SetOverride)
        = 100 "setOverride" since [2, 4, 5] by client => set_override::apply;

    /// Records the health of a revision.
    #[serde(skip)]
    RecordFate(request::RecordFate)
        = 101 "recordFate" since [2, 5] by client => record_revision_health::apply;

    /// Declares a source manually.
    #[serde(skip)]
    DeclareSource(Box<request::DeclareSource>)
        = 102 "declareSource" since [2, 5] by client => declare_source::apply;

    /// Removes an object that no source owns.
    #[serde(skip)]
    RemoveObject(request::RemoveObject)
        = 103 "removeObject" since [2] by client => remove_object::apply;

    /// Requests an immediate fetch of a source.
    #[serde(skip)]
    AskFetch(request::AskFetch)
        = 104 "askFetch" since [2] by client => request_fetch::apply;

    /// Records the last history row for which notifications were sent.
    #[serde(skip)]
    RecordNotified(RecordNotified)
        = 105 "recordTold" since [2] by leader => record_notified::apply;

    /// Sets the health of Routes.
    #[serde(skip)]
    RecordRouteStatuses(RecordRouteStatuses)
        = 106 "recordRouteStatuses" since [3] by leader => record_route_statuses::apply;

    /// Stores or deletes an ACME account or certificate.
    #[serde(skip)]
    RecordAcme(RecordAcme)
        = 107 "recordAcme" since [3, 4] by leader => record_acme::apply;

    /// Fires and resolves alerts.
    #[serde(skip)]
    RecordAlerts(RecordAlerts)
        = 108 "recordAlerts" since [4] by leader => record_alerts::apply;

    /// Registers an uploaded binary, or records a node's upgrade progress.
    #[serde(skip)]
    ChangeUpgrade(Box<ChangeUpgrade>)
        = 109 "changeUpgrade" since [2] by client => change_upgrade::apply;

    /// Performs the cluster upgrade steps that are due.
    #[serde(skip)]
    AdvanceUpgrade(AdvanceUpgrade)
        = 110 "advanceUpgrade" since [2] by leader => advance_upgrade::apply;

    /// Changes this cluster's part in the Environments that name a cluster.
    #[serde(skip)]
    UpdateOwnership(UpdateOwnership)
        = 115 "updateOwnership" since [5] by leader => update_ownership::apply;

    /// Starts or cancels a move or restore.
    #[serde(skip)]
    ChangeVolumes(ChangeVolumes)
        = 120 "changeVolumes" since [4, 5] by client => change_volumes::apply;

    /// Records a step of a move or restore.
    #[serde(skip)]
    AdvanceVolumes(AdvanceVolumes)
        = 121 "advanceVolumes" since [4] by leader => advance_volumes::apply;

    /// Asks for a backup.
    #[serde(skip)]
    CreateBackup(CreateBackup)
        = 130 "createBackup" since [4] by client => backups::create;

    /// Updates the status of an object's backups.
    #[serde(skip)]
    RecordBackups(RecordBackups)
        = 131 "recordBackups" since [4, 5] by leader => backups::record;

    /// Forgets the nodes and volumes of a restored cluster.
    #[serde(skip)]
    DeclareAllLost(DeclareAllLost)
        = 132 "declareAllLost" since [4] by leader => declare_all_lost::apply;

    /// Asks for a restore test.
    #[serde(skip)]
    TestBackup(TestBackup)
        = 133 "testBackup" since [5] by client => backups::test;

    /// Accepts a lost, replaced or new repository of backups.
    #[serde(skip)]
    AcceptRepository(AcceptRepository)
        = 138 "acceptRepository" since [5] by client => repositories::accept;

    /// Remembers the repository that a backup went to.
    #[serde(skip)]
    RecordRepository(RecordRepository)
        = 139 "recordRepository" since [5] by leader => repositories::record;

    /// Changes the replicated configuration.
    #[serde(skip)]
    SetConfig(SetConfig)
        = 140 "setConfig" since [4] by client => config::set;

    /// Records the progress or health of a log sink.
    #[serde(skip)]
    RecordShipping(RecordShipping)
        = 141 "recordShipping" since [4] by member => config::record_shipping;

    /// Sets the range of virtual IPs.
    #[serde(skip)]
    SetVirtualIpRange(request::SetVirtualIpRange)
        = 150 "setVirtualIpRange" since [3] by client => set_virtual_ip_range::apply;

    /// Sets the counts of autoscaled workloads.
    #[serde(skip)]
    Scale(Scale)
        = 160 "scale" since [4] by leader => scale::apply;

    /// Creates or rotates the workload CA.
    #[serde(skip)]
    ChangeWorkloadCa(Box<ChangeWorkloadCa>)
        = 170 "changeWorkloadCa" since [4] by client => change_workload_ca::apply;

    /// Records a note, to test upgrades.
    #[cfg(feature = "next")]
    #[serde(skip)]
    Note(Note)
        = 1000 "note" since [6] by client => only_audit;
}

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
