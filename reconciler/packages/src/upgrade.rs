//! Computes the upgrade or the removal of an instance.

use kelson_model::secret::SecretName;
use kelson_reconciler::ManifestChecker;
use kelson_reconciler::source::Edits;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::change::Change;
use crate::error::{Cause, Error, suggestion};
use crate::format::UpgradeRule;
use crate::install::Builder;
use crate::instance::Instance;
use crate::options::{Values, text_of, variables_in};
use crate::overlay_edit::edit_overlay;
use crate::repository::{Repository, joined};

/// What to change about an instance.
#[derive(Debug, Clone, Default)]
pub struct UpgradeRequest {
    /// The instance.
    pub name: String,
    /// The package's version; by default the newest.
    pub version: Option<String>,
    /// Another profile.
    pub profile: Option<String>,
    /// Options to set, as typed.
    pub set: Vec<(String, String)>,
    /// Options to return to their defaults.
    pub unset: Vec<String>,
    /// The keys of secrets to generate again.
    pub rotate: Vec<String>,
    /// Whether to overwrite edits of the vendored copy.
    pub discard_edits: bool,
}

/// Replaces the vendored copy, and changes in the user's overlay only what is asked for.
///
/// # Errors
/// The vendored copy was edited, an option is wrong for the new version or immutable, or the
/// catalog's newest version is older than the installed one.
pub fn upgrade(
    repository: &Repository,
    catalog: &Catalog,
    checker: &ManifestChecker,
    request: &UpgradeRequest,
) -> Result<Change, Error> {
    let old = repository.instance(&request.name)?;
    check_intact(&old, repository, request.discard_edits)?;
    let package = catalog.package(&old.package.name, request.version.as_deref())?;
    let (name, from, to) = (&old.name, &old.record.version, package.spec.version.clone());
    if request.version.is_none() && package.version() < old.package.version() {
        let message = format!("{name} has version {from}, but the catalog's newest is {to}");
        let hint = format!("use a newer catalog, or downgrade with --version {to}");
        return Err(Error::new(Cause::Conflict, message, hint));
    }
    let profile = request.profile.as_ref().unwrap_or(&old.record.profile);
    let place = (name.as_str(), &old.namespace);
    let mut new = Instance::new(repository, place, (package, catalog.origin()), profile);
    new.set.clone_from(&old.set);
    let notes = apply_rules(&old, &mut new, request)?;
    for key in &request.unset {
        if old
            .package
            .option(key)
            .or(new.package.option(key))
            .is_none()
        {
            return Err(new.package.unknown_option(key));
        }
        new.set.remove(key);
    }
    let mut builder = Builder::new(repository, checker);
    builder.configure(&mut new, catalog, &request.set)?;
    check_kept_options(&old, &new)?;
    new.check_bounds()?;
    builder.notes.splice(..0, changed_options(&old, &new)?);
    builder.notes.extend(notes);
    for key in &request.rotate {
        check_rotation(&new, key)?;
        builder.rotated.push(new.secret(key));
    }
    builder.rotated.extend(outdated_secrets(&old, &new)?);
    let overlay = edit_overlay(repository, &old, &new)?;
    let message = match *from == to {
        true => format!("Update {name}"),
        false => format!("Upgrade {name} to {} {to}", old.package.name),
    };
    let mut change = builder.finish(new, overlay, message)?;
    for path in old.paths(repository)? {
        change.files.entry(path).or_insert(None);
    }
    Ok(change)
}

/// Applies the package's rules for instances of the old version, and returns their notes.
fn apply_rules(
    old: &Instance,
    new: &mut Instance,
    request: &UpgradeRequest,
) -> Result<Vec<String>, Error> {
    let mut rules = new.package.spec.upgrades.clone();
    rules
        .retain(|it| semver::Version::parse(&it.before).is_ok_and(|it| old.package.version() < it));
    for rule in rules.iter().filter(|_| request.profile.is_none()) {
        if let Some(profile) = rule.profiles.get(&new.record.profile) {
            new.record.profile.clone_from(profile);
        }
    }
    if request.profile.is_none() {
        check_no_migration(old, new, &rules)?;
    }
    let (before, defaults) = (old.values()?, new.package.defaults(&new.record.profile)?);
    let profiles = new.package.profiles().into_iter();
    let all = profiles.map(|it| new.package.defaults(it));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    let differs = |defaults: &Values, (key, value): (&String, &Value)| {
        defaults.get(key).is_some_and(|it| it != value)
    };
    for rule in &rules {
        let kept = rule.keep.iter().filter_map(|it| before.get_key_value(it));
        let kept = kept.filter(|it| differs(&defaults, *it));
        // These must also hold after a later change of profile.
        let set = rule.set.iter().filter(|it| defaults.contains_key(it.0));
        let set = set.filter(|it| all.iter().any(|defaults| differs(defaults, *it)));
        for (key, value) in kept.chain(set) {
            new.set.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    Ok(rules.into_iter().filter_map(|it| it.note).collect())
}

/// Refuses an upgrade that would migrate the instance, or whose version lacks its profile.
fn check_no_migration(old: &Instance, new: &Instance, rules: &[UpgradeRule]) -> Result<(), Error> {
    let (name, profile, package) = (&old.name, &old.record.profile, &new.package);
    let release = format!("{} {}", package.name, package.spec.version);
    let profiles = package.profiles();
    let (message, choice) = if rules.iter().any(|it| it.migrates.contains(profile)) {
        let message =
            format!("{release} would migrate {name} to a new form of the profile {profile}");
        (message, profile.clone())
    } else if profiles.contains(&new.record.profile.as_str()) {
        return Ok(());
    } else {
        let message = format!("{name} has the profile {profile}, which {release} does not have");
        // The others may be much smaller than a variant such as `production-v1`.
        let successor = profiles.iter().find(|it| profile.starts_with(**it));
        let choice = successor.map_or_else(|| profiles.join(" or "), ToString::to_string);
        (message, choice)
    };
    let hint = format!(
        "read about the migration in `kelson package show {} --readme`, then pass --profile \
         {choice}; until then {name} keeps running, and you can edit its options in {}",
        package.name,
        old.overlay()
    );
    Err(Error::new(Cause::Conflict, message, hint))
}

fn check_rotation(instance: &Instance, key: &str) -> Result<(), Error> {
    let (package, profile) = (&instance.package, &instance.record.profile);
    let Some(secret) = package.spec.secrets.get(key) else {
        let message = format!("the package {} has no secret \"{key}\"", package.name);
        let hint = suggestion(key, package.spec.secrets.keys().map(String::as_str));
        return Err(Error::new(Cause::Request, message, hint));
    };
    if secret.can_rotate(profile) {
        return Ok(());
    }
    let message = format!("the secret \"{key}\" cannot be rotated in the profile {profile}");
    let hint = match secret.inputs().next() {
        Some(input) => format!("it is generated with --rotate {input}"),
        None => format!("see `kelson package show {} --readme`", package.name),
    };
    Err(Error::new(Cause::Request, message, hint))
}

/// The derived secrets that contain an option whose value changes.
fn outdated_secrets(old: &Instance, new: &Instance) -> Result<Vec<SecretName>, Error> {
    let (before, after) = (old.values()?, new.values()?);
    let is_changed = |it: &str| before.contains_key(it) && before.get(it) != after.get(it);
    let outdated = new.package.spec.secrets.iter().filter(|(_, secret)| {
        variables_in(secret.template.as_deref().unwrap_or_default()).any(is_changed)
    });
    Ok(outdated.map(|(key, _)| new.secret(key)).collect())
}

fn check_intact(instance: &Instance, repository: &Repository, discard: bool) -> Result<(), Error> {
    let edited = instance.edited_files(repository)?;
    if edited.is_empty() || discard {
        return Ok(());
    }
    let message = format!(
        "the base of {} was edited locally: {}",
        instance.name,
        edited.join(", ")
    );
    let hint = format!(
        "move the changes into patches in {}, commit it, then pass --discard-edits",
        instance.overlay()
    );
    Err(Error::new(Cause::Conflict, message, hint))
}

/// Other variables of the overlay are the user's own, for patches.
fn check_kept_options(old: &Instance, new: &Instance) -> Result<(), Error> {
    let release = format!("{} {}", new.package.name, new.record.version);
    for (key, value) in &new.set {
        let option = new.package.option(key);
        if let Some(Err(why)) = option.map(|it| it.check_profile(&new.record.profile)) {
            let message = format!("{} sets \"{key}\", but {why}", new.overlay());
            return Err(Error::new(
                Cause::Request,
                message,
                format!("pass --unset {key}"),
            ));
        }
        let why = match (option, old.package.option(key)) {
            (Some(option), _) => option.check(value).err(),
            (None, Some(_)) => Some("the option no longer exists".to_owned()),
            (None, None) => None,
        };
        if let Some(why) = why {
            let message = format!(
                "{} sets \"{key}\", which {release} rejects: {why}",
                new.overlay()
            );
            let hint = format!("pass --set {key}=VALUE or --unset {key}");
            return Err(Error::new(Cause::Request, message, hint));
        }
    }
    Ok(())
}

/// Describes the options whose values change, through a new default too.
fn changed_options(old: &Instance, new: &Instance) -> Result<Vec<String>, Error> {
    let (before, after) = (old.values()?, new.values()?);
    let mut notes = Vec::new();
    for (key, option) in new.package.options() {
        let (Some(from), Some(to)) = (before.get(key), after.get(key)) else {
            continue;
        };
        if option.is_same(from, to) {
            continue;
        }
        if option.immutable {
            let message =
                format!("the option \"{key}\" is immutable, and would change from {from} to {to}");
            let hint = format!(
                "keep it with --set {key}={}, or install another instance",
                text_of(from)
            );
            return Err(Error::new(Cause::Conflict, message, hint));
        }
        notes.push(format!("{key} changes from {from} to {to}"));
    }
    Ok(notes)
}

/// Deletes an instance's overlay and vendored copy. Its secrets and dependencies stay.
///
/// # Errors
/// Another instance depends on it, or its vendored copy was edited.
pub fn uninstall(
    repository: &Repository,
    name: &str,
    discard_edits: bool,
) -> Result<Change, Error> {
    let instance = repository.instance(name)?;
    let (mut users, mut notes) = (Vec::new(), Vec::new());
    for other in repository.instances()?.iter().filter(|it| it.name != name) {
        if depends_on(other, &instance)? {
            users.push(other.name.clone());
        }
        if depends_on(&instance, other)? {
            notes.push(format!("the dependency {} stays installed", other.name));
        }
    }
    if !users.is_empty() {
        let users = users.join(", ");
        let message = format!("cannot uninstall {name}: it is a dependency of {users}");
        return Err(Error::new(
            Cause::Conflict,
            message,
            format!("uninstall {users} first"),
        ));
    }
    check_intact(&instance, repository, discard_edits)?;
    for key in instance.package.spec.secrets.keys() {
        let path = repository.secret_file(&instance.secret(key))?;
        notes.extend(path.map(|it| format!("the secret {it} is kept for a later install")));
    }
    let paths = instance
        .paths(repository)?
        .into_iter()
        .chain([instance.overlay()]);
    let mut files = Edits::from_iter(paths.map(|it| (it, None)));
    // Git has no empty directories, and without this one the root's YAML files would be deployed.
    let directory = repository.directory();
    if !directory.is_empty()
        && repository
            .paths_below(directory)?
            .iter()
            .all(|it| files.contains_key(it))
    {
        files.insert(joined(directory, ".gitkeep"), Some("".into()));
    }
    Ok(Change {
        message: format!("Uninstall {name}"),
        instance,
        added: Vec::new(),
        reused: Vec::new(),
        files,
        notes,
        outdated: Vec::new(),
        missing: Vec::new(),
        generated: Vec::new(),
    })
}

fn depends_on(user: &Instance, other: &Instance) -> Result<bool, Error> {
    let all = user.package.spec.dependencies.iter();
    for dependency in all.filter(|it| it.package == other.package.name) {
        let name = user.dependency_name(dependency)?;
        if name.is_some_and(|it| it == other.name || dependency.shared) {
            return Ok(true);
        }
    }
    Ok(false)
}
