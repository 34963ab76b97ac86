//! Keeps a package's `bases` and `source` paths inside its own folder.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{LoadedObject, diagnostic_at, is_within};

use crate::document::Document;
use crate::error::Error;
use crate::instance::Instance;
use crate::package::{bases_of, profile_path};

/// Succeeds if there are no faults.
pub(crate) fn reject(instance: &Instance, faults: Vec<Fault>) -> Result<(), Error> {
    if faults.is_empty() {
        return Ok(());
    }
    let name = &instance.package.name;
    let message = format!("the package {name} refers to files outside its folder");
    Err(Error::invalid(message, faults))
}

/// The bases outside the package, in every overlay that a profile reaches.
pub(crate) fn base_faults(instance: &Instance) -> Vec<Fault> {
    let files = &instance.package.files;
    let mut pending = Vec::from_iter(instance.package.profiles().into_iter().map(profile_path));
    let mut seen = BTreeSet::from_iter(pending.iter().cloned());
    let mut faults = Vec::new();
    while let Some(path) = pending.pop() {
        let vendored = format!("{}/{path}", instance.folder);
        // A file that is not one valid document is no valid overlay, which validation reports.
        let Some(Ok(document)) = files.get(&path).map(|it| Document::read(&vendored, it)) else {
            continue;
        };
        for (index, base) in bases_of(&document.value) {
            let Some(target) = resolve(&path, base) else {
                faults.push(document.fault(
                    &format!("/spec/bases/{index}"),
                    "this base is outside the package",
                    "move it into the package, or declare a dependency",
                ));
                continue;
            };
            for file in files.keys().filter(|it| is_within(it, &target)) {
                let is_manifest = file.ends_with(".yaml") || file.ends_with(".yml");
                if (is_manifest || *file == target) && seen.insert(file.clone()) {
                    pending.push(file.clone());
                }
            }
        }
    }
    faults
}

/// A path relative to a package's file, from the package's folder; `None` if it leaves that.
fn resolve(file: &str, relative: &str) -> Option<String> {
    if relative.starts_with('/') {
        return None;
    }
    let mut parts = Vec::from_iter(file.split('/'));
    parts.pop();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// The file paths that the package sets in an object, and that can resolve outside it. It takes
/// the rendered object, because variables and patches can build a path.
pub(crate) fn source_faults(instance: &Instance, object: &LoadedObject) -> Vec<Fault> {
    let is_inside = |path: &str| is_within(path, &instance.folder);
    let mut faults = Vec::new();
    for need in object.file_refs.iter().filter(|it| it.secret.is_none()) {
        // The user's own overlays may name any file.
        let is_from_package = is_inside(&object.origin_of(&need.pointer).file);
        if is_from_package && !need.paths.iter().all(|it| is_inside(it)) {
            let message = "this path can resolve to a file outside the package".to_owned();
            let hint = "start the path with ./ or ../, and keep it inside the package".to_owned();
            let fault = diagnostic_at(object, &need.pointer, Code::BadPath, message, hint);
            // The files of a directory share one position.
            if !faults.contains(&fault) {
                faults.push(fault);
            }
        }
    }
    faults
}
