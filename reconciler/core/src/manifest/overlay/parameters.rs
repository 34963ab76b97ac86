//! The namespace and variables that an Environment gives to its overlay.
//!
//! They act like an outermost overlay, but are in no file of their own. A value therefore takes the
//! position of the reference that it replaces.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::declared::SourceSpec;
use kelson_model::id::Revision;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::source::{Fault, Related};
use serde_json::Value;

use super::declaration::Overlay;
use super::instance_file::InstanceFile;
use super::render::overlay_error;
use super::variables::{VARIABLE_PREFIX, Variables};
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::tree::{Content, Entry, Node};

/// The value of `$(each.commit)` for files that are not committed.
const NO_COMMIT: &str = "0000000000000000000000000000000000000000";

/// What an Environment declares. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Parameters {
    /// The namespace of all objects.
    pub namespace: Option<Namespace>,
    /// For an instance: the value of `$(each.name)`.
    pub name: Option<String>,
    /// For an instance: the file with its own variables, which is read from each commit.
    pub file: Option<String>,
    /// For a preview: how long its routed Services run without a request.
    pub idle_after: Option<Millis>,
    /// The variables, as JSON.
    vars: BTreeMap<String, String>,
    shared_secrets: Option<Namespace>,
}

impl Parameters {
    /// The parameters of a source. A fleet has none: its instances have.
    pub fn of(spec: &SourceSpec) -> Self {
        if spec.each.is_some() {
            return Self::default();
        }
        let (instance, vars) = (spec.instance.as_ref(), spec.vars.iter());
        let vars = vars.map(|(name, value)| (name.clone(), value.to_string()));
        Self {
            namespace: spec.target_namespace(),
            name: instance.map(|it| it.name.clone()),
            file: instance.and_then(|it| it.file()).map(str::to_owned),
            idle_after: instance.and_then(|it| it.idle_after),
            vars: vars.collect(),
            shared_secrets: instance.and_then(|it| it.shared_secrets.clone()),
        }
    }
}

/// The parameters with the values that they have in one commit.
#[derive(Debug)]
pub struct Bindings {
    parameters: Parameters,
    commit: Option<Revision>,
    file: Option<InstanceFile>,
    pub(super) variables: Variables,
}

impl PartialEq for Bindings {
    fn eq(&self, other: &Self) -> bool {
        self.parameters == other.parameters
            && self.commit == other.commit
            && self.file == other.file
    }
}

impl Bindings {
    /// Resolves the references to `each`. The variables of `file` take precedence.
    ///
    /// # Errors
    /// A variable has a reference that cannot be resolved.
    pub fn new(
        parameters: &Parameters,
        commit: Option<Revision>,
        file: Option<InstanceFile>,
    ) -> Result<Self, Vec<Fault>> {
        let commit = commit.filter(|_| parameters.name.is_some());
        let mut variables = Variables::default();
        let hash = commit.as_ref().map_or(NO_COMMIT, Revision::as_str);
        let each = parameters.name.iter();
        let each = each.flat_map(|name| [("each.name", name.as_str()), ("each.commit", hash)]);
        let each = each.map(|(name, value)| (name, Value::from(value)));
        let declared = parameters.vars.iter();
        let declared = declared.map(|it| {
            (
                it.0.as_str(),
                serde_json::from_str(it.1).unwrap_or_default(),
            )
        });
        for (name, value) in each.chain(declared) {
            let defined = variables.define(name, &Node::from_value(&value));
            defined.map_err(|it| vec![Fault::for_file(it.code, "", it.message, it.hint)])?;
        }
        if let Some(file) = &file {
            for Entry { key, value, .. } in &file.vars {
                if value
                    .as_text()
                    .is_some_and(|it| it.contains(VARIABLE_PREFIX))
                {
                    let message = format!("vars.{key} refers to another variable");
                    let error = overlay_error(value, message, "use a literal value");
                    return Err(vec![file.locate(error)]);
                }
                let defined = variables.define(key, value);
                defined.map_err(|it| vec![file.locate(it)])?;
            }
        }
        Ok(Self {
            parameters: parameters.clone(),
            commit,
            file,
            variables,
        })
    }

    pub(super) fn shared_secrets(&self) -> Option<&Namespace> {
        self.parameters.shared_secrets.as_ref()
    }

    /// The error for a variable whose type differs from that of an overlay's `default`.
    pub(super) fn type_error(&self, overlay: &Overlay, default: &Entry, given: &Node) -> Fault {
        const HINT: &str = "a variable keeps its type; quotes make a string";
        let (name, is, was) = (&default.key, given.describe(), default.value.describe());
        let own = self.file.as_ref().and_then(|file| {
            let entry = file.vars.iter().find(|it| it.key == *name)?;
            Some((file, entry))
        });
        let Some((file, entry)) = own else {
            let message = format!("vars.{name} of the Environment is {is}, but overrides {was}");
            return overlay.to_diagnostic(overlay_error(&default.value, message, HINT));
        };
        let message = format!("vars.{name} is {is}, but overrides {was}");
        let mut fault = file.locate(overlay_error(&entry.value, message, HINT));
        fault.related.push(Related {
            file: overlay.path.to_string(),
            line: default.value.position.line,
            column: default.value.position.column,
            message: "its type is set here".to_owned(),
        });
        fault
    }

    /// The errors for the unused variables of the instance's file.
    pub(super) fn unused_in_file(&self, used: &BTreeSet<String>) -> Vec<Fault> {
        let Some(file) = &self.file else {
            return Vec::new();
        };
        let unused = file.vars.iter().filter(|it| !used.contains(&it.key));
        let errors = unused.map(|entry| {
            let message = format!("nothing uses the variable {}", entry.key);
            let hint = "refer to it as $(vars.NAME), or correct its name, or remove it";
            SpanError::at_range(Code::BadOverlay, entry.key_range, message, hint)
        });
        errors.map(|it| file.locate(it)).collect()
    }

    /// The warnings for the unused variables of the Environment. They are no errors, because it
    /// also applies to earlier commits and other branches.
    pub(super) fn unused_in_environment(&self, used: &BTreeSet<String>) -> Vec<Fault> {
        let unused = self.parameters.vars.keys().filter(|it| !used.contains(*it));
        let warning = |name| {
            let message = format!("nothing uses the variable {name} of the Environment");
            let hint = "refer to it as $(vars.NAME), or correct its name, or remove it";
            Fault::for_file(Code::SuspiciousValue, "", message, hint)
        };
        unused.map(warning).collect()
    }

    /// Moves a document to the namespace. A Namespace with the last part of that as its name is
    /// moved to the parent instead, so that it declares the namespace itself.
    pub(super) fn set_namespace(&self, document: &mut Node) {
        let Some(namespace) = &self.parameters.namespace else {
            return;
        };
        let text = |at: &str| document.at(at).and_then(Node::as_text);
        let path = namespace.as_str();
        let (parent, last) = path.rsplit_once('/').unwrap_or(("default", path));
        let is_own = text("/kind") == Some(NAMESPACE) && text("/metadata/name") == Some(last);
        let Content::Mapping(fields) = &mut document.content else {
            return;
        };
        let Some(metadata) = fields.iter_mut().find(|it| it.key == "metadata") else {
            return;
        };
        let entry = Entry {
            key: "namespace".to_owned(),
            key_range: metadata.key_range,
            value: Node {
                content: Content::string(if is_own { parent } else { path }),
                tag: None,
                size: 1,
                ..metadata.value
            },
        };
        if let Content::Mapping(entries) = &mut metadata.value.content {
            entries.retain(|it| it.key != entry.key);
            entries.push(entry);
        }
    }
}
