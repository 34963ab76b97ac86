//! What whoever reads one namespace is told of a source that serves others too: its faults quote
//! their manifests, and its holds name their objects.

use std::collections::BTreeSet;

use kelson_kernel_core::State;
use kelson_model::declared::key_of;
use kelson_model::object::Namespace;
use kelson_model::overrides::{Order, Override};
use kelson_model::report::SourceStatus;
use kelson_model::source::{Fault, Held, Kept, SourceRecord};
use kelson_model::text::number;

/// What a source says of objects and files.
pub(super) struct Said<'a> {
    source: &'a str,
    errors: &'a mut Vec<Fault>,
    holds: Vec<&'a mut Held>,
    kept: &'a mut Vec<Kept>,
    overrides: &'a mut Vec<Override>,
}

macro_rules! said_by {
    ($($row:ty),*) => {$(
        impl<'a> From<&'a mut $row> for Said<'a> {
            fn from(row: &'a mut $row) -> Self {
                Self {
                    source: &row.name,
                    errors: &mut row.errors,
                    holds: row.held.iter_mut().chain(&mut row.holds).collect(),
                    kept: &mut row.kept,
                    overrides: &mut row.overrides,
                }
            }
        }
    )*};
}
said_by!(SourceRecord, SourceStatus);

/// Takes out what is of other namespaces, unless the source is declared in this one. That
/// something is at fault is still told: a revision may wait for it.
pub(super) fn narrow<'a>(state: &State, namespace: &Namespace, row: impl Into<Said<'a>>) {
    let said = row.into();
    if key_of(said.source).is_some_and(|key| key.namespace == *namespace) {
        return;
    }
    said.kept.retain(|it| it.object.namespace == *namespace);
    said.overrides.retain(|it| match &it.order {
        Order::Suspend(Some(object)) => object.namespace == *namespace,
        Order::Suspend(None) | Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => true,
    });
    for held in said.holds {
        let before = held.objects.len();
        held.objects.retain(|it| it.namespace == *namespace);
        held.more += (before - held.objects.len()) as u64;
    }
    if said.errors.is_empty() {
        return;
    }
    let (mut own, mut others) = (BTreeSet::new(), BTreeSet::new());
    for object in state.objects.values() {
        let origin = object.origin.as_ref();
        let origin = origin.filter(|_| object.source.as_deref() == Some(said.source));
        match object.key.namespace == *namespace {
            true => own.extend(origin.map(|it| &it.file)),
            false => others.extend(origin.map(|it| &it.file)),
        }
    }
    let is_own = |fault: &Fault| own.contains(&fault.file) && !others.contains(&fault.file);
    let (told, mut hidden): (Vec<_>, Vec<_>) = said.errors.drain(..).partition(is_own);
    hidden.retain(Fault::keeps_back);
    *said.errors = told;
    said.errors.extend(hidden.first().map(|first| {
        let count = number(hidden.len() as u64, "fault");
        let message = format!("{count} in files that are not known to be of {namespace} alone");
        Fault::of_file(
            first.code.clone(),
            "",
            message,
            "`kelson validate` in a clone tells them",
        )
    }));
}
