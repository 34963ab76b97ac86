//! Selects the client.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::{debian, environment, maven, pip};
use crate::bootstrap::micromamba;
use crate::lockfile::Packages;
use crate::workspace::{Control, Workspace};
use crate::{Cache, CacheSettings, Client, Error, Host, Lockfile};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Installs and verifies all packages in `target`, which does not exist yet.
pub(crate) fn install(
    lockfile: &Lockfile,
    host: &Host,
    workspace: &Workspace<'_>,
    target: &Path,
) -> Result<(), Error> {
    match &lockfile.packages {
        Packages::Maven(all) => maven::install(all, host, workspace, target),
        Packages::Pip(all) => pip::install(all, host, workspace, target),
        Packages::Conda(all) => environment::install(all, host, workspace, target),
        Packages::Debian(all) => debian::install(all, host, workspace, target),
        Packages::Micromamba(it) => micromamba::install(*it, host.mirror(), workspace, target),
    }
}

/// Resolves packages and their dependencies for this machine's platform, and returns the text of a
/// lockfile. `progress` receives lines of the client's output.
///
/// # Errors
/// A specification is invalid, or the client is missing or fails.
pub fn lock(client: Client, specs: &[String], progress: &dyn Fn(String)) -> Result<String, Error> {
    let is_unsafe =
        |it: &&String| it.is_empty() || it.starts_with('-') || it.contains(char::is_control);
    if let Some(spec) = specs.iter().find(is_unsafe) {
        return Err(Error::Invalid(format!("{spec:?} is not a package")));
    }
    if specs.is_empty() {
        return Err(Error::Invalid("name at least one package".to_owned()));
    }
    let directory = tempfile::tempdir()?;
    let control = Control {
        timeout: RESOLVE_TIMEOUT,
        cancelled: &AtomicBool::new(false),
        progress,
    };
    let cache = Cache::new(CacheSettings::new(user_cache()), Host::detect());
    let host = cache.equip(client, None, directory.path(), control)?;
    let workspace = Workspace::new(directory.path().to_owned(), control, None);
    let lines = match client {
        Client::Maven => maven::resolve(specs, &host, &workspace),
        Client::Pip => pip::resolve(specs, &host, &workspace),
        Client::Conda => environment::resolve(specs, &host, &workspace),
        Client::Debian => debian::resolve(specs, &host, &workspace),
    }?;
    let lockfile = Lockfile::parse(client, &lines.join("\n"))?;
    let specs = shlex::try_join(specs.iter().map(String::as_str))
        .map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(format!(
        "# kelson package lock {client} {specs}\n{lockfile}"
    ))
}

/// Where a command that runs outside an agent keeps the clients that it fetches.
fn user_cache() -> PathBuf {
    let user = rustix::process::geteuid().as_raw();
    let configured = std::env::var_os("KELSON_DEPENDENCY_CACHE");
    configured.map_or_else(
        || format!("/var/tmp/kelson-dependencies-{user}").into(),
        PathBuf::from,
    )
}
