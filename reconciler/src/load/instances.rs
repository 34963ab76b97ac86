//! Loads the desired objects of a fleet of files: one Environment for each file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Bound;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{EACH_NAME, Instance, InstanceOrigin, Tenancy};
use kelson_model::id::{Digest, Revision};
use kelson_model::object::{ObjectKey, Origin, PrunePolicy, is_valid_name};
use kelson_model::route::RouteSpec;
use kelson_model::source::Fault;
use kelson_reconciler_core::fleet::{Fleet, Pattern, set_cluster};
use kelson_reconciler_core::manifest::{
    InstanceFile, Kinds, LoadedCommit, LoadedObject, Objects, Parameters, is_within,
};
use kelson_reconciler_core::plan::is_guarded;
use parking_lot::Mutex;

use super::desired::{DesiredState, Loader};
use super::parallel::parallel_map;
use super::validator::SchemaOnly;
use crate::source::{ManifestSource, SourceError};

/// Maximum number of files that a fleet's pattern matches.
const MAX_INSTANCES: usize = 5000;
/// Maximum number of entries below the directory of that pattern.
const MAX_ENTRIES: usize = 100_000;
/// The name with which the tracked branch is rendered as a preview. It is short, so that it fits
/// wherever a real one does, and unlikely to be in a host.
const PLACEHOLDER: &str = "qz0xj";

/// The result for one file.
struct Entry {
    key: ObjectKey,
    object: Result<Arc<LoadedObject>, Vec<Fault>>,
    /// The paths that its objects reference, whether or not they exist. `None` if any commit can
    /// change them.
    references: Option<BTreeSet<String>>,
}

/// What rendering a file has found.
struct Rendering {
    entry: Entry,
    /// The directories with its manifests.
    directories: BTreeSet<String>,
    has_transient_error: bool,
}

/// Loads successive revisions of one fleet.
///
/// *Flow*: the instances are rendered in parallel, and the Environment of each gets the digest of
/// the result. One is rendered again only if a commit changes its file, a file that it references,
/// or a manifest.
///
/// *Guarantees*: the errors of an instance's objects are left to the instance. They only change its
/// digest.
pub(super) struct InstanceLoader {
    pub(super) fleet: Fleet,
    pub(super) tenancy: Tenancy,
    /// The idle loaders, at most one per thread. Each keeps the manifests that it has parsed.
    renderers: Mutex<Vec<Loader>>,
    /// The number of instances rendered so far.
    pub(super) rendered: u64,
    /// The revision of the last load, and the fingerprint of its kinds.
    loaded: Option<(Revision, Digest)>,
    entries: BTreeMap<String, Entry>,
    objects: Objects,
    /// The directories in which rendering has found manifests.
    directories: BTreeSet<String>,
}

/// The files that match a pattern.
#[derive(Default)]
pub(crate) struct InstanceFiles {
    /// The names of the instances, by path.
    pub(crate) names: BTreeMap<String, String>,
    errors: Vec<Fault>,
    warnings: Vec<Fault>,
}

impl InstanceLoader {
    pub(super) fn new(fleet: Fleet, tenancy: Tenancy) -> Self {
        Self {
            fleet,
            tenancy,
            renderers: Mutex::default(),
            rendered: 0,
            loaded: None,
            entries: BTreeMap::new(),
            objects: Objects::default(),
            directories: BTreeSet::new(),
        }
    }

    /// Loads the instances, without their revisions. A fleet of branches has none in any commit.
    pub(super) fn load(
        &mut self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
    ) -> Result<DesiredState, SourceError> {
        let mut desired = DesiredState {
            revision: source.revision(),
            ..DesiredState::default()
        };
        let fleet = self.fleet.clone();
        let Some(pattern) = fleet.files() else {
            self.find_hosts(source, kinds, &mut desired)?;
            return Ok(desired);
        };
        let files = list_instances(source, pattern)?;
        let changed = self.changed_paths(source, kinds, pattern);
        let mut objects = std::mem::take(&mut self.objects);
        if changed.is_none() {
            (self.entries, objects) = Default::default();
        }
        let (changed, mut faults) = (changed.unwrap_or_default(), files.errors);
        let mut loaded = LoadedCommit::default();
        let (mut outdated, mut listed) = (Vec::new(), 0);
        for (path, name) in &files.names {
            let is_current = |it: &Entry| {
                let touches = |path: &String| is_touched(&changed, path);
                let references = it.references.as_ref();
                !touches(path) && references.is_some_and(|all| !all.iter().any(touches))
            };
            let entry = self.entries.get(path);
            listed += usize::from(entry.is_some());
            if !entry.is_some_and(is_current) {
                outdated.push((path.clone(), name));
            }
        }
        if listed < self.entries.len() {
            self.entries.retain(|it, _| files.names.contains_key(it));
            objects.retain(|it| files.names.contains_key(&it.desired.origin.file));
        }
        let renderings = parallel_map(&outdated, |(path, name)| {
            self.render(source, kinds, (path.as_str(), name.as_str()))
        });
        for ((path, _), rendering) in outdated.into_iter().zip(renderings) {
            let rendering = rendering?;
            self.rendered += 1;
            self.directories.extend(rendering.directories);
            desired.has_transient_error |= rendering.has_transient_error;
            let entry = rendering.entry;
            match &entry.object {
                Ok(object) => objects.insert(Arc::clone(object)),
                Err(_) => objects.retain(|it| it.desired.key != entry.key),
            }
            self.entries.insert(path, entry);
        }
        for (path, entry) in &self.entries {
            if let Err(errors) = &entry.object {
                faults.extend(errors.iter().cloned());
                (loaded.in_invalid_files).insert(entry.key.clone(), path.clone());
            }
        }
        (self.objects, loaded.objects) = (objects.clone(), objects);
        let fingerprint = kinds.fingerprint().clone();
        self.loaded = source.revision().map(|it| (it, fingerprint));
        loaded.files = self.entries.len();
        loaded.reject(faults);
        desired.warnings = files.warnings;
        desired.warnings.extend(empty_steps(&fleet, &loaded));
        desired.loaded = loaded;
        Ok(desired)
    }

    /// Finds the hosts that this commit gives to each branch. One that all would share is left out.
    fn find_hosts(
        &self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
        desired: &mut DesiredState,
    ) -> Result<(), SourceError> {
        let from = InstanceOrigin::Branch(PLACEHOLDER.to_owned());
        let instance = self.fleet.instance(PLACEHOLDER, from);
        // Each branch reports an invalid namespace itself.
        let Ok(selection) = self.fleet.selection(&instance) else {
            return Ok(());
        };
        let rendered = self.load_overlay(source, kinds, selection)?;
        desired.has_transient_error = rendered.has_transient_error;
        let objects = rendered.loaded.objects.iter().map(|it| &it.desired);
        let routes = objects.filter(|it| kinds.is_route(&it.key.kind));
        let routes = routes.filter_map(|it| RouteSpec::from_spec(&it.spec).ok());
        let hosts = routes.flat_map(|it| it.hosts);
        let hosts = hosts.filter(|it| it.contains(PLACEHOLDER));
        desired.branch_hosts = hosts.map(|it| it.replace(PLACEHOLDER, EACH_NAME)).collect();
        Ok(())
    }

    /// The paths that have changed since the last load; `None` if any instance may be affected.
    fn changed_paths(
        &mut self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
        pattern: Pattern<'_>,
    ) -> Option<BTreeSet<String>> {
        let last = self.loaded.take();
        let (before, _) = last.filter(|(_, it)| it == kinds.fingerprint())?;
        let changed = source.changed_since(&before, &|_| true)?;
        let is_shared = |path: &String| {
            let mut directories = self.directories.iter();
            let endings = [".yaml", ".yml", ".kelsonignore"];
            pattern.file_name(path).is_none()
                && (endings.iter().any(|it| path.ends_with(it))
                    || directories.any(|it| is_within(path, it) || is_within(it, path)))
        };
        (!changed.iter().any(is_shared)).then(|| BTreeSet::from_iter(changed))
    }

    /// Loads an overlay with an idle loader.
    fn load_overlay(
        &self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
        (overlay, parameters): (Option<String>, Parameters),
    ) -> Result<DesiredState, SourceError> {
        let idle = self.renderers.lock().pop();
        let mut renderer = idle.unwrap_or_else(|| Loader::new(Arc::new(SchemaOnly)));
        renderer.select(overlay);
        renderer.set_parameters(parameters);
        let rendered = renderer.load(source, kinds);
        self.renderers.lock().push(renderer);
        rendered
    }

    fn render(
        &self,
        source: &dyn ManifestSource,
        kinds: &Kinds,
        (path, name): (&str, &str),
    ) -> Result<Rendering, SourceError> {
        let key = self.fleet.key_of(name);
        let invalid = |errors: Vec<Fault>| Rendering {
            entry: Entry {
                key: key.clone(),
                object: Err(errors),
                references: None,
            },
            directories: BTreeSet::new(),
            has_transient_error: false,
        };
        let refused = |code: Code, message: String, hint: &str| {
            invalid(vec![Fault::for_file(code, path, message, hint)])
        };
        let file = match read_instance_file(source, path)? {
            Ok(file) => file,
            Err(errors) => return Ok(invalid(errors)),
        };
        let instance = (self.fleet).instance(name, InstanceOrigin::File(path.to_owned()));
        let selection = match self.fleet.selection(&instance) {
            Ok(selection) => selection,
            Err(message) => return Ok(refused(Code::BadName, message, "use a shorter name")),
        };
        let mut content = format!("{}\n{path}\n", self.fleet.rendering_inputs());
        let rendered = self.load_overlay(source, kinds, selection)?;
        let loaded = rendered.loaded;
        describe(&loaded, &mut content);
        let instance = Instance {
            content: Some(Digest::of(content.as_bytes())),
            ..instance
        };
        let origin = Origin {
            file: path.to_owned(),
            line: 1,
            column: None,
        };
        let mut object = match self.fleet.declare(&instance, origin) {
            Ok(object) => object,
            Err(message) => return Ok(refused(Code::BadName, message, "use a shorter name")),
        };
        if let Some(denial) = self.tenancy.object_denial(&object.key, &object.spec) {
            let hint = "choose a `namespace` within `spec.may.namespaces` of the Environment";
            return Ok(refused(Code::BeyondRights, denial, hint));
        }
        let is_complete = loaded.faults.is_empty() && loaded.waiting.is_empty();
        object.labels = file.labels;
        if let Some(cluster) = &file.cluster {
            set_cluster(&mut object, cluster);
        }
        if !is_complete || is_guarded(&loaded, kinds) {
            object.lifecycle.prune = PrunePolicy::Confirm;
        }
        let has_commit = rendered.revision.as_ref().is_some_and(|commit| {
            let mut specs = loaded.objects.iter().map(|it| it.desired.spec.text());
            content.contains(commit.as_str()) || specs.any(|it| it.contains(commit.as_str()))
        });
        let references = loaded.needed_paths().into_iter().map(str::to_owned);
        let entry = Entry {
            key: object.key.clone(),
            object: Ok(LoadedObject::generated(object)),
            references: (is_complete && !has_commit).then(|| references.collect()),
        };
        Ok(Rendering {
            entry,
            directories: rendered.directories,
            has_transient_error: rendered.has_transient_error,
        })
    }
}

/// Appends what an instance renders. An object is described as it is written, so that a new default
/// of a framework is no release.
fn describe(loaded: &LoadedCommit, text: &mut String) {
    for object in loaded.objects.iter().map(|it| &it.desired) {
        let parts = (
            &object.key,
            &object.labels,
            &object.lifecycle,
            &object.written,
        );
        let _ = writeln!(
            text,
            "{}",
            serde_json::to_string(&parts).unwrap_or_default()
        );
    }
    for waiting in &loaded.waiting {
        let _ = writeln!(text, "{}", waiting.key);
    }
    for fault in &loaded.faults {
        let _ = writeln!(text, "{} {}", fault.file, fault.message);
    }
}

/// Whether a path, one of its parents or something below it has changed.
fn is_touched(changed: &BTreeSet<String>, path: &str) -> bool {
    let parents = path.match_indices('/').filter_map(|it| path.get(..it.0));
    let later = changed.range::<str, _>((Bound::Excluded(path), Bound::Unbounded));
    let mut endings = later.map_while(|it| it.strip_prefix(path));
    parents.chain([path]).any(|it| changed.contains(it)) || endings.any(|it| it.starts_with('/'))
}

/// Reads the file of an instance. The outer error is one that a retry may fix.
pub(super) fn read_instance_file(
    source: &dyn ManifestSource,
    path: &str,
) -> Result<Result<InstanceFile, Vec<Fault>>, SourceError> {
    match source.read_at(path) {
        Ok(file) => Ok(InstanceFile::parse(path, &file.bytes)),
        Err(error @ SourceError::NoSuchRevision { .. }) => Err(error),
        Err(error) if error.is_transient() => Err(error),
        Err(error) => {
            let hint = "an instance needs its file, as a regular one, in each commit that it runs";
            let fault = Fault::for_file(Code::UnreadableFile, path, error.to_string(), hint);
            Ok(Err(vec![fault]))
        }
    }
}

/// Finds the files of a fleet's instances, also those that a `.kelsonignore` names.
pub(crate) fn list_instances(
    source: &dyn ManifestSource,
    pattern: Pattern<'_>,
) -> Result<InstanceFiles, SourceError> {
    let directory = pattern.directory();
    let paths = match source.read_at(directory) {
        Err(SourceError::NotAFile { found, .. }) if found.ends_with("folder") => {
            source.paths_below(directory, MAX_ENTRIES)?
        }
        Err(error @ SourceError::NoSuchRevision { .. }) => return Err(error),
        Err(error) if error.is_transient() => return Err(error),
        Ok(_) | Err(_) => Some(Vec::new()),
    };
    let mut files = InstanceFiles::default();
    let matches = |paths: &Vec<String>| paths.iter().filter_map(|it| pattern.file_name(it)).count();
    let Some(paths) = paths.filter(|it| matches(it) <= MAX_INSTANCES) else {
        let message = format!(
            "`each.files` matches more than {MAX_INSTANCES} files, or its directory has more than \
             {MAX_ENTRIES} entries"
        );
        let hint = "give the files a directory of their own, or split the fleet";
        (files.errors).push(Fault::for_file(Code::TooBig, "", message, hint));
        return Ok(files);
    };
    let mut taken = BTreeMap::new();
    for path in &paths {
        let Some(name) = pattern.file_name(path) else {
            let endings = [(".yml", ".yaml"), (".yaml", ".yml")].into_iter();
            let mut others =
                endings.filter_map(|it| Some([path.strip_suffix(it.0)?, it.1].concat()));
            if let Some(other) = others.find(|it| pattern.file_name(it).is_some()) {
                let (message, hint) =
                    ("`each.files` does not match it", format!("name it {other}"));
                (files.warnings).push(Fault::for_file(Code::SuspiciousValue, path, message, hint));
            }
            continue;
        };
        let message = match taken.insert(name, path) {
            Some(other) => format!("{other} also declares the instance {name}"),
            None if is_valid_name(name) => {
                files.names.insert(path.clone(), name.to_owned());
                continue;
            }
            None => format!("\"{name}\" is not a valid name for an instance"),
        };
        let hint = "rename the file, with at most 63 of a-z, 0-9 and -";
        (files.errors).push(Fault::for_file(Code::BadName, path, message, hint));
    }
    if taken.is_empty() {
        let message = "`each.files` matches no file";
        let hint = "its path starts at the root of the repository";
        (files.warnings).push(Fault::for_file(Code::SuspiciousValue, "", message, hint));
    }
    Ok(files)
}

/// Warns of the steps that select no instance, which a release passes untested.
fn empty_steps(fleet: &Fleet, loaded: &LoadedCommit) -> Vec<Fault> {
    let labels = loaded.objects.iter().map(|it| &it.desired.labels);
    let used = BTreeSet::from_iter(labels.map(|it| fleet.step_of(it)));
    let steps = fleet.steps.iter().enumerate();
    let empty = steps.filter(|(at, step)| !step.labels.is_empty() && !used.contains(at));
    let warning = |(at, _): (usize, _)| {
        let message = format!("step {} of {} selects no instance", at + 1, fleet.key);
        let hint = "give the file of an instance its `labels`";
        Fault::for_file(Code::SuspiciousValue, "", message, hint)
    };
    empty.filter(|_| !used.is_empty()).map(warning).collect()
}
