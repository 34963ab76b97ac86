//! The errors and holds of a source, with all their fields set.

use kelson_model::cluster_move::{
    Arrival, Departure, DeparturePhase, IngressNode, Link, LinkEnd, ScheduleProgress,
};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::lifecycle::{Condition, Dependency, Hook, Ignored, Lifecycle};
use kelson_model::object::{DriftPolicy, Health, PrunePolicy};
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::ownership::{Deployment, Observation, Remote};
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::request::{AskFetch, DeclareSource, RecordFate, RemoveObject};
use kelson_model::resources::Resources;
use kelson_model::source::{Fault, Held, Related, Replacement};
use kelson_state::command::{Admission, Command, MoveStep, OwnershipStep, RecordNotified};

use super::samples::digest;
use crate::support::world::{desired, label, ns, revision, service};

pub(super) fn held() -> Held {
    Held {
        reason: HoldReason::PruneGuard,
        confirm: Some("kelson confirm 0000000".to_owned()),
        message: "two objects would go".to_owned(),
        objects: vec![service("web"), service("db")],
        more: 3,
        digest: Some(digest()),
    }
}

pub(super) fn fault() -> Fault {
    Fault {
        line: 3,
        column: 5,
        source_line: "instancs: 3".to_owned(),
        source_column: 1,
        end_line: 3,
        end_column: 13,
        related: vec![Related {
            file: "b.yaml".to_owned(),
            line: 1,
            column: 1,
            message: "the other".to_owned(),
        }],
        replacement: Some(Replacement {
            line: 3,
            column: 5,
            end_line: 3,
            end_column: 13,
            text: "instances".to_owned(),
            certain: true,
        }),
        ..Fault::for_file(
            Code::UnknownField,
            "a.yaml",
            "it is not known",
            "write instances",
        )
    }
}

pub(super) fn lifecycle() -> Lifecycle {
    let db = Dependency {
        kind: "Service".to_owned(),
        name: "db".to_owned(),
        namespace: Some(ns("shop")),
        until: Condition::Accepted,
    };
    let (path, owner) = ("/spec/instances".to_owned(), "scaler".to_owned());
    Lifecycle {
        prune: PrunePolicy::Confirm,
        drift: DriftPolicy::Report,
        wave: -1,
        depends_on: vec![db],
        hook: Some(Hook::OnFailure),
        ignore: vec![Ignored { path, owner }],
        moved_from: Some(kelson_model::lifecycle::MovedFrom {
            name: Some("www".to_owned()),
            namespace: Some(ns("shop")),
        }),
    }
}

/// The commands for declared sources, overrides and revision health.
pub(super) fn commands() -> Vec<Command> {
    let (source, object) = ("dev".to_owned(), service("web"));
    vec![
        Command::SetOverride(SetOverride {
            source: source.clone(),
            order: Order::Suspend(Some(object.clone())),
            lifts: false,
            reason: "it leaks".to_owned(),
            lasts: Some(Millis(60_000)),
            soak: Some(Millis(1)),
            by_team: false,
            seen: None,
            anyway: false,
            automatic: None,
        }),
        Command::RecordFate(RecordFate {
            source: source.clone(),
            revision: revision(4),
            health: Health::Healthy,
            message: "all do well".to_owned(),
            object: None,
        }),
        Command::DeclareSource(Box::new(DeclareSource {
            object: desired(&object, serde_json::json!({})),
        })),
        Command::RemoveObject(RemoveObject { object }),
        Command::AskFetch(AskFetch { source }),
        Command::RecordNotified(RecordNotified { number: 3 }),
        crate::sources::alerts::transition("web", Some("Unavailable")),
        crate::support::clusters::update(ownership_steps()),
    ]
}

fn ownership_steps() -> Vec<(String, OwnershipStep)> {
    let deployment = Deployment {
        applied: Some(revision(1)),
        instance: Some((digest(), Health::Healthy)),
        ..Deployment::default()
    };
    let found = Observation {
        remote: Some(Remote {
            cluster: "eu".to_owned(),
            epoch: 2,
            deployment,
            ingresses: vec![IngressNode {
                address: [192, 0, 2, 1].into(),
                http: Some(80),
                https: Some(443),
                pools: vec!["edge".to_owned()],
            }],
        }),
        message: "it runs there".to_owned(),
        is_blocked: true,
        confirmation: Some(digest()),
    };
    let steps = [
        OwnershipStep::Observe(Box::new(found)),
        OwnershipStep::Claim(vec![("eu".to_owned(), Index(7))]),
        OwnershipStep::Evict(2),
    ];
    let steps = steps
        .into_iter()
        .chain(move_steps().map(OwnershipStep::Move));
    steps
        .map(|it| ("Environment/prod".to_owned(), it))
        .collect()
}

fn move_steps() -> [MoveStep; 15] {
    let (id, why) = (Index(7), || "it has failed".to_owned());
    let ends = vec![LinkEnd {
        address: ("192.0.2.1".to_owned(), 20_000),
        certificate: vec![1, 2],
    }];
    let link = Link {
        attempt: Index(8),
        ends: ends.clone(),
    };
    let needs = vec![(AgentId(1), Resources::default())];
    let progress = ScheduleProgress {
        cursor: 4,
        schedule: Some("@daily UTC".to_owned()),
    };
    let departure = Departure {
        id,
        to: "us".to_owned(),
        phase: DeparturePhase::Released,
        volumes: vec![label(1, 0)],
        link: Some(link.clone()),
        progress: (1, 2),
        revision: Some(revision(1)),
        notes: vec![(VolumeId(1), vec![3])],
        is_paused: false,
        schedules: vec![(label(1, 0).object, progress)],
    };
    let arrival = Arrival {
        id,
        from: "eu".to_owned(),
        since: Index(9),
        volumes: vec![(VolumeId(1), VolumeId(2))],
        needs: needs.clone(),
        link: Some(link.clone()),
        is_prepared: true,
    };
    let admission = Admission {
        id,
        from: "eu".to_owned(),
        volumes: vec![(label(1, 0), AgentId(1))],
        needs,
    };
    [
        MoveStep::Offer("us".to_owned()),
        MoveStep::Start(id),
        MoveStep::Connect(id, link),
        MoveStep::Report(id, (1, 2)),
        MoveStep::Stop(id, revision(1)),
        MoveStep::Release(Box::new(arrival)),
        MoveStep::Abort(id, why()),
        MoveStep::EndForwarding(id),
        MoveStep::Receive(Box::new(admission)),
        MoveStep::Listen(id, ends),
        MoveStep::Prepare(id),
        MoveStep::Activate(Box::new(departure), 2),
        MoveStep::Reject(id, why()),
        MoveStep::Discard(id),
        MoveStep::Pause(id, true),
    ]
}
