//! Loads the desired state of a revision: parses and validates its manifests and pins their files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::route::ROUTE;
use kelson_model::secret::KeyView;
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::task_security::TaskSecurity;
use kelson_reconciler_core::fleet::{Fleet, scale_to_zero};
use kelson_reconciler_core::manifest::{
    Bindings, Checker, FileCache, FileOutcome, Kinds, Layout, LiveRoutes, LoadedCommit,
    ManifestFile, OverlaySelector, Parameters, Policies, UnreadableFile, check_backups,
    check_clusters, check_declarations, check_frameworks, check_host_access, check_namespaces,
    check_permissions, check_pools, check_priorities, check_release, check_routes, check_security,
    check_volumes, decode_lossy, diagnostic_at, resolve, sort_and_truncate,
};

use super::bases::Bases;
use super::framework_validation::FrameworkValidation;
use super::instances::{InstanceLoader, read_instance_file};
use super::links::read_links;
use super::parallel::parallel_map;
use super::referenced_files::ReferenceReader;
use super::secrets::check_secrets;
use super::validator::Validator;
use crate::source::{BlobId, Listing, ManifestSource, SourceError, TreeError, TreeFile};

/// The desired state of a revision or a directory.
#[derive(Debug, Clone, Default)]
pub struct DesiredState {
    /// The revision, or `None` for a directory.
    pub revision: Option<Revision>,
    /// Its objects and errors.
    pub loaded: LoadedCommit,
    /// The overlays that target a single namespace, each with that namespace.
    pub overlays: Vec<(String, Namespace)>,
    /// The manifest directory, and the base directories that were listed separately.
    pub directories: BTreeSet<String>,
    /// Whether a read failed that may succeed on retry.
    pub has_transient_error: bool,
    /// Errors of framework components that were checked locally. Their Framework objects are still
    /// accepted, and the kernel reports the errors in their status. In a dry run, also the images
    /// that cannot be resolved.
    pub components: Vec<Fault>,
    /// Warnings from policies and from the CLI's checks. They block nothing.
    pub warnings: Vec<Fault>,
    /// For a fleet of branches: the hosts of its overlay's Routes that contain `$(each.name)`.
    pub branch_hosts: BTreeSet<String>,
}

/// The inputs for loading a source's manifests, besides the kinds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoadOptions {
    /// The source's permissions.
    pub tenancy: Tenancy,
    /// The overlay to deploy, or `None` for the plain objects.
    pub overlay: Option<String>,
    /// What its Environment gives to that overlay.
    pub parameters: Parameters,
    /// Set for a fleet, whose objects are its instances.
    pub fleet: Option<Fleet>,
    /// The active policies of other sources.
    pub policies: Vec<(ObjectKey, Spec)>,
    /// The source's own active policies.
    pub own_policies: Vec<(ObjectKey, Spec)>,
    /// The security rules of the namespaces of other sources; `None` without a cluster.
    pub security: Option<Vec<(Namespace, TaskSecurity)>>,
    /// The Routes in the cluster, whose hosts are taken.
    pub routes: LiveRoutes,
}

impl LoadOptions {
    /// The options for an earlier commit. The cluster's current policies would reject manifests
    /// that were valid in their time.
    pub(crate) fn for_history(self) -> Self {
        Self {
            tenancy: self.tenancy,
            overlay: self.overlay,
            parameters: self.parameters,
            fleet: self.fleet,
            ..Self::default()
        }
    }
}

/// Everything that can affect the result of any file, besides the file itself and the kinds.
#[derive(Debug, Default, PartialEq)]
struct GlobalInputs {
    tenancy: Tenancy,
    /// The objects of Kelson's own kinds, before and after pinning.
    own: [Vec<(ObjectKey, Spec)>; 2],
    policies: u64,
    security: Option<Vec<(Namespace, TaskSecurity)>>,
    validator_version: u64,
    keys: Vec<KeyView>,
    /// Without a layout, nothing is cached.
    layout: Option<Layout>,
}

/// The result of checking the working set.
struct Checked {
    loaded: LoadedCommit,
    warnings: Vec<Fault>,
    links: Vec<TreeError>,
    directories: BTreeSet<String>,
    /// The digests of the referenced files, by path.
    pinned: BTreeMap<String, Digest>,
    global_inputs: GlobalInputs,
}

/// Loads successive revisions at a cost proportional to their changes.
///
/// *Flow*: the files that git reports as changed move from the [`FileCache`] to its working set,
/// and all checks run on that set. If this yields other [`GlobalInputs`] than the cached files were
/// validated with, the checks run again on all files.
///
/// *Guarantees*: a load gives the same result as a new loader would, except that it remembers the
/// bases of an overlay whose file has become unreadable.
///
/// *Assumes*: called where blocking is allowed.
///
/// *Caveats*: bases outside the listing are not cached.
pub struct Loader {
    file_cache: FileCache,
    /// The listing of the last load.
    listing: Arc<Listing>,
    revision: Option<Revision>,
    global_inputs: GlobalInputs,
    tenancy: Tenancy,
    overlays: OverlaySelector,
    parameters: Parameters,
    /// Set for a fleet. It then does all the work.
    instances: Option<Box<InstanceLoader>>,
    validation: FrameworkValidation,
    policies: Policies,
    security: Option<Vec<(Namespace, TaskSecurity)>>,
    routes: LiveRoutes,
    digests: BTreeMap<BlobId, Digest>,
    checked: u64,
    /// Whether a read in this load failed that may succeed on retry.
    has_transient_error: bool,
}

impl Loader {
    /// Creates a loader with empty caches.
    pub fn new(validator: Arc<dyn Validator>) -> Self {
        Self {
            file_cache: FileCache::default(),
            listing: Arc::default(),
            revision: None,
            global_inputs: GlobalInputs::default(),
            tenancy: Tenancy::default(),
            overlays: OverlaySelector::default(),
            parameters: Parameters::default(),
            instances: None,
            validation: FrameworkValidation::new(validator),
            policies: Policies::default(),
            security: None,
            routes: LiveRoutes::default(),
            digests: BTreeMap::new(),
            checked: 0,
            has_transient_error: false,
        }
    }

    /// Sets the options for later loads.
    pub fn set_options(&mut self, options: LoadOptions) {
        let known = self.instances.take().filter(|it| {
            options.fleet.as_ref() == Some(&it.fleet) && options.tenancy == it.tenancy
        });
        let new = |fleet| Box::new(InstanceLoader::new(fleet, options.tenancy.clone()));
        self.instances = known.or_else(|| options.fleet.clone().map(new));
        self.parameters = options.parameters;
        self.tenancy = options.tenancy;
        self.security = options.security;
        self.routes = options.routes;
        self.select(options.overlay);
        self.set_external_policies(options.policies);
        self.set_own_policies(options.own_policies);
    }

    /// Selects the overlay for later loads, or the plain objects with `None`.
    pub fn select(&mut self, overlay: Option<String>) {
        self.overlays.select(overlay);
    }

    /// Sets the parameters of the selected overlay.
    pub fn set_parameters(&mut self, parameters: Parameters) {
        self.parameters = parameters;
    }

    /// Sets the active policies of other sources, which later loads must satisfy.
    pub fn set_external_policies(&mut self, policies: Vec<(ObjectKey, Spec)>) {
        self.policies.set_external(policies);
    }

    /// Sets this source's active policies. A revision with errors leaves them active, so it must
    /// satisfy those of which it has no valid version.
    pub fn set_own_policies(&mut self, policies: Vec<(ObjectKey, Spec)>) {
        self.policies.set_own(policies);
    }

    /// The number of policy evaluations of objects so far.
    pub fn evaluated(&self) -> u64 {
        self.policies.evaluated()
    }

    /// The manifest directory of the last load.
    pub(crate) fn directory(&self) -> &str {
        &self.listing.directory
    }

    /// Warns of the manifests of the last load that are empty or have only comments.
    pub(crate) fn empty_file_warnings(&self) -> Vec<Fault> {
        let message = "this manifest is empty: pruning its former objects needs confirmation";
        let hint = "restore its content, delete it, or list it in .kelsonignore";
        let paths = self.file_cache.empty_files().into_iter();
        sort_and_truncate(
            paths
                .map(|path| Fault::for_file(Code::SuspiciousValue, path, message, hint))
                .collect(),
        )
    }

    /// How many files were parsed so far.
    pub fn parsed(&self) -> u64 {
        self.file_cache.cache.parsed()
    }

    /// For a fleet: how many instances were rendered so far.
    pub fn instances_rendered(&self) -> u64 {
        self.instances.as_ref().map_or(0, |it| it.rendered)
    }

    /// The number of file checks so far, whether or not they required parsing.
    pub fn checked(&self) -> u64 {
        self.checked
    }

    /// Discards the framework validation results for these kinds, which have changed.
    pub fn invalidate_kinds(&mut self, kinds: &BTreeSet<String>) {
        self.validation.invalidate(|kind, _| kinds.contains(kind));
    }

    /// Discards all framework validation results.
    pub(crate) fn invalidate_validation(&mut self) {
        self.validation.invalidate(|_, _| true);
        self.file_cache.invalidate_all();
    }

    /// Discards the validation results of these components, including those from before they could
    /// be run.
    pub(crate) fn invalidate_components(&mut self, components: &BTreeSet<Digest>) {
        self.validation
            .invalidate(|_, by| by.is_some_and(|by| components.contains(by)));
    }

    /// Loads all manifests. Errors in files and objects are part of the result.
    ///
    /// # Errors
    /// The source as a whole cannot be read.
    pub fn load(
        &mut self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
    ) -> Result<DesiredState, SourceError> {
        if let Some(instances) = &mut self.instances {
            return instances.load(source, kinds);
        }
        let listing = source.files()?;
        match self.bindings(source)? {
            Ok(bindings) => {
                if self.overlays.bind(bindings) {
                    self.file_cache.invalidate_all();
                }
            }
            Err(faults) => {
                let mut desired = DesiredState {
                    revision: source.revision(),
                    ..DesiredState::default()
                };
                desired.loaded.reject(faults);
                return Ok(desired);
            }
        }
        self.invalidate_changed(source, &listing);
        self.validation.set_kinds(kinds);
        let mut checked = self.check(source, &listing, kinds)?;
        if checked.global_inputs != self.global_inputs && !self.file_cache.is_empty() {
            self.file_cache.invalidate_all();
            checked = self.check(source, &listing, kinds)?;
        }
        self.global_inputs = checked.global_inputs;
        let overlays = OverlaySelector::namespaces(&self.file_cache);
        let is_cacheable = |key: &ObjectKey| !self.policies.has_violation(key);
        let is_cacheable = self.global_inputs.layout.is_some().then_some(is_cacheable);
        let exists = |path: &str| checked.pinned.contains_key(path);
        let mut loaded = self
            .file_cache
            .complete(checked.loaded, kinds, is_cacheable, exists);
        loaded.links = read_links(source, &checked.links);
        checked
            .warnings
            .extend(checked.links.iter().map(listing_diagnostic));
        self.validation.passed = loaded.objects.clone();
        Ok(DesiredState {
            revision: source.revision(),
            loaded,
            overlays,
            directories: checked.directories,
            has_transient_error: self.has_transient_error,
            components: Vec::new(),
            warnings: checked.warnings,
            branch_hosts: BTreeSet::new(),
        })
    }

    /// The values of the parameters in a commit, if there are any, or their errors.
    fn bindings(
        &self,
        source: &dyn ManifestSource,
    ) -> Result<Result<Option<Bindings>, Vec<Fault>>, SourceError> {
        if self.parameters == Parameters::default() {
            return Ok(Ok(None));
        }
        let file = self.parameters.file.as_deref();
        let file = file.map(|it| read_instance_file(source, it)).transpose()?;
        let bind = |file| Bindings::new(&self.parameters, source.revision(), file);
        Ok(file.transpose().and_then(bind).map(Some))
    }

    /// Moves changed manifests, and those that reference a changed file, to the working set.
    fn invalidate_changed(&mut self, source: &dyn ManifestSource, listing: &Arc<Listing>) {
        let before = std::mem::replace(&mut self.listing, Arc::clone(listing));
        let (removed, added) = listing.changes_since(&before);
        let manifests = |files: Vec<&TreeFile>| files.into_iter().map(manifest).collect();
        self.file_cache.change(manifests(removed), manifests(added));
        for fault in &listing.errors {
            self.file_cache.invalidate(&fault.path);
        }
        let before = std::mem::replace(&mut self.revision, source.revision());
        if self.file_cache.reference_count() > 0 {
            let matters = |place: &str| self.file_cache.references(place);
            let places = before.and_then(|before| source.changed_since(&before, &matters));
            for place in places.unwrap_or_else(|| vec![String::new()]) {
                self.file_cache.invalidate_referencing(&place);
            }
        }
    }

    /// Runs all checks on the working set.
    fn check(
        &mut self,
        source: &dyn ManifestSource,
        listing: &Listing,
        kinds: &Kinds,
    ) -> Result<Checked, SourceError> {
        let keys = self.validation.validator.keys();
        let mut errors = Vec::new();
        self.file_cache.read(kinds, |unknown, checker| {
            let check = |file: &&ManifestFile| check(source, listing, file, checker);
            let checked = parallel_map(unknown, check).into_iter();
            let (outcomes, failed): (Vec<FileOutcome>, Vec<Option<SourceError>>) = checked.unzip();
            errors.extend(failed.into_iter().flatten());
            outcomes
        });
        let mut bases = Bases::new(source, listing);
        let unlisted: Vec<Fault> = listing.errors.iter().map(listing_diagnostic).collect();
        let mut loaded = self
            .overlays
            .assemble(&mut self.file_cache, kinds, &unlisted, &mut bases);
        self.checked += loaded.files as u64;
        errors.append(&mut bases.errors);
        self.has_transient_error = errors.iter().any(SourceError::is_transient);
        let is_gone = |error: &SourceError| matches!(error, SourceError::Gone { .. });
        if let Some(error) = errors.into_iter().find(is_gone) {
            return Err(error);
        }
        for path in loaded.invalid_files.clone() {
            // A file that cannot be read has been reported already.
            let text = match listing.file(&path) {
                Some(file) => source.read(file).map(|it| decode_lossy(&it)),
                None if listing.errors.iter().any(|it| *it.path == *path) => continue,
                None => source.read_at(&path).map(|it| decode_lossy(&it.bytes)),
            };
            let text = text.unwrap_or_default();
            loaded.find_invalid_hooks(&text);
            loaded.find_invalid_moves(&text);
        }
        let as_read = built_in_objects(&loaded, kinds);
        let pinned = self.pin(source, &mut loaded)?;
        let loaded = resolve(loaded, &mut self.file_cache.cache, |it| {
            pinned.get(it).cloned()
        });
        let own = [as_read, built_in_objects(&loaded, kinds)];
        let loaded = check_security(loaded, kinds, self.security.as_deref());
        let loaded = check_namespaces(check_frameworks(loaded, kinds));
        let loaded = check_declarations(check_priorities(loaded, kinds));
        let mut loaded = check_release(loaded);
        if let Some(idle_after) = self.parameters.idle_after {
            scale_to_zero(&mut loaded, kinds, idle_after);
        }
        check_clusters(&mut loaded);
        check_pools(&mut loaded);
        check_permissions(&mut loaded, &self.tenancy);
        self.validation.validate(&mut loaded, kinds, source);
        let warnings = self.policies.enforce(&mut loaded);
        check_volumes(&mut loaded, kinds);
        check_backups(&mut loaded, kinds, &self.tenancy);
        check_host_access(&mut loaded, kinds, &self.tenancy);
        check_routes(&mut loaded, kinds, &self.tenancy, &self.routes);
        let global_inputs = GlobalInputs {
            tenancy: self.tenancy.clone(),
            own,
            policies: self.policies.version(),
            security: self.security.clone(),
            validator_version: self.validation.version,
            keys,
            layout: self.overlays.layout(&loaded),
        };
        Ok(Checked {
            loaded,
            warnings,
            links: bases.links.into_values().collect(),
            directories: bases.directories,
            pinned,
            global_inputs,
        })
    }

    /// Finds the digests of referenced files. A file that exists but is unusable is an error.
    fn pin(
        &mut self,
        source: &dyn ManifestSource,
        loaded: &mut LoadedCommit,
    ) -> Result<BTreeMap<String, Digest>, SourceError> {
        if loaded.objects.iter().all(|it| it.file_refs.is_empty()) {
            return Ok(BTreeMap::new());
        }
        let mut files = ReferenceReader::default();
        files.read(source, loaded, &self.digests)?;
        if loaded.expand_directories(|file_ref| files.directory(source, file_ref)) {
            files.read(source, loaded, &self.digests)?;
        }
        self.has_transient_error |= files.has_transient_error;
        let (known, pinned, refused) = (files.known, files.pinned, files.unusable);
        let mut faults = Vec::new();
        for object in loaded.objects.iter() {
            let exists = |path: &str| pinned.contains_key(path);
            for (fault, is_transient) in
                check_secrets(object, exists, source, &*self.validation.validator)
            {
                self.has_transient_error |= is_transient;
                faults.push(fault);
            }
            for file_ref in &object.file_refs {
                let is_found = file_ref.paths.iter().any(|path| pinned.contains_key(path));
                let error = file_ref
                    .paths
                    .iter()
                    .find_map(|path| refused.get(path.as_str()));
                if let (false, Some(error)) = (is_found, error) {
                    faults.push(diagnostic_at(
                        object,
                        &file_ref.pointer,
                        Code::MissingFile,
                        error.to_string(),
                        hint_for(error).to_owned(),
                    ));
                }
            }
        }
        // The map also keeps the digests of cached files, so stale ones accumulate until it is
        // cleared.
        if self.digests.len() > 4 * (known.len() + self.file_cache.reference_count()) + 256 {
            self.digests.clear();
        }
        self.digests.extend(known);
        loaded.reject(faults);
        Ok(pinned)
    }
}

pub(crate) fn manifest(file: &TreeFile) -> ManifestFile {
    ManifestFile {
        path: Arc::clone(&file.path),
        blob: file.blob.to_string().into(),
    }
}

fn built_in_objects(loaded: &LoadedCommit, kinds: &Kinds) -> Vec<(ObjectKey, Spec)> {
    let objects = loaded.objects.iter().map(|it| &it.desired);
    // Only other Routes depend on a Route, and those are never cached.
    let own =
        objects.filter(|it| it.key.kind != ROUTE && kinds.framework_of(&it.key.kind).is_none());
    own.map(|it| (it.key.clone(), it.spec.clone())).collect()
}

/// Reads and checks one manifest. Also returns the read error, if any.
fn check(
    source: &dyn ManifestSource,
    listing: &Listing,
    file: &ManifestFile,
    checker: Checker<'_>,
) -> (FileOutcome, Option<SourceError>) {
    let read = listing.file(&file.path).map(|found| source.read(found));
    let (message, hint, error) = match read {
        Some(Ok(bytes)) => return (checker.check(file, Ok(&bytes)), None),
        Some(Err(error)) => {
            let hint = "fix the file or its permissions";
            (error.to_string(), hint.to_owned(), Some(error))
        }
        None => (
            "it is no longer in the file listing".to_owned(),
            String::new(),
            None,
        ),
    };
    let unreadable = UnreadableFile { message, hint };
    (checker.check(file, Err(unreadable)), error)
}

impl std::fmt::Debug for Loader {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Loader")
            .field("parsed", &self.parsed())
            .field("checked", &self.checked)
            .finish()
    }
}

impl DesiredState {
    /// All errors, sorted by file and position.
    pub fn errors(&self) -> Vec<Fault> {
        let faults = self.loaded.faults.iter().chain(&self.components);
        sort_and_truncate(faults.cloned().collect())
    }
}

/// The hint for an unusable referenced file.
fn hint_for(error: &SourceError) -> &'static str {
    match error {
        SourceError::TooLarge { .. } => {
            "make it smaller: strip a component with `wasm-tools strip`, split the file, or have \
             the task download it"
        }
        SourceError::LfsPointer { .. } => "remove its path from .gitattributes and add it again",
        _ => "use a regular file of the same commit",
    }
}

/// The diagnostic for a tree entry that could be a manifest but cannot be read as one.
pub(crate) fn listing_diagnostic(fault: &TreeError) -> Fault {
    let (line, column) = fault.cause.position();
    Fault {
        line,
        column,
        ..Fault::for_file(
            match fault.is_linked_directory() {
                true => Code::SuspiciousValue,
                false => Code::UnreadableFile,
            },
            &*fault.path,
            fault.cause.to_string(),
            fault.cause.hint(),
        )
    }
}
