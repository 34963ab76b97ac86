//! The objects that the repository already deploys, which an import must not declare again.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use kelson_importer::Level;
use kelson_reconciler::source::WorkTree;
use kelson_reconciler_core::manifest::decode_text;
use serde::Deserialize as _;
use serde_json::Value;

use super::changes::{Changes, Layout};
use super::report::Report;
use crate::commands::manifests::local::{open_checker, overlay_options};

pub(super) fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    value.pointer(pointer)?.as_str()
}

pub(super) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// The kind, namespace and name of a manifest.
pub(super) fn key(manifest: &Value) -> [&str; 3] {
    ["/kind", "/metadata/namespace", "/metadata/name"]
        .map(|it| text(manifest, it).unwrap_or("default"))
}

/// The manifests in a file, or `None` if it is not YAML.
pub(super) fn documents(bytes: &[u8]) -> Option<Vec<Value>> {
    let content = decode_text(bytes).ok()?;
    let all = serde_yaml::Deserializer::from_str(&content).map(|it| Value::deserialize(it).ok());
    let mut all = all.collect::<Option<Vec<_>>>()?;
    all.retain(|it| text(it, "/apiVersion").is_some_and(|it| it.starts_with("kelson/")));
    Some(all)
}

/// The file and the manifest of each object, by its [`key`].
#[derive(Default)]
pub(super) struct Declared(BTreeMap<[String; 3], (String, Value)>);

impl Declared {
    pub(super) fn load(layout: &Layout) -> Result<Self> {
        let directory = layout.manifests();
        if !layout.top.join(directory).is_dir() {
            return Ok(Self::default());
        }
        let tree = WorkTree::open(&layout.top, directory.to_str().filter(|it| !it.is_empty()))?;
        let checked = open_checker()?.check(&tree, &Default::default(), overlay_options(None))?;
        let objects = checked.desired.loaded.objects.iter().map(|it| {
            let manifest = it.document();
            (
                key(&manifest).map(str::to_owned),
                (it.desired.origin.file.clone(), manifest),
            )
        });
        Ok(Self(objects.collect()))
    }

    pub(super) fn get(&self, key: [&str; 3]) -> Option<&(String, Value)> {
        self.0.get(&key.map(str::to_owned))
    }

    /// Reports the new objects that another file declares. The cluster would reject both files.
    pub(super) fn report_duplicates(
        &self,
        directory: &Path,
        changes: &Changes,
        level: Level,
        report: &mut Report,
    ) {
        for (file, manifest) in changes.manifests(directory) {
            let [kind, namespace, name] = key(&manifest);
            if let Some((other, _)) = self
                .get(key(&manifest))
                .filter(|it| !changes.touches(&it.0))
            {
                report.add(level, file, format!("{other} already declares {kind} {namespace}/{name}; give this application its own namespace with -n NAME"));
            }
        }
    }
}
