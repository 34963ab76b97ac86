//! The fields of a source that a watch sends. Clients reject those that they do not know.

use kelson_model::object::Namespace;
use kelson_model::source::SourceRecord;
use kelson_state::State;

use super::watch::WatchFilter;

/// What a watcher understands.
#[derive(Debug, Clone, Copy)]
pub(super) struct Detail {
    is_brief: bool,
    is_extended: bool,
    has_ownership: bool,
}

impl Detail {
    pub(super) fn of(wanted: &WatchFilter) -> Self {
        Self {
            is_brief: wanted.is_brief,
            is_extended: wanted.is_extended,
            has_ownership: wanted.is_extended || wanted.has_ownership,
        }
    }
}

pub(super) fn source_row(
    state: &State,
    source: &SourceRecord,
    namespace: Option<&Namespace>,
    detail: Detail,
) -> SourceRecord {
    let mut source = match namespace {
        Some(namespace) => state.redacted_source(source, namespace),
        None => source.clone(),
    };
    if !detail.is_brief {
        (source.held_deletion, source.selection) = (None, None);
    }
    if !detail.is_extended {
        (source.unfinished, source.soak) = (None, None);
        (source.rolled_back, source.outlook, source.baselines) = Default::default();
    }
    if !detail.has_ownership {
        source.ownership = None;
    }
    source
}
