//! Computes the files of a new instance and of its dependencies.

use kelson_model::object::Namespace;
use kelson_model::secret::SecretName;
use kelson_reconciler::ManifestChecker;
use kelson_reconciler::source::Edits;

use crate::catalog::Catalog;
use crate::change::Change;
use crate::confinement;
use crate::error::{Cause, Error, Field, suggestion};
use crate::format::{Dependency, NAME_RULE, is_name};
use crate::image::{self, IMAGE};
use crate::instance::Instance;
use crate::options::{Values, text_of};
use crate::overlay_edit::edit_overlay;
use crate::package::{DEV, PRODUCTION, Package};
use crate::render::render;
use crate::repository::Repository;
use crate::secrets::{self, MissingSecret, is_encrypted};

/// An option and its value as typed. `DEPENDENCY.OPTION` is for a dependency.
pub(crate) type Setting = (String, String);

/// What to install.
#[derive(Debug, Clone)]
pub struct InstallRequest {
    /// The package's name.
    pub package: String,
    /// Its version; by default the newest.
    pub version: Option<String>,
    /// The instance's name; by default the package's.
    pub name: Option<String>,
    /// The namespace.
    pub namespace: Namespace,
    /// The profile.
    pub profile: String,
    /// Options as typed. `DEPENDENCY.OPTION` is for a dependency, and the last value wins.
    pub set: Vec<(String, String)>,
}

/// Computes an installation. The caller generates the secrets, and validates the result.
///
/// # Errors
/// An option, a name, a base or a dependency is wrong, or the name is taken.
pub fn install(
    repository: &Repository,
    catalog: &Catalog,
    checker: &ManifestChecker,
    request: &InstallRequest,
) -> Result<Change, Error> {
    let package = catalog.package(&request.package, request.version.as_deref())?;
    let name = request.name.clone().unwrap_or(package.name.clone());
    check_free(repository, &name, "choose another name with --name")
        .map_err(|it| it.at(Field::Name))?;
    let (place, origin) = ((name.as_str(), &request.namespace), catalog.origin());
    let mut instance = Instance::new(repository, place, (package, origin), &request.profile);
    let mut builder = Builder::new(repository, checker);
    builder.configure(&mut instance, catalog, &request.set)?;
    instance.check_bounds()?;
    let overlay = instance.overlay_text();
    let (package, version) = (&instance.record.package, &instance.record.version);
    let message = match name == *package {
        true => format!("Install {package} {version}"),
        false => format!("Install {package} {version} as {name}"),
    };
    builder.finish(instance, overlay.into_bytes(), message)
}

fn check_free(repository: &Repository, name: &str, hint: &str) -> Result<(), Error> {
    // `secrets` would be taken for a directory of secrets.
    if !is_name(name) || name == kelson_model::secret::SECRETS_DIRECTORY {
        let message = format!("invalid instance name \"{name}\"");
        return Err(Error::new(Cause::Request, message, NAME_RULE));
    }
    if repository.instance_names()?.iter().any(|it| it == name) {
        let message = format!("the instance \"{name}\" is already installed");
        let hint = format!("{hint}, or change it with `kelson package upgrade {name}`");
        return Err(Error::new(Cause::Conflict, message, hint));
    }
    let folder = format!("{}/{name}", repository.packages());
    let overlay = format!("{folder}.yaml");
    let mut taken = repository.paths_below(&folder)?;
    taken.extend(repository.read(&overlay)?.map(|_| overlay));
    match taken.first() {
        None => Ok(()),
        Some(path) => {
            let message = format!("the name \"{name}\" is taken: {path} exists");
            Err(Error::new(Cause::Conflict, message, hint))
        }
    }
}

/// Collects the instances of one change.
pub(crate) struct Builder<'a> {
    repository: &'a Repository,
    checker: &'a ManifestChecker,
    added: Vec<Instance>,
    reused: Vec<Instance>,
    /// The changed overlays of reused instances.
    overlays: Edits,
    /// The packages and names of the instances whose dependencies are being resolved.
    path: Vec<(String, String)>,
    pub(crate) notes: Vec<String>,
    /// The secrets to replace.
    pub(crate) rotated: Vec<SecretName>,
    outdated: Vec<String>,
}

impl<'a> Builder<'a> {
    pub(crate) fn new(repository: &'a Repository, checker: &'a ManifestChecker) -> Self {
        Self {
            repository,
            checker,
            added: Vec::new(),
            reused: Vec::new(),
            overlays: Edits::new(),
            path: Vec::new(),
            notes: Vec::new(),
            rotated: Vec::new(),
            outdated: Vec::new(),
        }
    }

    /// Sets an instance's options, and finds or adds its dependencies.
    pub(crate) fn configure(
        &mut self,
        instance: &mut Instance,
        catalog: &Catalog,
        settings: &[Setting],
    ) -> Result<(), Error> {
        let defaults = instance.package.defaults(&instance.record.profile)?;
        let dependencies = instance.package.spec.dependencies.clone();
        for (key, text) in settings {
            match key.split_once('.') {
                None => set_option(instance, key, text, &defaults)?,
                Some((prefix, _)) => check_prefix(&instance.package, prefix)?,
            }
        }
        self.path
            .push((instance.package.name.clone(), instance.name.clone()));
        for dependency in &dependencies {
            let own = settings.iter().filter_map(|(key, text)| {
                let (prefix, rest) = key.split_once('.')?;
                is_called(dependency, prefix).then(|| (rest.to_owned(), text.clone()))
            });
            let provided = self.provide(instance, dependency, catalog, &Vec::from_iter(own));
            provided.map_err(|error| of_dependency(error, dependency))?;
        }
        self.path.pop();
        Ok(())
    }

    fn provide(
        &mut self,
        user: &mut Instance,
        dependency: &Dependency,
        catalog: &Catalog,
        settings: &[Setting],
    ) -> Result<(), Error> {
        if let (Some(option), Some(suffix)) = (&dependency.option, &dependency.suffix)
            && user.dependency_name(dependency)?.is_some()
        {
            let own = format!("{}-{suffix}", user.name);
            user.set.entry(option.clone()).or_insert(own.into());
        }
        let Some(name) = user.dependency_name(dependency)? else {
            return match settings.first() {
                None => Ok(()),
                Some((key, _)) => {
                    let message = format!(
                        "cannot set \"{key}\": the dependency {} is disabled",
                        dependency.package
                    );
                    Err(Error::new(Cause::Request, message, ""))
                }
            };
        };
        let hint = match &dependency.option {
            Some(option) => format!("name another instance with --set {option}=NAME"),
            None => format!("install {} first, under another name", dependency.package),
        };
        if self
            .path
            .iter()
            .any(|(package, _)| *package == dependency.package)
        {
            let message = format!("the package {} depends on itself", dependency.package);
            return Err(Error::new(Cause::Invalid, message, ""));
        }
        if self.path.iter().any(|(_, taken)| *taken == name) {
            let message = format!("an instance and its dependency cannot both be named \"{name}\"");
            return Err(Error::new(Cause::Conflict, message, hint));
        }
        let Some(found) = self.find(dependency, &name)? else {
            check_free(self.repository, &name, &hint)?;
            let catalog = catalog.providing(&dependency.package)?;
            let package = catalog.package(&dependency.package, None)?;
            let profile = match user.record.profile.as_str() {
                profile if profile == DEV || package.profiles().contains(&profile) => profile,
                _ => PRODUCTION,
            };
            let (place, origin) = ((name.as_str(), &user.namespace), catalog.origin());
            let mut instance = Instance::new(self.repository, place, (package, origin), profile);
            let presets = dependency.set.iter();
            let presets = presets.map(|(key, value)| (key.clone(), text_of(value)));
            let forwarded = dependency.forward.iter();
            let forwarded =
                forwarded.filter_map(|it| Some((it.clone(), text_of(user.set.get(it)?))));
            let settings = Vec::from_iter(presets.chain(forwarded).chain(settings.iter().cloned()));
            self.configure(&mut instance, catalog, &settings)?;
            instance.check_bounds()?;
            self.added.push(instance);
            return Ok(());
        };
        check_usable(&found, user, dependency, &hint)?;
        let found = self.forward(user, dependency, found)?;
        check_unchanged(&found, settings)?;
        if let Some(option) = dependency.option.as_ref().filter(|_| found.name != name) {
            user.set.insert(option.clone(), found.name.as_str().into());
        }
        if !self
            .added
            .iter()
            .chain(&self.reused)
            .any(|it| it.name == found.name)
        {
            self.reused.push(found);
        }
        Ok(())
    }

    /// Gives an installed dependency its user's values of the forwarded options.
    fn forward(
        &mut self,
        user: &Instance,
        dependency: &Dependency,
        old: Instance,
    ) -> Result<Instance, Error> {
        let installed = self.repository.instance_names()?;
        if dependency.forward.is_empty() || !installed.contains(&old.name) {
            return Ok(old);
        }
        let before = match installed.contains(&user.name) {
            true => self.repository.instance(&user.name)?.set,
            false => Values::new(),
        };
        let (mut new, defaults) = (old.clone(), old.package.defaults(&old.record.profile)?);
        for key in &dependency.forward {
            let own = old.set.get(key);
            if own.is_some() && own != before.get(key) {
                continue;
            }
            match user.set.get(key) {
                Some(value) => set_option(&mut new, key, &text_of(value), &defaults)?,
                None => drop(new.set.remove(key)),
            }
            if new.set.get(key) != own {
                let (name, user) = (&old.name, &user.name);
                self.notes.push(format!("{name} gets the {key} of {user}"));
            }
        }
        if new.set != old.set {
            let edited = edit_overlay(self.repository, &old, &new)?;
            self.overlays.insert(new.overlay(), Some(edited.into()));
        }
        Ok(new)
    }

    /// The instance of this name. For a shared dependency, any instance of its package.
    fn find(&self, dependency: &Dependency, name: &str) -> Result<Option<Instance>, Error> {
        let mut known = self.added.clone();
        for installed in self.repository.instance_names()? {
            if dependency.shared || installed == name {
                known.push(self.repository.instance(&installed)?);
            }
        }
        let shared = known
            .iter()
            .find(|it| dependency.shared && it.package.name == dependency.package);
        Ok(shared.or(known.iter().find(|it| it.name == name)).cloned())
    }

    /// Vendors all instances. `overlay` is the content of the requested one's.
    pub(crate) fn finish(
        mut self,
        mut instance: Instance,
        overlay: Vec<u8>,
        message: String,
    ) -> Result<Change, Error> {
        let (mut files, mut missing) = (std::mem::take(&mut self.overlays), Vec::new());
        let mut added = std::mem::take(&mut self.added);
        let everything =
            Vec::from_iter(added.iter().chain(&self.reused).chain([&instance]).cloned());
        let overlays = added
            .iter()
            .map(|it| it.overlay_text().into_bytes())
            .chain([overlay]);
        let overlays = Vec::from_iter(overlays);
        for (one, overlay) in added.iter_mut().chain([&mut instance]).zip(overlays) {
            confinement::reject(one, confinement::base_faults(one))?;
            let image = self.image_overlay(one, &everything)?;
            files.extend(one.vendor(image));
            files.insert(one.overlay(), Some(overlay.into()));
            missing.extend(self.secrets_to_generate(one, &mut files)?);
        }
        Ok(Change {
            message,
            instance,
            added,
            reused: self.reused,
            files,
            notes: self.notes,
            generated: missing.iter().map(|it| it.name.clone()).collect(),
            missing,
            outdated: self.outdated,
        })
    }

    /// Adds the files of existing secrets, and returns the secrets to generate, derived ones last.
    fn secrets_to_generate(
        &mut self,
        instance: &Instance,
        files: &mut Edits,
    ) -> Result<Vec<MissingSecret>, Error> {
        let mut all = Vec::from_iter(&instance.package.spec.secrets);
        all.sort_by_key(|(_, it)| it.template.is_some());
        let mut missing = Vec::<MissingSecret>::new();
        for (key, spec) in all {
            let name = instance.secret(key);
            let file = self.repository.secret_file(&name)?;
            if let Some(path) = &file {
                files.insert(path.clone(), self.repository.read(path)?);
            }
            let mut inputs = spec.inputs().map(|it| instance.secret(it));
            let has_new_input = inputs.any(|input| missing.iter().any(|it| it.name == input));
            if file.is_some() && !has_new_input && !self.rotated.contains(&name) {
                continue;
            }
            if spec.template.is_some() && file.as_deref().is_some_and(|it| !is_encrypted(it)) {
                let why = "it is stored on the members, so change it there";
                self.outdated.push(secrets::outdated(&name, why));
                continue;
            }
            missing.push(MissingSecret::new(instance, key, spec, file)?);
        }
        Ok(missing)
    }

    /// Renders the package without the user's patches, which apply after the image.
    fn image_overlay(
        &self,
        instance: &Instance,
        all: &[Instance],
    ) -> Result<Option<String>, Error> {
        let Some(image) = instance.image() else {
            return Ok(None);
        };
        let mut files = Edits::new();
        for mut one in all.iter().cloned() {
            let defaults = one.package.defaults(&one.record.profile)?;
            one.set.retain(|key, _| defaults.contains_key(key));
            files.extend(one.vendor(None));
            files.insert(one.overlay(), Some(one.overlay_text().into()));
        }
        let bare = Repository::new(Repository::empty().files(), self.repository.directory());
        let rendered = render(&bare.edited(files), self.checker)?;
        let errors = rendered.desired.errors();
        if !errors.is_empty() {
            return Err(Error::invalid(
                format!("{} would be invalid", instance.name),
                errors,
            ));
        }
        image::overlay(instance, image, &rendered).map(Some)
    }
}

fn set_option(
    instance: &mut Instance,
    key: &str,
    text: &str,
    defaults: &Values,
) -> Result<(), Error> {
    let value = instance.package.parse_option(key, text, defaults)?;
    let option = instance.package.option(key);
    if let Some(Err(why)) = option.map(|it| it.check_profile(&instance.record.profile)) {
        let message = format!("cannot set the option \"{key}\": {why}");
        let error = Error::new(Cause::Request, message, "select it with --profile");
        return Err(error.at(Field::Option(key.to_owned())));
    }
    if key == IMAGE && text.is_empty() && instance.package.has_image_option() {
        instance.set.remove(key);
    } else {
        instance.set.insert(key.to_owned(), value);
    }
    Ok(())
}

/// Points an error at the dependency's option, or at the option that names its instance.
fn of_dependency(error: Error, dependency: &Dependency) -> Error {
    let prefix = dependency.option.as_ref().unwrap_or(&dependency.package);
    let field = match error.field {
        Some(Field::Option(ref key)) => Some(format!("{prefix}.{key}")),
        Some(Field::Name | Field::Profile) | None => dependency.option.clone(),
    };
    let field = field.map(Field::Option);
    Error { field, ..error }
}

fn is_called(dependency: &Dependency, prefix: &str) -> bool {
    dependency.option.as_deref() == Some(prefix) || dependency.package == prefix
}

fn check_prefix(package: &Package, prefix: &str) -> Result<(), Error> {
    let all = &package.spec.dependencies;
    if all.iter().any(|it| is_called(it, prefix)) {
        return Ok(());
    }
    let message = format!(
        "the package {} has no dependency \"{prefix}\"",
        package.name
    );
    let hint = suggestion(prefix, all.iter().map(|it| it.package.as_str()));
    Err(Error::new(Cause::Request, message, hint))
}

fn check_usable(
    found: &Instance,
    user: &Instance,
    dependency: &Dependency,
    hint: &str,
) -> Result<(), Error> {
    let why = if found.package.name != dependency.package {
        format!("is of the package {}", found.package.name)
    } else if found.namespace != user.namespace && !dependency.shared {
        format!(
            "is in namespace {}, not {}",
            found.namespace, user.namespace
        )
    } else {
        return Ok(());
    };
    let (user, package, name) = (&user.name, &dependency.package, &found.name);
    let message = format!("{user} needs {package}, but the instance \"{name}\" {why}");
    Err(Error::new(Cause::Conflict, message, hint))
}

/// Other instances may use an installed dependency, so only its own upgrade changes it.
fn check_unchanged(found: &Instance, settings: &[Setting]) -> Result<(), Error> {
    let values = found.values()?;
    for (key, text) in settings {
        if let Some((prefix, _)) = key.split_once('.') {
            check_prefix(&found.package, prefix)?;
            continue;
        }
        if values.get(key) != Some(&found.package.parse_option(key, text, &values)?) {
            let name = &found.name;
            let message =
                format!("cannot set \"{key}\": the dependency \"{name}\" is already installed");
            let hint = format!("change it with `kelson package upgrade {name} --set {key}=…`");
            return Err(Error::new(Cause::Conflict, message, hint));
        }
    }
    Ok(())
}
