//! The specification in `package.yaml`.

use std::collections::BTreeMap;

use kelson_model::object::is_valid_name;
use kelson_model::placement::matches_pattern;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::pointer_join;
use serde::{Deserialize, Serialize};

use crate::document::Document;
use crate::error::suggestion;
use crate::options::{NAME, OptionSpec, OptionType};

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
    /// The packages to install first.
    #[serde(default)]
    pub dependencies: Vec<Dependency>,
    /// What an agent needs beyond what the task templates imply.
    #[serde(default)]
    pub requires: Vec<Requirement>,
    /// How to connect to an instance.
    #[serde(default)]
    pub connect: Vec<Connection>,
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
}

/// The kinds of generated secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Generator {
    /// 32 hexadecimal digits.
    Password,
    /// A self-signed CA certificate and its key, in PEM.
    CertificateAuthority,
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
        for (index, requirement) in self.requires.iter().enumerate() {
            if let Some(key) = &requirement.when
                && !self.options.contains_key(key)
            {
                let hint = suggestion(key, self.options.keys().map(String::as_str));
                wrong(
                    &format!("/spec/requires/{index}/when"),
                    format!("unknown option \"{key}\""),
                    &hint,
                );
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
        faults
    }
}
