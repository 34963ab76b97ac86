//! One of each command with all its fields set, and a state with rows in every table.

use std::collections::BTreeMap;

use kelson_model::access::Role;
use kelson_model::agent::{AgentDescription, AgentState, Devices, PortRange};
use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::enrol::Joining;
use kelson_model::framework::{
    Ceiling, Description, FrameworkFailureCause, KindDescription, Limits,
};
use kelson_model::id::{AgentId, Digest, Index, MemberId, TaskId, TokenId, VolumeId, WorkloadId};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{
    DesiredObject, DriftPolicy, Health, ObjectKey, Origin, RolloutState, Sync,
};
use kelson_model::principal::Principal;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::reason::KeptReason;
use kelson_model::request::{
    Accept, Confirm, DeclareGone, DeleteVolume, DrainAgent, DriftReportUpdate, MoveTasks,
    ResumeAgent, SetField, SetLossLimit, SetNamespace, SkipWorkload, SourceReport, Stage, StopTask,
};
use kelson_model::resources::Resources;
use kelson_model::source::Kept;
use kelson_model::task::{CheckState, Exit, ExitCause, TaskState, TaskStatus};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::Op;
use kelson_state::command::{
    AcknowledgeCaRotation, AdmitMember, AgentBatch, AgentCommand, BootstrapCluster, CallFramework,
    Command, CommitTurn, CreateToken, EndProbation, EnforceQuota, FailFramework, ForgetBlobs,
    GrantRole, InstallFramework, LockOut, Preempt, ProcessAgentDeadlines, RecordAgentDrift,
    RecordAudit, RecordBlobs, RecordMember, RecordStatuses, RecordTaskMessages, RecordVolumes,
    RegisterAgent, RemoveMember, RevokeRole, RevokeToken, RotateCa, SetAgentState, SetClock,
    SetClusterVersion, SetProvider, TaskMessageUpdate, Unlock, UpgradeFramework, UseToken,
};
use kelson_state::record::{DryRun, KeySource, Provider, SeatPrediction};
use kelson_state::{Entry, Reply, RequestOrigin, State};
use serde_json::json;

use super::sources::{fault, held};
use super::turn::{environment, turn};
use crate::support::world::{
    alone, counted, demand, framework, label, node_description, ns, revision, seat, service,
    service_in, spec, with_ports,
};

/// An entry with all header fields set.
pub(crate) fn entry(command: Command) -> Entry {
    Entry {
        principal: Principal::new("alice", "cli"),
        at: ClusterTime(70_000),
        wall: WallTime(1_700_000_000_123),
        term: 3,
        client: Some(("client-1".to_owned(), 9)),
        since: Some(ClusterTime(0)),
        asked: Some(RequestOrigin {
            rules_revision: 5,
            from: Some([10, 0, 0, 1].into()),
            ..RequestOrigin::default()
        }),
        command,
    }
}

fn grant() -> GrantRole {
    GrantRole {
        who: "group:shop-team".parse().unwrap(),
        role: Role::Operator,
        namespace: Some(ns("shop")),
    }
}

pub(super) fn digest() -> Digest {
    Digest::of(b"content")
}

fn origin() -> Origin {
    Origin {
        file: "kelson/web.yaml".to_owned(),
        line: 12,
        column: Some(3),
    }
}

fn desired() -> DesiredObject {
    DesiredObject {
        key: service_in("shop/checkout", "web"),
        labels: [("team".to_owned(), "shop".to_owned())].into(),
        lifecycle: super::sources::lifecycle(),
        spec: json!({"instances": 3, "ratio": 0.5, "run": {"command": "true"}}).into(),
        origin: origin(),
        written: Some(digest()),
        commits: Vec::new(),
    }
}

fn item(state: DriftState) -> DriftItem {
    DriftItem {
        object: service("web"),
        task: Some(TaskId(4)),
        plane: Plane::Placement,
        state,
        policy: DriftPolicy::Report,
        origin: Some(origin()),
        fields: vec![FieldDrift {
            path: "/spec/instances".to_owned(),
            op: "changed".to_owned(),
            desired: json!(3),
            live: json!({"a": [null, -1, 1.5]}),
            changed_by: Some(Principal::new("bob", "cli")),
        }],
        changed_by: Principal::new("alice", "cli"),
        first_seen: WallTime(1_700_000_000_000),
        healed_at: (state == DriftState::Healed).then_some(WallTime(1_700_000_000_500)),
        count: 2,
    }
}

fn statuses() -> RecordStatuses {
    let running = TaskStatus {
        task: TaskId(7),
        sequence: 3,
        state: TaskState::Running,
        health: CheckState::Healthy,
        ready: true,
        pid: Some(4711),
        started_at: Some(WallTime(1_700_000_000_100)),
        healthy_for: 900,
        exit: None,
        isolation: "memory: none".to_owned(),
        message: "it runs".to_owned(),
        restarts: None,
    };
    let ended = TaskStatus {
        task: TaskId(5),
        sequence: 12,
        state: TaskState::Failed,
        health: CheckState::Unhealthy,
        ready: false,
        pid: None,
        started_at: None,
        healthy_for: 0,
        exit: Some(Exit {
            code: Some(-1),
            signal: Some(9),
            oom: true,
            by_agent: true,
            reason: "killed".to_owned(),
            cause: Some(ExitCause::PortsTaken),
            taken_ports: vec![20_001, 20_002],
        }),
        ..running.clone()
    };
    RecordStatuses {
        agent: AgentId(17),
        incarnation: 2,
        statuses: vec![running, ended],
    }
}

fn component() -> InstallFramework {
    let limits = Limits {
        memory: Bytes(32 << 20),
        operations: 500,
        state_writes: Bytes(1 << 10),
        state: Bytes(1 << 20),
    };
    InstallFramework {
        key: framework(),
        component: digest(),
        description: Description {
            name: "birds".to_owned(),
            version: "1.2".to_owned(),
            kinds: vec![KindDescription {
                kind: "Flock".to_owned(),
                schema: json!({"type": "object"}),
                templates: vec!["/lead".to_owned()],
                count: Some("/size".to_owned()),
            }],
            config_schema: Some(json!({})),
        },
        namespaces: vec![ns("data")],
        limits,
        config: "{\"max\":4}".to_owned(),
        is_built_in: false,
        ceiling: Some(Ceiling {
            each: Limits::default(),
            total_memory: Bytes(1 << 30),
            total_state: Bytes(1 << 31),
        }),
        generation: Some(3),
    }
}

fn token() -> Command {
    Command::CreateToken(CreateToken {
        role: Role::Agent,
        namespace: None,
        name: "rack-7".to_owned(),
        hash: digest(),
        ttl: Millis(3_600_000),
        uses: 3,
    })
}

fn joining() -> UseToken {
    UseToken {
        token: TokenId(88),
        hash: digest(),
        key: Digest::of(b"key"),
        joining: Joining::Agent {
            directory: "0a1b".to_owned(),
            name: "one".to_owned(),
        },
    }
}

fn gpus() -> Devices {
    Devices::from([("gpus".to_owned(), vec!["a".to_owned(), "b".to_owned()])])
}

/// One of each command, with all its fields set.
pub(crate) fn commands() -> Vec<Command> {
    vec![
        Command::BootstrapCluster(BootstrapCluster {
            cluster: "c1".to_owned(),
        }),
        Command::RegisterAgent(RegisterAgent {
            agent: Some(AgentId(17)),
            token: "t".to_owned(),
            incarnation: 2,
            description: AgentDescription {
                name: "machine".to_owned(),
                address: "10.0.0.1".to_owned(),
                resources: Resources::new(MilliCpus(4000), Bytes(8 << 30), Bytes(1 << 40))
                    .with_devices(&gpus()),
                devices: gpus(),
                ports: PortRange {
                    first: 20_000,
                    last: 31_999,
                },
                attributes: BTreeMap::from([("zone".to_owned(), "a".to_owned())]),
                pid: 99,
                version: "0.1.0".to_owned(),
            },
            cluster: "c1".to_owned(),
        }),
        Command::SetAgentState(SetAgentState {
            agent: AgentId(17),
            incarnation: 2,
            session: Some(Index(900)),
            state: AgentState::Unreachable,
            is_leaving: true,
        }),
        Command::RecordStatuses(statuses()),
        Command::RecordAgentDrift(RecordAgentDrift {
            agent: AgentId(17),
            incarnation: 2,
            task: TaskId(7),
            field: "cgroup/memory.limit_in_bytes".to_owned(),
            desired: json!(268_435_456),
            live: json!("max"),
            is_healed: true,
        }),
        Command::CommitTurn(turn()),
        Command::InstallFramework(Box::new(component())),
        Command::FailFramework(FailFramework {
            key: framework(),
            component: digest(),
            reason: "it is none".to_owned(),
            cause: FrameworkFailureCause::NotAllowed,
            is_built_in: true,
            generation: Some(3),
        }),
        Command::Stage(Stage {
            source: "dev".to_owned(),
            revision: revision(7),
            part: 1,
            objects: vec![
                desired(),
                DesiredObject {
                    written: None,
                    ..desired()
                },
            ],
            prune: vec![service("old")],
        }),
        Command::Accept(Accept {
            source: "dev".to_owned(),
            revision: revision(7),
            previous: Some(revision(6)),
            parts: 2,
            prune: vec![service("older")],
            objects: 2,
            going: 1,
            released: vec![digest()],
            hands: Some(digest()),
            consent: Some(digest()),
            transfers: 2,
            unfinished: None,
        }),
        Command::ReportSource(SourceReport {
            source: "dev".to_owned(),
            branch: "main".to_owned(),
            observed: Some(revision(7)),
            sync: Sync::OutOfSync,
            held: Some(held()),
            holds: vec![held()],
            errors: vec![fault()],
            prune_window: Some(Millis(60_000)),
            kept: vec![Kept {
                object: service("web"),
                reason: KeptReason::Other("NewWord".to_owned()),
                message: "it waits".to_owned(),
            }],
            waiting_more: 4,
            observed_by: Some("Alice".to_owned()),
            applied_by: Some("Bob".to_owned()),
            outlook: Default::default(),
        }),
        Command::RecordDrift(DriftReportUpdate {
            source: "dev".to_owned(),
            items: vec![item(DriftState::Open), item(DriftState::Healed)],
            is_delta: true,
        }),
        Command::SetField(SetField {
            object: service("web"),
            path: "/spec/instances".to_owned(),
            value: json!({"a": 1, "b": [true, "x"]}),
        }),
        Command::StopTask(StopTask { task: TaskId(7) }),
        Command::Confirm(Confirm {
            source: "dev".to_owned(),
            revision: "0000000".to_owned(),
            hold: "PruneGuard".to_owned(),
        }),
        Command::SetNamespace(SetNamespace {
            namespace: ns("shop/checkout"),
            weight: 3,
        }),
        Command::SetClusterVersion(SetClusterVersion { version: 1 }),
        clock(),
        Command::AdmitMember(AdmitMember {
            description: member(),
        }),
        Command::RecordMember(RecordMember {
            member: MemberId(1),
            description: MemberDescription {
                name: "first".to_owned(),
                address: "10.0.0.1:7460".to_owned(),
                ..member()
            },
        }),
        Command::RemoveMember(RemoveMember {
            member: MemberId(2),
        }),
        token(),
        Command::UseToken(joining()),
        Command::RevokeToken(RevokeToken { token: TokenId(88) }),
        Command::AgentBatch(AgentBatch {
            commands: vec![
                AgentCommand::State(SetAgentState {
                    agent: AgentId(7),
                    incarnation: 3,
                    session: Some(Index(80)),
                    state: AgentState::Unreachable,
                    is_leaving: false,
                }),
                AgentCommand::Statuses(statuses()),
            ],
        }),
        Command::RecordBlobs(RecordBlobs {
            blobs: vec![(digest(), 70_000), (Digest::of(b""), 0)],
        }),
        Command::ForgetBlobs(ForgetBlobs {
            blobs: vec![digest()],
        }),
        Command::ProcessAgentDeadlines(ProcessAgentDeadlines {
            agents: vec![AgentId(17), AgentId(18)],
        }),
        Command::DrainAgent(DrainAgent {
            agent: AgentId(1),
            reason: "new disk".to_owned(),
            deadline: Some(Millis(600_000)),
        }),
        Command::ResumeAgent(ResumeAgent { agent: AgentId(17) }),
        Command::DeclareGone(DeclareGone { agent: AgentId(17) }),
        Command::SetLossLimit(SetLossLimit { percent: 30 }),
        crate::task_network::unmanaged(AgentId(1), 4711, None),
        Command::GrantRole(grant()),
        Command::RevokeRole(RevokeRole {
            who: grant().who,
            namespace: grant().namespace,
        }),
        Command::LockOut(LockOut { who: grant().who }),
        Command::Unlock(Unlock { who: grant().who }),
        Command::SetProvider(Box::new(SetProvider {
            provider: Some(Provider {
                issuer: "https://id.example.com".to_owned(),
                audience: "kelson".to_owned(),
                name_claim: "email".to_owned(),
                groups_claim: "groups".to_owned(),
                keys: KeySource::Url("https://id.example.com/keys".to_owned()),
            }),
        })),
        Command::RotateCa(Box::new(RotateCa::Begin {
            current: "old".to_owned(),
            next: "new".to_owned(),
        })),
        Command::AcknowledgeCaRotation(AcknowledgeCaRotation {
            node: "agt_1".parse().unwrap(),
            since: Index(7),
        }),
        Command::DeleteVolume(DeleteVolume {
            volume: VolumeId(3),
            owned: true,
        }),
        Command::RecordVolumes(RecordVolumes {
            agent: AgentId(1),
            incarnation: 1,
            found: vec![label(4, 2)],
            missing: vec![VolumeId(5)],
        }),
        Command::CallFramework(CallFramework {
            framework: "service".to_owned(),
            namespace: ns("default"),
            verb: "scale".to_owned(),
            arguments: "[1]".to_owned(),
        }),
        Command::RecordTaskMessages(RecordTaskMessages {
            agent: AgentId(1),
            incarnation: 1,
            tasks: vec![TaskMessageUpdate {
                task: TaskId(3),
                first: 1,
                messages: vec!["[3]".to_owned()],
                acknowledged: 0,
                recorded: 0,
            }],
        }),
        Command::RecordAudit(RecordAudit::Reset {
            framework: "birds".to_owned(),
            namespace: Some("data".parse().unwrap()),
        }),
        Command::Preempt(Preempt {
            seat: seat("default"),
            key: 7,
            agents: vec![AgentId(17), AgentId(18)],
        }),
        Command::MoveTasks(MoveTasks {
            tasks: vec![TaskId(7), TaskId(9)],
        }),
        Command::EnforceQuota(EnforceQuota {
            namespace: ns("shop/checkout"),
        }),
        Command::UpgradeFramework(Box::new(UpgradeFramework {
            install: component(),
            replaces: digest(),
            dry_run: DryRun {
                index: Index(7),
                time: ClusterTime(9),
                seats: vec![SeatPrediction {
                    namespace: ns("data"),
                    stops: 2,
                    previous_fails: true,
                }],
            },
            probation: Millis(600_000),
        })),
        Command::EndProbation(EndProbation {
            key: framework(),
            since: Index(8),
            failure: Some("it traps".to_owned()),
        }),
        skip(),
        isolate(WorkloadId(1), 2, digest()),
        crate::tasks::restart("web"),
        crate::tasks::exec(),
        Command::FinishRestore(kelson_model::request::FinishRestore { object: None }),
        Command::SetVirtualIpRange(Default::default()),
        crate::authz::workload_ca::rotate("new"),
    ]
    .into_iter()
    .chain(super::sources::commands())
    .chain(crate::cluster::upgrades::commands())
    .chain(crate::sources::routes::commands())
    .chain(super::agents::commands())
    .chain(crate::storage::samples::commands())
    .collect()
}

fn skip() -> Command {
    Command::SkipWorkload(SkipWorkload {
        object: service("web"),
        skips: true,
    })
}

fn isolate(workload: WorkloadId, generation: u64, component: Digest) -> Command {
    let failure = kelson_state::record::WorkloadFailure {
        generation,
        component,
        error: "it traps".to_owned(),
        is_retried: true,
    };
    Command::IsolateWorkload(kelson_state::command::IsolateWorkload {
        seat: seat("default"),
        workload,
        failure: Some(failure),
    })
}

fn clock() -> Command {
    let epoch = WallTime(1_700_000_000_000);
    Command::SetClock(SetClock { epoch })
}

fn member() -> MemberDescription {
    MemberDescription {
        name: "second".to_owned(),
        address: "10.0.0.2:7460".to_owned(),
        version: "0.1.0".to_owned(),
        supports: Supports {
            oldest: 0,
            newest: 1,
        },
    }
}

/// A state that has rows in every table.
pub(crate) fn state() -> State {
    let mut world = crate::agents::start_holds::world_with_rows();
    let raise = |version| Command::SetClusterVersion(SetClusterVersion { version });
    world.done(raise(1));
    // Members of the version before this one.
    for command in commands() {
        if let Command::AdmitMember(_) | Command::RecordMember(_) | Command::RemoveMember(_) =
            command
        {
            world.apply(command);
        }
    }
    world.done(raise(3));
    let plain = node_description(4, 1024);
    let agent = world.attach(AgentDescription {
        resources: plain.resources.clone().with_devices(&gpus()),
        devices: gpus(),
        ..plain
    });
    let web = service("web");
    let ports = json!([{"name": "http"}]);
    let mut wanted = with_ports(spec("a", 2), ports);
    wanted["resources"]["gpus"] = json!("0.5");
    let workload = world.serve(&web, wanted);
    let failed = world.launch(&web, 0, agent);
    let stopped = world.launch(&web, 1, agent);
    let launch = Op::Launch {
        workload,
        generation: 1,
        template: 0,
        slot: 2,
        agent,
        environment: environment(),
        resources: BTreeMap::new(),
    };
    assert!(world.operate("default", vec![launch]).is_empty());
    for (status, task) in statuses().statuses.into_iter().zip([stopped, failed]) {
        world.report(TaskStatus { task, ..status });
    }
    world.apply_as_user("alice", Command::StopTask(StopTask { task: stopped }));
    let lake = ObjectKey::new(NAMESPACE, ns("default"), "lake");
    let reserved = json!({"reservations": [{"name": "db", "resources": {"cpus": "2"}}]});
    world.commit(
        vec![crate::support::world::desired(&lake, reserved)],
        Vec::new(),
    );
    world.serve(&service("gone"), spec("a", 0));
    world.commit(Vec::new(), vec![service("gone")]);
    let generation = world.object(&web).generation;
    let ops = [
        Op::SetGoodGeneration {
            workload,
            generation,
        },
        Op::Quarantine {
            workload,
            generation,
            reason: "it failed".to_owned(),
        },
        Op::SetStatus {
            workload,
            generation,
            health: Health::Degraded,
            rollout: RolloutState::RolledBack,
            reason: "RolledBack".to_owned(),
            message: "it went back".to_owned(),
        },
        Op::Forget { task: TaskId(999) },
        Op::Send {
            task: TaskId(3),
            body: "[2]".to_owned(),
        },
    ];
    let turn = CommitTurn {
        operations: ops.map(alone).into(),
        demand: Some(vec![demand(1, workload, generation, 2)]),
        wake_at: Some(ClusterTime(world.now.0 + 5000)),
        wake_at_wall: Some(WallTime(1_700_000_400_000)),
        writes: turn().writes,
        cursor: world.state.index,
        common_cursor: Index(7),
        ..world.turn(&seat("default"))
    };
    counted(world.apply(Command::CommitTurn(turn)));
    world.done(Command::RecordDrift(DriftReportUpdate {
        source: "dev".to_owned(),
        items: vec![item(DriftState::Open), item(DriftState::Healed)],
        is_delta: false,
    }));
    world.set_manually(&web, "/spec/instances", json!(5));
    let made = Entry {
        at: world.now,
        client: None,
        asked: None,
        ..entry(token())
    };
    let Reply::TokenCreated { token } = world.apply_entry(&made) else {
        panic!("no token")
    };
    world.apply(Command::UseToken(UseToken { token, ..joining() }));
    let seen = RequestOrigin {
        rules_revision: world.state.rules,
        from: Some([10, 0, 0, 1].into()),
        ..RequestOrigin::default()
    };
    let weigh = Entry {
        at: world.now,
        client: None,
        asked: Some(seen),
        ..entry(Command::SetNamespace(SetNamespace {
            namespace: ns("shop"),
            weight: 2,
        }))
    };
    world.apply_entry(&weigh);
    for command in commands() {
        match &command {
            Command::ReportSource(_)
            | Command::FailFramework(_)
            | Command::SetNamespace(_)
            | Command::DrainAgent(_)
            | Command::SetLossLimit(_)
            | Command::RecordBlobs(_)
            | Command::RecordUnknownTasks(_)
            | Command::RecordVolumes(_)
            | Command::GrantRole(_)
            | Command::LockOut(_)
            | Command::SetProvider(_)
            | Command::CallFramework(_)
            | Command::RecordTaskMessages(_)
            | Command::RotateCa(_) => {
                let entry = Entry {
                    at: world.now,
                    asked: None,
                    ..entry(command)
                };
                world.apply_entry(&Entry {
                    client: entry.client.map(|(name, _)| (name, world.state.index.0)),
                    ..entry
                });
            }
            _ => {}
        }
    }
    world.done(Command::AcknowledgeCaRotation(AcknowledgeCaRotation {
        node: agent.to_string().parse().unwrap(),
        since: world.state.authorities.as_ref().unwrap().since,
    }));
    world.done(Command::Stage(Stage {
        source: "other".to_owned(),
        revision: revision(9),
        part: 0,
        objects: vec![desired()],
        prune: vec![ObjectKey::new("Service", ns("shop"), "old")],
    }));
    for command in super::sources::commands() {
        world.apply(command);
    }
    world.done(clock());
    world.done(skip());
    world.done(crate::sources::routes::commands()[1].clone());
    let failing = world.serve(&service("failing"), spec("a", 1));
    let active = world.state.frameworks[&seat("default").framework]
        .component
        .clone();
    world.done(isolate(failing, 1, active.unwrap()));
    crate::services::put_rows(&mut world);
    crate::support::framework_upgrades::begin_probation(&mut world, 0);
    world.done(raise(4));
    crate::task_network::put_rows(&mut world);
    crate::storage::samples::put_rows(&mut world);
    world.done(crate::authz::workload_ca::rotate("old"));
    world.done(crate::authz::workload_ca::rotate("new"));
    crate::cluster::upgrades::put_row(world).state
}
