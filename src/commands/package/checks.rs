//! Validates and plans a change as it would be committed, before anything is written.

use anyhow::{Result, bail};
use kelson_model::object::ObjectKey;
use kelson_package_manager::{
    Change, Checks, Validated, check_names, displaced_workloads, unchecked_capacity,
};
use kelson_reconciler::{PlanOptions, PlanReport};
use kelson_reconciler_core::plan::StepKind;

use super::change::{Action, Session};
use super::cluster;
use crate::commands::manifests::plan;
use crate::exit::{Exit, Failure};

/// The outcome of the checks.
#[derive(Default)]
pub(super) struct Checked {
    /// The objects that will exist or, for an uninstall, those that are deleted.
    pub(super) objects: Vec<ObjectKey>,
    /// The plan, and its text.
    pub(super) plan: Option<(PlanReport, String)>,
    pub(super) skipped: Vec<&'static str>,
    pub(super) notes: Vec<String>,
}

impl Checked {
    fn add(&mut self, validated: Validated) {
        self.objects = validated.objects;
        self.notes.extend(validated.note);
    }
}

/// Refuses a change because of `problem`. With `--anyway`, returns it as a warning.
pub(super) fn refuse_unless(anyway: bool, problem: String) -> Result<String> {
    if !anyway {
        let hint = "nothing was written; pass --anyway to proceed";
        bail!(Failure::new(Exit::Refused, problem).with_hint(hint));
    }
    Ok(format!("warning: {problem}"))
}

impl Session<'_> {
    pub(super) async fn check(
        &self,
        action: Action,
        change: &Change,
        anyway: bool,
    ) -> Result<Checked> {
        let before = match self.flags.no_commit {
            true => &self.checkout.working,
            false => &self.checkout.committed,
        };
        change.check_dependencies(before, "commit it, or pass --no-commit")?;
        let after = before.edited(change.files.clone());
        let location = cluster::location(Some(after.directory()));
        let mut checked = Checked::default();
        let options = PlanOptions {
            source: self.source.as_deref(),
            ..PlanOptions::default()
        };
        let planner = self
            .cluster
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|cluster| {
                let planner = cluster.planner(&location, &self.checker);
                let planner = planner.ok_or(
                    "permission denied: cannot read the cluster's state; pass -n".to_owned(),
                )?;
                match planner.source(options.source) {
                    Err(error) if options.source.is_none() => {
                        Err(format!("{error}; pass --source"))
                    }
                    Ok(_) | Err(_) => Ok((cluster, planner)),
                }
            });
        let offline = Checks {
            change,
            before,
            checker: &self.checker,
            planner: None,
            source: options.source,
        };
        let (cluster, planner) = match planner {
            Ok(both) => both,
            Err(why) => {
                checked.add(offline.manifests(&offline.load(&after)?)?);
                if action == Action::Uninstall {
                    let loaded = offline.load(before)?.loaded;
                    let own = loaded.objects.iter().filter(|it| change.instance.owns(it));
                    checked.objects = own.map(|it| it.desired.key.clone()).collect();
                } else {
                    checked.skipped = vec!["prerequisites", "names", "capacity", "quota"];
                    checked.notes.push(format!(
                        "skipped the checks of prerequisites, names in the cluster, capacity and quota: {why}"
                    ));
                }
                return Ok(checked);
            }
        };
        let draft = plan::draft(&planner, Some(after.files()), options, &cluster.client).await?;
        let planner = &planner;
        let checks = Checks {
            planner: Some(planner),
            ..offline
        };
        let validated = checks.manifests(&draft.desired)?;
        let mut owners = Vec::new();
        for namespace in validated.volume_namespaces() {
            match cluster.volume_owners(namespace).await {
                Some(found) => owners.extend(found),
                None => checked.notes.push(format!(
                    "skipped the check for kept volumes: cannot list those of {namespace}"
                )),
            }
        }
        if let Some(lockout) = validated.lockout(&owners) {
            checked.notes.push(refuse_unless(anyway, lockout)?);
        }
        checked.add(validated);
        let source = draft.record.name.clone();
        let (report, texts) = plan::complete(planner, draft, &cluster.client, self.context).await?;
        check_names(&report, &checked.objects)?;
        let mut problems = Vec::new();
        if action == Action::Uninstall {
            let deleted = report
                .plan
                .all_steps()
                .filter(|it| it.kind == StepKind::Delete);
            let is_own = |file: &String| change.files.contains_key(file);
            let deleted =
                deleted.filter(|it| it.origin.as_ref().is_some_and(|at| is_own(&at.file)));
            checked.objects = deleted.map(|it| it.object.clone()).collect();
        } else {
            let agents = match change.has_requirements() {
                true => cluster.ready_agents().await,
                false => Some(Vec::new()),
            };
            if agents.is_none() {
                checked.skipped.push("prerequisites");
                let note = "skipped the check of prerequisites: no permission to list agents";
                checked.notes.push(note.into());
            }
            if let Some(note) = unchecked_capacity(&report, &checked.objects) {
                checked.skipped.extend(["capacity", "quota"]);
                checked.notes.push(note);
            }
            let displaced = displaced_workloads(&report, &checked.objects);
            checked.notes.extend(displaced);
            problems = change.problems((&source, &report), &checked.objects, agents.as_deref());
        }
        if !problems.is_empty() && !anyway {
            let message = format!(
                "{} cannot run on this cluster: {}",
                change.instance.name,
                problems.join("; ")
            );
            let hint =
                "nothing was written; adjust the cluster, --set or --profile, or pass --anyway";
            bail!(Failure::new(Exit::Refused, message).with_hint(hint));
        }
        checked
            .notes
            .extend(problems.iter().map(|it| format!("warning: {it}")));
        let warnings = report
            .warnings
            .iter()
            .filter(|it| change.files.contains_key(&it.file));
        checked
            .notes
            .extend(warnings.map(|it| format!("warning: {}: {}", it.message, it.hint)));
        let text = plan::render(&report, &texts, self.context.palette());
        checked.plan = Some((report, text));
        Ok(checked)
    }
}
