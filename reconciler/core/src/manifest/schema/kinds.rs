//! The registry of manifest kinds: the built-in ones and those that frameworks describe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::autoscale;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::cluster::CLUSTER;
use kelson_model::declared::{ENVIRONMENT, POLICY, SOURCE};
use kelson_model::framework::{Description, KindDescription};
use kelson_model::id::Digest;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::Namespace;
use kelson_model::pool::AGENT_POOL;
use kelson_model::route::ROUTE;
use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;
use kelson_model::template_reader::TemplateReader;
use kelson_model::volume::VOLUME;
use serde_json::Value;

use super::validate::{ChangeValidation, Schema, SpecViolation};
use crate::manifest::builtin::agent_pool::pool_schema;
use crate::manifest::builtin::backup::store_schema;
use crate::manifest::builtin::cluster::cluster_schema;
use crate::manifest::builtin::framework::{FRAMEWORK, framework_schema};
use crate::manifest::builtin::namespace::namespace_schema;
use crate::manifest::builtin::route_schema::route_schema;
use crate::manifest::builtin::source::{environment_schema, source_schema};
use crate::manifest::builtin::volume::volume_schema;
use crate::manifest::diagnostics::foreign_fields::kind_equivalent;
use crate::manifest::diagnostics::suggestions::{Suggestion, nearest};
use crate::manifest::overlay::{OVERLAY, overlay_schema};
use crate::manifest::policy::policy_schema;

/// A registered kind.
#[derive(Debug)]
pub(crate) struct Kind {
    pub(crate) schema: Schema,
    /// JSON pointers to the task templates in the specification.
    pub(crate) templates: Vec<String>,
    /// As its framework describes it, with the template's schema still a reference.
    described: Option<KindDescription>,
    /// The framework that provides it, or `None` for the kernel's own kinds.
    pub(crate) framework: Option<String>,
    /// A content digest, equal for equal kinds.
    fingerprint: Digest,
}

impl Kind {
    /// Reads its task templates as the kernel does.
    pub(crate) fn reader(&self) -> TemplateReader<'_> {
        TemplateReader::newest(self.described.as_ref())
    }
}

/// A framework's description that cannot be used, wholly or in part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KindsError {
    /// Another framework already provides the kind.
    #[error("framework {framework} provides kind {kind}, which {owner} already provides")]
    Taken {
        /// The name of the framework that comes second.
        framework: String,
        /// The kind that both provide.
        kind: String,
        /// The name of the framework that has it, or `Kelson`.
        owner: String,
    },
    /// The name of the kind is not upper camel case of at most 63 characters.
    #[error("framework {framework} provides kind '{kind}', which is not upper camel case")]
    Name {
        /// The name of the framework.
        framework: String,
        /// The name that it gave, cut at 63 characters.
        kind: String,
    },
    /// The kind's schema is not a valid JSON Schema, or its defaults contradict it.
    #[error("framework {framework}, kind {kind}: {reason}")]
    Schema {
        /// The name of the framework.
        framework: String,
        /// The name of its kind.
        kind: String,
        /// The schema compiler's message, for the framework's author.
        reason: String,
    },
    /// The schema of a framework's configuration is not a valid JSON Schema.
    #[error("framework {framework}, its configuration: {reason}")]
    ConfigSchema {
        /// The name of the framework.
        framework: String,
        /// The schema compiler's message, for the framework's author.
        reason: String,
    },
}

/// All kinds that manifests may have. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Kinds {
    kinds: BTreeMap<String, Arc<Kind>>,
    frameworks: BTreeSet<String>,
    configs: BTreeMap<String, Arc<Schema>>,
    scopes: BTreeMap<String, FrameworkScope>,
    /// Components that will not be activated, with the name of their framework.
    rejected: BTreeSet<(String, Digest)>,
    /// Components that are held, with the name of their framework, and why.
    held: BTreeMap<(String, Digest), String>,
    fingerprint: Digest,
}

/// A framework's active component and the namespaces that it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameworkScope {
    /// The component that its description is from.
    pub component: Option<Digest>,
    /// The namespace of its object.
    pub namespace: Namespace,
    /// The namespaces that it serves. Empty means its own, or all if it is built in.
    pub namespaces: Vec<Namespace>,
    /// Whether it is built in.
    pub is_built_in: bool,
}

impl KindsError {
    /// The framework that caused the error.
    pub fn framework(&self) -> &str {
        match self {
            Self::Taken { framework, .. }
            | Self::Name { framework, .. }
            | Self::Schema { framework, .. }
            | Self::ConfigSchema { framework, .. } => framework,
        }
    }
}

impl Kinds {
    /// Compiles the kinds of the named frameworks and adds the kernel's own. Unusable kinds are
    /// skipped and returned as errors.
    pub fn new<'a>(
        frameworks: impl IntoIterator<Item = (&'a str, &'a Description)>,
    ) -> (Self, Vec<KindsError>) {
        Self::with_built_in(frameworks, &|_| false)
    }

    /// Like [`Kinds::new`], but compiles the schemas of built-in frameworks at their first use.
    pub fn with_built_in<'a>(
        frameworks: impl IntoIterator<Item = (&'a str, &'a Description)>,
        is_built_in: &dyn Fn(&str) -> bool,
    ) -> (Self, Vec<KindsError>) {
        let mut content = String::new();
        let mut names = BTreeSet::new();
        let mut kinds = BTreeMap::new();
        let mut configs = BTreeMap::new();
        let mut errors = Vec::new();
        let own = [
            (OVERLAY, overlay_schema()),
            (AGENT_POOL, pool_schema()),
            (POLICY, policy_schema()),
            (SOURCE, source_schema()),
            (ENVIRONMENT, environment_schema()),
            (FRAMEWORK, framework_schema()),
            (NAMESPACE, namespace_schema()),
            (CLUSTER, cluster_schema()),
            (ROUTE, route_schema()),
            (VOLUME, volume_schema()),
            (BACKUP_STORE, store_schema()),
        ];
        for (name, schema) in own {
            if let Ok(schema) = Schema::built_in(schema) {
                let kind = Kind {
                    schema,
                    templates: Vec::new(),
                    described: None,
                    framework: None,
                    fingerprint: Digest::of(name.as_bytes()),
                };
                kinds.insert(name.to_owned(), Arc::new(kind));
            }
        }
        for (name, description) in frameworks {
            names.insert(name.to_owned());
            content.push_str(name);
            if let Some(json) = &description.config_schema {
                content.push_str(&format!("\nconfig {json}"));
                match Schema::compile(json.clone()) {
                    Ok(schema) => {
                        configs.insert(name.to_owned(), Arc::new(schema));
                    }
                    Err(reason) => errors.push(KindsError::ConfigSchema {
                        framework: name.to_owned(),
                        reason,
                    }),
                }
            }
            for kind in &description.kinds {
                content.push_str(&fingerprint_input(kind));
                match compile(name, kind, &kinds, is_built_in(name)) {
                    Ok(compiled) => {
                        kinds.insert(kind.kind.clone(), Arc::new(compiled));
                    }
                    Err(error) => errors.push(error),
                }
            }
        }
        let fingerprint = Digest::of(content.as_bytes());
        (
            Self {
                kinds,
                frameworks: names,
                configs,
                scopes: BTreeMap::new(),
                rejected: BTreeSet::new(),
                held: BTreeMap::new(),
                fingerprint,
            },
            errors,
        )
    }

    pub(crate) fn get(&self, kind: &str) -> Option<&Kind> {
        self.kinds.get(kind).map(Arc::as_ref)
    }

    pub(crate) fn config(&self, framework: &str) -> Option<&Schema> {
        self.configs.get(framework).map(Arc::as_ref)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Kind)> {
        self.kinds
            .iter()
            .map(|(name, kind)| (name.as_str(), kind.as_ref()))
    }

    /// The names of all kinds, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.kinds.keys().map(String::as_str)
    }

    /// The schema of a kind's specification.
    pub fn schema(&self, kind: &str) -> Option<&Value> {
        self.get(kind).map(|kind| &kind.schema.json)
    }

    /// The framework that provides a kind. `None` for the kernel's own and for unknown kinds.
    pub fn framework_of(&self, kind: &str) -> Option<&str> {
        self.get(kind)?.framework.as_deref()
    }

    /// The JSON pointer to the number of tasks in a kind's specification, if it has one.
    pub fn count_pointer(&self, kind: &str) -> Option<&str> {
        self.get(kind)?.described.as_ref()?.count.as_deref()
    }

    /// Whether the autoscaler sets the count of a workload with this specification.
    pub fn is_autoscaled(&self, kind: &str, spec: &Spec) -> bool {
        let count = self
            .get(kind)
            .and_then(|it| it.described.as_ref()?.autoscaled_count());
        count.is_some() && spec.pointer(autoscale::POINTER).is_some()
    }

    /// Whether a kind is the built-in Volume.
    pub(crate) fn is_volume(&self, kind: &str) -> bool {
        kind == VOLUME && self.framework_of(kind).is_none()
    }

    /// Whether a kind is the built-in BackupStore.
    pub(crate) fn is_backup_store(&self, kind: &str) -> bool {
        kind == BACKUP_STORE && self.framework_of(kind).is_none()
    }

    /// Whether a kind is the built-in Route.
    pub fn is_route(&self, kind: &str) -> bool {
        kind == ROUTE && self.framework_of(kind).is_none()
    }

    /// The JSON pointers of the templates and init steps in a specification.
    pub fn programs(&self, kind: &str, spec: &Value) -> Vec<String> {
        self.get(kind)
            .map(|it| it.reader().programs(spec))
            .unwrap_or_default()
    }

    /// Identifies the release of a specification.
    pub fn release_digest(&self, kind: &str, spec: &Spec) -> Digest {
        let known = self.get(kind);
        known.map_or_else(|| spec.digest(), |it| it.reader().release_digest(spec))
    }

    /// The valid task templates of a specification.
    pub fn task_templates(&self, kind: &str, spec: &Value) -> Vec<TaskTemplate> {
        let read = self.get(kind).map(|it| it.reader().read(spec));
        read.into_iter().flatten().flatten().collect()
    }

    /// Sets the scopes of the frameworks, by name.
    #[must_use]
    pub fn with_scopes(self, scopes: BTreeMap<String, FrameworkScope>) -> Self {
        Self { scopes, ..self }
    }

    /// Sets the components that will not be activated, each with its framework's name. No object
    /// waits for them.
    #[must_use]
    pub fn with_rejected(self, rejected: BTreeSet<(String, Digest)>) -> Self {
        Self { rejected, ..self }
    }

    /// Sets the held components, each with its framework's name and the reason, which waiting
    /// objects report.
    #[must_use]
    pub fn with_held(self, held: BTreeMap<(String, Digest), String>) -> Self {
        Self { held, ..self }
    }

    /// Why a framework's new component is held.
    pub(crate) fn held(&self, name: &str, component: Option<&str>) -> Option<&str> {
        let mut held = self.held.iter();
        let is = |of: &(String, Digest)| of.0 == name && Some(&*of.1.to_string()) == component;
        held.find_map(|(of, why)| is(of).then_some(why.as_str()))
    }

    pub(crate) fn scope_of(&self, framework: &str) -> Option<&FrameworkScope> {
        self.scopes.get(framework)
    }

    /// Whether a framework of this name is among those that were described.
    pub(crate) fn has_framework(&self, name: &str) -> bool {
        self.frameworks.contains(name)
    }

    /// Whether this component may still change the framework's description: it is neither active
    /// nor rejected.
    pub(crate) fn awaits_description(&self, name: &str, component: Option<&str>) -> bool {
        let is = |digest: &Digest| Some(digest.to_string().as_str()) == component;
        let is_active = match self.scope_of(name) {
            Some(scope) => scope.component.as_ref().is_some_and(is),
            None => self.has_framework(name),
        };
        let mut rejected = self.rejected.iter();
        !is_active && !rejected.any(|(of, digest)| of == name && is(digest))
    }

    /// A content digest, equal for equal sets of kinds.
    pub fn fingerprint(&self) -> &Digest {
        &self.fingerprint
    }

    /// Whether both registries accept the same objects.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint && self.scopes == other.scopes
    }

    /// Whether both registries have the same definition of `kind`.
    pub fn is_same(&self, other: &Self, kind: &str) -> bool {
        let fingerprint = |kinds: &Self| kinds.get(kind).map(|kind| kind.fingerprint.clone());
        let here = fingerprint(self);
        here.is_some() && here == fingerprint(other)
    }

    /// Finds a kind regardless of case: `service` is `Service`.
    pub fn find(&self, kind: &str) -> Option<&str> {
        self.names().find(|name| name.eq_ignore_ascii_case(kind))
    }

    /// Suggests a known kind for an unknown one.
    pub(crate) fn nearest(&self, kind: &str) -> Option<Suggestion<'_>> {
        let other = || {
            let word = kind_equivalent(kind)?;
            self.names().find(|name| *name == word)
        };
        nearest(kind, self.names()).or_else(|| {
            other().map(|word| Suggestion {
                word,
                is_certain: false,
            })
        })
    }

    /// Normalizes and validates a specification that does not come from a file, such as after a
    /// manual change.
    ///
    /// # Errors
    /// The same error that a manifest would get.
    pub fn normalise(&self, kind: &str, spec: &Value) -> Result<Value, SpecViolation> {
        match self.get(kind) {
            Some(kind) => kind.schema.check_value(spec),
            None => Err(unknown_kind(kind)),
        }
    }

    /// The first error of a configuration under its framework's schema.
    pub fn config_error(&self, framework: &str, config: &Value) -> Option<SpecViolation> {
        let problems = self.config(framework)?.problems(config, "/config");
        problems.into_iter().next().map(|(_, error)| error)
    }

    /// Validates a manual change of an active specification. Only new errors reject it.
    pub fn validate_change(&self, kind: &str, before: &Value, after: &Value) -> ChangeValidation {
        match self.get(kind) {
            Some(kind) => kind.schema.check_change(before, after),
            None => ChangeValidation {
                outcome: Err(unknown_kind(kind)),
                preexisting: None,
            },
        }
    }
}

fn unknown_kind(kind: &str) -> SpecViolation {
    SpecViolation {
        message: format!("there is no kind {kind}"),
        hint: String::new(),
    }
}

/// Whether a kind may have this name.
pub(crate) fn is_valid_kind_name(name: &str) -> bool {
    name.len() <= 63
        && name.starts_with(|c: char| c.is_ascii_uppercase())
        && name.bytes().all(|b| b.is_ascii_alphanumeric())
}

fn compile(
    framework: &str,
    described: &KindDescription,
    known: &BTreeMap<String, Arc<Kind>>,
    is_built_in: bool,
) -> Result<Kind, KindsError> {
    let kind = described.kind.as_str();
    if !is_valid_kind_name(kind) {
        return Err(KindsError::Name {
            framework: framework.to_owned(),
            kind: kind.chars().take(63).collect(),
        });
    }
    // Released frameworks may define one of these kinds, which replaces the built-in one.
    if let Some(owner) = known
        .get(kind)
        .filter(|it| ![ROUTE, VOLUME, BACKUP_STORE].contains(&kind) || it.framework.is_some())
    {
        return Err(KindsError::Taken {
            framework: framework.to_owned(),
            kind: kind.to_owned(),
            owner: owner
                .framework
                .clone()
                .unwrap_or_else(|| "Kelson".to_owned()),
        });
    }
    let prepare = if is_built_in {
        Schema::built_in
    } else {
        Schema::compile
    };
    let schema = prepare(described.schema.clone()).map_err(|reason| KindsError::Schema {
        framework: framework.to_owned(),
        kind: kind.to_owned(),
        reason,
    })?;
    Ok(Kind {
        schema,
        templates: described.templates.clone(),
        described: Some(described.clone()),
        framework: Some(framework.to_owned()),
        fingerprint: Digest::of(
            format!("{framework}{}", self::fingerprint_input(described)).as_bytes(),
        ),
    })
}

/// All properties of a kind that affect how its manifests are loaded.
fn fingerprint_input(kind: &KindDescription) -> String {
    format!("\n{} {} {:?}", kind.kind, kind.schema, kind.templates)
}
