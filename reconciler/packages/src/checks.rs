//! The checks of a change before it is written. The caller supplies what the cluster knows.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::Fault;
use kelson_reconciler::{
    DesiredState, LoadOptions, ManifestChecker, Mirror, PlanOptions, PlanReport, Planner,
};
use kelson_reconciler_core::plan::SkipReason;

use crate::change::Change;
use crate::error::{Cause, Error};
use crate::prediction::UNPREDICTABLE;
use crate::repository::Repository;
use crate::verify::{new_errors, verify_objects};

/// A change, on top of the repository that it will be committed to.
pub struct Checks<'a> {
    /// The change.
    pub change: &'a Change,
    /// The repository without it.
    pub before: &'a Repository,
    /// Validates manifests if there is no planner.
    pub checker: &'a ManifestChecker,
    /// Loads manifests as the cluster's source would.
    pub planner: Option<&'a Planner<'a>>,
    /// The source, as for [`PlanOptions::source`].
    pub source: Option<&'a str>,
}

/// The outcome of [`Checks::manifests`].
#[derive(Debug)]
pub struct Validated {
    /// The objects of the change's instances, dependencies first.
    pub objects: Vec<ObjectKey>,
    /// What the user should know about errors in other manifests.
    pub note: Option<String>,
    /// The objects whose earlier data would not accept these new secrets.
    with_new_secrets: Vec<(ObjectKey, Vec<String>)>,
}

impl Validated {
    /// The namespaces whose volumes [`Self::lockout`] needs.
    pub fn volume_namespaces(&self) -> BTreeSet<&Namespace> {
        let objects = self.with_new_secrets.iter();
        objects.map(|it| &it.0.namespace).collect()
    }

    /// Why the servers would lock their clients out, given the objects that already have volumes.
    pub fn lockout(&self, owners: &[ObjectKey]) -> Option<String> {
        let mut all = self.with_new_secrets.iter();
        let (owner, secrets) = all.find(|it| owners.contains(&it.0))?;
        Some(format!(
            "{owner} has volumes from an earlier install, whose data may reject the new secrets \
             {}; restore the earlier ones from git, or delete the volumes",
            secrets.join(", ")
        ))
    }
}

impl Checks<'_> {
    /// The repository with the change.
    pub fn after(&self) -> Repository {
        self.before.edited(self.change.files.clone())
    }

    /// Loads the manifests of a repository.
    ///
    /// # Errors
    /// It cannot be read, or the source is unknown.
    pub fn load(&self, repository: &Repository) -> Result<DesiredState, Error> {
        let files = repository.files();
        let Some(planner) = self.planner else {
            let checked = self
                .checker
                .check(&*files, &Mirror::default(), LoadOptions::default());
            return Ok(checked?.desired);
        };
        let options = PlanOptions {
            source: self.source,
            ..PlanOptions::default()
        };
        match planner.draft_of(Some(files), options) {
            Ok(draft) => Ok(draft.desired),
            Err(error) => Err(Error::new(Cause::Unreadable, error.to_string(), "")),
        }
    }

    /// Validates `desired`, the manifests of [`Self::after`].
    ///
    /// # Errors
    /// A name is taken, the change makes manifests invalid, or other errors would block it.
    pub fn manifests(&self, desired: &DesiredState) -> Result<Validated, Error> {
        let (change, after) = (self.change, self.after());
        let objects = verify_objects(change, &desired.loaded)?;
        let errors = self.errors(&after, desired)?;
        let with_new_secrets = self.with_new_secrets(desired)?;
        let mut validated = Validated {
            objects,
            note: None,
            with_new_secrets,
        };
        if errors.is_empty() {
            return Ok(validated);
        }
        let earlier = self.errors(self.before, &self.load(self.before)?)?;
        let own = new_errors(change, &earlier, &errors);
        let name = &change.instance.name;
        if own.iter().any(|it| it.code == Code::DuplicateObject) {
            let error = Error::name_taken(format!("the name \"{name}\" is taken"));
            return Err(Error {
                faults: own,
                ..error
            });
        } else if !own.is_empty() {
            let message = "the change would make manifests invalid; nothing was written";
            return Err(Error::invalid(message, own));
        } else if validated.objects.is_empty() && after.instance(name).is_ok() {
            let message = format!("errors in other manifests would block {name}");
            return Err(Error::invalid(message, errors));
        }
        let note = "other manifests have errors, and nothing is pruned until they are fixed; see \
                    `kelson validate`";
        validated.note = Some(note.to_owned());
        Ok(validated)
    }

    /// The objects of new instances that need their earlier secrets, with the generated ones.
    fn with_new_secrets(
        &self,
        desired: &DesiredState,
    ) -> Result<Vec<(ObjectKey, Vec<String>)>, Error> {
        let mut found = Vec::new();
        for instance in self.change.instances() {
            let spec = &instance.package.spec;
            let own = spec.secrets.iter().filter(|it| it.1.template.is_none());
            let new = own.map(|it| instance.secret(it.0));
            let new = new.filter(|it| self.change.generated.contains(it));
            let new = Vec::from_iter(new.map(|it| it.to_string()));
            if !new.is_empty()
                && !spec.accepts_new_secrets.contains(&instance.record.profile)
                && self.before.read(&instance.overlay())?.is_none()
            {
                let objects = desired.loaded.objects.iter().filter(|it| instance.owns(it));
                found.extend(objects.map(|it| (it.desired.key.clone(), new.clone())));
            }
        }
        Ok(found)
    }

    /// The errors of a source, and of the overlays of other environments.
    fn errors(&self, repository: &Repository, desired: &DesiredState) -> Result<Vec<Fault>, Error> {
        let (mut errors, loaded) = (desired.errors(), &desired.loaded);
        if !loaded.overlays.is_subset(&loaded.deployed_overlays) {
            let (all, _) = self.checker.check_all(&*repository.files())?;
            // Without the cluster, the kinds of other sources' frameworks are unknown.
            let is_further = |it: &Fault| it.code != Code::UnknownKind && !errors.contains(it);
            let further = Vec::from_iter(all.errors.into_iter().filter(is_further));
            errors.extend(further);
        }
        Ok(errors)
    }
}

/// Refuses objects that another source has.
///
/// # Errors
/// The plan leaves one of `own` to another source.
pub fn check_names(report: &PlanReport, own: &[ObjectKey]) -> Result<(), Error> {
    let mut lines = report.plan.report.iter();
    match lines.find(|it| it.why == SkipReason::OtherSource && own.contains(&it.object)) {
        None => Ok(()),
        Some(line) => Err(Error::name_taken(format!(
            "the name of {} is taken: {}",
            line.object, line.message
        ))),
    }
}

impl Change {
    /// Checks that the dependencies that it reuses are in the repository that it is committed to.
    ///
    /// # Errors
    /// One is missing; the error has this `hint`.
    pub fn check_dependencies(&self, before: &Repository, hint: &str) -> Result<(), Error> {
        for dependency in &self.reused {
            if before.read(&dependency.overlay())?.is_none() {
                let message = format!("the dependency {} is not committed", dependency.name);
                return Err(Error::new(Cause::Conflict, message, hint));
            }
        }
        Ok(())
    }

    /// Why the objects `own` would not run if `source` applied the plan. `agents` holds the
    /// attributes of the ready agents; without it, prerequisites are not checked.
    pub fn problems(
        &self,
        (source, report): (&str, &PlanReport),
        own: &[ObjectKey],
        agents: Option<&[BTreeMap<String, String>]>,
    ) -> Vec<String> {
        let mut problems = agents.map_or_else(Vec::new, |it| self.missing_prerequisites(it));
        // A missing prerequisite also explains the tasks that cannot be placed.
        if problems.is_empty() {
            let waiting = report.preview.iter().flat_map(|it| &it.waiting);
            let waiting =
                waiting.filter(|it| own.contains(&it.workload) && it.reason != UNPREDICTABLE);
            problems.extend(
                waiting.map(|it| format!("{}: {}: {}", it.workload, it.reason, it.message)),
            );
        }
        if own.is_empty() {
            problems.push(format!(
                "the source {source} does not deploy {}: install into a base of its overlay with --path",
                self.instance.overlay()
            ));
        }
        problems
    }

    /// Whether an instance needs particular agents.
    pub fn has_requirements(&self) -> bool {
        let mut all = self.instances().flat_map(|it| it.requirements());
        all.next().is_some() || self.instances().any(|it| !it.architectures().is_empty())
    }

    fn missing_prerequisites(&self, agents: &[BTreeMap<String, String>]) -> Vec<String> {
        let mut missing = Vec::new();
        for instance in self.instances() {
            missing.extend(instance.missing_platform(agents));
            let mut left = Vec::from_iter(agents);
            for requirement in instance.requirements() {
                left.retain(|attributes| requirement.is_met_by(attributes));
                if left.is_empty() {
                    missing.push(format!(
                        "{} needs an agent whose attribute {} matches \"{}\": {}",
                        instance.name, requirement.attribute, requirement.like, requirement.fix
                    ));
                    break;
                }
            }
        }
        missing
    }
}
