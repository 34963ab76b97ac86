//! The option `image`: an overlay that runs tasks in a container instead of their distribution.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kelson_reconciler::PredictedSource;
use kelson_reconciler_core::manifest::{LoadedObject, decode_lossy};
use regex::Regex;
use serde_json::{Value, json};

use crate::document::yaml;
use crate::error::{Cause, Error};
use crate::instance::Instance;
use crate::package::{Files, profile_path};

pub(crate) const IMAGE: &str = "image";
pub(crate) const DESCRIPTION: &str = "Container image to run instead of the pinned distribution.";
/// The prefix of the agent attributes that an image makes irrelevant.
pub(crate) const RUNTIME: &str = "runtime.";
/// The `path` of the dependency that an image replaces.
const DISTRIBUTION: &str = "dist";
/// That of the version which an upgrade converts data from.
const PREVIOUS_DISTRIBUTION: &str = "dist-previous";
const WORKDIR: &str = "/kelson";

/// Whether a base has a dependency at [`DISTRIBUTION`]. It searches the text, so that listing a
/// catalog renders nothing.
pub(crate) fn has_distribution(files: &Files) -> bool {
    static PATH: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r#"path: +["']?dist["']? *[,}#\r\n]"#).ok());
    let is_manifest = |path: &str| path.starts_with("base/") && path.ends_with(".yaml");
    let manifests = files.iter().filter(|(path, _)| is_manifest(path));
    let mut texts = manifests.map(|(_, bytes)| decode_lossy(bytes) + "\n");
    texts.any(|it| it.contains("lockfile") && PATH.as_ref().is_some_and(|path| path.is_match(&it)))
}

/// The overlay for an instance whose objects are in `rendered`, without an image.
pub(crate) fn overlay(
    instance: &Instance,
    image: &Value,
    rendered: &PredictedSource,
) -> Result<String, Error> {
    let mut patches = String::new();
    for object in rendered
        .desired
        .loaded
        .objects
        .iter()
        .filter(|it| instance.owns(it))
    {
        let (key, spec) = (&object.desired.key, object.desired.spec.value());
        let mut tasks: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for program in rendered.kinds.programs(&key.kind, &spec) {
            let task = program
                .rsplit_once("/init/")
                .map_or(program.as_str(), |it| it.0);
            tasks
                .entry(task.to_owned())
                .or_default()
                .push(program.clone());
        }
        let target = json!({"kind": key.kind, "name": key.name});
        for (task, programs) in tasks {
            let operations = operations(object, &task, &programs);
            if !operations.is_empty() {
                patches.push_str(&format!("    - target: {}\n      json:\n", yaml(&target)));
                patches.extend(
                    operations
                        .iter()
                        .map(|it| format!("        - {}\n", yaml(it))),
                );
            }
        }
    }
    if patches.is_empty() {
        let message = format!(
            "no task of {} has a distribution to replace",
            instance.package.name
        );
        return Err(Error::new(
            Cause::Request,
            message,
            "leave the option \"image\" unset",
        ));
    }
    Ok(format!(
        "# Generated for the option `image`.\napiVersion: kelson/v1\nkind: Overlay\n\
         metadata: {{name: image}}\nspec:\n  bases: [{}]\n  vars: {{{IMAGE}: {}}}\n  patches:\n{patches}",
        yaml(&profile_path(&instance.record.profile).into()),
        yaml(image),
    ))
}

/// The JSON patch for one task template. `programs` are the template and its init steps.
fn operations(object: &LoadedObject, task: &str, programs: &[String]) -> Vec<Value> {
    let document = object.document();
    let items = |list: &str| {
        let items = document.pointer(list).and_then(Value::as_array);
        items.into_iter().flatten().enumerate()
    };
    let text =
        |item: &Value, field: &str| item.get(field).and_then(Value::as_str).map(str::to_owned);
    let add = |path: String, value: &str| json!({"op": "add", "path": path, "value": value});
    let remove = |path: String| json!({"op": "remove", "path": path});
    let mut operations = Vec::new();
    for program in programs {
        let list = format!("/spec{program}/run/dependencies");
        let is_replaced = |path: String| path == DISTRIBUTION || path == PREVIOUS_DISTRIBUTION;
        let found = items(&list).filter(|(_, it)| text(it, "path").is_some_and(is_replaced));
        let found = Vec::from_iter(found.map(|(index, _)| format!("{list}/{index}")));
        if !found.is_empty() && found.len() == items(&list).count() {
            operations.push(remove(list.clone()));
        } else {
            operations.extend(found.into_iter().rev().map(remove));
        }
    }
    if operations.is_empty() {
        return operations;
    }
    for program in programs {
        operations.push(add(format!("/spec{program}/run/image"), "$(vars.image)"));
        operations.push(add(format!("/spec{program}/run/workdir"), WORKDIR));
    }
    operations.push(add(format!("/spec{task}/run/network"), "host"));
    let volumes = format!("/spec{task}/volumes");
    for (index, volume) in items(&volumes) {
        let path = text(volume, "path").filter(|it| !it.starts_with('/'));
        let at = format!("{volumes}/{index}/path");
        operations.extend(path.map(|it| add(at, &format!("{WORKDIR}/{it}"))));
    }
    let constraints = format!("/spec{task}/placement/constraints");
    // From the end, so that the indexes stay valid.
    for (index, constraint) in Vec::from_iter(items(&constraints)).into_iter().rev() {
        let at = format!("{constraints}/{index}");
        let is_runtime = text(constraint, "attribute").is_some_and(|it| it.starts_with(RUNTIME));
        operations.extend((is_runtime && object.spans.is_explicit(&at)).then(|| remove(at)));
    }
    operations
}
