//! The arguments that select manifests, and the local sandbox in which schedulers validate them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_model::declared::{ENVIRONMENT, SourceSpec, source_key, source_name};
use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::view::FrameworkRow;
use kelson_plugin_host::{HostConfig, WasmHost, command_cache_dir};
use kelson_reconciler::source::{
    GitSource, ManifestLocation, ManifestSource, WorkTree, open_repository,
};
use kelson_reconciler::{Components, LoadOptions, ManifestChecker, Problem, resolve_source_in};
use kelson_reconciler_core::manifest::{FRAMEWORK, LoadedCommit, Parameters};
use kelson_reconciler_server::validate_spec;
use kelson_scheduler_api::SchedulerHost;
use parking_lot::Mutex;

use crate::exit::Failure;
use crate::output::{eprint_line, sanitize};
use crate::processes::compile::compiler;

/// Selects the manifests.
#[derive(Debug, Clone, Args)]
pub(crate) struct ManifestFlags {
    /// Repository, or a directory inside it
    #[arg(value_name = "REPO", default_value = ".")]
    pub(crate) repo: PathBuf,
    /// A commit, branch or tag, instead of the working tree
    #[arg(long = "ref", value_name = "REF")]
    pub(crate) reference: Option<String>,
    /// Manifest directory, relative to the repository root [default: kelson/ if it exists,
    /// otherwise the root]
    #[arg(long, value_name = "FOLDER")]
    pub(crate) path: Option<String>,
    /// Apply this Overlay to the manifests
    #[arg(long, value_name = "NAME")]
    pub(crate) overlay: Option<String>,
}

impl ManifestFlags {
    /// The location that these arguments name.
    pub(crate) fn location(&self) -> ManifestLocation {
        let Self {
            repo,
            reference,
            path,
            overlay,
        } = self.clone();
        ManifestLocation {
            repo,
            reference,
            path,
            overlay,
        }
    }

    /// Opens the manifests.
    ///
    /// # Errors
    /// The directory, repository or commit does not exist.
    pub(crate) fn open(&self) -> Result<Arc<dyn ManifestSource>> {
        Ok(self.location().open()?)
    }

    /// Warns if `repo` is outside the manifest directory, which a result would then seem to cover.
    ///
    /// # Errors
    /// The manifests cannot be listed.
    pub(crate) fn warn_if_outside(&self, source: &dyn ManifestSource) -> Result<()> {
        // A bare repository has no directories to name.
        let (None, Ok(tree)) = (&self.path, WorkTree::open(&self.repo, None)) else {
            return Ok(());
        };
        let (named, root) = (self.repo.canonicalize()?, tree.root().canonicalize()?);
        let folder = match named.parent() {
            Some(parent) if named.is_file() => parent,
            _ => &named,
        };
        let directory = source.files()?.directory.clone();
        if let Ok(folder) = folder.strip_prefix(root)
            && !folder.as_os_str().is_empty()
            && !folder.starts_with(&*directory)
        {
            let folder = folder.display();
            eprint_line(&sanitize(&format!(
                "warning: reading {directory}/, not {folder}/; select that with --path {folder}"
            )));
        }
        Ok(())
    }
}

/// The options for loading an overlay's objects offline.
pub(crate) fn overlay_options(overlay: Option<&str>) -> LoadOptions {
    LoadOptions {
        overlay: overlay.map(str::to_owned),
        ..LoadOptions::default()
    }
}

/// The name of the Environment that `--env` selects among the plain objects, with its namespace.
/// A name that selects none or several is returned unchanged.
pub(crate) fn environment_name(loaded: &LoadedCommit, name: &str, selected: &Namespace) -> String {
    let keys = loaded.objects.iter().map(|it| &it.desired.key);
    let names = Vec::from_iter(keys.filter(|it| it.kind == ENVIRONMENT).map(source_name));
    let found = resolve_source_in(Some(name), names.iter().map(String::as_str), selected);
    match found.ok().and_then(source_key) {
        Some(key) => format!("{}/{}", key.namespace, key.name),
        None => name.to_owned(),
    }
}

/// The options for loading a declared source's objects offline.
pub(crate) fn source_options(spec: &SourceSpec) -> LoadOptions {
    LoadOptions {
        parameters: Parameters::of(spec),
        ..overlay_options(spec.overlay.as_deref())
    }
}

/// Creates the checker and its sandbox. Built-in components are loaded on first use, and compiled
/// ones are kept in the user's cache.
///
/// # Errors
/// The cache cannot be used.
pub(crate) fn open_checker() -> Result<ManifestChecker> {
    let host = WasmHost::new(HostConfig {
        compiler: compiler(),
        ..HostConfig::new(command_cache_dir()?)
    })?;
    let mut components = Sandbox {
        host,
        described: Mutex::default(),
        built_ins: BTreeMap::new(),
    };
    let mut built_in = Vec::new();
    for bundled in kelson_plugins_bundle::ALL {
        let digest = Digest::of(bundled.component);
        let unloaded = (bundled.component, OnceLock::new());
        components.built_ins.insert(digest.clone(), unloaded);
        let description = serde_json::from_str(bundled.description)
            .context("cannot load a built-in scheduler")?;
        let namespace = Namespace::default_namespace();
        built_in.push(FrameworkRow {
            built_in: true,
            component: Some(digest),
            description: Some(description),
            ..FrameworkRow::new(&ObjectKey::new(FRAMEWORK, namespace, bundled.name))
        });
    }
    Ok(ManifestChecker::new(Arc::new(components), built_in))
}

/// A built-in component, and the result of loading it.
type BuiltInComponent = (&'static [u8], OnceLock<Result<(), String>>);

/// A local WebAssembly host for validating manifests.
struct Sandbox {
    host: WasmHost,
    described: Mutex<BTreeSet<Digest>>,
    built_ins: BTreeMap<Digest, BuiltInComponent>,
}

impl Components for Sandbox {
    fn describe(
        &self,
        component: &Digest,
        bytes: &[u8],
        limits: &Limits,
    ) -> Result<Description, String> {
        let description = self.host.load(component, bytes, limits);
        let description = description.map_err(|fault| fault.to_string())?;
        let mut described = self.described.lock();
        described.insert(component.clone());
        Ok(description)
    }

    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &Spec,
        before: Option<&Spec>,
    ) -> Vec<Problem> {
        if let Some((bytes, loaded)) = self.built_ins.get(component) {
            let load = || {
                self.describe(component, bytes, &Limits::default())
                    .map(drop)
            };
            if let Err(fault) = loaded.get_or_init(load) {
                return vec![Problem {
                    pointer: String::new(),
                    message: format!("cannot load its built-in scheduler: {fault}"),
                }];
            }
        }
        // Objects are validated in parallel, so the lock is released before the call.
        let is_described = {
            let described = self.described.lock();
            described.contains(component)
        };
        if is_described {
            validate_spec(&self.host, component, kind, spec, before)
        } else {
            Vec::new()
        }
    }
}

/// Resolves a full commit hash, or a reference in the local repository.
///
/// # Errors
/// It is neither.
pub(crate) fn resolve_revision(text: &str) -> Result<(String, Option<GitSource>)> {
    let here = std::path::Path::new(".");
    let repository = open_repository(here, None);
    if text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok((text.to_ascii_lowercase(), repository.ok()));
    }
    let repository = repository.map_err(|error| {
        Failure::usage(format!("cannot look up '{text}': {error}"))
            .with_hint("run this in the repository, or write all 40 digits of the commit")
    })?;
    let revision = repository
        .resolve(text)
        .map_err(|error| Failure::usage(error.to_string()))?;
    Ok((revision.to_string(), Some(repository)))
}
