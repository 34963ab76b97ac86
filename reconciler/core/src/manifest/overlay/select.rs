//! Selects a commit's desired objects: those of one overlay, or the plain ones, which include those
//! of overlays with `deploy`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, POLICY, is_fleet};
use kelson_model::object::Namespace;
use kelson_model::source::{Fault, Related};
use serde_json::Value;

use super::base_detection::{Claims, MAX_OVERLAYS};
use super::bases::{Bases, ManifestTree};
use super::contribution::Layout;
use super::declaration::Overlay;
use super::layers::Layers;
use super::parameters::Bindings;
use super::render::{RenderedBase, overlay_error, render};
use crate::fleet::Pattern;
use crate::manifest::diagnostics::suggestions::nearest;
use crate::manifest::loading::commit::{CheckedFiles, LoadedCommit, assemble};
use crate::manifest::loading::file::{self, FileOutcome};
use crate::manifest::loading::file_cache::FileCache;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::yaml::parse;
use crate::manifest::yaml::tree::truncate;

/// Selects the desired objects of successive commits.
#[derive(Debug, Default)]
pub struct OverlaySelector {
    selected: Option<String>,
    /// The parameters of the selected overlay.
    bindings: Option<Arc<Bindings>>,
    /// The files that were overlays when they could last be read.
    known: BTreeSet<Arc<str>>,
    /// The layout of the last assembled commit.
    layout: Option<Layout>,
}

impl OverlaySelector {
    /// Selects an overlay by name, or the plain objects with `None`.
    pub fn select(&mut self, overlay: Option<String>) {
        self.selected = overlay;
    }

    /// Sets the parameters of the selected overlay. Returns whether they have changed.
    pub fn bind(&mut self, bindings: Option<Bindings>) -> bool {
        let is_other = self.bindings.as_deref() != bindings.as_ref();
        if is_other {
            self.bindings = bindings.map(Arc::new);
        }
        is_other
    }

    /// The name and target namespace of each overlay last read. Overlays without a single certain
    /// namespace are omitted.
    pub fn namespaces(file_cache: &FileCache) -> Vec<(String, Namespace)> {
        let mut all: BTreeMap<&str, Option<Namespace>> = BTreeMap::new();
        let outcomes = file_cache.cache.outcomes.values();
        for overlay in outcomes.filter_map(|it| it.overlay.as_ref()) {
            if let Some(name) = overlay.name() {
                let is_first = !all.contains_key(name);
                all.insert(name, overlay.namespace().filter(|_| is_first));
            }
        }
        all.into_iter()
            .filter_map(|(name, namespace)| Some((name.to_owned(), namespace?)))
            .collect()
    }

    /// The layout that cached files depend on, given `loaded`, the last assembled commit after all
    /// checks. `None` if an error affects all files, so that none may be cached.
    pub fn layout(&self, loaded: &LoadedCommit) -> Option<Layout> {
        let layout = self.layout.as_ref()?;
        let mut overlays = layout.layers.iter().flat_map(|layers| layers.files());
        let is_bad = overlays.any(|file| loaded.invalid_files.contains(file));
        (!is_bad).then(|| layout.clone())
    }

    /// Assembles the objects of the parsed working set, and of the cached files needed to validate
    /// them. `unlisted` has errors for entries that could be manifests but cannot be read as such.
    /// `tree` is used only if there are overlays.
    ///
    /// If an overlay's bases are unknown, any file may be a base, so the result is an error and no
    /// plain objects.
    pub fn assemble(
        &mut self,
        file_cache: &mut FileCache,
        kinds: &Kinds,
        unlisted: &[Fault],
        tree: &mut dyn ManifestTree,
    ) -> LoadedCommit {
        // The keys of a base are known only after rendering.
        let loaded = self.assemble_working_set(file_cache, kinds, unlisted, tree);
        if file_cache.invalidate_related() {
            return self.assemble_working_set(file_cache, kinds, unlisted, tree);
        }
        loaded
    }

    fn assemble_working_set(
        &mut self,
        file_cache: &mut FileCache,
        kinds: &Kinds,
        unlisted: &[Fault],
        tree: &mut dyn ManifestTree,
    ) -> LoadedCommit {
        self.layout = None;
        let errors = Vec::from_iter(unlisted.iter().filter(|it| it.is_blocking()).cloned());
        let before = std::mem::take(&mut file_cache.contributions);
        let files = file_cache.cache.files(kinds);
        let CheckedFiles { outcomes, checker } = files;
        let Some(checker) = checker else {
            return errors_only(errors);
        };
        let overlays = outcomes.values().filter_map(|it| it.overlay.clone());
        let overlays: Vec<Arc<Overlay>> = overlays.collect();
        let hidden = self.unreadable_overlays(files, &overlays, unlisted);
        let mut bases = Bases {
            tree,
            checker,
            file_cache: &*file_cache,
            before,
            contributions: BTreeMap::new(),
            found: BTreeMap::new(),
            warnings: Vec::new(),
        };
        // Render it first, so that other overlays cannot exhaust the limit on bases.
        let selected = self.selected.as_deref();
        let bindings = self.bindings.as_ref();
        let selected = selected.map(|name| load_overlay(name, bindings, &overlays, &mut bases));
        let mut claims = Claims::from_overlays(&overlays, &mut bases);
        claims.errors.extend(hidden);
        let fleets = instance_patterns(outcomes.values().map(Arc::as_ref));
        let is_instance = |path: &str, outcome: &FileOutcome| {
            let mut patterns = fleets.iter().filter_map(|it| Pattern::parse(it).ok());
            outcome.objects.is_empty() && patterns.any(|it| it.file_name(path).is_some())
        };
        let unclaimed = outcomes.iter().filter(|(file, outcome)| {
            outcome.overlay.is_none()
                && !claims.has(&file.path)
                && !is_instance(&file.path, outcome)
        });
        let plain = unclaimed
            .clone()
            .filter(|(file, _)| !claims.covers(&file.path));
        let (deployed, others): (Vec<_>, Vec<_>) = overlays
            .iter()
            .cloned()
            .partition(|it| claims.is_deployed(it));
        let mut loaded = match selected {
            Some((mut loaded, layout)) => {
                self.layout = layout;
                let good = unclaimed.filter(|(_, outcome)| outcome.faults.is_empty());
                let objects = good.flat_map(|(_, outcome)| &outcome.objects);
                let policies = objects.filter(|it| it.desired.key.kind == POLICY);
                loaded.policies = policies.cloned().collect();
                loaded
            }
            None if claims.errors.is_empty() => {
                let (rendered, mut faults, layout) = render(&deployed, None, &mut bases);
                self.layout = layout.filter(|_| claims.local_errors.is_empty());
                for unresolved in &claims.local_errors {
                    let blocks = unclaimed
                        .clone()
                        .any(|(file, _)| unresolved.covers(&file.path));
                    faults.retain(|it| !unresolved.faults.contains(it));
                    faults.extend(unresolved.faults.iter().cloned().map(|fault| match blocks {
                        true => with_local_block_hint(fault, &unresolved.directory),
                        false => fault,
                    }));
                }
                let rendered = Vec::from_iter(rendered.into_iter().map(|it| check(it, &mut bases)));
                let none = Arc::new(Layers::default());
                for (file, outcome) in plain.clone() {
                    bases.contribution(file).outcomes =
                        vec![(Arc::clone(&none), Arc::clone(outcome))];
                }
                let all = plain.map(|(_, outcome)| outcome).chain(&rendered);
                let mut loaded = assemble(all.map(Arc::as_ref));
                faults.extend(errors);
                loaded.reject(faults);
                loaded
            }
            None => {
                let mut loaded = errors_only(
                    claims
                        .errors
                        .iter()
                        .cloned()
                        .map(with_global_block_hint)
                        .collect(),
                );
                loaded.reject(errors);
                loaded
            }
        };
        loaded.files = outcomes.len();
        let names = overlays
            .iter()
            .take(MAX_OVERLAYS)
            .filter_map(|it| it.name());
        loaded.overlays = names.map(str::to_owned).collect();
        let names = deployed.iter().filter_map(|it| it.name());
        let names = names.filter(|name| others.iter().all(|it| it.name() != Some(*name)));
        loaded.deployed_overlays = names.map(str::to_owned).collect();
        loaded.bases = Arc::new(claims.files);
        loaded.warnings = bases.warnings;
        file_cache.contributions = bases.contributions;
        loaded
    }

    /// Errors for unreadable paths that may hide an overlay, judging by their name or because they
    /// held one before.
    fn unreadable_overlays(
        &mut self,
        files: CheckedFiles<'_>,
        overlays: &[Arc<Overlay>],
        unlisted: &[Fault],
    ) -> Vec<Fault> {
        let faults = files.outcomes.values().flat_map(|outcome| &outcome.faults);
        let unread = faults.filter(|fault| fault.code == Code::UnreadableFile);
        let before = std::mem::take(&mut self.known);
        self.known = overlays.iter().map(|it| Arc::clone(&it.path)).collect();
        let missing: Vec<Arc<str>> = before.difference(&self.known).cloned().collect();
        let mut hidden = Vec::new();
        for fault in unread.chain(unlisted) {
            let place = fault.file.trim_end_matches(".kelsonignore");
            let below: Vec<_> = missing.iter().filter(|it| it.starts_with(place)).collect();
            if !below.is_empty() || fault.is_blocking() && place.to_lowercase().contains("overlay")
            {
                // A linked directory is only a warning, unless it has replaced a known overlay.
                let code = Code::UnreadableFile.into();
                hidden.push(Fault {
                    code,
                    ..fault.clone()
                });
            }
            self.known.extend(below.into_iter().cloned());
        }
        hidden
    }
}

/// The `each.files` of the Environments that read this repository. Their files are not manifests.
pub(crate) fn instance_patterns<'a>(files: impl Iterator<Item = &'a FileOutcome>) -> Vec<String> {
    let objects = files.flat_map(|it| &it.objects);
    let fleets = objects.map(|it| &it.desired);
    let fleets = fleets.filter(|it| is_fleet(&it.key, &it.spec));
    let own = fleets.filter(|it| it.spec.pointer("/source").is_none());
    let patterns = own.filter_map(|it| match it.spec.pointer("/each/files")? {
        Value::String(pattern) => Some(pattern),
        _ => None,
    });
    patterns.collect()
}

/// The overlays that the Environments in a manifest name, whether or not they are valid.
pub fn named_overlays(text: &str) -> Vec<String> {
    let documents = parse::read(text).documents;
    let names = documents.iter().filter_map(|document| {
        let is_environment = document.at("/kind")?.as_text()? == ENVIRONMENT;
        let name = document.at("/spec/overlay")?.as_text()?;
        is_environment.then(|| name.to_owned())
    });
    names.collect()
}

fn load_overlay(
    name: &str,
    bindings: Option<&Arc<Bindings>>,
    all: &[Arc<Overlay>],
    bases: &mut Bases<'_>,
) -> (LoadedCommit, Option<Layout>) {
    let mut named = all.iter().filter(|it| it.name() == Some(name));
    let overlay = match (named.next(), named.next()) {
        (Some(overlay), None) => overlay,
        (Some(one), Some(other)) => return (errors_only(duplicate_errors(name, one, other)), None),
        (None, _) => return (errors_only(unknown_overlay_errors(name, all)), None),
    };
    let (rendered, faults, layout) = render(std::slice::from_ref(overlay), bindings, bases);
    let outcomes: Vec<Arc<FileOutcome>> = rendered.into_iter().map(|it| check(it, bases)).collect();
    let mut loaded = assemble(outcomes.iter().map(Arc::as_ref));
    loaded.reject(faults);
    (loaded, layout)
}

/// Validates a rendered base and records its contribution. The result is reused while the layers
/// are unchanged.
fn check(base: RenderedBase, bases: &mut Bases<'_>) -> Arc<FileOutcome> {
    let times = bases.contribution(&base.file).outcomes.len();
    let before = bases.before.get(&base.file);
    let before = before.and_then(|contribution| contribution.outcomes.get(times));
    let outcome = match before.filter(|(layers, _)| *layers == base.layers) {
        Some((_, outcome)) => Arc::clone(outcome),
        None => Arc::new(file::check_rendered(
            &base.file.path,
            &base.text,
            &base.documents,
            &base.layers,
            bases.checker,
        )),
    };
    let contribution = bases.contribution(&base.file);
    contribution.work += base.work;
    contribution.marks.extend(base.marks);
    contribution
        .outcomes
        .push((base.layers, Arc::clone(&outcome)));
    outcome
}

fn errors_only(faults: Vec<Fault>) -> LoadedCommit {
    let mut loaded = LoadedCommit::default();
    loaded.reject(faults);
    loaded
}

fn with_global_block_hint(mut fault: Fault) -> Fault {
    fault.hint.push_str(
        "; no manifest is accepted until this overlay's bases are known, because any could \
         be a base",
    );
    fault
}

fn with_local_block_hint(mut fault: Fault, directory: &str) -> Fault {
    let place = match directory {
        "" => "the repository".to_owned(),
        _ => format!("{directory}/"),
    };
    fault.hint = format!(
        "{}; manifests in {place} are blocked until this overlay's bases are known, because \
         any could be a base",
        fault.hint
    );
    fault
}

/// The error for an unknown overlay, with those of unnamed overlays that may be the intended one.
fn unknown_overlay_errors(name: &str, all: &[Arc<Overlay>]) -> Vec<Fault> {
    let name = truncate(name);
    let hint = match nearest(&name, all.iter().filter_map(|it| it.name())) {
        Some(suggestion) => format!("did you mean {}?", suggestion.word),
        None => "commit the Overlay with the manifests, or choose another; an environment with \
            `after` gets it only after promotion"
            .to_owned(),
    };
    let message = format!("there is no Overlay {name}");
    let nameless = all.iter().filter(|it| it.name().is_none());
    let faults = nameless.flat_map(|it| it.faults.iter().cloned());
    let fault = Fault::for_file(Code::BadOverlay, "", message, hint);
    faults.chain([fault]).collect()
}

fn duplicate_errors(name: &str, one: &Overlay, other: &Overlay) -> Vec<Fault> {
    let errors = [(one, other), (other, one)].into_iter();
    let errors = errors.filter_map(|(here, there)| {
        let node = here.document.as_ref()?.at("/metadata/name")?;
        let place = there.document.as_ref()?.at("/metadata/name")?.position;
        let message = format!("the Overlay {name} is defined here and in {}", there.path);
        let mut fault = here.to_diagnostic(overlay_error(
            node,
            message,
            "give one of them another name",
        ));
        fault.related.push(Related {
            file: there.path.to_string(),
            line: place.line,
            column: place.column,
            message: "the other definition is here".to_owned(),
        });
        Some(fault)
    });
    errors.collect()
}
