//! Enforces the security rules of namespaces.
//!
//! *Guarantees*: no task is launched that breaks a rule, however its workload was stored.
//! *Caveats*: a task that was launched before the rule keeps running.

use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::feature::Feature;
use kelson_model::grants::missing_grants;
use kelson_model::limits::MaxLimits;
use kelson_model::object::Namespace;
use kelson_model::quantity::Bytes;
use kelson_model::request::Refusal;
use kelson_model::task_security::{KeyRule, RUNS_AS_ROOT, TaskSecurity, Violation};
use kelson_model::template::TaskTemplate;
use kelson_model::view::Explanation;

use super::State;
use crate::object::Object;
use crate::reply::refusal;

/// How many tasks of a workload are checked for running as root. Those of one template agree.
const ROOT_SAMPLE: usize = 256;

impl State {
    fn security_rules<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = (&'a str, &'a TaskSecurity)> {
        namespace
            .ancestors()
            .filter_map(|path| Some((path, self.declared(path)?.security.as_ref()?)))
    }

    /// The signatures that a namespace and its ancestors require.
    pub fn key_rules(&self, namespace: &Namespace) -> Vec<KeyRule> {
        let rules = self.security_rules(namespace);
        rules.filter_map(|(path, it)| it.key_rule(path)).collect()
    }

    /// Whether the namespace or an ancestor forbids running as root.
    pub(crate) fn forbids_root(&self, namespace: &Namespace) -> bool {
        self.security_rules(namespace)
            .any(|(_, rules)| rules.forbids_root())
    }

    /// The highest limits of a task in this namespace. No task may exceed a memory quota.
    pub(crate) fn max_limits(&self, namespace: &Namespace) -> MaxLimits {
        let declared = namespace.ancestors().filter_map(|path| self.declared(path));
        declared.fold(MaxLimits::default(), |max, it| {
            let quota = MaxLimits {
                memory: it.limit.get("memory").map(Bytes),
                cpus: None,
            };
            max.intersect(quota)
                .intersect(it.max_limits.unwrap_or_default())
        })
    }

    /// The violation that agents report, since only they know the user of an image.
    fn reported_violation(&self, object: &Object, generation: u64) -> Option<Violation> {
        let mut rules = self.security_rules(&object.key.namespace);
        let (namespace, _) =
            rules.find(|it| it.1.forbids_root() && self.has(Feature::RootViolations))?;
        let templates = &object.generation_of(generation)?.template_ids;
        let mut tasks = self.live_tasks_of(object.workload?).take(ROOT_SAMPLE);
        let task = tasks.find(|it| {
            it.isolation().contains(RUNS_AS_ROOT) && templates.contains(&it.template_id())
        })?;
        Some(Violation {
            namespace: namespace.to_owned(),
            pointer: "/run/user".to_owned(),
            rule: format!(
                "forbids running as root (security.allowRoot), as {} does",
                task.name()
            ),
            fix: "set `run.user` to a user other than root",
        })
    }

    /// The rules that a template breaks in a namespace.
    pub fn violations(&self, namespace: &Namespace, template: &TaskTemplate) -> Vec<Violation> {
        let rules = self.security_rules(namespace);
        rules
            .flat_map(|(path, rules)| rules.violations(path, template))
            .chain(missing_grants(
                namespace,
                |path| self.declared(path)?.security.as_ref(),
                template,
            ))
            .collect()
    }

    /// Explains why tasks of a generation cannot be launched, if a rule is the reason.
    pub fn explain_violation(&self, object: &Object, generation: u64) -> Option<Explanation> {
        let mut templates = object.generation_of(generation)?.templates.iter();
        let found = templates.find_map(|it| {
            self.violations(&object.key.namespace, it)
                .into_iter()
                .next()
        });
        let Some(found) = found.or_else(|| self.reported_violation(object, generation)) else {
            let mut templates = (0..).zip(&object.generation_of(generation)?.templates);
            return templates.find_map(|it| self.explain_unenforceable(object, generation, it.0));
        };
        let message = format!(
            "generation {generation} cannot start tasks: {found}; {}",
            found.fix
        );
        Some(Explanation {
            reason: "SecurityViolation".to_owned(),
            message,
        })
    }

    /// Rejects a manual edit that adds a violation to the template at `place`. A workload that
    /// predates a rule can still be scaled down, or fixed one field at a time.
    ///
    /// # Errors
    /// Names the rule.
    pub(crate) fn check_security(
        &self,
        object: &Object,
        place: usize,
        edited: &TaskTemplate,
    ) -> Result<(), Refusal> {
        let namespace = &object.key.namespace;
        let before = object.history.last().and_then(|it| it.templates.get(place));
        let known = before
            .map(|it| self.violations(namespace, it))
            .unwrap_or_default();
        let mut all = self.violations(namespace, edited).into_iter();
        match all.find(|it| !known.contains(it)) {
            Some(new) => Err(refusal(Code::SecurityViolation, new.to_string(), new.fix)),
            None => self.check_host_access(object, place, edited),
        }
    }

    /// Rejects a manual change that gives the template at `place` more access to its node, unless
    /// the object's source has the grant.
    ///
    /// # Errors
    /// Names the source.
    pub(crate) fn check_host_access(
        &self,
        object: &Object,
        place: usize,
        changed: &TaskTemplate,
    ) -> Result<(), Refusal> {
        let tenancy = object.source.as_deref().and_then(|it| self.tenancy(it));
        let Some(tenancy) = tenancy.filter(|_| self.has(Feature::HostAccess)) else {
            return Ok(());
        };
        let before = object.history.last().and_then(|it| it.templates.get(place));
        let known = before.map_or_else(Vec::new, |it| tenancy.host_access_denials(it));
        let mut all = tenancy.host_access_denials(changed).into_iter();
        match all.find(|it| !known.contains(it)) {
            Some((_, why)) => Err(refusal(Code::BeyondRights, why, Tenancy::HOST_ACCESS_HINT)),
            None => Ok(()),
        }
    }
}
