//! A commit in memory, and what it asks for.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kelson_model::framework::{Description, KindDescription};
use kelson_model::id::Digest;
use kelson_model::object::DesiredObject;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{
    FileCache, Kinds, LoadedCommit, ManifestFile, ManifestListing, ManifestTree, OverlaySelector,
    UnreadableFile, is_within,
};
use serde_json::{Value, json};

/// The kernel's kinds, `Service`, and `Thing`, whose specification may be any mapping.
pub(crate) static KINDS: LazyLock<Kinds> = LazyLock::new(|| {
    let kind = |kind: &str, schema| KindDescription {
        kind: kind.to_owned(),
        schema,
        templates: Vec::new(),
        count: None,
    };
    let schema = include_str!("../../../reconciler/core/tests/fixtures/service.schema.json");
    let service = KindDescription {
        templates: vec![String::new()],
        count: Some("/instances".to_owned()),
        ..kind("Service", serde_json::from_str(schema).unwrap_or_default())
    };
    let thing = json!({"type": "object", "additionalProperties": true});
    let description = Description {
        name: "service".to_owned(),
        version: "0.1.0".to_owned(),
        kinds: vec![service, kind("Thing", thing)],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("service", &description)]);
    assert!(errors.is_empty(), "{errors:?}");
    kinds
});

/// The bytes of files, by their paths.
#[derive(Debug, Clone, Default)]
pub(crate) struct Commit(pub(crate) BTreeMap<String, Vec<u8>>);

impl Commit {
    pub(crate) fn with(mut self, path: &str, bytes: impl Into<Vec<u8>>) -> Self {
        self.0.insert(path.to_owned(), bytes.into());
        self
    }

    /// What it asks for, to a reader that remembers nothing.
    pub(crate) fn load(&self, overlay: Option<&str>) -> LoadedCommit {
        Reader::default().load(self, overlay)
    }

    /// The file at a path, or those below it.
    fn files(&self, place: &str) -> Vec<ManifestFile> {
        let files = self.0.iter().filter(|(path, _)| is_within(path, place));
        let files = files.map(|(path, bytes)| ManifestFile {
            path: path.as_str().into(),
            blob: Digest::of(bytes).hex().into(),
        });
        files.collect()
    }

    fn bytes(&self, file: &ManifestFile) -> &[u8] {
        self.0.get(&*file.path).map_or(&[], Vec::as_slice)
    }
}

impl ManifestTree for &Commit {
    fn is_listed(&self, path: &str) -> bool {
        self.0.keys().any(|it| is_within(it, path))
    }

    fn find(&mut self, path: &str) -> Result<ManifestListing, UnreadableFile> {
        Ok(ManifestListing {
            files: self.files(path),
            faults: Vec::new(),
        })
    }

    fn read(&mut self, file: &ManifestFile) -> Result<Vec<u8>, UnreadableFile> {
        Ok(self.bytes(file).to_vec())
    }
}

/// Loads one commit after another, and remembers what their files came to.
#[derive(Default)]
pub(crate) struct Reader {
    shelf: FileCache,
    overlays: OverlaySelector,
    listed: Vec<ManifestFile>,
}

impl Reader {
    pub(crate) fn load(&mut self, mut commit: &Commit, overlay: Option<&str>) -> LoadedCommit {
        let gone = std::mem::replace(&mut self.listed, commit.files(""));
        self.shelf.change(gone, self.listed.clone());
        self.shelf.read(&KINDS, |unknown, checker| {
            let check = |file: &&ManifestFile| checker.check(file, Ok(commit.bytes(file)));
            unknown.iter().map(check).collect()
        });
        self.overlays.select(overlay.map(str::to_owned));
        self.overlays
            .assemble(&mut self.shelf, &KINDS, &[], &mut commit)
    }
}

/// All of a load that others act on.
pub(crate) fn answer(loaded: &LoadedCommit) -> (Vec<&DesiredObject>, &[Fault]) {
    let objects = loaded.objects.iter().map(|object| &object.desired);
    (objects.collect(), &loaded.faults)
}

/// The objects of a load, wherever and however they are written.
pub(crate) fn documents(loaded: &LoadedCommit) -> Vec<Value> {
    loaded.objects.iter().map(|it| it.document()).collect()
}

/// A value as YAML: that is JSON, but for characters which YAML refuses or takes for a line's end.
pub(crate) fn yaml_of(value: &Value) -> String {
    let mut text = String::new();
    for c in value.to_string().chars() {
        match c {
            ' '..='~' => text.push(c),
            _ => text.push_str(&format!("\\U{:08x}", u32::from(c))),
        }
    }
    text
}
