//! Builds the registry of kinds from the kernel's framework rows.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::framework::{Description, FrameworkFailureCause};
use kelson_model::id::Digest;
use kelson_model::view::FrameworkRow;
use kelson_reconciler_core::manifest::{FrameworkScope, Kinds, KindsError};

/// Compiles the kinds of all described frameworks. Unusable kinds are logged and skipped.
pub(crate) fn from_frameworks<'a>(frameworks: impl IntoIterator<Item = &'a FrameworkRow>) -> Kinds {
    let (kinds, errors) = compile_kinds(frameworks);
    for error in errors {
        tracing::warn!(%error, "cannot use a framework's kind");
    }
    kinds
}

/// Compiles the kinds of all described frameworks, and returns errors for the unusable ones.
/// Objects no longer wait for a rejected component, but still wait for a held one.
pub fn compile_kinds<'a>(
    frameworks: impl IntoIterator<Item = &'a FrameworkRow>,
) -> (Kinds, Vec<KindsError>) {
    let mut described: Vec<(&str, &Description)> = Vec::new();
    let mut scopes: BTreeMap<String, FrameworkScope> = BTreeMap::new();
    let mut rejected: BTreeSet<(String, Digest)> = BTreeSet::new();
    let mut held: BTreeMap<(String, Digest), String> = BTreeMap::new();
    let mut rows: Vec<&FrameworkRow> = frameworks.into_iter().collect();
    // Framework names are unique in a cluster. If two still collide, the built-in one wins.
    rows.sort_by_key(|row| !row.built_in);
    for row in rows {
        if let Some(component) = &row.fault_of {
            let of = (row.name.clone(), component.clone());
            if matches!(
                row.fault_cause,
                FrameworkFailureCause::Held | FrameworkFailureCause::Unconfirmed
            ) {
                held.insert(of, row.fault.clone().unwrap_or_default());
            } else {
                rejected.insert(of);
            }
        }
        let Some(description) = &row.description else {
            continue;
        };
        if scopes.contains_key(&row.name) {
            continue;
        }
        described.push((&row.name, description));
        let scope = FrameworkScope {
            component: row.component.clone(),
            namespace: row.namespace.clone(),
            namespaces: row.namespaces.clone(),
            is_built_in: row.built_in,
        };
        scopes.insert(row.name.clone(), scope);
    }
    described.sort_by_key(|(name, _)| *name);
    let (kinds, errors) = Kinds::with_built_in(described, &|name| {
        scopes.get(name).is_some_and(|it| it.is_built_in)
    });
    let kinds = kinds
        .with_scopes(scopes)
        .with_rejected(rejected)
        .with_held(held);
    (kinds, errors)
}
