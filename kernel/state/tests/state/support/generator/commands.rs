//! A generator for each command. A command without one does not compile.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::agent::ProxyReport;
use kelson_model::alert::AlertSeverity;
use kelson_model::backup_status::CreateBackup;
use kelson_model::backup_store::AcceptRepository;
use kelson_model::backup_test::TestBackup;
use kelson_model::enrol::Joining;
use kelson_model::framework::FrameworkFailureCause;
use kelson_model::id::{Digest, Index, TaskId, VolumeId};
use kelson_model::object::{Health, ObjectKey, Sync};
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::request::{
    AskFetch, Confirm, CordonAgent, DeclareGone, DeclareSource, DeleteVolume, DrainAgent,
    DriftReportUpdate, FinishRestore, MoveTasks, RecordFate, RemoveObject, ResetLossLimit,
    RestartWorkload, ResumeAgent, SetField, SetLossLimit, SetNamespace, SetVirtualIpRange,
    SkipWorkload, SourceReport, Stage, StopTask,
};
use kelson_model::rollback::UndoRollout;
use kelson_model::time::WallTime;
use kelson_model::volume::VolumeLabel;
use kelson_state::State;
use kelson_state::command::{
    AcknowledgeCaRotation, AdmitMember, AgentBatch, AgentCommand, AlertTransition,
    BootstrapCluster, CallFramework, ChangeUpgrade, Command, CreateToken, DeclareAllLost,
    EndProbation, EnforceQuota, FailFramework, ForgetBlobs, GrantRole, HealTasks, IsolateWorkload,
    LockOut, OwnershipStep, Preempt, ProcessAgentDeadlines, RecordAcme, RecordAgentDrift,
    RecordAlerts, RecordAudit, RecordBlobs, RecordMember, RecordNodeHealth, RecordNotified,
    RecordProxy, RecordRepository, RecordRouteStatuses, RecordShipping, RecordTaskAccess,
    RecordTaskMessages, RecordUnknownTasks, RecordVolumes, RemoveMember, RevokeRole, RevokeToken,
    RotateCa, Scale, SetClock, SetClusterVersion, SetConfig, SetNetworkFault, SetProvider,
    TaskMessageUpdate, TaskTool, Unlock, UpdateOwnership, UpgradeFramework, UseToken,
};
use kelson_state::object::Status;
use kelson_state::record::{
    ConfigContent, DryRun, KeySource, NetworkFault, Provider, WorkloadFailure,
};
use serde_json::{Value, json};

use super::Step;
use super::draw::Draw;
use super::parts::{
    a_commit, a_status, a_task, a_turn, a_volume, a_workload, choose, framework_of, key,
};
use crate::support::world::{SOURCE, component, desired, framework, revision};

type Generator = (u16, fn(&Draw<'_>) -> Command);

/// Each row is a variant of [`Command`], its weight, and its content for the draw `$it`.
macro_rules! generators {
    ($it:ident; $($variant:ident $weight:literal => $body:expr;)*) => {
        const GENERATORS: &[Generator] = &[$(($weight, |$it| {
            let _unused_by_some = $it;
            Command::$variant($body)
        }),)*];

        const _EXHAUSTIVE: fn(&Command) = |command| match command {
            $(Command::$variant(_) => (),)*
        };
    };
}

generators! { it;
    CommitTurn 140 => a_turn(it.state, it.step);
    RecordStatuses 110 => a_status(it.state, it.step);
    Stage 50 => Stage {
        source: SOURCE.to_owned(),
        revision: revision(it.number),
        part: u32::from(it.first.is_multiple_of(19)),
        objects: a_commit(it.state, it.step).0,
        prune: Vec::new(),
    };
    Accept 1 => it.accept();

    // Frameworks.
    InstallFramework 30 => Box::new(framework_of(it.first));
    FailFramework 6 => FailFramework {
        is_built_in: framework_of(it.first).is_built_in,
        ..FailFramework::new(
            framework_of(it.first).key,
            Digest::of(b"bad"),
            FrameworkFailureCause::BadComponent,
            "is bad",
        )
    };
    UpgradeFramework 3 => Box::new(UpgradeFramework {
        install: framework_of(it.first % 2),
        replaces: it.active_component(),
        dry_run: DryRun { index: it.state.index, time: it.state.time, seats: Vec::new() },
        probation: Millis(u64::from(it.second)),
    });
    EndProbation 3 => EndProbation {
        key: framework(),
        since: it.state.probations.get(&framework()).map_or(Index(7), |it| it.since),
        failure: it.is(2).then(|| "it traps".to_owned()),
    };
    CallFramework 1 => CallFramework {
        framework: "service".to_owned(),
        namespace: it.namespace(),
        verb: "scale".to_owned(),
        arguments: "[1]".to_owned(),
    };
    SkipWorkload 2 => SkipWorkload { object: it.key(), skips: it.is(2) };
    IsolateWorkload 2 => IsolateWorkload {
        seat: it.seat(),
        workload: a_workload(it.state, it.second),
        failure: it.is(2).then(|| WorkloadFailure {
            generation: it.generation(),
            component: it.active_component(),
            error: "it traps".to_owned(),
            is_retried: it.is(3),
        }),
    };
    RecordBlobs 1 => RecordBlobs { blobs: vec![(component(it.one_of(["1", "m", "x"])), 9)] };
    ForgetBlobs 1 => ForgetBlobs { blobs: vec![component(it.one_of(["1", "m", "x"]))] };

    // Agents.
    RegisterAgent 10 => it.registration();
    SetAgentState 12 => it.agent_state();
    AgentBatch 5 => AgentBatch {
        commands: vec![
            AgentCommand::Statuses(a_status(it.state, it.step)),
            it.one_of([
                AgentCommand::State(it.agent_state()),
                AgentCommand::Register(it.registration()),
            ]),
        ],
    };
    RecordAgentDrift 5 => RecordAgentDrift {
        agent: it.host(),
        incarnation: it.incarnation(it.host()),
        task: it.task(),
        field: "cgroup/memory.limit_in_bytes".to_owned(),
        desired: json!(1),
        live: json!(it.second),
        is_healed: it.is(2),
    };
    DrainAgent 3 => DrainAgent {
        agent: it.agent(),
        reason: String::new(),
        deadline: it.is(2).then_some(Millis(u64::from(it.second))),
    };
    CordonAgent 2 => CordonAgent { agent: it.agent(), reason: String::new() };
    ResumeAgent 3 => ResumeAgent { agent: it.agent() };
    DeclareGone 2 => DeclareGone { agent: it.agent() };
    DeclareAllLost 2 => DeclareAllLost { agents: vec![it.agent()] };
    ProcessAgentDeadlines 3 => ProcessAgentDeadlines {
        agents: it.state.agents.keys().copied().collect(),
    };
    HealTasks 3 => HealTasks { tasks: it.state.tasks.ids().collect() };
    SetLossLimit 2 => SetLossLimit { percent: it.one_of([0, 60, 120]) };
    ResetLossLimit 1 => ResetLossLimit {};
    RecordUnknownTasks 2 => RecordUnknownTasks {
        agent: it.agent(),
        incarnation: it.incarnation(it.agent()),
        tasks: Vec::from_iter((!it.is(3)).then(|| (TaskId(4711), format!("{}.0", it.key())))),
        addresses: Vec::new(),
    };
    RecordProxy 1 => RecordProxy {
        agent: it.agent(),
        incarnation: it.incarnation(it.agent()),
        report: ProxyReport {
            problems: Vec::from_iter(it.is(2).then(|| "a problem".to_owned())),
            repairs: u64::from(it.second % 3),
            ..ProxyReport::default()
        },
    };
    RecordNodeHealth 3 => RecordNodeHealth {
        agent: it.agent(),
        incarnation: it.incarnation(it.agent()),
        conditions: Vec::from_iter(it.is(2).then(|| it.condition())),
        probes: None,
    };
    SetNetworkFault 2 => SetNetworkFault {
        agent: it.agent(),
        fault: it.is(2).then(|| NetworkFault {
            condition: it.condition(),
            tasks: it.is(3).then(|| vec![it.task()]),
        }),
    };

    // Tasks.
    StopTask 6 => StopTask { task: it.task() };
    MoveTasks 2 => MoveTasks { tasks: vec![it.task(), a_task(it.state, it.second)] };
    Preempt 2 => Preempt {
        seat: it.seat(),
        key: 1,
        agents: it.state.agents.keys().copied().collect(),
    };
    EnforceQuota 2 => EnforceQuota { namespace: it.namespace() };
    RestartWorkload 4 => RestartWorkload { object: it.key() };
    UndoRollout 8 => UndoRollout {
        object: it.key(),
        generation: it.generation(),
        to: it.generation().saturating_sub(it.one_of([1, 1, 2])),
        reason: String::new(),
        release: 0,
        anyway: false,
    };
    Scale 8 => Scale { changes: vec![it.scale()] };
    RecordTaskMessages 2 => RecordTaskMessages {
        agent: it.host(),
        incarnation: it.incarnation(it.host()),
        tasks: vec![TaskMessageUpdate {
            task: it.task(),
            first: it.one_of([1, 2]),
            messages: vec!["[3]".to_owned()],
            acknowledged: 0,
            recorded: 0,
        }],
    };
    RecordTaskAccess 1 => RecordTaskAccess {
        task: it.task(),
        object: it.key(),
        tool: TaskTool::Exec,
        target: "sh".to_owned(),
    };

    // Storage.
    DeleteVolume 3 => DeleteVolume { volume: it.volume(), owned: !it.is(3) };
    RecordVolumes 3 => RecordVolumes {
        agent: it.agent(),
        incarnation: it.incarnation(it.agent()),
        found: vec![VolumeLabel {
            is_enforced: false,
            id: VolumeId(a_volume(it.state, it.second).0 + u64::from(it.is(2))),
            object: key(it.second),
            slot: u32::from(it.third % 3),
            name: "data".to_owned(),
            size: Bytes(u64::from(it.third) << 10),
        }],
        missing: vec![a_volume(it.state, it.third)],
    };
    ChangeVolumes 20 => it.volume_change();
    AdvanceVolumes 30 => it.volume_progress();
    CreateBackup 2 => CreateBackup { object: it.key() };
    TestBackup 2 => TestBackup { object: it.key() };
    AcceptRepository 1 => AcceptRepository { object: it.key() };
    RecordRepository 1 => RecordRepository { object: it.key(), known: Box::default() };
    RecordBackups 2 => it.backups();
    SetConfig 2 => SetConfig {
        key: "log-sink/logs".to_owned(),
        replaces: it.state.config.get("log-sink/logs").map(|it| it.version),
        content: (!it.is(3)).then(|| Arc::new(ConfigContent {
            fields: [("url".to_owned(), "https://logs.test".to_owned())].into_iter().collect(),
            secret_fields: Vec::new(),
            encrypted: String::new(),
            key_id: String::new(),
        })),
    };
    RecordShipping 2 => RecordShipping {
        sink: "logs".to_owned(),
        shipped: it.state.index,
        health: it.is(2).then(|| (it.is(3), "refused".to_owned())),
    };

    // Sources.
    SetField 8 => SetField {
        object: it.key(),
        path: it.one_of(["/spec/instances", "/spec/run/command", "/spec/nothing/x"]).to_owned(),
        value: if it.is(5) { Value::Null } else { json!(it.third % 4) },
    };
    SetNamespace 5 => SetNamespace { namespace: it.namespace(), weight: u32::from(it.second % 5) };
    ReportSource 4 => SourceReport {
        source: SOURCE.to_owned(),
        branch: "main".to_owned(),
        observed: Some(revision(u32::from(it.first % 3))),
        sync: Sync::OutOfSync,
        ..SourceReport::default()
    };
    Confirm 3 => Confirm {
        source: String::new(),
        revision: "0000000".to_owned(),
        hold: String::new(),
    };
    RecordDrift 3 => DriftReportUpdate {
        source: SOURCE.to_owned(),
        items: Vec::new(),
        is_delta: false,
    };
    SetOverride 2 => SetOverride {
        source: SOURCE.to_owned(),
        order: Order::Suspend(it.one_of([None, Some(it.key())])),
        lifts: it.is(2),
        reason: "it leaks".to_owned(),
        lasts: it.is(3).then_some(Millis(60_000)),
        soak: None,
        by_team: it.is(5),
seen: None, anyway: false, automatic: None,
};
    RecordFate 2 => RecordFate {
        source: SOURCE.to_owned(),
        revision: it.accept().previous.unwrap_or_else(|| revision(0)),
        health: it.one_of([Health::Healthy, Health::Degraded]),
        message: String::new(),
object: None,
};
    DeclareSource 1 => Box::new(DeclareSource {
        object: desired(
            &ObjectKey::new("Source", it.namespace(), "shop"),
            json!({"git": {"url": "https://git.test/shop"}}),
        ),
    });
    RemoveObject 2 => RemoveObject {
        object: it.one_of([ObjectKey::new("Source", it.namespace(), "shop"), it.key()]),
    };
    AskFetch 1 => AskFetch { source: SOURCE.to_owned() };
    RecordNotified 1 => RecordNotified { number: u64::from(it.second % 5) };
    UpdateOwnership 1 => UpdateOwnership {
        steps: vec![("Environment/prod".to_owned(), OwnershipStep::Observe(Box::default()))],
    };
    RecordAlerts 2 => RecordAlerts {
        transitions: vec![AlertTransition {
            object: it.key(),
            severity: AlertSeverity::Critical,
            reason: it.is(2).then(|| "Down".to_owned()),
            message: "0 of 1 healthy".to_owned(),
        }],
    };
    RecordRouteStatuses 1 => RecordRouteStatuses { statuses: vec![(it.key(), Status::default())] };
    RecordAcme 1 => RecordAcme { owner: it.key(), record: None };

    // The cluster. Its version is already the newest.
    BootstrapCluster 1 => BootstrapCluster { cluster: "test".to_owned() };
    SetClusterVersion 1 => SetClusterVersion { version: it.state.cluster_version };
    SetClock 1 => SetClock { epoch: WallTime(u64::from(it.second)) };
    SetVirtualIpRange 1 => SetVirtualIpRange::default();
    FinishRestore 1 => FinishRestore { object: it.is(2).then(|| it.key()) };
    AdmitMember 1 => AdmitMember { description: it.member_description() };
    RecordMember 1 => RecordMember { member: it.member(), description: it.member_description() };
    RemoveMember 1 => RemoveMember { member: it.member() };
    ChangeUpgrade 1 => Box::new(it.one_of([
        ChangeUpgrade::Halt("it fails".to_owned()),
        ChangeUpgrade::AdvanceWithoutRestart(it.present()),
    ]));
    AdvanceUpgrade 1 => it.present();

    // Access.
    CreateToken 1 => CreateToken {
        role: Role::Agent,
        namespace: None,
        name: String::new(),
        hash: Digest::of(b"secret"),
        ttl: Millis(u64::from(it.second) * 10),
        uses: 2,
    };
    UseToken 1 => UseToken {
        token: it.token(),
        hash: Digest::of(b"secret"),
        key: Digest::of(&it.second.to_le_bytes()),
        joining: Joining::Agent {
            directory: format!("t{}", it.second % 3),
            name: format!("node{}", it.third % 3),
        },
    };
    RevokeToken 1 => RevokeToken { token: it.token() };
    GrantRole 1 => GrantRole {
        who: "bob".parse().unwrap(),
        role: Role::Operator,
        namespace: it.is(2).then(|| it.namespace()),
    };
    RevokeRole 1 => RevokeRole {
        who: "bob".parse().unwrap(),
        namespace: it.is(2).then(|| it.namespace()),
    };
    LockOut 1 => LockOut { who: "bob".parse().unwrap() };
    Unlock 1 => Unlock { who: "bob".parse().unwrap() };
    SetProvider 1 => Box::new(SetProvider {
        provider: it.is(2).then(|| Provider {
            issuer: "https://id.test".to_owned(),
            audience: "kelson".to_owned(),
            name_claim: "email".to_owned(),
            groups_claim: "groups".to_owned(),
            keys: KeySource::Url("https://id.test/keys".to_owned()),
        }),
    });
    RecordAudit 1 => RecordAudit::Reset { framework: "service".to_owned(), namespace: None };
    RotateCa 1 => Box::new(it.one_of([
        RotateCa::Begin { current: "old".to_owned(), next: "new".to_owned() },
        RotateCa::Switch { skip_agents: it.is(2) },
        RotateCa::Drop { skip_agents: it.is(2) },
    ]));
    AcknowledgeCaRotation 1 => AcknowledgeCaRotation {
        node: "agt_1".parse().unwrap(),
        since: it.state.index,
    };
    ChangeWorkloadCa 4 => Box::new(it.workload_ca());
}

/// The commands of one step: one, or a staged revision and its acceptance.
pub(super) fn generate(state: &State, step: &Step, number: u32) -> Vec<Command> {
    let [first, second, third, _] = step.pick;
    let draw = Draw {
        state,
        step,
        number,
        first,
        second,
        third,
    };
    let weighted = GENERATORS
        .iter()
        .flat_map(|(weight, generator)| std::iter::repeat_n(generator, usize::from(*weight)));
    match choose(weighted, step.kind).unwrap()(&draw) {
        stage @ Command::Stage(_) => vec![stage, Command::Accept(draw.accept())],
        command => vec![command],
    }
}
