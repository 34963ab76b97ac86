//! Finds the secrets that installed packages derive from another, such as a URL with a password.

use std::process::Command;

use anyhow::Result;
use kelson_model::secret::{SecretName, SecretStorage};
use kelson_package_manager::{Checkout, DerivedSecret};

use super::directory::SecretsDirectory;

/// The secrets in `directory` that contain the value of `input`.
pub(super) fn derived_from(
    input: &SecretName,
    directory: &SecretsDirectory,
) -> Result<Vec<DerivedSecret>> {
    let paths = SecretStorage::ALL.map(|it| directory.path(input, it).canonicalize().ok());
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for (manifests, name) in instances() {
        let checkout = Checkout::open(Some(&manifests))?;
        let instance = checkout.working.instance(&name);
        let mut all = match instance.and_then(|it| it.derived_secrets()) {
            Ok(all) => all,
            // A damaged instance must not block the secrets of other workloads.
            Err(_) if !input.name.starts_with(&format!("{name}-")) => continue,
            Err(error) => return Err(error.into()),
        };
        all.retain(|it| it.inputs().any(|it| it == input));
        let file = checkout.working.secret_file(input)?;
        if file.is_some_and(|it| paths.contains(&Some(checkout.root.join(it)))) {
            own.extend(all);
        } else {
            // An environment has its own values for an instance in its base.
            all.retain(|it| directory.storage_of(&it.name).is_some());
            others.extend(all);
        }
    }
    Ok(if own.is_empty() { others } else { own })
}

/// The manifest directory and the name of each instance in the repository.
fn instances() -> Vec<(String, String)> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-zco", "--exclude-standard", "--full-name"]);
    git.args(["--", ":(top,glob)**/packages/*/installed.json"]);
    let listed = git.output().map(|it| it.stdout).unwrap_or_default();
    let instance = |path: &str| {
        let (packages, name) = path.strip_suffix("/installed.json")?.rsplit_once('/')?;
        let manifests = packages.strip_suffix("packages")?;
        Some((manifests.to_owned(), name.to_owned()))
    };
    let paths = String::from_utf8_lossy(&listed);
    paths.split('\0').filter_map(instance).collect()
}
