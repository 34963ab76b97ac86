//! An installed package: the user's Overlay `NAME.yaml`, and the vendored copy in `NAME/`.

use std::collections::BTreeMap;

use bytes::Bytes;
use kelson_model::id::Digest;
use kelson_model::object::Namespace;
use kelson_model::secret::SecretName;
use kelson_reconciler::source::Edits;
use kelson_reconciler_core::manifest::{LoadedObject, is_within};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::catalog::Origin;
use crate::document::{Document, yaml};
use crate::error::{Cause, Error, Field};
use crate::format::{Dependency, Requirement};
use crate::image::{IMAGE, RUNTIME};
use crate::options::{NAME, Values, evaluate, holds, text_of};
use crate::package::{Files, Package, bases_of, profile_path, variables_of};
use crate::repository::Repository;

/// The name of the [`Record`] in the folder of an instance.
pub const RECORD_FILE: &str = "installed.json";
pub(crate) const IMAGE_FILE: &str = "image.yaml";
pub(crate) const IGNORE_FILE: &str = ".kelsonignore";
/// The files that the installer adds to a vendored copy.
pub(crate) const GENERATED: [&str; 3] = [RECORD_FILE, IMAGE_FILE, IGNORE_FILE];
const IGNORE: &str =
    "# These files are deployed only through the overlay beside this folder.\n/*\n";
const FORMAT: u32 = 1;

/// `installed.json`: where a vendored copy came from, and the digests of its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The version of this format.
    pub format: u32,
    /// The package's name.
    pub package: String,
    /// Its version.
    pub version: String,
    /// The profile in use.
    pub profile: String,
    /// Where upgrades come from.
    pub catalog: Origin,
    /// The digest of each file, by its path in the copy.
    pub files: BTreeMap<String, Digest>,
}

/// A package with a name, a namespace and the user's options.
#[derive(Debug, Clone)]
pub struct Instance {
    /// Unique in the manifest directory.
    pub name: String,
    /// The namespace of its objects and secrets.
    pub namespace: Namespace,
    /// The package.
    pub package: Package,
    /// Its origin and profile.
    pub record: Record,
    /// The variables of the user's overlay.
    pub set: Values,
    /// The vendored copy, from the repository root.
    pub folder: String,
}

impl Instance {
    /// An instance that is not vendored yet, without options.
    pub(crate) fn new(
        repository: &Repository,
        (name, namespace): (&str, &Namespace),
        (package, origin): (Package, &Origin),
        profile: &str,
    ) -> Self {
        Self {
            name: name.to_owned(),
            namespace: namespace.clone(),
            record: Record {
                format: FORMAT,
                package: package.name.clone(),
                version: package.spec.version.clone(),
                profile: profile.to_owned(),
                catalog: origin.clone(),
                files: BTreeMap::new(),
            },
            package,
            set: Values::from([(NAME.to_owned(), name.into())]),
            folder: format!("{}/{name}", repository.packages()),
        }
    }

    pub(crate) fn read(repository: &Repository, name: &str) -> Result<Self, Error> {
        let folder = format!("{}/{name}", repository.packages());
        let mut record = read_record(repository, &format!("{folder}/{RECORD_FILE}"))?;
        let mut files = Files::new();
        for path in record
            .files
            .keys()
            .filter(|it| !GENERATED.contains(&it.as_str()))
        {
            let bytes = repository.read(&format!("{folder}/{path}"))?;
            files.extend(bytes.map(|it| (path.clone(), it)));
        }
        let package = Package::new(files, &folder).map_err(|error| Error {
            hint: format!("restore it with `git restore {folder}`"),
            ..error
        })?;
        let overlay = read_overlay(repository, &folder)?.value;
        // A user may have selected another profile in the overlay.
        let profile = bases_of(&overlay).find_map(|(_, base)| {
            let path = base.trim_start_matches("./").strip_prefix(name)?;
            path.strip_prefix("/profiles/")?.strip_suffix(".yaml")
        });
        record.profile = profile.map_or(record.profile, str::to_owned);
        let namespace = overlay.pointer("/spec/namespace").and_then(Value::as_str);
        let namespace = namespace.and_then(|it| it.parse().ok());
        Ok(Self {
            name: name.to_owned(),
            namespace: namespace.unwrap_or_else(Namespace::default_namespace),
            set: variables_of(&overlay),
            package,
            record,
            folder,
        })
    }

    /// The path of the user's overlay.
    pub fn overlay(&self) -> String {
        format!("{}.yaml", self.folder)
    }

    /// All variables: the profile's, overridden by the user's, with percentages evaluated.
    ///
    /// # Errors
    /// The profile is missing or invalid.
    pub fn values(&self) -> Result<Values, Error> {
        let mut values = self.package.defaults(&self.record.profile)?;
        values.extend(self.set.clone());
        let evaluated = |(key, it): (&String, &Value)| (key.clone(), evaluate(it, &values));
        Ok(values.iter().map(evaluated).collect())
    }

    /// Checks the bounds that depend on other options, and the values that do.
    pub(crate) fn check_bounds(&self) -> Result<(), Error> {
        let values = self.values()?;
        for (key, option) in self.package.options() {
            let value = values.get(key).map(text_of).unwrap_or_default();
            option.check_bounds(&value, &values).map_err(|why| {
                let message = format!(
                    "invalid value for the option \"{key}\" of {}: {why}",
                    self.package.name
                );
                let hint = format!("{key}: {}", option.description);
                Error::new(Cause::Request, message, hint).at(Field::Option(key.to_owned()))
            })?;
        }
        Ok(())
    }

    /// The image that replaces its distribution.
    pub(crate) fn image(&self) -> Option<&Value> {
        self.set
            .get(IMAGE)
            .filter(|_| self.package.has_image_option())
    }

    /// What an agent needs to run it. An image brings its own runtimes.
    pub fn requirements(&self) -> impl Iterator<Item = &Requirement> {
        let values = self.values().unwrap_or_default();
        self.package.spec.requires.iter().filter(move |it| {
            let is_in_image = self.image().is_some() && it.attribute.starts_with(RUNTIME);
            !is_in_image && holds(it.when.as_deref(), &values)
        })
    }

    /// The secret of a key in `spec.secrets`.
    pub fn secret(&self, key: &str) -> SecretName {
        let prefix = self.set.get(NAME).map_or(self.name.clone(), text_of);
        SecretName {
            namespace: self.namespace.clone(),
            name: format!("{prefix}-{key}"),
        }
    }

    /// Whether its package has this option in its profile.
    pub(crate) fn has_option(&self, key: &str) -> bool {
        let option = self.package.option(key);
        option.is_some_and(|it| it.check_profile(&self.record.profile).is_ok())
    }

    /// The name of the instance that a dependency refers to; `None` if it is disabled.
    pub(crate) fn dependency_name(&self, dependency: &Dependency) -> Result<Option<String>, Error> {
        if dependency
            .option
            .as_ref()
            .is_some_and(|it| !self.has_option(it))
        {
            return Ok(None);
        }
        let values = self.values()?;
        let named = dependency.option.as_ref().and_then(|it| values.get(it));
        let name = named.map_or(dependency.package.clone(), text_of);
        Ok(Some(name).filter(|it| !it.is_empty()))
    }

    /// Whether an object comes from this instance.
    pub fn owns(&self, object: &LoadedObject) -> bool {
        is_within(&object.desired.origin.file, &self.folder)
            || object.overlay() == Some(self.overlay().as_str())
    }

    /// What the user's overlay extends.
    pub(crate) fn base(&self) -> String {
        match self.image() {
            Some(_) => format!("{}/{IMAGE_FILE}", self.name),
            None => format!("{}/{}", self.name, profile_path(&self.record.profile)),
        }
    }

    /// The first version of the user's overlay.
    pub(crate) fn overlay_text(&self) -> String {
        let name = &self.name;
        let mut text = format!(
            "# An instance of the package {package}. `kelson package show {name}` lists its options.\n\
             # Set options and add patches here. Upgrades keep this file and replace {name}/.\n\
             apiVersion: kelson/v1\nkind: Overlay\nmetadata: {{name: \"{name}\"}}\nspec:\n  \
             deploy: true\n  bases: [{base}]\n  namespace: \"{namespace}\"\n  vars:\n    \
             {NAME}: \"{name}\"\n",
            package = self.package.name,
            base = yaml(&self.base().into()),
            namespace = self.namespace,
        );
        for (key, value) in self.set.iter().filter(|(key, _)| *key != NAME) {
            text.push_str(&format!("    {key}: {}\n", yaml(value)));
        }
        text
    }

    /// The files of the vendored copy. It updates the record's digests.
    pub(crate) fn vendor(&mut self, image_overlay: Option<String>) -> Edits {
        let mut files = self.package.files.clone();
        files.retain(|path, _| !path.starts_with("tests/"));
        files.insert(IGNORE_FILE.to_owned(), IGNORE.into());
        files.extend(image_overlay.map(|it| (IMAGE_FILE.to_owned(), it.into())));
        let digests = files
            .iter()
            .map(|(path, it)| (path.clone(), Digest::of(it)));
        self.record.files = digests.collect();
        files.insert(
            RECORD_FILE.to_owned(),
            format!("{:#}\n", json!(self.record)).into(),
        );
        let placed = |(path, bytes)| (format!("{}/{path}", self.folder), Some(bytes));
        files.into_iter().map(placed).collect()
    }

    /// The files of the vendored copy that were changed, deleted or added since it was written.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn edited_files(&self, repository: &Repository) -> Result<Vec<String>, Error> {
        let mut edited = Vec::new();
        for path in self.paths(repository)? {
            let own = path.get(self.folder.len() + 1..).unwrap_or_default();
            let is_intact = match (self.record.files.get(own), repository.read(&path)) {
                (Some(digest), Ok(Some(bytes))) => has_digest(&bytes, digest),
                _ => own == RECORD_FILE,
            };
            edited.extend((!is_intact).then_some(path));
        }
        Ok(edited)
    }

    /// The files that the vendored copy has or should have.
    pub(crate) fn paths(&self, repository: &Repository) -> Result<Vec<String>, Error> {
        let mut paths = repository.paths_below(&self.folder)?;
        paths.extend(
            self.record
                .files
                .keys()
                .map(|it| format!("{}/{it}", self.folder)),
        );
        paths.sort();
        paths.dedup();
        Ok(paths)
    }
}

/// Git may have converted line endings at checkout.
fn has_digest(bytes: &Bytes, digest: &Digest) -> bool {
    let unix = || String::from_utf8_lossy(bytes).replace("\r\n", "\n");
    Digest::of(bytes) == *digest || Digest::of(unix().as_bytes()) == *digest
}

fn read_record(repository: &Repository, path: &str) -> Result<Record, Error> {
    let unreadable = |why: &dyn std::fmt::Display| {
        let hint = format!("restore it with `git restore {path}`, or use a newer Kelson");
        Error::new(
            Cause::Unreadable,
            format!("cannot read {path}: {why}"),
            hint,
        )
    };
    let bytes = repository.read(path)?.unwrap_or_default();
    let record: Record = serde_json::from_slice(&bytes).map_err(|it| unreadable(&it))?;
    // An upgrade deletes these paths.
    let leaves = |path: &String| path.split('/').any(|it| matches!(it, "" | "." | ".."));
    if record.files.keys().any(leaves) {
        return Err(unreadable(&"it lists a file outside its folder"));
    }
    match record.format {
        FORMAT => Ok(record),
        other => Err(unreadable(&format!("unknown format {other}"))),
    }
}

/// The user's overlay. A deleted one reads as empty, so that the rest can still be uninstalled.
pub(crate) fn read_overlay(repository: &Repository, folder: &str) -> Result<Document, Error> {
    let path = format!("{folder}.yaml");
    let bytes = repository.read(&path)?.unwrap_or_default();
    Document::read(&path, &bytes)
        .map_err(|faults| Error::invalid(format!("{path} is invalid"), faults))
}
