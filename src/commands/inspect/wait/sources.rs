//! Selects the sources that `kelson wait` must consider, and evaluates the condition for each.

use std::collections::BTreeSet;

use anyhow::Result;
use kelson_model::declared;
use kelson_model::id::Revision;
use kelson_model::object::{Health, Namespace};
use kelson_model::overrides::Order;
use kelson_model::reason::KeptReason;
use kelson_model::report::{SourceStatus, StatusReport};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler::source::GitSource;
use tokio::time::Instant;

use super::fleets::Fleets;
use super::verdict::{Verdict, WaitCondition, Wanted, evaluate};
use crate::commands::gitops::source::{
    check_local, is_declared_in, resolve_deploying, source_names,
};
use crate::exit::Exit;

/// The criteria that select the relevant sources.
pub(super) struct SourceSelector<'a> {
    /// The value of `--source`.
    pub(super) named: Option<&'a str>,
    /// The namespace in which that name is looked up first.
    pub(super) namespace: Namespace,
    /// The local repository.
    pub(super) repository: Option<&'a GitSource>,
    /// Whether the wanted revision is implied by the local head instead of given.
    pub(super) is_implied: bool,
    /// When the wait began.
    pub(super) started: Instant,
}

impl SourceSelector<'_> {
    /// Evaluates the condition for each selected source, and leaves the deciding one in
    /// `report.source`.
    pub(super) fn evaluate(
        &self,
        report: &mut StatusReport,
        condition: &WaitCondition<'_>,
    ) -> Result<Verdict> {
        let fleets = Fleets::of(report, self);
        let mut selected = self.select(report, condition, &fleets)?;
        if selected.is_empty() {
            selected.extend(report.source.clone());
        }
        let named = selected.first().filter(|_| self.named.is_some());
        self.refuse_remote(report, named, condition)?;
        if let Some(named) = named {
            let instances = report.sources.iter();
            let instances =
                instances.filter(|it| it.instance.iter().any(|it| it.fleet == named.name));
            let names = BTreeSet::from_iter(instances.chain([named]).map(|it| &it.name));
            let is_own = |source: &String| names.contains(source);
            (report.objects).retain(|it| it.source.as_ref().is_some_and(is_own));
        }
        // A broken preview must not fail a wait for the tracked branch.
        let has_previews = named.is_some() || condition.namespace.is_some();
        if condition.target.is_none() && named.is_none_or(|it| it.instance.is_none()) {
            let ignored = fleets.ignored(report, condition, has_previews);
            (report.objects).retain(|it| it.source.as_ref().is_none_or(|it| !ignored.contains(it)));
            if condition.what != Wanted::Gone {
                Fleets::remove_suspended(report);
            }
        }
        let stop = fleets.stop_reason(named.map(|it| it.name.as_str()), report, condition);
        // The source that declares a fleet would stay pending while an instance has failed.
        selected.sort_by_cached_key(|it| {
            let unapplied = (it.is_fleet && condition.target.is_none())
                .then(|| fleets.unapplied(&it.name, report, condition, has_previews));
            matches!(unapplied.flatten(), None | Some(Verdict::Pending(_)))
        });
        let awaited = BTreeSet::from_iter(selected.iter().map(|it| it.name.clone()));
        let mut verdict = Verdict::Pending("no source has been read yet".to_owned());
        for source in selected {
            // The local head is irrelevant to another repository or a pinned source.
            let is_chosen = pinned_revision(&source).is_some();
            let is_foreign = self.is_implied && (is_chosen || !self.is_local(&source))
                || is_chosen && condition.revision.is_none();
            if let Some(delay) = fleets.delay(&source, condition).filter(|_| !is_chosen) {
                report.source = Some(source);
                return Ok(delay);
            }
            let assigned = self
                .assigned_revision(&source, condition)
                .filter(|_| !is_chosen);
            let is_foreign = is_foreign || assigned.is_some();
            let revision = match is_foreign {
                true => assigned.or_else(|| pinned_revision(&source).or(source.observed.clone())),
                false => condition.revision.map(str::to_owned),
            };
            let unapplied = (source.is_fleet && condition.target.is_none())
                .then(|| fleets.unapplied(&source.name, report, condition, has_previews))
                .flatten();
            let is_that = |other: &str| Some(other) == revision.as_deref();
            let condition = WaitCondition {
                revision: revision.as_deref(),
                namespace: condition.namespace.clone(),
                includes_revision: if is_foreign {
                    &is_that
                } else {
                    condition.includes_revision
                },
                ..*condition
            };
            let why = source.held.as_ref().map(|it| it.message.clone());
            let cluster = source.cluster.as_ref().map(|it| it.message.clone());
            let why = why.or(cluster.filter(|it| !it.is_empty()));
            let why = why.or_else(|| source.overrides.last().map(ToString::to_string));
            // Later steps, such as a promotion, depend on the source health that the kernel has
            // recorded.
            let limit = condition.namespace.as_ref();
            let is_whole = self.named.is_some()
                && condition.target.is_none()
                && limit.is_none_or(|it| is_declared_in(&source.name, it));
            let is_unconfirmed =
                is_whole && condition.what == Wanted::Healthy && source.health != Health::Healthy;
            let suspended = suspended(&source, &condition).filter(|_| is_whole);
            report.source = Some(source);
            verdict = match evaluate(report, &condition)? {
                Verdict::Satisfied if is_unconfirmed => {
                    let source = report.source.as_ref();
                    let why = source.and_then(|it| Fleets::unhealthy_instance(&it.name, report));
                    Verdict::Pending(
                        why.unwrap_or_else(|| "the source is not healthy yet".to_owned()),
                    )
                }
                verdict => verdict,
            };
            if let Some(unapplied) = unapplied
                && matches!(verdict, Verdict::Satisfied | Verdict::Pending(_))
            {
                verdict = unapplied;
            }
            if let (Verdict::Pending(_), Some(why)) = (&verdict, suspended) {
                verdict = Verdict::Failed(why);
            }
            if let (Verdict::Pending(message), Some(why), Some(_)) = (&mut verdict, why, self.named)
            {
                message.push_str(&format!(" ({why})"));
            }
            if verdict != Verdict::Satisfied {
                break;
            }
        }
        if let (Verdict::Pending(_), Some(why)) = (&verdict, stop) {
            verdict = Verdict::Failed(why);
        }
        match report.source {
            Some(_) => Ok(fleets.postpone(verdict, &awaited, report, condition)),
            None => evaluate(report, condition),
        }
    }

    /// Fails if the wait names an Environment that another cluster deploys, unless it may be about
    /// to move here.
    fn refuse_remote(
        &self,
        report: &StatusReport,
        named: Option<&SourceStatus>,
        condition: &WaitCondition<'_>,
    ) -> Result<()> {
        let is_awaited = |source: &&SourceStatus| match named {
            Some(named) => named.name == source.name && condition.what != Wanted::Gone,
            None => {
                condition.target.is_some()
                    && condition.what == Wanted::Healthy
                    && declared::source_key(&source.name).is_some_and(|it| condition.covers(&it))
            }
        };
        for source in report.sources.iter().filter(is_awaited) {
            let cluster = source.cluster.as_ref();
            if cluster.is_some_and(|it| it.deployed_by == it.name)
                && !self.may_be_redeclared(source, report, condition)
            {
                check_local(source)?;
            }
        }
        Ok(())
    }

    /// Whether the source that declares an Environment has yet to apply the wanted revision.
    fn may_be_redeclared(
        &self,
        source: &SourceStatus,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
    ) -> bool {
        let declarer = declared::source_key(&source.name).and_then(|key| {
            let object = report.objects.iter().find(|it| {
                it.kind == key.kind && it.name == key.name && it.namespace == key.namespace.as_str()
            })?;
            let name = object.source.as_ref()?;
            report.sources.iter().find(|it| it.name == *name)
        });
        declarer.is_some_and(|it| {
            let has_revision = it
                .applied
                .as_deref()
                .is_some_and(condition.includes_revision);
            !has_revision && (!self.is_implied || self.is_local(it))
        })
    }

    /// The revision that an instance is expected to have: the one from its fleet or, for a branch,
    /// the local tip. `None` for other sources, and for a branch if a revision is given.
    fn assigned_revision(
        &self,
        source: &SourceStatus,
        condition: &WaitCondition<'_>,
    ) -> Option<String> {
        let instance = source.instance.as_ref()?;
        let local = match &instance.branch {
            Some(_) if condition.revision.is_some() && !self.is_implied => return None,
            Some(branch) => {
                (self.repository).and_then(|it| it.resolve(&format!("refs/heads/{branch}")).ok())
            }
            None => None,
        };
        local
            .map(|it| it.to_string())
            .or_else(|| instance.revision.clone())
    }

    /// The named source, or the object's; otherwise those that track the local repository.
    fn select(
        &self,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
        fleets: &Fleets,
    ) -> Result<Vec<SourceStatus>> {
        let all = report.sources.iter();
        let is_target = |kind: &str, namespace: &str, name: &str| {
            condition
                .namespace
                .as_ref()
                .is_none_or(|limit| limit.as_str() == namespace)
                && condition
                    .target
                    .is_some_and(|target| target.matches(kind, name))
        };
        let object = report
            .objects
            .iter()
            .find(|it| is_target(&it.kind, &it.namespace, &it.name));
        let name = match self.named {
            Some(input) => {
                let names = source_names(report)?;
                // The first revision of the cluster may be about to declare it.
                let is_early = report
                    .source
                    .as_ref()
                    .is_some_and(|it| it.applied.is_none() && it.held.is_none())
                    || names.is_empty();
                let (names, waited) = (names.iter().map(String::as_str), self.started.elapsed());
                let name =
                    match resolve_deploying(Some(input), names, &report.objects, &self.namespace) {
                        Err(_) if is_early => input.to_owned(),
                        Err(it)
                            if it.exit == Exit::Refused
                                && fleets.may_create(input, condition, waited) =>
                        {
                            input.to_owned()
                        }
                        name => name?.to_owned(),
                    };
                let known = all.clone().find(|it| it.name == name).cloned();
                return Ok(vec![known.unwrap_or(SourceStatus {
                    name,
                    ..SourceStatus::default()
                })]);
            }
            None => object.and_then(|object| object.source.as_ref()),
        };
        let branch = all
            .clone()
            .find(|it| self.is_local(it))
            .map(|it| &it.branch);
        let tracks_branch = |source: &&SourceStatus| {
            let is_promoted = source
                .overrides
                .iter()
                .any(|it| matches!(it.order, Order::Promote(_)));
            // Its fleet stands for an instance.
            let is_own = source.instance.is_none() && Some(&source.branch) == branch;
            is_own && self.is_local(source) && !is_promoted && !source.is_remote()
        };
        let is_chosen =
            |it: &&SourceStatus| name.map_or_else(|| tracks_branch(it), |name| it.name == *name);
        Ok(all.filter(is_chosen).cloned().collect())
    }

    /// Whether a source appears to read the local repository.
    pub(super) fn is_local(&self, source: &SourceStatus) -> bool {
        let observed = source
            .observed
            .as_ref()
            .and_then(|it| it.parse::<Revision>().ok());
        let is_known = self
            .repository
            .zip(observed)
            .is_some_and(|(git, it)| git.commit(&it).is_ok());
        is_known || self.is_implied && declared::source_key(&source.name).is_none()
    }
}

/// Explains that a suspended object blocks the full release of the wanted revision, if so.
fn suspended(source: &SourceStatus, condition: &WaitCondition<'_>) -> Option<String> {
    let applied = source.applied.as_deref()?;
    let is_applied = condition.revision.is_none() || (condition.includes_revision)(applied);
    // The deferred changes belong to the last observed revision.
    if condition.what == Wanted::Gone || !is_applied || source.observed != source.applied {
        return None;
    }
    let kept = source.kept.iter();
    let mut kept = kept.filter(|it| it.reason == KeptReason::Suspended);
    // An entry briefly outlasts its suspension, and that of a rename has the old name only in its
    // message.
    let by = kept.find_map(|kept| {
        source.overrides.iter().find(|it| {
            matches!(it.order, Order::Suspend(Some(_)))
                && kept.message.starts_with(&format!("{} ", it.order))
        })
    })?;
    Some(format!("a change waits for `kelson resume`: {by}"))
}

/// The revision that a source is pinned or promoted to.
pub(super) fn pinned_revision(source: &SourceStatus) -> Option<String> {
    let record = SourceRecord {
        overrides: source.overrides.clone(),
        ..SourceRecord::default()
    };
    // All reported overrides are active.
    record
        .pin(WallTime(0))
        .map(|(revision, _)| revision.to_string())
}
