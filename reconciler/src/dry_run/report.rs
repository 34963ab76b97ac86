//! The result of a dry run: the plan with its preview, errors and warnings.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::VerifyMode;
use kelson_model::id::{Digest, Revision};
use kelson_model::preview::Preview;
use kelson_model::report::API_VERSION;
use kelson_model::secret::SecretStorage;
use kelson_model::source::Fault;
use kelson_model::view::NamespaceView;
use kelson_reconciler_core::manifest::{missing_backends, missing_volumes};
use kelson_reconciler_core::plan::{
    Plan, StepKind, autoscale_warnings, detached_volumes, lowered_limits,
};
use kelson_reconciler_core::render::{FileContents, summary};
use kelson_reconciler_core::review::Review;
use serde::Serialize;
use serde_json::Value;

use super::planner::{Draft, Planner};
use crate::dry_run::offline::validation;
use crate::source::{ManifestSource as _, SourceError, open_repository};

/// What would change, as `kelson plan -o json` prints it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanReport {
    /// The version of this format.
    pub api_version: String,
    /// Always `Plan`.
    pub kind: String,
    /// The planned source.
    pub source: String,
    /// That source's applied revision.
    #[serde(skip)]
    pub applied: Option<Revision>,
    /// The planned commit; `None` for a working tree.
    pub revision: Option<Revision>,
    /// Whether anything would change or is blocked, here or in `environments`.
    pub changes: bool,
    /// The plan in one line.
    pub summary: String,
    /// Validation errors.
    pub errors: Vec<Fault>,
    /// Likely mistakes, and effects that the plan does not show.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Fault>,
    /// The steps and holds.
    pub plan: Plan,
    /// The tasks that would start and stop.
    pub preview: Option<Preview>,
    /// The plans of the other environments and sources that would change, or have errors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub environments: Vec<PlanReport>,
}

impl PlanReport {
    /// This plan, then those of the other sources.
    pub fn all(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.environments)
    }

    /// Adds the plan of [another source](Planner::related_sources) if it has anything to show, or
    /// an error if there is none. The diagnostics of a shared base appear once.
    pub fn include(&mut self, source: &str, plan: Result<Self, String>) {
        let mut plan = match plan {
            Ok(plan) => plan,
            Err(why) => {
                let message = format!("{source} gets this commit, but cannot be planned: {why}");
                let hint = format!("see `kelson plan --source {source}`");
                let error = Fault::for_file(Code::UnreadableRevision, "", message, hint);
                return self.errors.push(error);
            }
        };
        let is_new = |fault: &Fault| {
            let mut known = self
                .all()
                .flat_map(|it| it.errors.iter().chain(&it.warnings));
            !known.any(|it| it == fault)
        };
        plan.errors.retain(is_new);
        plan.warnings.retain(is_new);
        if plan.changes || !plan.errors.is_empty() {
            self.changes |= plan.changes;
            self.environments.push(plan);
        }
    }

    /// The input for a merge request comment or annotations.
    pub fn review<'a>(&'a self, texts: &'a FileContents) -> Review<'a> {
        Review {
            source: &self.source,
            revision: self.revision.as_ref(),
            errors: &self.errors,
            warnings: &self.warnings,
            plan: &self.plan,
            preview: self.preview.as_ref(),
            texts,
        }
    }
}

impl Planner<'_> {
    /// Completes a draft with the kernel's answers. `namespaces` is read only if
    /// [`Draft::changes_namespaces`].
    ///
    /// # Errors
    /// When the source as a whole cannot be read.
    pub fn report(
        &self,
        draft: Draft,
        preview: Option<Preview>,
        namespaces: &[NamespaceView],
    ) -> Result<PlanReport, SourceError> {
        let changes_namespaces = draft.changes_namespaces();
        let Draft {
            record,
            mirror,
            desired,
            plan,
            ..
        } = draft;
        let mut checked = validation(&desired);
        // Validation does not see the objects of other sources.
        let offline = missing_volumes(
            &desired.loaded,
            &draft.kinds,
            &Default::default(),
            &Default::default(),
        );
        checked
            .warnings
            .retain(|it| it.code != Code::NoBackend && !offline.contains(it));
        let deleted = plan
            .all_steps()
            .filter(|it| it.kind == StepKind::Delete)
            .map(|it| it.object.clone());
        let renamed = plan.all_steps().filter_map(|it| {
            desired
                .loaded
                .object(&it.object)?
                .desired
                .lifecycle
                .previous_key(&it.object)
        });
        let removed = deleted.chain(renamed).collect();
        checked.warnings.extend(missing_backends(
            &desired.loaded,
            &draft.kinds,
            mirror.objects(),
            &removed,
        ));
        checked.warnings.extend(missing_volumes(
            &desired.loaded,
            &draft.kinds,
            mirror.objects(),
            &removed,
        ));
        let backups = draft.backups.as_deref().map(|it| (it, self.now));
        let detached = detached_volumes(&plan, &desired.loaded, backups);
        checked.warnings.extend(detached);
        checked.warnings.extend(autoscale_warnings(
            &plan,
            &desired.loaded,
            mirror.objects(),
            &draft.kinds,
        ));
        let side_effects = self.warnings(&record, draft.declared.as_ref(), &desired, &plan);
        checked.warnings.extend(side_effects);
        if let Some(scope) = self.scope {
            let unseen = scope.warnings(&record.name, preview.as_ref());
            checked.warnings.extend(unseen);
        }
        if changes_namespaces {
            let lowered = lowered_limits(&plan, &desired.loaded, namespaces);
            checked.warnings.extend(lowered);
        }
        let deployed = &desired.loaded.deployed_overlays;
        if draft.is_default && !desired.loaded.overlays.is_subset(deployed) {
            // An overlay is validated even if no Environment uses it yet.
            let (all, _) = self.checker.check_all(draft.files.as_ref())?;
            let is_of_overlay =
                |it: &Fault| it.code != Code::UnknownKind && !checked.errors.contains(it);
            let more: Vec<Fault> = all.errors.into_iter().filter(is_of_overlay).collect();
            checked.errors.extend(more);
        }
        let suspension = mirror.suspension(&record, self.now).map(|(_, it)| it);
        for by in record.pinned(self.now).into_iter().chain(suspension) {
            let (message, hint) = (
                by.to_string(),
                "no newer revision is applied until this override ends",
            );
            let warning = Fault::for_file(Code::SuspiciousValue, "", message, hint);
            checked.warnings.push(warning);
        }
        let verify = mirror.declaration(&mirror.repository(&record.name)).verify;
        if plan.has_changes() && matches!(verify.mode, VerifyMode::Head | VerifyMode::Strict) {
            let message = format!("{} accepts only signed commits", record.name);
            let hint = "a plan does not verify signatures; a commit that fails verification is \
                 held as `Unverified`";
            let warning = Fault::for_file(Code::SuspiciousValue, "", message, hint);
            checked.warnings.push(warning);
        }
        Ok(PlanReport {
            api_version: API_VERSION.to_owned(),
            kind: "Plan".to_owned(),
            source: record.name,
            applied: record.applied,
            revision: desired.revision.clone(),
            changes: plan.has_changes() || plan.is_blocked,
            summary: summary(&plan),
            errors: checked.errors,
            warnings: checked.warnings,
            plan,
            preview,
            environments: Vec::new(),
        })
    }

    /// The old and new contents of changed files, as far as the repository has them.
    pub fn texts(&self, draft: &Draft) -> FileContents {
        let digest = |value: &Option<Value>| value.as_ref()?.as_str()?.parse::<Digest>().ok();
        let changes = draft
            .plan
            .all_steps()
            .flat_map(|step| &step.fields)
            .filter_map(|field| Some((digest(&field.before)?, digest(&field.after)?)));
        let mut texts = FileContents::new();
        let mut applied = None;
        for (before, after) in changes {
            let ciphertext = format!(".{}", SecretStorage::Encrypted.extension());
            let path = draft.desired.loaded.referenced_files.path(&after);
            let Some(path) = path.filter(|path| !path.ends_with(&ciphertext)) else {
                continue;
            };
            let applied = applied.get_or_insert_with(|| {
                let git = open_repository(&self.location.repo, None).ok()?;
                Some(Arc::new(git).at(draft.record.applied.clone()?))
            });
            let old = applied
                .as_ref()
                .and_then(|files| files.read_at(path).ok())
                .filter(|artifact| Digest::of(&artifact.bytes) == before);
            let (Some(old), Ok(new)) = (old, draft.files.read_at(path)) else {
                continue;
            };
            let text = |bytes: &[u8]| std::str::from_utf8(bytes).map(str::to_owned);
            if let (Ok(old), Ok(new)) = (text(&old.bytes), text(&new.bytes)) {
                texts.insert(before.to_string(), old);
                texts.insert(after.to_string(), new);
            }
        }
        texts
    }
}
