//! Finds, without a cluster, the manifests that a declared source may not manage.
//!
//! *Flow:* load the repository's own manifests, and assume their Sources and Environments. Load the
//! manifests of each that reads this repository as the sync loop would, and continue with its
//! declarations.
//!
//! *Assumes:* the repository's own source has all permissions, since only a cluster knows them.
//! The first instance of a fleet of files stands for all. Branches are not checked.

use std::collections::VecDeque;

use kelson_model::code::Code;
use kelson_model::declared::{self, MAX_ENVIRONMENTS, MAX_SOURCES, declares_source};
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{LoadedCommit, decode_lossy};
use kelson_reconciler_core::observed::ObservedObject;

use super::checker::ManifestChecker;
use crate::observed::mirror::Mirror;
use crate::source::{ManifestLocation, ManifestSource, SourceError, open_repository};

/// Stands for the source that reads the repository. It is no declared source's name.
const ROOT: &str = "root";

impl ManifestChecker {
    /// The permission errors in the manifests at a location, for the sources that the repository
    /// declares. A location with a directory or an overlay selects the sources that read those.
    ///
    /// # Errors
    /// The manifests at the location cannot be read.
    pub fn permission_errors(
        &self,
        location: &ManifestLocation,
    ) -> Result<Vec<Fault>, SourceError> {
        let mut errors = self.errors_below(location.path.as_deref(), location)?;
        // A tenant's directory is usually declared in the default one, which need not be readable.
        if location.path.is_some() {
            errors.extend(self.errors_below(None, location).unwrap_or_default());
        }
        Ok(errors)
    }

    /// The errors of the sources that are declared in a directory, directly or indirectly.
    fn errors_below(
        &self,
        root: Option<&str>,
        location: &ManifestLocation,
    ) -> Result<Vec<Fault>, SourceError> {
        let open = |directory: Option<&str>| {
            let path = directory.map(str::to_owned);
            ManifestLocation {
                path,
                ..location.clone()
            }
            .open()
        };
        let files = open(root)?;
        if !may_declare_sources(files.as_ref())? {
            return Ok(Vec::new());
        }
        let (own, wanted) = (files.files()?, location.open()?.files()?);
        let repository = open_repository(&location.repo, None).ok();
        let mut rows = Mirror::default();
        let plain = self.check(files.as_ref(), &rows, Default::default())?;
        let mut waiting = VecDeque::from(declare(&mut rows, ROOT, &plain.desired.loaded));
        let mut errors = Vec::new();
        // A cluster accepts no more declarations than this.
        for _ in 0..MAX_SOURCES + MAX_ENVIRONMENTS {
            let Some(name) = waiting.pop_front() else {
                break;
            };
            let (provider, options) = (rows.repository(&name), rows.load_options(&name));
            let options = options.unwrap_or_default();
            let (is_plain, is_fleet) = (options.overlay.is_none(), options.fleet.is_some());
            let files = match rows.declaration(&provider).git {
                None if provider == ROOT => Some(files.clone()),
                // Its directory may exist only on the branch that it tracks.
                Some(git) if repository.as_ref().is_some_and(|it| it.is_at(&git.url)) => {
                    open(git.path.as_deref()).ok()
                }
                Some(_) | None => None,
            };
            let Some((listing, files)) = files.and_then(|it| Some((it.files().ok()?, it))) else {
                continue;
            };
            // A Source with the same manifests as its declarer must track another branch.
            if is_plain && listing.directory == own.directory {
                continue;
            }
            let is_wanted = (location.path.is_none() || listing.directory == wanted.directory)
                && (location.overlay.is_none() || location.overlay == options.overlay);
            let loaded = self.check(files.as_ref(), &rows, options)?.desired.loaded;
            let denied = loaded
                .faults
                .iter()
                .filter(|it| it.code == Code::BeyondRights);
            errors.extend(denied.filter(|_| is_wanted).cloned());
            let mut declared = declare(&mut rows, &name, &loaded);
            if is_fleet {
                declared.truncate(1);
            }
            waiting.extend(declared);
        }
        Ok(errors)
    }
}

/// Whether a manifest mentions a kind that declares a source. Most repositories have none, and are
/// not loaded again.
fn may_declare_sources(source: &dyn ManifestSource) -> Result<bool, SourceError> {
    let listing = source.files()?;
    let mut contents = listing.files.iter().filter_map(|it| source.read(it).ok());
    Ok(contents.any(|bytes| {
        let text = decode_lossy(&bytes);
        text.contains(declared::SOURCE) || text.contains(declared::ENVIRONMENT)
    }))
}

/// Adds the declarations among a source's objects to the rows, and returns the new sources.
fn declare(rows: &mut Mirror, owner: &str, loaded: &LoadedCommit) -> Vec<String> {
    let objects = loaded.objects.iter().map(|it| &it.desired);
    let new =
        objects.filter(|it| declares_source(&it.key.kind) && !rows.objects().contains_key(&it.key));
    let new = Vec::from_iter(
        new.map(|it| ObservedObject::assumed(it.key.clone(), it.spec.clone(), owner)),
    );
    let names = new
        .iter()
        .map(|it| declared::source_name(&it.key))
        .collect();
    rows.assume(new);
    names
}
