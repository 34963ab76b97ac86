//! Loads all manifests of a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::image_pins::Delay;
use kelson_model::object::{DesiredObject, ObjectKey, Origin};
use kelson_model::source::{Fault, Related};

use super::file::{self, FileOutcome};
use super::invalid_hooks::before_hook;
use super::objects::Objects;
use super::pending_kinds::{PendingDocument, WaitingObject};
use super::referenced_files::ReferencedFiles;
use super::resolve::{FileReference, PinCache};
use crate::manifest::builtin::framework::FRAMEWORK;
use crate::manifest::diagnostics::error::{SpanError, sort_and_truncate};
use crate::manifest::diagnostics::foreign_files;
use crate::manifest::overlay::Layers;
use crate::manifest::schema::envelope::envelope_schema;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::schema::validate::Schema;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::spans::Spans;
use crate::manifest::yaml::tree::Position;

/// A manifest file of a commit: its path from the repository root and its content ID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManifestFile {
    /// The path, with `/` as the separator.
    pub path: Arc<str>,
    /// The blob ID. Equal IDs imply equal bytes. Files outside git may use any such string, for
    /// example a digest.
    pub blob: Arc<str>,
}

/// Why a file could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct UnreadableFile {
    /// The error message.
    pub message: String,
    /// A suggested fix.
    pub hint: String,
}

/// A desired object with the source positions of its fields.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadedObject {
    /// The object, normalised.
    pub desired: DesiredObject,
    /// The positions of its fields, by pointer from the document root (`/spec/instances`).
    pub spans: Spans,
    /// The files of the same commit that it references.
    pub file_refs: Vec<FileReference>,
    pub(crate) text: Arc<str>,
    /// The overlays applied to it. If there are any, positions in `spans` must be resolved to a
    /// file and line with [`Self::origin_of`] or [`diagnostic_at`].
    pub(crate) layers: Option<Arc<Layers>>,
}

// `Eq` lets `Arc` compare by pointer first.
impl Eq for LoadedObject {}

impl LoadedObject {
    /// An object that no manifest declares, so that its fields have no positions.
    pub fn generated(desired: DesiredObject) -> Arc<Self> {
        Arc::new(Self {
            desired,
            spans: Spans::default(),
            file_refs: Vec::new(),
            text: Arc::from(""),
            layers: None,
        })
    }

    /// The file and position of a field's value.
    pub fn origin_of(&self, pointer: &str) -> Origin {
        let position = self.spans.value(pointer);
        let base = self.desired.origin.file.as_str();
        let (file, line) = match &self.layers {
            Some(layers) => layers.resolve_line(base, position.line),
            None => (base, position.line),
        };
        Origin {
            file: file.to_owned(),
            line,
            column: Some(position.column),
        }
    }

    /// The file of the outermost overlay applied to it.
    pub fn overlay(&self) -> Option<&str> {
        self.layers.as_ref()?.files().next()
    }

    /// The first of its base and overlay files that is in `files`.
    fn file_among(&self, files: &BTreeSet<String>) -> Option<&str> {
        let overlays = self.layers.iter().flat_map(|layers| layers.files());
        let mut own = std::iter::once(self.desired.origin.file.as_str()).chain(overlays);
        own.find(|file| files.contains(*file))
    }
}

/// The desired objects and the diagnostics of a commit.
#[derive(Debug, Clone, Default)]
pub struct LoadedCommit {
    /// The objects of valid files.
    pub objects: Objects,
    /// The paths of the files that they reference. Set by [`crate::manifest::FileCache::complete`].
    pub referenced_files: ReferencedFiles,
    /// Objects that no active framework accepts but one in this commit may. They are desired but
    /// not yet validated. Sorted by key.
    pub waiting: Vec<WaitingObject>,
    /// The frameworks that they wait for: those of this commit that have not yet described their
    /// kinds.
    pub awaited: BTreeSet<String>,
    /// Those of `awaited` that are held, and why.
    pub held: BTreeMap<String, String>,
    /// The objects whose change waits for a registry or a download.
    pub delayed: BTreeMap<ObjectKey, Delay>,
    /// The objects known to be in `invalid_files`, each with its file.
    pub in_invalid_files: BTreeMap<ObjectKey, String>,
    /// The `before` hooks in `invalid_files`, each with its wave.
    pub(crate) invalid_hooks: BTreeMap<ObjectKey, i32>,
    /// The objects that `invalid_files` name with `movedFrom.namespace`.
    pub invalid_moves: BTreeSet<ObjectKey>,
    /// All errors, sorted by file and position; at most [`crate::manifest::MAX_DIAGNOSTICS`].
    pub faults: Vec<Fault>,
    /// Files with an error. None of their objects is in `objects`.
    pub invalid_files: BTreeSet<String>,
    /// The symbolic links to directories that were not followed.
    pub links: Vec<super::links::SkippedPath>,
    /// The number of manifest files.
    pub files: usize,
    /// All parsed Frameworks of the commit, including those in invalid files.
    pub frameworks: Vec<Arc<LoadedObject>>,
    /// The names of the commit's overlays.
    pub overlays: BTreeSet<String>,
    /// Those of `overlays` whose objects are among the plain ones, because of `deploy: true`.
    pub deployed_overlays: BTreeSet<String>,
    /// The files that are bases of an overlay, and so are not plain manifests.
    pub bases: Arc<BTreeSet<Arc<str>>>,
    /// Warnings about the applied overlays; [`crate::manifest::commit_warnings`] reports them.
    pub(crate) warnings: Vec<Fault>,
    /// The commit's plain policies, if the objects come from an overlay.
    pub(crate) policies: Vec<Arc<LoadedObject>>,
    /// Documents that a framework of this commit may accept, kept until `awaited` is known.
    pub(crate) pending: Vec<Arc<PendingDocument>>,
}

impl LoadedCommit {
    /// The keys of all desired objects, including the waiting ones.
    pub fn wanted(&self) -> BTreeSet<&ObjectKey> {
        let validated = self.objects.iter().map(|object| &object.desired.key);
        validated
            .chain(self.waiting.iter().map(|waiting| &waiting.key))
            .collect()
    }

    /// Whether an object is desired, even if it is still waiting.
    pub fn wants(&self, key: &ObjectKey) -> bool {
        self.objects.get(key).is_some() || self.waits(key)
    }

    /// Whether an object waits for a framework.
    pub(crate) fn waits(&self, key: &ObjectKey) -> bool {
        self.waiting.binary_search_by(|it| it.key.cmp(key)).is_ok()
    }

    /// Looks up an object by key.
    pub fn object(&self, key: &ObjectKey) -> Option<&LoadedObject> {
        self.objects.get(key).map(Arc::as_ref)
    }

    /// Adds errors from a later check, marks their files invalid and removes those files' objects.
    pub fn reject(&mut self, faults: Vec<Fault>) {
        if faults.is_empty() {
            return;
        }
        let bad = faults.iter().filter(|fault| !fault.file.is_empty());
        self.invalid_files
            .extend(bad.map(|fault| fault.file.clone()));
        let invalid_files = &self.invalid_files;
        let objects = self.objects.iter();
        let objects =
            objects.filter_map(|it| Some((&it.desired.key, it.file_among(invalid_files)?)));
        let waiting = self.waiting.iter().map(|it| (&it.key, &*it.origin.file));
        let leaving = objects.chain(waiting.filter(|(_, file)| invalid_files.contains(*file)));
        self.in_invalid_files
            .extend(leaving.map(|(key, file)| (key.clone(), file.to_owned())));
        let rejected = self
            .objects
            .iter()
            .filter(|it| it.file_among(invalid_files).is_some());
        let hooks = rejected.filter_map(|it| before_hook(&it.desired.key, &it.desired.lifecycle));
        self.invalid_hooks.extend(hooks);
        self.objects
            .retain(|object| object.file_among(invalid_files).is_none());
        self.waiting
            .retain(|waiting| !invalid_files.contains(&waiting.origin.file));
        self.faults.extend(faults);
        self.faults = sort_and_truncate(std::mem::take(&mut self.faults));
    }
}

/// Caches file results by path, blob and kinds, while commits contain the files. When the kinds
/// change, a valid file stays cached if the kinds of its own objects are unchanged.
#[derive(Debug)]
pub struct ParseCache {
    pub(crate) outcomes: BTreeMap<ManifestFile, Arc<FileOutcome>>,
    pub(crate) kinds: Option<Kinds>,
    envelope: Option<Schema>,
    parsed: u64,
    pub(crate) pinned: PinCache,
}

impl Default for ParseCache {
    fn default() -> Self {
        Self {
            outcomes: BTreeMap::new(),
            kinds: None,
            // The schema is built in, and a test checks that it compiles.
            envelope: Schema::compile(envelope_schema()).ok(),
            parsed: 0,
            pinned: PinCache::new(),
        }
    }
}

impl ParseCache {
    /// The number of files parsed so far, that is, cache misses.
    pub fn parsed(&self) -> u64 {
        self.parsed
    }

    /// Updates the cache to contain exactly these files.
    pub(crate) fn read<'a>(
        &mut self,
        files: impl Iterator<Item = &'a ManifestFile> + Clone,
        kinds: &Kinds,
        check: impl FnOnce(&[&ManifestFile], Checker<'_>) -> Vec<FileOutcome>,
    ) {
        // Retry files that were unreadable.
        self.outcomes.retain(|_, outcome| !outcome.is_unreadable());
        let before = self.kinds.replace(kinds.clone());
        if let Some(before) = before.filter(|before| before.fingerprint() != kinds.fingerprint()) {
            let is_same = |kind: &str| kinds.is_same(&before, kind);
            self.outcomes
                .retain(|_, outcome| outcome.is_still_valid(is_same));
        }
        let known = files.clone().map(|file| self.outcomes.get(file).cloned());
        let known: Vec<Option<Arc<FileOutcome>>> = known.collect();
        let unknown = files.clone().zip(&known);
        let unknown = unknown.filter_map(|(file, known)| known.is_none().then_some(file));
        let unknown: Vec<&ManifestFile> = unknown.collect();
        let checker = self.files(kinds).checker;
        let checked = checker.map_or_else(Vec::new, |checker| check(&unknown, checker));
        self.parsed += u64::try_from(checked.len()).unwrap_or(u64::MAX);
        let mut checked = checked.into_iter().map(Arc::new);
        // Building a map from sorted input is much cheaper than inserting one by one.
        let outcomes = files.zip(known).filter_map(|(file, known)| {
            let outcome = known.or_else(|| checked.next())?;
            Some((file.clone(), outcome))
        });
        self.outcomes = outcomes.collect();
    }

    pub(crate) fn files<'a>(&'a self, kinds: &'a Kinds) -> CheckedFiles<'a> {
        let envelope = self.envelope.as_ref();
        CheckedFiles {
            outcomes: &self.outcomes,
            checker: envelope.map(|envelope| Checker { envelope, kinds }),
        }
    }
}

/// Validates individual files. A commit's files may be validated in parallel.
#[derive(Debug, Clone, Copy)]
pub struct Checker<'a> {
    pub(crate) envelope: &'a Schema,
    pub(crate) kinds: &'a Kinds,
}

impl Checker<'_> {
    /// Validates a file's bytes, or reports its read error. [`crate::manifest::MAX_FILE_BYTES`]
    /// plus one byte suffices to detect an oversized file.
    pub fn check(self, file: &ManifestFile, bytes: Result<&[u8], UnreadableFile>) -> FileOutcome {
        match bytes {
            Ok(bytes) => file::check(&file.path, bytes, self.envelope, self.kinds),
            Err(error) => unreadable(&file.path, &error),
        }
    }
}

/// The results of the files in the working set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckedFiles<'a> {
    pub(crate) outcomes: &'a BTreeMap<ManifestFile, Arc<FileOutcome>>,
    pub(crate) checker: Option<Checker<'a>>,
}

impl CheckedFiles<'_> {
    /// Combines the objects and errors of all files.
    pub(crate) fn assemble(self) -> LoadedCommit {
        assemble(self.outcomes.values().map(Arc::as_ref))
    }
}

/// Loads the files of a commit without overlays. The caller must then run
/// [`crate::manifest::check_frameworks`].\n\n`check` receives the files that are not in `cache` and
/// returns their results in the same order.
///
/// Pure apart from the cache: the result depends only on the files and kinds, not on the files'
/// order.
pub fn load(
    files: &[ManifestFile],
    kinds: &Kinds,
    cache: &mut ParseCache,
    check: impl FnOnce(&[&ManifestFile], Checker<'_>) -> Vec<FileOutcome>,
) -> LoadedCommit {
    cache.read(files.iter(), kinds, check);
    cache.files(kinds).assemble()
}

impl FileOutcome {
    /// Whether this result still holds if the kinds selected by `is_same` are unchanged. Always
    /// false for a file with errors.
    fn is_still_valid(&self, is_same: impl Fn(&str) -> bool) -> bool {
        let is_good = self.faults.is_empty() && self.pending.is_empty();
        is_good && self.objects.iter().all(|it| is_same(&it.desired.key.kind))
    }

    pub(crate) fn is_unreadable(&self) -> bool {
        self.faults
            .iter()
            .any(|fault| fault.code == Code::UnreadableFile)
    }
}

fn unreadable(path: &str, error: &UnreadableFile) -> FileOutcome {
    let span_error = SpanError::new(
        Code::UnreadableFile,
        Position::default(),
        error.message.clone(),
        error.hint.clone(),
    );
    FileOutcome {
        faults: vec![span_error.in_file(path, &Lines::new(""))],
        ..FileOutcome::default()
    }
}

pub(crate) fn assemble<'a>(
    outcomes: impl Iterator<Item = &'a FileOutcome> + Clone,
) -> LoadedCommit {
    let objects = || outcomes.clone().flat_map(|outcome| &outcome.objects);
    let frameworks: Vec<Arc<LoadedObject>> = objects()
        .filter(|object| object.desired.key.kind == FRAMEWORK)
        .cloned()
        .collect();
    let declared = frameworks.iter();
    let declared: BTreeSet<String> = declared.map(|it| it.desired.key.name.clone()).collect();
    let mut faults: Vec<Fault> = foreign_files::group_by_type(outcomes.clone());
    let mut pending: Vec<Arc<PendingDocument>> = Vec::new();
    let mut invalid_hooks = BTreeMap::new();
    for outcome in outcomes.clone().filter(|it| it.foreign.is_none()) {
        faults.extend(outcome.faults.iter().cloned());
        for document in &outcome.pending {
            if document.may_wait_for(&declared) {
                pending.push(Arc::clone(document));
            } else {
                invalid_hooks.extend(document.before_hook());
                faults.extend(document.faults.iter().cloned());
            }
        }
    }
    let mut first: BTreeMap<&ObjectKey, &Arc<LoadedObject>> = BTreeMap::new();
    for object in objects() {
        if let Some(other) = first.get(&object.desired.key) {
            faults.push(duplicate_error(object, other));
            faults.push(duplicate_error(other, object));
        } else {
            first.insert(&object.desired.key, object);
        }
    }
    let all = faults
        .iter()
        .chain(outcomes.clone().flat_map(|it| &it.faults));
    let invalid_files: BTreeSet<String> = all.map(|fault| fault.file.clone()).collect();
    let in_invalid_files = first
        .values()
        .filter_map(|object| Some((&object.desired.key, object.file_among(&invalid_files)?)))
        .map(|(key, file)| (key.clone(), file.to_owned()))
        .collect();
    let rejected = objects().filter(|it| it.file_among(&invalid_files).is_some());
    invalid_hooks
        .extend(rejected.filter_map(|it| before_hook(&it.desired.key, &it.desired.lifecycle)));
    LoadedCommit {
        invalid_hooks,
        in_invalid_files,
        objects: first
            .into_values()
            .filter(|object| object.file_among(&invalid_files).is_none())
            .cloned()
            .collect(),
        faults: sort_and_truncate(faults),
        invalid_files,
        files: outcomes.clone().count(),
        frameworks,
        pending,
        ..LoadedCommit::default()
    }
}

fn duplicate_error(object: &LoadedObject, other: &LoadedObject) -> Fault {
    let place = &other.desired.origin;
    let name = other.origin_of("/metadata/name");
    let mut fault = diagnostic_at(
        object,
        "/metadata/name",
        Code::DuplicateObject,
        format!(
            "{} is defined here and at {}:{}",
            object.desired.key, place.file, place.line
        ),
        "keep one of the two, or give one another name or namespace".to_owned(),
    );
    fault.related.push(Related {
        file: name.file,
        line: name.line,
        column: name.column.unwrap_or(1),
        message: "the other definition is here".to_owned(),
    });
    fault
}

/// Builds a diagnostic at a field of an object. `pointer` starts at the document root
/// (`/spec/run/command`). An aliased field is reported at the alias, with its definition as a
/// related position. A field set by an overlay is reported in the overlay's file.
pub fn diagnostic_at(
    object: &LoadedObject,
    pointer: &str,
    code: Code,
    message: String,
    hint: String,
) -> Fault {
    let (range, alias) = object.spans.range(pointer);
    let mut span_error = SpanError::at_range(code, alias.unwrap_or(range), message, hint);
    if alias.is_some() {
        span_error = span_error.with_related(range.start, "the value is written here");
    }
    let fault = span_error.in_file(&object.desired.origin.file, &Lines::new(&object.text));
    match &object.layers {
        Some(layers) => layers.locate(fault, Some(object.spans.start())),
        None => fault,
    }
}
