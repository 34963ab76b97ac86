//! The specification in `package.yaml`.

use std::collections::BTreeMap;

use kelson_model::object::is_valid_name;
use kelson_model::placement::matches_pattern;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::pointer_join;
use serde::{Deserialize, Serialize};

use crate::document::Document;
use crate::error::suggestion;
use crate::options::{NAME, OptionSpec, OptionType, Values, variables_in};

/// The longest name of a package or an instance, which leaves room for suffixes.
const MAX_NAME: usize = 40;
/// The longest key of a secret: `INSTANCE-KEY` has at most 63 characters.
const MAX_SECRET_KEY: usize = 22;
pub(crate) const NAME_RULE: &str =
    "use at most 40 of a-z, 0-9 and -, start with a letter and do not end with -";

/// `spec` of a Package.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PackageSpec {
    /// The semantic version of the package, not of its software.
    pub version: String,
    /// One sentence.
    pub description: String,
    /// The software's web site.
    #[serde(default)]
    pub homepage: Option<String>,
    /// The software's license.
    #[serde(default)]
    pub license: Option<String>,
    /// Further search terms.
    #[serde(default)]
    pub keywords: Vec<String>,
    /// The variables that users may set. Profiles hold their defaults.
    #[serde(default)]
    pub options: BTreeMap<String, OptionSpec>,
    /// The secrets to generate, each as `INSTANCE-KEY`.
    #[serde(default)]
    pub secrets: BTreeMap<String, SecretSpec>,
    /// The profiles whose servers accept new secrets on the volumes of an earlier install.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepts_new_secrets: Vec<String>,
    /// The packages to install first.
    #[serde(default)]
    pub dependencies: Vec<Dependency>,
    /// What an agent needs beyond what the task templates imply.
    #[serde(default)]
    pub requires: Vec<Requirement>,
    /// How to connect to an instance.
    #[serde(default)]
    pub connect: Vec<Connection>,
    /// What instances of earlier versions keep when they are upgraded, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upgrades: Vec<UpgradeRule>,
}

/// Keeps an upgrade from changing the behaviour of an existing instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpgradeRule {
    /// The rule applies to instances of a lower version.
    pub before: String,
    /// Options that keep their value although their default changes.
    #[serde(default)]
    pub keep: Vec<String>,
    /// Values that replace the defaults of new options.
    #[serde(default)]
    pub set: Values,
    /// The profile that replaces each old one.
    #[serde(default)]
    pub profiles: BTreeMap<String, String>,
    /// The profiles whose upgrade is a migration, which the user must ask for with a profile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub migrates: Vec<String>,
    /// What the upgrade prints.
    #[serde(default)]
    pub note: Option<String>,
}

/// A secret that is generated once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretSpec {
    /// What to generate.
    pub generate: Generator,
    /// What it is for.
    #[serde(default)]
    pub description: String,
    /// The text of a [`Generator::Template`] or a [`Generator::Bcrypt`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// The profiles that survive its rotation. Default: all for a password, and none for a CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotate: Option<Vec<String>>,
}

impl SecretSpec {
    pub(crate) fn can_rotate(&self, profile: &str) -> bool {
        match &self.rotate {
            Some(profiles) => self.template.is_none() && profiles.iter().any(|it| it == profile),
            None => self.generate == Generator::Password,
        }
    }

    /// Whether its value originates in the package: it is neither composed of others, nor a
    /// password that no profile may rotate, which stands in for another system's credential.
    pub(crate) fn is_own(&self) -> bool {
        match self.generate {
            Generator::Password => self.rotate.as_ref().is_none_or(|it| !it.is_empty()),
            Generator::CertificateAuthority => true,
            Generator::Template | Generator::Bcrypt => false,
        }
    }

    /// The keys in the template's `$(secrets.KEY)`.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &str> {
        let template = self.template.as_deref().unwrap_or_default();
        let starts = template.split("$(secrets.").skip(1);
        starts.map(|rest| rest.split_once(')').map_or("", |it| it.0))
    }
}

/// The kinds of generated secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Generator {
    /// 32 hexadecimal digits.
    Password,
    /// A self-signed CA certificate and its key, in PEM.
    CertificateAuthority,
    /// A string that is composed of options and other secrets.
    Template,
    /// The bcrypt hash of such a string.
    Bcrypt,
}

/// Another package that an instance needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dependency {
    /// Its name.
    pub package: String,
    /// The string option that holds the name of its instance. An empty value disables it.
    #[serde(default)]
    pub option: Option<String>,
    /// Whether one instance serves all namespaces.
    #[serde(default)]
    pub shared: bool,
    /// Gives each instance a dependency of its own, `INSTANCE-SUFFIX`, unless `option` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suffix: Option<String>,
    /// Options for the dependency, if it is installed with this package.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub set: Values,
    /// Options of both packages, in which the dependency follows unless it has its own value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forward: Vec<String>,
}

/// An agent attribute that must match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requirement {
    /// Such as `runtime.java`.
    pub attribute: String,
    /// A pattern, as in placement constraints.
    #[serde(default = "any")]
    pub like: String,
    /// How an operator provides it.
    pub fix: String,
    /// An option. The requirement does not apply while its value is 0, false or empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
}

fn any() -> String {
    "*".to_owned()
}

impl Requirement {
    /// Whether an agent with these attributes meets it.
    pub fn is_met_by(&self, attributes: &BTreeMap<String, String>) -> bool {
        let value = attributes.get(&self.attribute);
        value.is_some_and(|it| matches_pattern(it, &self.like))
    }
}

/// One line of the connection instructions. Its strings may use `$(vars.NAME)`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Connection {
    /// The heading.
    pub label: String,
    /// `KIND/NAME` of a workload whose addresses are shown.
    #[serde(default)]
    pub workload: Option<String>,
    /// The name of its port.
    #[serde(default)]
    pub port: Option<String>,
    /// One of its subsets, such as `primary`.
    #[serde(default)]
    pub subset: Option<String>,
    /// The key of a secret. The command that prints it is shown.
    #[serde(default)]
    pub secret: Option<String>,
    /// Free text.
    #[serde(default)]
    pub text: Option<String>,
    /// An option. The line is omitted while its value is absent, 0, false or empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<String>,
}

/// Whether a package or an instance may have this name.
pub(crate) fn is_name(name: &str) -> bool {
    is_valid_name(name)
        && name.len() <= MAX_NAME
        && name.starts_with(|it: char| it.is_ascii_lowercase())
        && !name.ends_with('-')
}

impl PackageSpec {
    /// What the types cannot check.
    pub(crate) fn faults(&self, name: &str, document: &Document) -> Vec<Fault> {
        let mut faults = Vec::new();
        let mut wrong = |pointer: &str, message: String, hint: &str| {
            faults.push(document.fault(pointer, message, hint));
        };
        if !is_name(name) {
            let message = format!("invalid package name \"{name}\"");
            wrong("/metadata/name", message, NAME_RULE);
        }
        if semver::Version::parse(&self.version).is_err() {
            let message = format!("\"{}\" is not a semantic version", self.version);
            wrong("/spec/version", message, "write three numbers: 1.0.0");
        }
        for (key, option) in &self.options {
            let at = pointer_join("/spec/options", key);
            let is_variable = key.starts_with(|it: char| it.is_ascii_alphabetic())
                && key
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || it == '_');
            if key == NAME || !is_variable {
                let hint = "use letters, digits and _; `name` is reserved for the instance";
                wrong(&at, format!("invalid option name \"{key}\""), hint);
            }
            if let Err((field, why)) = option.check_declaration() {
                wrong(
                    &format!("{at}/{field}"),
                    format!("option \"{key}\": {why}"),
                    "",
                );
            }
        }
        for key in self.secrets.keys() {
            if !is_valid_name(key) || key.len() > MAX_SECRET_KEY {
                let (at, hint) = (
                    pointer_join("/spec/secrets", key),
                    "use at most 22 of a-z, 0-9 and -",
                );
                wrong(&at, format!("invalid secret key \"{key}\""), hint);
            }
        }
        for (index, dependency) in self.dependencies.iter().enumerate() {
            let at = format!("/spec/dependencies/{index}");
            let option = dependency
                .option
                .as_ref()
                .and_then(|it| self.options.get(it));
            let is_string = option.is_some_and(|it| it.kind == OptionType::String);
            if !is_name(&dependency.package) {
                let message = format!("invalid package name \"{}\"", dependency.package);
                wrong(&format!("{at}/package"), message, NAME_RULE);
            } else if !is_string && (dependency.option.is_some() || !dependency.shared) {
                let message = "`option` must name a string option of this package".to_owned();
                let hint = "it holds the name of the dependency's instance";
                wrong(&format!("{at}/option"), message, hint);
            }
        }
        for (at, key) in self.option_references() {
            if !self.options.contains_key(key) {
                let hint = suggestion(key, self.options.keys().map(String::as_str));
                wrong(&at, format!("unknown option \"{key}\""), &hint);
            }
        }
        for (index, line) in self.connect.iter().enumerate() {
            let at = format!("/spec/connect/{index}");
            let kinds = [&line.workload, &line.secret, &line.text];
            if kinds.iter().filter(|it| it.is_some()).count() != 1 {
                let message = "set exactly one of `workload`, `secret` and `text`";
                wrong(&at, message.to_owned(), "");
            } else if line.workload.is_some() != line.port.is_some() {
                wrong(&at, "`workload` and `port` go together".to_owned(), "");
            } else if let Some(key) = &line.secret
                && !self.secrets.contains_key(key)
            {
                let hint = suggestion(key, self.secrets.keys().map(String::as_str));
                wrong(
                    &format!("{at}/secret"),
                    format!("unknown secret \"{key}\""),
                    &hint,
                );
            }
        }
        faults.extend(self.template_faults(document));
        faults.extend(self.upgrade_faults(document));
        faults
    }

    /// Each place that names an option, and that name.
    fn option_references(&self) -> Vec<(String, &str)> {
        let mut all = Vec::new();
        for (index, it) in self.requires.iter().enumerate() {
            all.extend(
                it.when
                    .as_deref()
                    .map(|key| (format!("/spec/requires/{index}/when"), key)),
            );
        }
        for (index, it) in self.connect.iter().enumerate() {
            all.extend(
                it.when
                    .as_deref()
                    .map(|key| (format!("/spec/connect/{index}/when"), key)),
            );
        }
        for (index, it) in self.upgrades.iter().enumerate() {
            let keys = it.keep.iter().chain(it.set.keys());
            all.extend(keys.map(|key| (format!("/spec/upgrades/{index}"), key.as_str())));
        }
        for (index, it) in self.dependencies.iter().enumerate() {
            let at = format!("/spec/dependencies/{index}/forward");
            all.extend(it.forward.iter().map(|key| (at.clone(), key.as_str())));
        }
        for (name, it) in &self.options {
            let keys = it.bound_variables();
            all.extend(keys.map(|key| (pointer_join("/spec/options", name), key)));
        }
        for (name, it) in &self.secrets {
            let keys = variables_in(it.template.as_deref().unwrap_or_default());
            let keys = keys.filter(|key| *key != NAME);
            all.extend(keys.map(|key| (pointer_join("/spec/secrets", name), key)));
        }
        all
    }

    fn template_faults(&self, document: &Document) -> Vec<Fault> {
        let mut faults = Vec::new();
        let is_random = |key: &str| {
            self.secrets
                .get(key)
                .is_some_and(|it| it.template.is_none())
        };
        for (key, secret) in &self.secrets {
            let at = pointer_join("/spec/secrets", key);
            let is_derived = matches!(secret.generate, Generator::Template | Generator::Bcrypt);
            if is_derived != secret.template.is_some() {
                let message = "`template` goes with `generate: template` or `generate: bcrypt`";
                faults.push(document.fault(&at, message, ""));
            } else if let Some(input) = secret.inputs().find(|it| !is_random(it)) {
                let message = format!("the template cannot use the secret \"{input}\"");
                let hint = "write $(secrets.KEY) with a password or a CA of this package";
                faults.push(document.fault(&at, message, hint));
            }
        }
        faults
    }

    fn upgrade_faults(&self, document: &Document) -> Vec<Fault> {
        let mut faults = Vec::new();
        let own = semver::Version::parse(&self.version).ok();
        for (index, rule) in self.upgrades.iter().enumerate() {
            let at = format!("/spec/upgrades/{index}");
            // A higher one would apply again at every change of an option.
            if !semver::Version::parse(&rule.before).is_ok_and(|it| Some(it) <= own) {
                let message = "`before` must be a semantic version, and at most the package's";
                faults.push(document.fault(&format!("{at}/before"), message, ""));
            }
            for (key, value) in &rule.set {
                if let Some(Err(why)) = self.options.get(key).map(|it| it.check(value)) {
                    let message = format!("invalid value of \"{key}\": {why}");
                    faults.push(document.fault(&format!("{at}/set"), message, ""));
                }
            }
        }
        faults
    }
}
