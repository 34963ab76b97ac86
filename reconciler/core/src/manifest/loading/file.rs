//! Parses and validates the documents of one manifest file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::POLICY;
use kelson_model::object::{DesiredObject, Origin};
use kelson_model::source::Fault;

use super::commit::{Checker, LoadedObject};
use super::pending_kinds::PendingDocument;
use super::resolve;
use super::secrets;
use super::source_digest;
use crate::manifest::builtin::namespace::effective_lifecycle;
use crate::manifest::diagnostics::error::{MAX_DIAGNOSTICS, Rewrite, SpanError};
use crate::manifest::diagnostics::foreign_files;
use crate::manifest::diagnostics::misplaced_fields;
use crate::manifest::overlay::{Layers, OVERLAY, Overlay};
use crate::manifest::policy::rule_error;
use crate::manifest::schema::envelope::{self, DocumentContext};
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::schema::normalize::ScalarCorrection;
use crate::manifest::schema::shorthands;
use crate::manifest::schema::validate::{CheckContext, Schema};
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse;
use crate::manifest::yaml::spans::Spans;
use crate::manifest::yaml::tree::{Node, Position};

/// The result of loading one file. It depends only on the path, the bytes and the kinds.
#[derive(Debug, Default)]
pub struct FileOutcome {
    pub(crate) objects: Vec<Arc<LoadedObject>>,
    pub(crate) faults: Vec<Fault>,
    /// Documents that no active framework accepts.
    pub(crate) pending: Vec<Arc<PendingDocument>>,
    /// The file's type, if it belongs entirely to another tool.
    pub(crate) foreign: Option<&'static str>,
    /// Set if the file is an Overlay, valid or not. It then has no objects.
    pub(crate) overlay: Option<Arc<Overlay>>,
}

impl FileOutcome {
    /// All errors, assuming that no framework is awaited.
    pub(crate) fn all_errors(&self) -> Vec<Fault> {
        let pending = self.pending.iter().flat_map(|it| &it.faults);
        self.faults.iter().chain(pending).cloned().collect()
    }

    /// Whether the file contains only valid objects.
    pub(crate) fn is_plain(&self) -> bool {
        self.faults.is_empty() && self.pending.is_empty() && self.overlay.is_none()
    }

    /// Whether the file may affect others even if its own objects are not selected.
    pub(crate) fn affects_other_files(&self) -> bool {
        let has_policy = self.objects.iter().any(|it| it.desired.key.kind == POLICY);
        has_policy || self.overlay.is_some() || self.is_unreadable()
    }

    fn from_overlay(overlay: Overlay) -> Self {
        Self {
            faults: overlay.faults().to_vec(),
            overlay: Some(Arc::new(overlay)),
            ..Self::default()
        }
    }
}

/// Reads and checks one file.
pub(crate) fn check(path: &str, bytes: &[u8], envelope: &Schema, kinds: &Kinds) -> FileOutcome {
    let text = match parse::decode(bytes) {
        Ok(text) => text,
        Err(error) => {
            let shown = String::from_utf8_lossy(
                bytes
                    .get(..parse::MAX_FILE_BYTES.min(bytes.len()))
                    .unwrap_or_default(),
            );
            let faults = vec![error.in_file(path, &Lines::new(&shown))];
            if Overlay::has_kind_line(&shown) {
                return FileOutcome::from_overlay(Overlay::new(path, "", &[], faults));
            }
            return FileOutcome {
                faults,
                ..FileOutcome::default()
            };
        }
    };
    let text = &*text;
    let lines = Lines::new(text);
    if let Some(error) = foreign_files::lfs_pointer_error(text) {
        return FileOutcome {
            faults: vec![error.in_file(path, &lines)],
            ..FileOutcome::default()
        };
    }
    let read = parse::read(text);
    let is_overlay = Overlay::is_intended(text, &read, kinds);
    if !is_overlay && let Some((what, error)) = foreign_files::detect(path, text, &read.documents) {
        return FileOutcome {
            faults: vec![error.in_file(path, &lines)],
            foreign: Some(what),
            ..FileOutcome::default()
        };
    }
    let file = FileContext {
        path,
        lines: &lines,
        text: Arc::from(text),
        already_reported: read.errors.iter().map(|error| error.position).collect(),
        envelope,
        kinds,
        layers: None,
    };
    let mut collected = Accumulator {
        errors: read.errors,
        ..Accumulator::default()
    };
    let mut foreign = foreign_files::ForeignDocuments::default();
    for document in &read.documents {
        if !foreign.try_add(path, document) {
            file.document(document, &mut collected);
        }
    }
    collected.errors.extend(foreign.into_error());
    for error in &mut collected.errors {
        if error.code == Code::AmbiguousScalar
            && let Some(corrections) = collected.corrections.remove(&error.position)
        {
            error.hint = corrections.hint;
            error.replacement = corrections.rewrite.map(Box::new);
        }
    }
    let mut outcome = collected.outcome;
    outcome.faults = collected
        .errors
        .into_iter()
        .take(MAX_DIAGNOSTICS)
        .map(|error| error.in_file(path, &lines))
        .collect();
    if is_overlay {
        let faults = outcome.all_errors();
        return FileOutcome::from_overlay(Overlay::new(path, text, &read.documents, faults));
    }
    outcome
}

/// Validates the documents of a base after overlays were applied.
pub(crate) fn check_rendered(
    path: &str,
    text: &Arc<str>,
    documents: &[Node],
    layers: &Arc<Layers>,
    checker: Checker<'_>,
) -> FileOutcome {
    let lines = Lines::new(text);
    let file = FileContext {
        path,
        lines: &lines,
        text: Arc::clone(text),
        already_reported: BTreeSet::new(),
        envelope: checker.envelope,
        kinds: checker.kinds,
        layers: Some(layers),
    };
    let mut collected = Accumulator::default();
    for document in documents {
        let mut foreign = foreign_files::ForeignDocuments::default();
        if let Some(kind) = document
            .at("/kind")
            .filter(|it| it.as_text() == Some(OVERLAY))
        {
            let (message, hint) = (
                "an overlay cannot produce an Overlay",
                "write the kind of an object",
            );
            let error = SpanError::at_value(Code::BadOverlay, kind, message, hint);
            collected.errors.push(error);
        } else if !foreign.try_add(path, document) {
            file.document(document, &mut collected);
        }
        let faults = &mut collected.outcome.faults;
        let remaining = MAX_DIAGNOSTICS.saturating_sub(faults.len());
        let errors = collected
            .errors
            .drain(..)
            .chain(foreign.into_error())
            .take(remaining);
        faults.extend(errors.map(|error| file.to_diagnostic(error, document)));
    }
    collected.outcome
}

/// The context for validating a file's documents.
struct FileContext<'a> {
    path: &'a str,
    lines: &'a Lines<'a>,
    text: Arc<str>,
    /// Positions at which the YAML parser has already reported an error.
    already_reported: BTreeSet<Position>,
    envelope: &'a Schema,
    kinds: &'a Kinds,
    layers: Option<&'a Arc<Layers>>,
}

/// The accumulated results of a file's documents.
#[derive(Default)]
struct Accumulator {
    outcome: FileOutcome,
    errors: Vec<SpanError>,
    /// The number of errors recorded in `outcome`.
    error_count: usize,
    corrections: BTreeMap<Position, ScalarCorrection>,
}

impl FileContext<'_> {
    /// The file in which a line of a document is written.
    fn file_of(&self, line: u32) -> &str {
        self.layers
            .map_or(self.path, |it| it.resolve_line(self.path, line).0)
    }

    fn to_diagnostic(&self, error: SpanError, document: &Node) -> Fault {
        let fault = error.in_file(self.path, self.lines);
        match self.layers {
            Some(layers) => layers.locate(fault, Some(document.position)),
            None => fault,
        }
    }

    fn document(&self, document: &Node, collected: &mut Accumulator) {
        let kind = document.get("kind").and_then(|it| it.value.as_text());
        let known = kind.and_then(|kind| self.kinds.get(kind));
        let context = DocumentContext {
            lines: self.lines,
            already_reported: &self.already_reported,
            spec: known.map(|known| &known.schema.json),
        };
        let opened = envelope::parse(self.envelope, document, context);
        collected.errors.extend(opened.errors);
        collected.corrections.extend(opened.corrections);
        let Some(kind) = opened.kind else {
            return;
        };
        let origin = Origin {
            file: self.path.to_owned(),
            line: document.position.line,
            column: None,
        };
        let Some(known) = known else {
            let object = opened.envelope.map(|envelope| (envelope, origin));
            let error = unknown_kind(&kind, document, self.kinds);
            self.add_pending(document, object, None, vec![error], collected);
            return;
        };
        let Some(spec) = document
            .get("spec")
            .filter(|entry| entry.value.as_mapping().is_some())
        else {
            return;
        };
        let place = CheckContext {
            base: "/spec",
            already_reported: &self.already_reported,
            spec: None,
        };
        let mut checked = known.schema.check(&spec.value, place);
        // Only after a failure, so that a value which the schema accepts is never reinterpreted.
        let mut expanded = None;
        if !checked.span_errors.is_empty() {
            let templates = known.reader().programs(&checked.value);
            expanded = shorthands::expand(document, &templates, &mut collected.errors);
        }
        let document = expanded.as_ref().unwrap_or(document);
        let spec = document.get("spec").unwrap_or(spec);
        if expanded.is_some() {
            checked = known.schema.check(&spec.value, place);
        }
        misplaced_fields::suggest_nesting(
            &mut checked.span_errors,
            &spec.value,
            &known.schema.json,
            self.lines,
        );
        collected.corrections.extend(checked.corrections);
        if !checked.span_errors.is_empty() {
            if known.framework.is_none()
                && !self.kinds.is_route(&kind)
                && !self.kinds.is_volume(&kind)
                && !self.kinds.is_backup_store(&kind)
            {
                // No framework of this commit can redefine the other built-in kinds.
                collected.errors.extend(checked.span_errors);
                return;
            }
            let object = opened.envelope.map(|envelope| (envelope, origin));
            let framework = known.framework.clone();
            self.add_pending(document, object, framework, checked.span_errors, collected);
            return;
        }
        let Some(envelope) = opened.envelope else {
            return;
        };
        if kind == POLICY {
            collected.errors.extend(rule_error(document));
        }
        let file_of = |line| self.file_of(line);
        let programs = known.reader().programs(&checked.value);
        let (mut file_refs, mut bad_paths) =
            resolve::file_refs(file_of, &kind, &programs, &checked.value, document);
        collected.errors.append(&mut bad_paths);
        let (mut secret_refs, mut misplaced) = secrets::file_refs(
            file_of,
            self.layers.and_then(|it| it.shared_secrets()),
            self.kinds,
            &envelope.key,
            &programs,
            &checked.value,
            document,
        );
        file_refs.append(&mut secret_refs);
        collected.errors.append(&mut misplaced);
        collected.outcome.objects.push(Arc::new(LoadedObject {
            desired: DesiredObject {
                key: envelope.key,
                labels: envelope.labels,
                lifecycle: effective_lifecycle(&kind, envelope.lifecycle, &checked.value),
                spec: checked.value.into(),
                origin,
                written: Some(source_digest::digest(&spec.value)),
                commits: Vec::new(),
            },
            spans: Spans::from_node(document),
            file_refs,
            text: Arc::clone(&self.text),
            layers: self.layers.cloned(),
        }));
    }

    /// Records errors that depend on the framework's schema separately from those that hold under
    /// any framework.
    fn add_pending(
        &self,
        document: &Node,
        object: Option<(envelope::Envelope, Origin)>,
        framework: Option<String>,
        errors: Vec<SpanError>,
        collected: &mut Accumulator,
    ) {
        let remaining = MAX_DIAGNOSTICS.saturating_sub(collected.error_count).max(1);
        let faults: Vec<Fault> = errors
            .into_iter()
            .take(remaining)
            .map(|error| self.to_diagnostic(error, document))
            .collect();
        collected.error_count += faults.len();
        collected.outcome.pending.push(Arc::new(PendingDocument {
            object,
            framework,
            faults,
        }));
    }
}

fn unknown_kind(kind: &str, document: &Node, kinds: &Kinds) -> SpanError {
    let known: Vec<&str> = kinds.names().collect();
    let suggestion = kinds.nearest(kind);
    let hint = match &suggestion {
        Some(suggestion) => format!("did you mean {}?", suggestion.word),
        None => format!(
            "known kinds: {}; any other kind needs a Framework that provides it",
            known.join(", ")
        ),
    };
    let node = document.get("kind").map_or(document, |it| &it.value);
    let rewrite = suggestion.map(|suggestion| Rewrite {
        range: node.range(),
        text: suggestion.word.to_owned(),
        is_certain: suggestion.is_certain,
    });
    let message = format!(
        "no framework provides the kind {}",
        crate::manifest::yaml::tree::truncate(kind)
    );
    SpanError::at_value(Code::UnknownKind, node, message, hint).with_rewrite(rewrite)
}
