//! Detects files written for other tools and reports each with one error that names its type. Many
//! files of the same type share one error.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::report::API_VERSION;
use kelson_model::source::Fault;

use super::error::SpanError;
use crate::manifest::loading::file::FileOutcome;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::tree::{Content, Node, Position, Range};

/// Maximum size of a Git LFS pointer, in bytes.
const MAX_LFS_POINTER_BYTES: usize = 1024;

/// Maximum number of files of one type that are reported individually.
const MAX_LISTED_PER_TYPE: usize = 3;

const HELM_TEMPLATE: &str = "a Helm template";

/// The hint for all foreign files.
const IGNORE_HINT: &str =
    "to skip this file, list it in a .kelsonignore in its directory or a parent";

/// Returns an error if the file is a Git LFS pointer.
pub(crate) fn lfs_pointer_error(text: &str) -> Option<SpanError> {
    let is_pointer = text.len() <= MAX_LFS_POINTER_BYTES
        && text.starts_with("version https://git-lfs.github.com/spec/");
    is_pointer.then(|| {
        let first = Lines::new(text).get(1).chars().count();
        let range = Range {
            start: Position::new(1, 1),
            end: Position::new(1, first + 1),
        };
        SpanError::at_range(
            Code::UnreadableFile,
            range,
            "the file is a Git LFS pointer; the manifest itself is not in the repository",
            "commit the manifest itself: remove its path from .gitattributes and add it again",
        )
    })
}

/// The type of an entirely foreign file, and its single error. YAML problems in such a file are not
/// reported.
pub(crate) fn detect(
    path: &str,
    text: &str,
    documents: &[Node],
) -> Option<(&'static str, SpanError)> {
    if text.contains(API_VERSION) {
        return None;
    }
    let contains = |word: &&str| text.contains(*word);
    if text.contains("{{") && [".Values.", ".Release.", ".Chart."].iter().any(contains) {
        let message = format!("this is {HELM_TEMPLATE}, not a Kelson manifest");
        let error = SpanError::new(Code::ApiVersion, Position::new(1, 1), message, IGNORE_HINT);
        return Some((HELM_TEMPLATE, error));
    }
    let (_, what) = recognise(path, documents.first()?)?;
    let mut foreign = ForeignDocuments::default();
    let is_all = documents.iter().all(|it| foreign.try_add(path, it));
    Some((what, foreign.into_error().filter(|_| is_all)?))
}

/// Collects the errors of entirely foreign files, merging those of a type with many files.
pub(crate) fn group_by_type<'a>(outcomes: impl Iterator<Item = &'a FileOutcome>) -> Vec<Fault> {
    let mut by_type: BTreeMap<&str, Vec<&Fault>> = BTreeMap::new();
    for outcome in outcomes {
        if let Some(what) = outcome.foreign {
            by_type.entry(what).or_default().extend(&outcome.faults);
        }
    }
    let mut reported = Vec::new();
    for (what, faults) in by_type {
        match faults.as_slice() {
            [first, more @ ..] if more.len() >= MAX_LISTED_PER_TYPE => reported.push(Fault {
                message: format!(
                    "this is {what}, not a Kelson manifest; so are {} more files",
                    more.len()
                ),
                ..(*first).clone()
            }),
            few => reported.extend(few.iter().copied().cloned()),
        }
    }
    reported
}

/// The documents of one file that were written for other tools.
#[derive(Debug, Default)]
pub(crate) struct ForeignDocuments {
    first: Option<SpanError>,
    more: usize,
}

impl ForeignDocuments {
    /// Records a foreign document. Returns `false` for a Kelson manifest or an unrecognized
    /// document.
    pub(crate) fn try_add(&mut self, path: &str, document: &Node) -> bool {
        let Some((node, what)) = recognise(path, document) else {
            return false;
        };
        if self.first.is_some() {
            self.more += 1;
        } else {
            let version = document
                .get("apiVersion")
                .and_then(|it| it.value.as_text())
                .map(|version| {
                    format!(
                        " (apiVersion {})",
                        crate::manifest::yaml::tree::truncate(version)
                    )
                })
                .unwrap_or_default();
            self.first = Some(SpanError::at_value(
                Code::ApiVersion,
                node,
                format!("this is {what}{version}, not a Kelson manifest"),
                format!("{IGNORE_HINT}; a manifest begins with `apiVersion: {API_VERSION}`"),
            ));
        }
        true
    }

    /// One error that covers all recorded documents.
    pub(crate) fn into_error(self) -> Option<SpanError> {
        let mut error = self.first?;
        match self.more {
            0 => {}
            1 => error
                .message
                .push_str("; nor is one more document of this file"),
            more => error
                .message
                .push_str(&format!("; nor are {more} more documents of this file")),
        }
        Some(error)
    }
}

/// Identifies the tool that a document was written for, and the node that indicates it.
fn recognise<'a>(path: &str, document: &'a Node) -> Option<(&'a Node, &'static str)> {
    let name = path.rsplit('/').next().unwrap_or(path);
    let has = |key: &str| document.get(key).is_some();
    let Some(version) = document.get("apiVersion") else {
        let what = unversioned(name, document, has)?;
        return Some((document, what));
    };
    let text = version.value.as_text()?;
    if text == API_VERSION || looks_like_ours(text) {
        return None;
    }
    let group = text.split('/').next().unwrap_or_default();
    let what = if group.starts_with("kustomize.config.k8s.io") {
        "a kustomization (Kustomize)"
    } else if text == "v2" && has("name") && has("version") || name == "Chart.yaml" {
        "a Helm chart"
    } else if group.ends_with(".toolkit.fluxcd.io") {
        "a Flux resource"
    } else if group == "argoproj.io" {
        "an Argo resource"
    } else if is_kubernetes(text, group) && has("kind") {
        "a Kubernetes manifest"
    } else {
        "a file for another tool"
    };
    Some((&version.value, what))
}

/// Whether this is a mistaken Kelson API version, such as `Kelson/v1`, `kelson.dev/v1beta1` or
/// `kelson/v2`.
fn looks_like_ours(version: &str) -> bool {
    version.len() <= 63 && version.to_lowercase().starts_with("kelson")
}

fn is_kubernetes(version: &str, group: &str) -> bool {
    const GROUPS: [&str; 6] = [
        "apps",
        "autoscaling",
        "batch",
        "extensions",
        "policy",
        "core",
    ];
    let is_version =
        version.starts_with('v') && version.chars().nth(1).is_some_and(char::is_numeric);
    is_version || GROUPS.contains(&group) || version.contains('/') && group.contains('.')
}

fn unversioned(name: &str, document: &Node, has: impl Fn(&str) -> bool) -> Option<&'static str> {
    if let Content::Sequence(items) = &document.content {
        let is_play = |item: &Node| item.get("hosts").is_some() && item.get("tasks").is_some();
        return items
            .first()
            .is_some_and(is_play)
            .then_some("an Ansible playbook");
    }
    let is_kustomization = matches!(name, "kustomization.yaml" | "kustomization.yml");
    let parts = [
        "resources",
        "bases",
        "patches",
        "namePrefix",
        "components",
        "generators",
    ];
    if is_kustomization && parts.iter().any(|part| has(part)) {
        return Some("a kustomization (Kustomize)");
    }
    let services = document.get("services").map(|entry| &entry.value);
    let is_compose = services
        .and_then(Node::as_mapping)
        .and_then(|services| services.first())
        .is_some_and(|entry| {
            let service = &entry.value;
            ["image", "build"]
                .iter()
                .any(|key| service.get(key).is_some())
        });
    if is_compose && !has("kind") {
        return Some("a docker-compose file");
    }
    if name.starts_with("values") && !has("kind") && !has("spec") {
        return Some("a Helm values file");
    }
    if (has("sops") || has("creation_rules")) && !has("kind") {
        return Some("a SOPS file");
    }
    if has("jobs") && has("on") && !has("kind") {
        return Some("a GitHub Actions workflow");
    }
    // This may be a manifest without `apiVersion`, so it is validated normally.
    if ["kind", "metadata", "spec"].into_iter().any(&has) {
        return None;
    }
    if has("version") && (has("tasks") || has("includes")) {
        return Some("a Taskfile");
    }
    if name.starts_with("helmfile") && has("releases") {
        return Some("a helmfile");
    }
    if name.starts_with('.') {
        return Some("a configuration file for another tool");
    }
    None
}
