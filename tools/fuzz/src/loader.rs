//! One file of manifests, from its bytes through the checks that need no component.

use kelson_model::id::Digest;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{
    LoadedCommit, ParseCache, Policies, check_declarations, check_frameworks, check_namespaces,
    check_priorities, check_release, fix, object_warnings, resolve,
};

use crate::commit::{Commit, KINDS, answer, documents, yaml_of};
use crate::faults::{assert_valid_error, hold_load};

const PATH: &str = "kelson/all.yaml";

/// Takes the input for a file of manifests.
///
/// # Panics
/// A second load differs, an error is unbounded or has no position, objects change when they are
/// written and read again, or a fixed file can be fixed further.
pub fn loader(input: &[u8]) {
    let commit = Commit::default().with(PATH, input);
    let loaded = commit.load(None);
    assert_eq!(answer(&loaded), answer(&commit.load(None)));
    hold_load(&commit, &loaded);
    hold_written_out(&loaded);
    if loaded.faults.iter().any(is_certain) {
        hold_fixed(input);
    }
    if loaded.faults.is_empty() {
        hold_checked(&commit, loaded);
    }
}

fn is_certain(fault: &Fault) -> bool {
    fault.replacement.as_ref().is_some_and(|it| it.certain)
}

fn hold_written_out(loaded: &LoadedCommit) {
    if loaded.objects.is_empty() {
        return;
    }
    let manifests = loaded.objects.iter().map(|it| yaml_of(&it.manifest()));
    let text = manifests.collect::<Vec<_>>().join("\n---\n");
    let again = Commit::default().with(PATH, text).load(None);
    assert_eq!(documents(loaded), documents(&again), "{:?}", again.faults);
}

fn hold_fixed(input: &[u8]) {
    if let Some(fixed) = fix(PATH, input, &KINDS) {
        assert_ne!(fixed.bytes, input);
        assert_eq!(fix(PATH, &fixed.bytes, &KINDS), None);
    }
}

/// The checks across objects, in a commit that has every file of a name with a dot.
fn hold_checked(commit: &Commit, loaded: LoadedCommit) {
    let digest = |path: &str| path.contains('.').then(|| Digest::of(path.as_bytes()));
    let loaded = resolve(loaded, &mut ParseCache::default(), digest);
    let loaded = check_namespaces(check_frameworks(loaded, &KINDS));
    let mut loaded = check_release(check_declarations(check_priorities(loaded, &KINDS)));
    let mut warnings = Policies::default().enforce(&mut loaded);
    warnings.extend(
        loaded
            .objects
            .iter()
            .flat_map(|object| object_warnings(object)),
    );
    hold_load(commit, &loaded);
    for warning in &warnings {
        assert_valid_error(commit, warning);
    }
}
