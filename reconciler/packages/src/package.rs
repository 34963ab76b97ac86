//! A package: its files, its specification and its profiles.

use std::collections::BTreeMap;

use bytes::Bytes;
use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{OVERLAY, pointer_join};
use serde_json::Value;

use crate::document::Document;
use crate::error::{Cause, Error, Field, suggestion};
use crate::format::PackageSpec;
use crate::image::{self, IMAGE};
use crate::instance::GENERATED;
use crate::options::{OptionSpec, Values};

/// The profile for `kelson dev`, which holds every default.
pub const DEV: &str = "dev";
/// The profile for all other clusters.
pub const PRODUCTION: &str = "production";
pub(crate) const SPEC_FILE: &str = "package.yaml";
/// How deep profiles can extend each other. It also ends a cycle.
const MAX_DEPTH: usize = 6;

/// Contents by path from the package's folder.
pub type Files = BTreeMap<String, Bytes>;

/// One version of a package, with a valid `package.yaml`.
#[derive(Debug, Clone)]
pub struct Package {
    /// Its name.
    pub name: String,
    /// Its specification.
    pub spec: PackageSpec,
    /// All its files, with the tests unless it is a vendored copy.
    pub files: Files,
    /// The files that come from the build of this binary, and so differ between builds.
    pub(crate) supplied: Vec<String>,
    /// The digests of the earlier versions in `tests/`, which a built-in package does not embed.
    pub(crate) omitted: BTreeMap<&'static str, Digest>,
    pub(crate) document: Document,
    /// The declaration of `image`, if the installer provides that option.
    image: Option<OptionSpec>,
}

impl Package {
    /// Reads a package. `place` names it in errors.
    ///
    /// # Errors
    /// `package.yaml` is missing or invalid, or a file has a name that cannot be vendored.
    pub fn new(files: Files, place: &str) -> Result<Self, Error> {
        let invalid = |faults| Error::invalid(format!("the package {place} is invalid"), faults);
        let of_file = |path: &str, message: &str| {
            invalid(vec![Fault::for_file(Code::BadPath, path, message, "")])
        };
        if let Some(path) = files.keys().find(|it| !is_vendorable(it)) {
            return Err(of_file(path, "a package cannot have a file of this name"));
        }
        let bytes = files.get(SPEC_FILE);
        let bytes = bytes.ok_or_else(|| of_file(SPEC_FILE, "this file is missing"))?;
        let document = Document::read(SPEC_FILE, bytes).map_err(invalid)?;
        let (name, spec) = document.parse::<PackageSpec>("Package").map_err(invalid)?;
        let faults = spec.faults(&name, &document);
        if !faults.is_empty() {
            return Err(invalid(faults));
        }
        let has_image = !spec.options.contains_key(IMAGE) && image::has_distribution(&files);
        Ok(Self {
            image: has_image.then(|| OptionSpec::string(image::DESCRIPTION)),
            name,
            spec,
            files,
            supplied: Vec::new(),
            omitted: BTreeMap::new(),
            document,
        })
    }

    /// Its version, for comparisons.
    pub(crate) fn version(&self) -> semver::Version {
        semver::Version::parse(&self.spec.version).unwrap_or(semver::Version::new(0, 0, 0))
    }

    /// Its options in the order of their declaration, then `image`.
    pub fn options(&self) -> Vec<(&str, &OptionSpec)> {
        let mut all = Vec::from_iter(self.spec.options.iter().map(|(key, it)| (key.as_str(), it)));
        all.sort_by_key(|(key, _)| self.document.spans.key(&pointer_join("/spec/options", key)));
        all.extend(self.image.as_ref().map(|it| (IMAGE, it)));
        all
    }

    pub(crate) fn option(&self, key: &str) -> Option<&OptionSpec> {
        let implied = self.image.as_ref().filter(|_| key == IMAGE);
        self.spec.options.get(key).or(implied)
    }

    /// Whether the installer provides the option `image`.
    pub(crate) fn has_image_option(&self) -> bool {
        self.image.is_some()
    }

    /// Parses `--set key=text`.
    pub(crate) fn parse_option(
        &self,
        key: &str,
        text: &str,
        defaults: &Values,
    ) -> Result<Value, Error> {
        let option = self.option(key).ok_or_else(|| self.unknown_option(key))?;
        option.parse(text, defaults.get(key)).map_err(|why| {
            let message = format!(
                "invalid value for the option \"{key}\" of {}: {why}",
                self.name
            );
            Error::new(
                Cause::Request,
                message,
                format!("{key}: {}", option.description),
            )
            .at(Field::Option(key.to_owned()))
        })
    }

    pub(crate) fn unknown_option(&self, key: &str) -> Error {
        let hint = match key {
            "name" => "use --name".to_owned(),
            "namespace" => "use -n".to_owned(),
            _ => suggestion(key, self.options().into_iter().map(|it| it.0)),
        };
        let message = format!("the package {} has no option \"{key}\"", self.name);
        Error::new(Cause::Request, message, hint).at(Field::Option(key.to_owned()))
    }

    /// The names of its profiles.
    pub fn profiles(&self) -> Vec<&str> {
        let names = self.files.keys();
        let names = names.filter_map(|it| it.strip_prefix("profiles/")?.strip_suffix(".yaml"));
        names.filter(|it| !it.contains('/')).collect()
    }

    /// The variables of a profile, with those of the profiles that it extends.
    ///
    /// # Errors
    /// There is no such profile, or it is not valid YAML.
    pub fn defaults(&self, profile: &str) -> Result<Values, Error> {
        let mut values = Values::new();
        for document in self.profile_documents(profile)?.iter().rev() {
            values.extend(variables_of(&document.value));
        }
        Ok(values)
    }

    /// A profile, then those that it extends.
    pub(crate) fn profile_documents(&self, profile: &str) -> Result<Vec<Document>, Error> {
        let profiles = self.profiles();
        if !profiles.contains(&profile) {
            let message = format!("the package {} has no profile \"{profile}\"", self.name);
            let hint = suggestion(profile, profiles);
            return Err(Error::new(Cause::Request, message, hint).at(Field::Profile));
        }
        let invalid =
            |faults| Error::invalid(format!("the package {} is invalid", self.name), faults);
        let mut documents = Vec::new();
        let mut next = self.files.get_key_value(&profile_path(profile));
        while let Some((path, bytes)) = next.filter(|_| documents.len() < MAX_DEPTH) {
            let document = Document::read(path, bytes).map_err(invalid)?;
            if document.kind() != Some(OVERLAY) {
                let fault = document.fault("/kind", "a profile must be an Overlay", "");
                return Err(invalid(vec![fault]));
            }
            next = bases_of(&document.value).find_map(|(_, base)| {
                let name = base
                    .trim_start_matches("./")
                    .trim_start_matches("../profiles/");
                self.files.get_key_value(&format!("profiles/{name}"))
            });
            documents.push(document);
        }
        Ok(documents)
    }
}

pub(crate) fn profile_path(profile: &str) -> String {
    format!("profiles/{profile}.yaml")
}

/// `spec.vars` of an Overlay.
pub(crate) fn variables_of(overlay: &Value) -> Values {
    let variables = overlay.pointer("/spec/vars").and_then(Value::as_object);
    Values::from_iter(variables.cloned().unwrap_or_default())
}

/// `spec.bases` of an Overlay, with their indexes.
pub(crate) fn bases_of(overlay: &Value) -> impl Iterator<Item = (usize, &str)> {
    let bases = overlay.pointer("/spec/bases").and_then(Value::as_array);
    let bases = bases.into_iter().flatten().enumerate();
    bases.filter_map(|(index, base)| Some((index, base.as_str()?)))
}

/// A catalog must not write outside the vendored copy, or change how git treats the repository.
fn is_vendorable(path: &str) -> bool {
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && !part.to_ascii_lowercase().starts_with(".git")
            && !part.contains(|it: char| it.is_control() || it == '\\')
    };
    path.split('/').all(is_plain) && !GENERATED.contains(&path)
}
