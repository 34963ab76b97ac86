//! The audit log has the requests of users, and nothing else.

use kelson_model::code::Code;
use kelson_model::id::{Index, TaskId};
use kelson_model::principal::Principal;
use kelson_model::request::{SetField, SetNamespace, StopTask};
use kelson_state::codec::encode_entry;
use kelson_state::command::{Command, RecordAudit};
use kelson_state::record::AuditRecord;
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, Reply, RequestOrigin, apply};
use serde_json::json;

use crate::support::world::{World, ns, service, service_in, spec, through_snapshot};

fn asked(world: &World, command: Command) -> Entry {
    let from = Some([10, 0, 0, 7].into());
    let rules = world.state.rules;
    Entry {
        asked: Some(RequestOrigin {
            rules_revision: rules,
            from,
            ..RequestOrigin::default()
        }),
        ..world.entry(Principal::new("alice", "cli"), command)
    }
}

fn weigh(weight: u32) -> Command {
    let namespace = ns("shop");
    Command::SetNamespace(SetNamespace { namespace, weight })
}

#[test]
fn an_audit_record_has_the_principal_address_and_result_but_no_value() {
    let mut world = World::new();
    world.serve(&service("web"), spec("a", 1));
    assert!(world.state.audit.is_empty(), "{:?}", world.state.audit);
    let set = Command::SetField(SetField {
        object: service("web"),
        path: "/spec/run/command".to_owned(),
        value: json!("hunter2"),
    });
    let (set, stop) = (asked(&world, set), StopTask { task: TaskId(99) });
    assert!(matches!(world.apply_entry(&set), Reply::Done { .. }));
    let stop = asked(&world, Command::StopTask(stop));
    world.apply_entry(&stop);
    let summarize = |audit_record: &AuditRecord| {
        (
            audit_record.action.clone(),
            audit_record.target.clone(),
            audit_record.refused.clone(),
        )
    };
    let rows: Vec<_> = world
        .state
        .audit
        .iter()
        .map(|audit_record| summarize(audit_record))
        .collect();
    let about = "Service default/web /spec/run/command".to_owned();
    let refused = Some(Code::NoSuchTask.into());
    assert_eq!(
        rows,
        [
            ("setField".to_owned(), about, None),
            ("stopTask".to_owned(), "tsk_99".to_owned(), refused)
        ]
    );
    let first = world.state.audit.front().unwrap();
    assert_eq!(first.by, Principal::new("alice", "cli"));
    assert_eq!(first.from, Some([10, 0, 0, 7].into()));
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn the_audit_log_is_bounded_and_reports_where_it_begins() {
    let mut world = World::new();
    let before = world.state.hashed();
    for number in 0..2 * u32::try_from(AuditRecord::MAX_RETAINED).unwrap() {
        let weigh = asked(&world, weigh(number % 1000 + 1));
        let index = Index(world.state.index.0 + 1);
        apply(&mut world.state, index, &weigh);
    }
    let audit = &world.state.audit;
    assert!(
        audit.len() <= AuditRecord::MAX_RETAINED && audit.len() > AuditRecord::MAX_RETAINED / 2
    );
    let first = audit.front().unwrap().index;
    assert_eq!(world.state.audit_floor.0 + 1, first.0);
    let followed = world.state.hashed_from(&before);
    assert_eq!(followed.hash(), world.state.hash());
}

#[test]
fn an_audited_entry_is_hardly_longer_than_another() {
    let world = World::new();
    let audited = asked(&world, weigh(7));
    let plain = Entry {
        asked: None,
        ..audited.clone()
    };
    let length = |entry: &Entry| encode_entry(entry, 1).unwrap().len();
    assert!(length(&audited) <= length(&plain) + 8);
}

#[test]
fn from_version_3_a_tenant_evicts_only_its_own_rows_whatever_names_it_uses() {
    let set = |namespace: &str| {
        Command::SetField(SetField {
            object: service_in(namespace, "web"),
            path: format!("/spec/{}", "x".repeat(900)),
            value: json!(1),
        })
    };
    for (version, expected) in [(2, 0), (3, 80), (CLUSTER_VERSION, 80)] {
        let mut world = World::at(version);
        let mut hashed = world.state.hashed();
        for number in 0..6000 {
            let entry = match (number < 4000, number % 100) {
                (true, 0) => asked(&world, weigh(2)),
                (true, 50) => asked(&world, set("shop")),
                _ => Entry {
                    principal: Principal::new(&format!("token-{number}"), "cli"),
                    ..asked(&world, set(&format!("noisy/n{number}")))
                },
            };
            let index = Index(world.state.index.0 + 1);
            apply(&mut world.state, index, &entry);
            if number % 500 == 0 {
                hashed = world.state.hashed_from(&hashed);
            }
        }
        let state = &world.state;
        assert_eq!(
            state
                .audit
                .iter()
                .filter(|it| it.by.actor == "alice")
                .count(),
            expected
        );
        assert!(state.audit.len() < 2000);
        assert_eq!(state.hashed_from(&hashed).hash(), state.hash());
        assert!(through_snapshot(state) == *state);
    }
}

#[test]
fn reads_do_not_evict_the_changes_of_their_tenant() {
    let mut world = World::new();
    world.apply_entry(&asked(&world, weigh(2)));
    let read = asked(&world, Command::RecordAudit(RecordAudit::ReadUsage(None)));
    for _ in 0..=AuditRecord::MAX_RETAINED {
        let index = Index(world.state.index.0 + 1);
        apply(&mut world.state, index, &read);
    }
    assert!(world.state.audit_floor > Index(0));
    assert_eq!(world.state.audit.front().unwrap().action, "setNamespace");
}
