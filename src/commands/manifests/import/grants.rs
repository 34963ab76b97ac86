//! Adds the privileges that imported workloads need to their Namespaces.
//!
//! *Guarantees*: an existing Namespace keeps its other fields and its grants, also with `--force`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, bail};
use kelson_importer::{Conversion, Level, MAX_FILE_BYTES, OutputFile};
use serde_json::{Value, json};

use super::changes::{Changes, Layout, text_file};
use super::declared::{Declared, documents, items, key};
use super::report::Report;
use crate::exit::Failure;
use crate::files;
use crate::output::to_yaml;

/// The namespace of a workload, a list of `security.grants`, and an item.
type Grant = (String, &'static str, String);

/// The grants by top-level namespace.
pub(super) struct Grants(BTreeMap<String, Vec<Grant>>);

fn has(manifest: &Value, (_, list, value): &Grant) -> bool {
    items(manifest, &format!("/spec/security/grants/{list}"))
        .iter()
        .any(|it| it == value)
}

fn empty(name: &str) -> Value {
    json!({"apiVersion": "kelson/v1", "kind": "Namespace", "metadata": {"name": name}})
}

/// `None` if a field has another type.
fn with(mut manifest: Value, grants: &[Grant]) -> Option<Value> {
    for (_, list, value) in grants {
        let mut at = manifest.as_object_mut()?;
        for field in ["spec", "security", "grants"] {
            at = at.entry(field).or_insert(json!({})).as_object_mut()?;
        }
        let all = at.entry(*list).or_insert(json!([])).as_array_mut()?;
        if all.iter().all(|it| it != value) {
            all.push(json!(value));
        }
    }
    Some(manifest)
}

/// The Namespace in a file, unless a rewrite would lose a comment or another document.
fn rewritable(path: &Path, name: &str) -> Option<Value> {
    if !path.exists() {
        return Some(empty(name));
    }
    let bytes = files::read_bounded(path, MAX_FILE_BYTES).ok()?;
    let [manifest] = <[Value; 1]>::try_from(documents(&bytes)?).ok()?;
    (!bytes.contains(&b'#') && key(&manifest) == key(&empty(name))).then_some(manifest)
}

impl Grants {
    pub(super) fn of(conversion: &Conversion) -> Self {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for grant in &conversion.grants {
            let top = grant.0.split('/').next().unwrap_or_default();
            all.entry(top.to_owned()).or_default().push(grant.clone());
        }
        Self(all)
    }

    /// Namespaces that grant everything, for the validation of the converted manifests.
    pub(super) fn assumed(&self, directory: &Path) -> Result<Vec<OutputFile>> {
        let files = self.0.iter().map(|(name, grants)| {
            let text = to_yaml(&with(empty(name), grants))?;
            Ok(text_file(
                &directory.join(format!("{name}.namespace.yaml")),
                text,
            ))
        });
        files.collect()
    }

    /// Adds the missing grants if `writes` is set, and leaves only the rest in the report.
    pub(super) fn apply(
        &self,
        layout: &Layout,
        declared: &Declared,
        writes: bool,
        changes: &mut Changes,
        report: &mut Report,
    ) -> Result<()> {
        for (name, grants) in &self.0 {
            let own = layout
                .out
                .join(format!("{name}.namespace.yaml"))
                .display()
                .to_string();
            let (file, current) = declared
                .get(key(&empty(name)))
                .cloned()
                .unwrap_or((own, Value::Null));
            for (namespace, list, value) in grants.iter().filter(|it| writes || has(&current, it)) {
                let request = format!("{namespace} must list {value} in security.grants.{list}");
                report
                    .findings
                    .retain(|it| it.message.strip_prefix("the Namespace ") != Some(&request));
            }
            let missing = grants.iter().filter(|it| !has(&current, it));
            let missing =
                Vec::from_iter(missing.map(|it| format!("{} to security.grants.{}", it.2, it.1)))
                    .join(", ");
            if missing.is_empty() {
                continue;
            }
            if !writes {
                report.add(
                    Level::Action,
                    &file,
                    "to write these grants, import again with --grant".to_owned(),
                );
                continue;
            }
            let Some(manifest) =
                rewritable(&layout.top.join(&file), name).and_then(|it| with(it, grants))
            else {
                bail!(Failure::usage(format!("cannot rewrite {file} without losing some of its content; nothing was written"))
                    .with_hint(format!("edit it to add {missing}")));
            };
            report.add(Level::Note, &file, format!("added {missing}"));
            changes
                .writes
                .push(text_file(Path::new(&file), to_yaml(&manifest)?));
            changes.replaceable.push(file);
        }
        Ok(())
    }
}
