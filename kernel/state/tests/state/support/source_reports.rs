//! Fixtures for source reports.

use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::id::Revision;
use kelson_model::object::{ObjectKey, Sync};
use kelson_model::reason::HoldReason;
use kelson_model::request::SourceReport;
use kelson_model::source::{Fault, Held};
use serde_json::Value;

use crate::support::world::{SOURCE, World, desired, ns, revision};

pub(crate) fn report(number: u32) -> SourceReport {
    SourceReport {
        source: SOURCE.to_owned(),
        branch: "main".to_owned(),
        observed: Some(revision(number)),
        sync: Sync::OutOfSync,
        held: None,
        holds: Vec::new(),
        errors: Vec::new(),
        prune_window: None,
        ..SourceReport::default()
    }
}

pub(crate) fn fault(line: u32) -> Fault {
    Fault {
        line,
        column: 3,
        ..Fault::for_file(Code::UnknownField, "web.yaml", "is no number", "")
    }
}

pub(crate) fn held_for(reason: HoldReason, observed: Option<Revision>) -> SourceReport {
    SourceReport {
        observed,
        holds: vec![Held {
            reason,
            ..Held::default()
        }],
        ..report(0)
    }
}

/// Declares a Source, and returns its key.
pub(crate) fn declare(world: &mut World, name: &str, spec: Value) -> ObjectKey {
    let key = ObjectKey::new(declared::SOURCE, ns("default"), name);
    world.commit(vec![desired(&key, spec)], Vec::new());
    key
}
