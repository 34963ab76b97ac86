//! Renders an overlay by applying to its bases the variables, then the images and patches in order,
//! then the namespace and labels.
//!
//! *Guarantees*: time and memory are bounded for any input. An invalid overlay produces nothing. An
//! invalid base is skipped and reported, and so is an invalid overlay with `deploy`, which counts
//! as a manifest.
//!
//! *Caveats*: cached bases are not rendered; their recorded work and marks are used instead. That
//! determines whether an overlay fails, but locating the error requires all bases in the working
//! set.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::base_detection::Claims;
use super::bases::{Base, Bases, ResolvedBase};
use super::contribution::{Layout, UsageMark};
use super::declaration::{Overlay, items};
use super::image;
use super::layers::Layers;
use super::parameters::Bindings;
use super::patch;
use super::variables::Variables;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::loading::commit::ManifestFile;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::tree::{Content, Entry, Node};

/// Maximum nesting depth of overlays.
const MAX_LAYERS: usize = 8;
/// Maximum number of values copied or visited for one overlay.
const MAX_WORK: usize = 3_000_000;
/// The fixed cost of an overlay, in addition to its values.
const WORK_PER_OVERLAY: usize = 1000;
/// The cost of each base file and of each error in one.
const WORK_PER_FILE: usize = 8;
/// The number of string bytes that count as one value.
const BYTES_PER_VALUE: usize = 64;

/// An overlay error at a value.
pub(super) fn overlay_error(node: &Node, message: String, hint: &str) -> SpanError {
    SpanError::at_value(Code::BadOverlay, node, message, hint)
}

/// The work done so far for one overlay.
#[derive(Debug, Default)]
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn charge(&mut self, work: usize, at: &Node) -> Result<(), SpanError> {
        self.0 = self.0.saturating_add(work);
        if self.is_exhausted() {
            let message = format!("this expands the overlay to more than {MAX_WORK} values");
            return Err(SpanError::at_value(Code::TooBig, at, message, "split it"));
        }
        Ok(())
    }

    /// Charges for copying a tree.
    pub(super) fn charge_copy(&mut self, copied: &Node, at: &Node) -> Result<(), SpanError> {
        self.charge(weight(copied), at)
    }

    fn is_exhausted(&self) -> bool {
        self.0 > MAX_WORK
    }
}

fn weight(node: &Node) -> usize {
    let of_entry = |entry: &Entry| entry.key.len() / BYTES_PER_VALUE + weight(&entry.value);
    1 + match &node.content {
        Content::Scalar(scalar) => scalar.text.len() / BYTES_PER_VALUE,
        Content::Sequence(items) => items.iter().map(weight).sum(),
        Content::Mapping(entries) => entries.iter().map(of_entry).sum(),
    }
}

/// The rendered documents of one base. They depend only on that file and the overlays' files.
pub(super) struct RenderedBase {
    pub(super) file: ManifestFile,
    pub(super) text: Arc<str>,
    pub(super) layers: Arc<Layers>,
    pub(super) documents: Vec<Node>,
    pub(super) work: usize,
    pub(super) marks: Vec<UsageMark>,
}

/// Renders overlays under a shared budget. Returns the rendered bases, all errors, and the layout
/// unless an overlay failed.
pub(super) fn render(
    overlays: &[Arc<Overlay>],
    bindings: Option<&Arc<Bindings>>,
    bases: &mut Bases<'_>,
) -> (Vec<RenderedBase>, Vec<Fault>, Option<Layout>) {
    let budget = Budget(bases.file_cache.work());
    let mut renderer = Renderer {
        bases,
        budget,
        step: 0,
        layers: Vec::new(),
        used: BTreeSet::new(),
        base_errors: Vec::new(),
        has_failed: false,
    };
    let mut rendered = Vec::new();
    let (above, outer) = (
        Layers::bound(bindings.cloned()),
        bindings.map(|it| &it.variables),
    );
    for overlay in overlays {
        rendered.extend(renderer.render_isolated(overlay, &above, outer));
    }
    if let Some(bindings) = bindings {
        renderer.apply_bindings(bindings, &mut rendered);
    }
    let layout = renderer.bases.layout(renderer.layers);
    let has_failed = renderer.has_failed;
    (
        rendered,
        renderer.base_errors,
        layout.filter(|_| !has_failed),
    )
}

struct Renderer<'a, 'b> {
    bases: &'a mut Bases<'b>,
    budget: Budget,
    /// Numbers the items of `bases`, the images and the patches. The numbers are stable within a
    /// layout.
    step: usize,
    /// The overlays entered so far.
    layers: Vec<Arc<Layers>>,
    /// The variables that have been referenced.
    used: BTreeSet<String>,
    /// Errors of skipped bases. If there are any, an unused patch or variable may be intended for
    /// one of them.
    base_errors: Vec<Fault>,
    /// Whether an overlay has failed, so that the steps are not those of its layout.
    has_failed: bool,
}

impl Renderer<'_, '_> {
    /// Sets the Environment's namespace, and checks that its variables were used.
    fn apply_bindings(&mut self, bindings: &Bindings, rendered: &mut Vec<RenderedBase>) {
        let documents = rendered.iter_mut().flat_map(|it| &mut it.documents);
        documents.for_each(|it| bindings.set_namespace(it));
        if !self.base_errors.is_empty() {
            return;
        }
        let warnings = bindings.unused_in_environment(&self.used);
        self.bases.warnings.extend(warnings);
        self.base_errors = bindings.unused_in_file(&self.used);
        if !self.base_errors.is_empty() {
            self.has_failed = true;
            rendered.clear();
        }
    }

    /// Advances to the next step. Returns its number and the marks of cached bases for it.
    fn next_step(&mut self) -> (usize, Vec<String>) {
        self.step += 1;
        (self.step, self.bases.file_cache.marks(self.step))
    }

    /// Renders an overlay whose errors exclude only its own objects. Without `outer` variables, it
    /// neither sees nor uses those of the enclosing overlays.
    fn render_isolated(
        &mut self,
        overlay: &Arc<Overlay>,
        above: &Layers,
        outer: Option<&Variables>,
    ) -> Vec<RenderedBase> {
        let used = std::mem::take(&mut self.used);
        let base_errors = std::mem::take(&mut self.base_errors);
        let rendered = self.render_overlay(overlay, above, outer.unwrap_or(&Variables::default()));
        if outer.is_none() {
            self.used.clear();
        }
        self.used.extend(used);
        self.base_errors.extend(base_errors);
        rendered.unwrap_or_else(|faults| {
            self.has_failed = true;
            self.base_errors.extend(faults);
            Vec::new()
        })
    }

    /// What the overlays with `deploy` in a base directory use as their own bases.
    fn claims_in(&mut self, overlay: &Overlay, named: &ResolvedBase) -> Option<Claims> {
        if named.file.is_some() || !overlay.extends_overlays_in(&named.listing) {
            return None;
        }
        let members = self.bases.deployed_in(&named.listing);
        Some(Claims::from_overlays(&members, self.bases))
    }

    fn render_overlay(
        &mut self,
        overlay: &Arc<Overlay>,
        above: &Layers,
        variables: &Variables,
    ) -> Result<Vec<RenderedBase>, Vec<Fault>> {
        let (Some(written), []) = (&overlay.document, overlay.faults.as_slice()) else {
            return Err(overlay.faults.clone());
        };
        let (layers, mut document) = above.with(overlay, written);
        let layers = Arc::new(layers);
        self.layers.push(Arc::clone(&layers));
        let report = |error: SpanError| vec![layers.locate(overlay.to_diagnostic(error), None)];
        let work = WORK_PER_OVERLAY + weight(&document);
        self.budget.charge(work, &document).map_err(report)?;
        if let Some(bindings) = layers.bindings()
            && let Some((default, given)) = variables.external_mismatch(written)
        {
            return Err(vec![bindings.type_error(overlay, default, given)]);
        }
        let variables = variables.with_defaults_from(&document).map_err(report)?;
        let (used, budget) = (&mut self.used, &mut self.budget);
        variables
            .substitute(&mut document, used, budget)
            .map_err(report)?;
        let mut rendered = self.render_bases(overlay, written, &layers, &variables)?;
        let mut warnings = Vec::new();
        let patches = items(written.at("/spec/patches")).iter();
        for merge in patches.filter_map(|it| it.at("/merge")) {
            patch::implicit_nulls(merge, &mut warnings);
        }
        self.bases.warn(overlay, warnings);
        let mut faults = Vec::new();
        for image in items(document.at("/spec/images")) {
            if self.patch(&mut rendered, None, image)?.is_none() && self.base_errors.is_empty() {
                let message = "no object of the bases has this image".to_owned();
                let hint = "write the name as in an `image` field, without tag or digest; use a \
                    variable for versions in other fields";
                faults.extend(report(overlay_error(image, message, hint)));
            }
        }
        for (index, patch) in items(document.at("/spec/patches")).iter().enumerate() {
            let target = patch.at("/target").unwrap_or(patch);
            let removed = self.patch(&mut rendered, Some(target), patch)?;
            if let Some(removed) = &removed
                && let Some(merge) = written.at(&format!("/spec/patches/{index}/merge"))
                && self.base_errors.is_empty()
            {
                let mut warnings = Vec::new();
                patch::ineffective_removals(merge, removed, &mut warnings);
                self.bases.warn(overlay, warnings);
            }
            if removed.is_none() && self.base_errors.is_empty() {
                let message = "this patch matches no object of the bases".to_owned();
                let hint = "name it as its base does, before the overlay's namespace and labels";
                faults.extend(report(overlay_error(target, message, hint)));
            }
        }
        if let Some(patch) = metadata_patch(&document) {
            self.patch(&mut rendered, None, &patch)?;
        }
        let own = document.at("/spec/vars").and_then(Node::as_mapping);
        for entry in own.unwrap_or_default() {
            if !self.used.contains(&entry.key) && self.base_errors.is_empty() {
                let message = format!("nothing uses the variable {}", entry.key);
                let hint = "refer to it as $(vars.NAME), since ${NAME} is expanded by the task; \
                    or correct its name, or remove it";
                let error = SpanError::at_range(Code::BadOverlay, entry.key_range, message, hint);
                faults.extend(report(error));
            }
        }
        if faults.is_empty() {
            Ok(rendered)
        } else {
            Err(faults)
        }
    }

    fn render_bases(
        &mut self,
        overlay: &Overlay,
        document: &Node,
        layers: &Arc<Layers>,
        variables: &Variables,
    ) -> Result<Vec<RenderedBase>, Vec<Fault>> {
        let report = |error: SpanError| vec![overlay.to_diagnostic(error)];
        let mut rendered = Vec::new();
        let mut seen = BTreeSet::new();
        let mut skipped = Vec::new();
        for item in items(document.at("/spec/bases")) {
            let (step, used) = self.next_step();
            self.used.extend(used);
            let named = self.bases.find(overlay, item).map_err(|it| vec![*it])?;
            let listing = &named.listing;
            let count = listing.files.len() + listing.faults.len();
            self.budget
                .charge(WORK_PER_FILE * count, item)
                .map_err(report)?;
            self.base_errors.extend(listing.faults.iter().cloned());
            // Overlays that share a directory with their bases do not mean to extend each other.
            let is_own = listing.files.iter().any(|it| it.path == overlay.path);
            let inner = self.claims_in(overlay, &named);
            for file in &listing.files {
                self.bases.contribution(file).work += WORK_PER_FILE;
                let base = self.bases.read(file);
                let is_member = matches!((&base, &inner), (Base::Overlay(it), Some(inner)) if inner.is_deployed(it));
                if !is_member && inner.as_ref().is_some_and(|it| it.covers(&file.path)) {
                    continue;
                }
                // Any other overlay is a base only if its file is named explicitly.
                let is_overlay =
                    matches!(&base, Base::Overlay(it) if it.document.is_some() || it.deploys);
                let is_skipped = is_overlay && named.file.is_none() && !is_member;
                if is_skipped && !is_own {
                    skipped.push((item, Arc::clone(&file.path)));
                }
                if is_skipped || !seen.insert(Arc::clone(&file.path)) {
                    continue;
                }
                match base {
                    Base::Invalid(faults) => {
                        let work = WORK_PER_FILE * faults.len();
                        self.budget.charge(work, item).map_err(report)?;
                        self.base_errors.extend(faults);
                    }
                    Base::Overlay(below) => {
                        if let Some(why) = nesting_error(layers, &below) {
                            return Err(report(overlay_error(item, why, "name its bases instead")));
                        }
                        if below.deploys {
                            let outer = (!is_member).then_some(variables);
                            rendered.extend(self.render_isolated(&below, layers, outer));
                            // Only an exhausted budget also fails the enclosing overlay.
                            self.budget.charge(0, item).map_err(report)?;
                        } else {
                            rendered.extend(self.render_overlay(&below, layers, variables)?);
                        }
                    }
                    Base::Documents(text, documents) => {
                        let work = documents.iter().map(weight).sum::<usize>();
                        let work = work + text.len() / BYTES_PER_VALUE;
                        self.budget.charge(work, item).map_err(report)?;
                        let base = RenderedBase {
                            file: file.clone(),
                            text,
                            layers: Arc::clone(layers),
                            documents: documents.to_vec(),
                            work,
                            marks: Vec::new(),
                        };
                        rendered.extend(self.substitute_variables(base, variables, step)?);
                    }
                }
            }
        }
        skipped.retain(|(_, path)| !seen.contains(path));
        let warnings = skipped.into_iter().map(|(item, path)| {
            let message = format!("the overlay {path} is skipped, with its bases and patches");
            let hint = "to extend an overlay, name its file instead of its directory";
            SpanError::at_value(Code::SuspiciousValue, item, message, hint)
        });
        self.bases.warn(overlay, warnings);
        Ok(rendered)
    }

    /// Substitutes variables in a base. Returns `None` if the base is skipped because of an error.
    fn substitute_variables(
        &mut self,
        mut base: RenderedBase,
        all: &Variables,
        step: usize,
    ) -> Result<Option<RenderedBase>, Vec<Fault>> {
        let (before, mut used) = (self.budget.0, BTreeSet::new());
        let mut documents = base.documents.iter_mut();
        let filled = documents.try_for_each(|it| all.substitute(it, &mut used, &mut self.budget));
        base.work += self.budget.0 - before;
        base.marks = used.iter().map(|name| (step, name.clone())).collect();
        self.used.extend(used);
        let Err(error) = filled else {
            return Ok(Some(base));
        };
        let fault = error.in_file(&base.file.path, &Lines::new(&base.text));
        let fault = base.layers.locate(fault, None);
        if self.budget.is_exhausted() {
            return Err(vec![fault]);
        }
        self.base_errors.push(fault);
        Ok(None)
    }

    /// Applies a patch or an item of `images` to the documents that match `target`, or to all.
    /// Returns the removed keys, or `None` if no document matched.
    fn patch(
        &mut self,
        rendered: &mut [RenderedBase],
        target: Option<&Node>,
        patch: &Node,
    ) -> Result<Option<BTreeSet<String>>, Vec<Fault>> {
        let (step, marks) = self.next_step();
        let (mut is_any, work) = (!marks.is_empty(), weight(patch));
        let mut all_removed = BTreeSet::from_iter(marks);
        // The namespace and labels patch is not required to match, so it needs no mark.
        let is_marked = target.is_some() || patch.get("merge").is_none();
        for base in rendered {
            let (before, mut is_matched) = (self.budget.0, false);
            let mut removed = BTreeSet::new();
            for document in &mut base.documents {
                let mut done = self
                    .budget
                    .charge(1 + patch::match_cost(document) / 16, patch);
                if done.is_ok() && target.is_none_or(|it| patch::is_target(it, document)) {
                    done = self
                        .apply_patch(document, patch, work, &mut removed)
                        .map(|it| is_matched |= it);
                }
                if let Err(error) = done {
                    let fault = error.in_file(&base.file.path, &Lines::new(&base.text));
                    return Err(vec![base.layers.locate(fault, Some(document.position))]);
                }
            }
            base.work += self.budget.0 - before;
            if is_matched && is_marked {
                base.marks.push((step, String::new()));
                base.marks
                    .extend(removed.iter().map(|key| (step, key.clone())));
            }
            is_any |= is_matched;
            all_removed.append(&mut removed);
        }
        Ok(is_any.then_some(all_removed))
    }

    fn apply_patch(
        &mut self,
        document: &mut Node,
        patch: &Node,
        work: usize,
        removed: &mut BTreeSet<String>,
    ) -> Result<bool, SpanError> {
        self.budget.charge(work + weight(document) / 16, patch)?;
        match (patch.at("/merge"), patch.at("/json")) {
            (None, None) => return image::replace(document, patch, &mut self.budget),
            // A document that is not a mapping is reported later, in its own file.
            _ if document.as_mapping().is_none() => {}
            (Some(part), _) => patch::merge(document, part, removed, &mut self.budget)?,
            (None, Some(operations)) => patch::json(document, operations, &mut self.budget)?,
        }
        Ok(true)
    }
}

/// Why `below` cannot be a base of these overlays: a cycle or excessive depth.
fn nesting_error(layers: &Layers, below: &Overlay) -> Option<String> {
    if layers.files().any(|file| *file == *below.path) {
        return Some(format!("{} would be a base of itself", below.path));
    }
    let is_too_deep = layers.files().count() >= MAX_LAYERS;
    is_too_deep.then(|| format!("overlays can be nested at most {MAX_LAYERS} deep"))
}

/// The namespace and the labels of an overlay, as a patch.
fn metadata_patch(overlay: &Node) -> Option<Node> {
    let spec = overlay.get("spec")?;
    let fields = ["namespace", "labels"].into_iter();
    let fields: Vec<Entry> = fields
        .filter_map(|it| spec.value.get(it).cloned())
        .collect();
    let mapping = |entries| Node {
        content: Content::Mapping(entries),
        tag: None,
        ..spec.value
    };
    let below = |key: &str, value| {
        let (key, key_range) = (key.to_owned(), spec.key_range);
        mapping(vec![Entry {
            key,
            key_range,
            value,
        }])
    };
    (!fields.is_empty()).then(|| below("merge", below("metadata", mapping(fields))))
}
