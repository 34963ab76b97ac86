//! The role that each sample command needs, and its audit record.

use kelson_model::id::Index;
use kelson_state::command::Command;
use kelson_state::{Entry, RequestOrigin, State, apply};

use super::samples;

const GOLDEN: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/state/codec/golden/roles.txt"
);

/// The action, target and tenant that applying a command adds to the audit log.
fn audit_record(mut state: State, command: Command) -> Option<String> {
    let (index, sample) = (Index(state.index.0 + 1), samples::entry(command));
    let entry = Entry {
        client: None,
        asked: sample.asked.map(|it| RequestOrigin {
            rules_revision: state.rules,
            ..it
        }),
        ..sample
    };
    apply(&mut state, index, &entry);
    let record = state.audit.iter().find(|it| it.index == index)?;
    let (action, target, tenant) = (&record.action, &record.target, &record.tenant);
    Some(format!("{action} {target:?} of tenant {tenant:?}"))
}

/// Audit records are hashed, so members of two releases must derive the same ones.
#[test]
fn each_command_has_the_role_and_audit_record_of_its_golden() {
    let state = samples::state();
    let describe = |command: Command| {
        let name = command.name();
        let role = command.required_role(&state);
        let role = role.map_or("no role".to_owned(), |(role, scope)| {
            format!("{role} {scope:?}")
        });
        let proposer = match command.is_forwardable() {
            true => "forwardable",
            false => "leader only",
        };
        let audit = audit_record(state.clone(), command);
        let audit = audit.as_deref().unwrap_or("not audited");
        format!("{name}: {role}; {proposer}; {audit}\n")
    };
    let written: String = samples::commands().into_iter().map(describe).collect();
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(GOLDEN, &written).unwrap();
    }
    let golden = std::fs::read_to_string(GOLDEN).unwrap();
    assert_eq!(written, golden, "if that is meant, run with KELSON_BLESS=1");
}
