//! Generates the declarations of a fleet's instances.

use std::collections::BTreeMap;

use kelson_model::declared::{
    EACH_NAME, ENVIRONMENT, Each, FleetStep, Instance, InstanceOrigin, RESERVED_KINDS, SourceSpec,
    Tenancy, is_fleet,
};
use kelson_model::id::Revision;
use kelson_model::object::{DesiredObject, Lifecycle, Namespace, ObjectKey, Origin};
use kelson_model::route::ROUTE;
use kelson_model::spec::Spec;
use serde_json::{Map, Value, json};

use super::pattern::{Pattern, shortened};
use super::pull_requests;
use crate::manifest::Parameters;

/// Maximum length of an object's name.
const MAX_NAME: usize = 63;
/// The fields that an instance has as its fleet does.
const COPIED: [&str; 5] = ["overlay", "vars", "may", "apply", "prune"];

/// An Environment with `each`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fleet {
    /// The Environment.
    pub key: ObjectKey,
    /// The source of its instances.
    pub each: Each,
    /// The steps of a release.
    pub steps: Vec<FleetStep>,
    /// The namespace around those of its instances, if the fleet may manage it.
    pub enclosing: Option<Namespace>,
    /// The namespace of an instance, with `$(each.name)`.
    template: String,
    written: Spec,
}

impl Fleet {
    /// Returns `None` for any other object. `tenancy` has the fleet's own permissions.
    pub fn new(key: &ObjectKey, written: &Spec, tenancy: &Tenancy) -> Option<Self> {
        let spec = is_fleet(key, written).then(|| SourceSpec::from_spec(written).ok())??;
        let is_top = key.namespace == Namespace::default_namespace();
        let template = spec.namespace.unwrap_or_else(|| match is_top {
            true => format!("{}/{EACH_NAME}", key.name),
            false => format!("{}/{}/{EACH_NAME}", key.namespace, key.name),
        });
        let fixed = template.split_once(EACH_NAME).map_or("", |it| it.0);
        let enclosing = fixed.rsplit_once('/').and_then(|it| it.0.parse().ok());
        Some(Self {
            key: key.clone(),
            each: spec.each?,
            steps: spec.steps,
            enclosing: enclosing.filter(|it| tenancy.covers(it)),
            template,
            written: written.clone(),
        })
    }

    /// The pattern of `each.files`.
    pub fn files(&self) -> Option<Pattern<'_>> {
        Pattern::parse(self.each.files.as_ref()?).ok()
    }

    /// The pattern of `each.branches`, or of the names that stand for pull requests.
    pub fn branches(&self) -> Option<Pattern<'_>> {
        let requests = self
            .each
            .pull_requests
            .is_some()
            .then_some(pull_requests::PATTERN);
        Pattern::parse(self.each.branches.as_deref().or(requests)?).ok()
    }

    /// The label that selects its pull requests.
    pub fn label(&self) -> Option<&str> {
        self.each.pull_requests.as_ref()?.label.as_deref()
    }

    /// Whether a namespace can be that of an instance, or below one.
    pub fn may_use(&self, namespace: &Namespace) -> bool {
        let fixed = self.template.split_once(EACH_NAME).map_or("", |it| it.0);
        namespace.as_str().starts_with(fixed)
    }

    /// The key of an instance's Environment.
    pub fn key_of(&self, name: &str) -> ObjectKey {
        let name = shortened(&format!("{}-{name}", self.key.name), MAX_NAME);
        ObjectKey::new(ENVIRONMENT, self.key.namespace.clone(), &name)
    }

    /// The namespace of an instance's objects.
    ///
    /// # Errors
    /// The name does not yield a valid namespace.
    pub fn namespace_of(&self, name: &str) -> Result<Namespace, String> {
        let text = self.template.replace(EACH_NAME, name);
        let invalid = |_| format!("\"{text}\" is not a valid namespace");
        text.parse().map_err(invalid)
    }

    /// The fleet as it declares an instance that stays in another namespace.
    pub fn with_namespace(&self, namespace: &Namespace) -> Self {
        Self {
            template: namespace.to_string(),
            ..self.clone()
        }
    }

    /// The position of the first step that selects these labels. The instances that none selects
    /// form a last step.
    pub fn step_of(&self, labels: &BTreeMap<String, String>) -> usize {
        let selects =
            |step: &FleetStep| step.labels.iter().all(|it| labels.get(it.0) == Some(it.1));
        let position = self.steps.iter().position(selects);
        position.unwrap_or(self.steps.len())
    }

    /// An instance that has no revision yet, and shares the secrets of the enclosing namespace.
    pub fn instance(&self, name: &str, from: InstanceOrigin) -> Instance {
        let idle_after = self.each.idle_after.unwrap_or(Each::DEFAULT_IDLE_AFTER);
        Instance {
            name: name.to_owned(),
            from,
            revision: None,
            content: None,
            committed: None,
            rollback: false,
            shared_secrets: self.enclosing.clone(),
            hosts: Vec::new(),
            idle_after: self.each.files.is_none().then_some(idle_after),
            restore_from: self.each.restore_from.clone(),
            allow_to: self.each.allow_to.clone(),
            // For a pull request, only the forge can tell that it is not from a fork.
            follows_tags: self.each.branches.is_some(),
        }
    }

    /// The instance of a file that would have this namespace.
    pub fn instance_in(&self, namespace: &Namespace) -> Option<Instance> {
        let (before, after) = self.template.split_once(EACH_NAME)?;
        let name = namespace
            .as_str()
            .strip_prefix(before)?
            .strip_suffix(after)?;
        let path = self.files()?.path_of(name)?;
        Some(self.instance(name, InstanceOrigin::File(path)))
    }

    /// The overlay and the parameters with which an instance is rendered.
    ///
    /// # Errors
    /// Those of [`Self::namespace_of`].
    pub fn selection(&self, instance: &Instance) -> Result<(Option<String>, Parameters), String> {
        let spec = SourceSpec {
            each: None,
            namespace: Some(self.namespace_of(&instance.name)?.to_string()),
            instance: Some(instance.clone()),
            ..SourceSpec::from_spec(&self.written)?
        };
        let parameters = Parameters::of(&spec);
        Ok((spec.overlay, parameters))
    }

    /// The fields that decide how its instances are rendered, as text.
    pub fn rendering_inputs(&self) -> String {
        let fields = ["/overlay", "/vars"].map(|it| self.written.pointer(it));
        json!([fields, self.template, self.enclosing]).to_string()
    }

    /// The Environment of an instance. Approval and windows apply to the fleet's plan, and so not
    /// to the instance again. A branch is confined to its namespace, without the kinds and the
    /// host access that could lift its limits.
    ///
    /// # Errors
    /// Those of [`Self::namespace_of`].
    pub fn declare(&self, instance: &Instance, origin: Origin) -> Result<DesiredObject, String> {
        let namespace = self.namespace_of(&instance.name)?;
        let copied = |field: &str| self.written.pointer(&format!("/{field}"));
        let fields = COPIED.into_iter();
        let fields = fields.filter_map(|it| Some((it.to_owned(), copied(it)?)));
        let mut spec: Map<String, Value> = fields.collect();
        if instance.branch().is_some() {
            // Without `may`, a branch gets HTTP Routes if its fleet does, and no other Route grant.
            let may = copied("may").unwrap_or_else(|| json!({"kinds": ["*", ROUTE]}));
            let may = may.as_object().cloned();
            let mut may = may.unwrap_or_default();
            if let Some(Value::Array(kinds)) = may.get_mut("kinds") {
                kinds.retain(|kind| !RESERVED_KINDS.iter().any(|it| kind.as_str() == Some(*it)));
            }
            may.remove("hostAccess");
            may.insert("namespaces".to_owned(), json!([namespace]));
            spec.insert("may".to_owned(), may.into());
            // Its commits are not the fleet's, so nothing else would report them.
            spec.extend(copied("notify").map(|it| ("notify".to_owned(), it)));
        }
        // A fleet of branches runs only in its own cluster.
        let cluster = copied("cluster").filter(|_| instance.branch().is_none());
        spec.extend(cluster.map(|it| ("cluster".to_owned(), it)));
        let own = [
            ("namespace", json!(namespace)),
            ("approve", json!("auto")),
            ("windows", json!([])),
            ("onRemove", json!("delete")),
            ("instance", json!(instance)),
        ];
        spec.extend(own.map(|(field, value)| (field.to_owned(), value)));
        let spec = Spec::from(Value::Object(spec));
        Ok(DesiredObject {
            key: self.key_of(&instance.name),
            labels: BTreeMap::new(),
            lifecycle: Lifecycle::default(),
            written: Some(spec.digest()),
            spec,
            origin,
            commits: Vec::new(),
        })
    }
}

/// An instance's Environment with a revision, and whether a rollback has chosen that.
pub fn assigned(object: &DesiredObject, revision: &Revision, rollback: bool) -> DesiredObject {
    let mut spec = object.spec.value();
    if let Some(Value::Object(instance)) = spec.get_mut("instance") {
        instance.insert("revision".to_owned(), json!(revision));
        instance.extend(rollback.then(|| ("rollback".to_owned(), json!(true))));
    }
    let spec = Spec::from(spec);
    DesiredObject {
        written: Some(spec.digest()),
        spec,
        ..object.clone()
    }
}

/// Assigns an instance's Environment to the cluster that its file names.
pub fn set_cluster(object: &mut DesiredObject, cluster: &str) {
    let mut spec = object.spec.value();
    if let Some(fields) = spec.as_object_mut() {
        fields.insert("cluster".to_owned(), json!(cluster));
    }
    object.spec = Spec::from(spec);
    object.written = Some(object.spec.digest());
}
