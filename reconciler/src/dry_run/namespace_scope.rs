//! Plans for a caller who can read only one namespace. The kernel hides the others, so they are
//! assumed to match the manifests.

use kelson_model::code::Code;
use kelson_model::declared::{self, ENVIRONMENT, MANUAL_OWNER, RESERVED_KINDS};
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::preview::Preview;
use kelson_model::source::Fault;
use kelson_model::text::pluralize;
use kelson_reconciler_core::manifest::LoadedCommit;
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::Plan;
use serde_json::json;

use super::error::PlanError;
use crate::observed::mirror::Mirror;

/// The only namespace that the caller can read.
pub struct NamespaceScope(Namespace);

impl NamespaceScope {
    /// Completes `mirror`, which holds only `namespace`, with the declarations that it lacks.
    pub fn new(namespace: Namespace, mirror: &mut Mirror) -> Self {
        let scope = Self(namespace);
        scope.assume_declared(mirror);
        scope
    }

    /// The namespace.
    pub fn namespace(&self) -> &Namespace {
        &self.0
    }

    fn has(&self, key: &ObjectKey) -> bool {
        key.namespace == self.0
    }

    /// The object that declares a source, if the caller cannot read it.
    pub(super) fn hidden_declaration(&self, source: &str) -> Option<ObjectKey> {
        declared::source_key(source).filter(|key| !self.has(key))
    }

    /// Adds permissive placeholders for hidden declarations. Without them, those sources' objects
    /// and nested sources would look orphaned. The kernel checks the real permissions in the
    /// preview.
    fn assume_declared(&self, mirror: &mut Mirror) {
        let kinds: Vec<&str> = RESERVED_KINDS
            .into_iter()
            .chain(["*", kelson_model::route::ROUTE])
            .collect();
        let declaration = |key: ObjectKey| {
            let namespaces = match key.namespace == Namespace::default_namespace() {
                true => json!([]),
                false => json!([key.namespace, self.0]),
            };
            let spec = json!({"may": {"kinds": kinds, "namespaces": namespaces, "urls": ["*"], "tcpPorts": [0], "authUrls": ["*"], "backupUrls": ["*"], "hostAccess": true}});
            ObservedObject::assumed(key, spec.into(), MANUAL_OWNER)
        };
        let hidden = mirror
            .sources()
            .filter_map(|it| self.hidden_declaration(&it.name));
        let rows: Vec<ObservedObject> = hidden.map(declaration).collect();
        mirror.assume(rows);
    }

    /// Why no plan of a source can be made without `--overlay`.
    pub(super) fn missing_overlay_error(&self, source: &str) -> Option<PlanError> {
        let key = self
            .hidden_declaration(source)
            .filter(|it| it.kind == ENVIRONMENT)?;
        Some(PlanError::UnreadableEnvironment(key, self.0.clone()))
    }

    /// Runs `plan_by` for this namespace, assuming that all others match their manifests.
    pub(super) fn plan(
        &self,
        (loaded, source): (&LoadedCommit, &str),
        mirror: &Mirror,
        plan_by: impl Fn(&Mirror) -> Plan,
    ) -> Plan {
        let wanted = loaded.objects.iter().map(|it| &it.desired);
        let others = wanted
            .filter(|it| !self.has(&it.key))
            .map(|it| ObservedObject {
                labels: it.labels.clone(),
                lifecycle: it.lifecycle.clone(),
                origin: Some(it.origin.clone()),
                is_word_unknown: false,
                health: Health::Healthy,
                ..ObservedObject::assumed(it.key.clone(), it.spec.clone(), source)
            });
        let others: Vec<ObservedObject> = others.collect();
        let (assumed, mut rows) = (others.len(), mirror.clone());
        rows.assume(others);
        let mut plan = plan_by(&rows);
        plan.unchanged = plan.unchanged.saturating_sub(assumed);
        // Hooks in other namespaces would appear to be due.
        plan.steps.retain(|it| self.has(&it.object));
        plan.later.retain(|it| self.has(&it.object));
        plan.report.retain(|it| self.has(&it.object));
        plan.effects
            .retain(|it| it.object.as_ref().is_none_or(|key| self.has(key)));
        for held in plan.held.iter_mut().chain(&mut plan.holds) {
            held.objects.retain(|it| self.has(it));
        }
        plan
    }

    /// Warns of what a single-namespace plan does not show.
    pub(super) fn warnings(&self, source: &str, preview: Option<&Preview>) -> Vec<Fault> {
        let warning =
            |message: String, hint: &str| Fault::for_file(Code::SuspiciousValue, "", message, hint);
        let mut warnings = vec![warning(
            format!("this is the plan of namespace {} alone", self.0),
            "it assumes that other namespaces match their manifests; they or their policies may \
             block it",
        )];
        if let Some(key) = self.hidden_declaration(source) {
            warnings.push(warning(
                format!("{key} cannot be read from there"),
                "name its folder with --path and its overlay with --overlay; it may wait for approval or a window",
            ));
        }
        if let Some(count) = preview.map(|it| it.other_stops).filter(|it| *it > 0) {
            warnings.push(warning(
                format!(
                    "{} of other namespaces would stop",
                    pluralize(count, "task")
                ),
                "the details need the cluster-wide reader role",
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::client::{Batch, Row, RowKind};

    #[test]
    fn a_source_with_a_hidden_declaration_is_not_an_orphan() {
        let shop: Namespace = "shop".parse().unwrap();
        let own = ObjectKey::new("Source", shop.clone(), "own");
        let source = |name: &str| Row {
            kind: RowKind::Source,
            key: name.to_owned(),
            json: Some(
                json!(kelson_model::source::SourceRecord {
                    name: name.to_owned(),
                    ..Default::default()
                })
                .to_string(),
            ),
        };
        let declared = ObservedObject::assumed(own, json!({}).into(), "Source/fleet");
        let rows = vec![source("Source/fleet"), source("Source/shop/own")];
        let mut mirror = Mirror::default();
        let batch = Batch {
            index: mirror.index(),
            is_restart: false,
            is_current: true,
            rows,
        };
        mirror.apply_batch(batch, Default::default());
        mirror.assume(vec![declared]);
        let web = ObjectKey::new("Service", shop.clone(), "web");
        let objection = |mirror: &Mirror| {
            let reading = mirror.load_options("Source/shop/own").unwrap();
            reading.tenancy.key_denial(&web)
        };
        assert!(objection(&mirror).is_some());
        let narrowed = NamespaceScope::new(shop, &mut mirror);
        assert_eq!(objection(&mirror), None);
        assert!(narrowed.missing_overlay_error("Environment/prod").is_some());
        assert!(
            narrowed
                .missing_overlay_error("Environment/shop/prod")
                .is_none()
        );
    }
}
