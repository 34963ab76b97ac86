//! Evaluates a wait for fleets and their instances.
//!
//! A fleet assigns a commit only to the instances that it changes. An instance therefore has the
//! wanted revision once its fleet has, nothing is left to assign to it, and it has applied its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_model::declared::source_key;
use kelson_model::object::Health;
use kelson_model::overrides::Order;
use kelson_model::ownership::ClusterRole;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::report::{InstanceStatus, SourceStatus, StatusReport};
use kelson_model::source::{Fault, Kept};

use super::STATUS_LAG;
use super::sources::{SourceSelector, pinned_revision};
use super::verdict::{Verdict, WaitCondition, Wanted};
use crate::commands::inspect::status::short_revision;

/// The fleets of a report, by name.
pub(super) struct Fleets(BTreeMap<String, Fleet>);

struct Fleet {
    status: SourceStatus,
    /// Whether the wanted revision is the fleet's own choice, and not the local one.
    is_foreign: bool,
    /// Whether it has an instance of a file.
    has_files: bool,
    /// Whether its status reflects the commands from before the wait, such as a suspension.
    is_current: bool,
}

impl Fleet {
    fn has_wanted(&self, revision: Option<&str>, condition: &WaitCondition<'_>) -> bool {
        if condition.revision.is_some() && !self.is_foreign {
            return revision.is_some_and(condition.includes_revision);
        }
        let chosen = pinned_revision(&self.status).or_else(|| self.status.observed.clone());
        revision.is_some() && revision == chosen.as_deref()
    }

    /// Whether it may still get an instance for what was pushed before the wait began.
    fn may_grow(&self, condition: &WaitCondition<'_>, waited: Duration) -> bool {
        let status = &self.status;
        let is_stopped = status.held.is_some() || status.errors.iter().any(Fault::is_blocking);
        let read = if is_stopped {
            &status.observed
        } else {
            &status.applied
        };
        let is_behind = match self.has_files {
            true => !self.has_wanted(read.as_deref(), condition),
            // The wanted revision may be that of a branch.
            false => read.is_none(),
        };
        let fetch = Duration::from_secs(status.fetch_seconds.unwrap_or(0));
        is_behind || waited < fetch.saturating_add(STATUS_LAG)
    }

    /// An instance that the wanted revision does not reach, because its release has stopped.
    fn stopped(&self, condition: &WaitCondition<'_>) -> Option<&Kept> {
        let counts = self.is_current
            && condition.what != Wanted::Gone
            && self.has_wanted(self.status.observed.as_deref(), condition);
        let mut kept = self.status.kept.iter();
        kept.find(|it| counts && it.reason == KeptReason::StepStopped)
    }

    /// Why an instance has not been assigned the wanted revision's content yet, if so.
    fn delay(
        &self,
        (name, instance): (&str, &InstanceStatus),
        condition: &WaitCondition<'_>,
    ) -> Option<Verdict> {
        let fleet = &self.status;
        if self.has_wanted(instance.revision.as_deref(), condition) {
            return None;
        }
        let is_seen = self.has_wanted(fleet.observed.as_deref(), condition);
        let is_applied = self.has_wanted(fleet.applied.as_deref(), condition);
        if let Some(held) = fleet.held.as_ref().filter(|_| is_seen && !is_applied) {
            let why = format!("{} is held: {}", fleet.name, held.message);
            return Some(Verdict::Held(why, held.confirm.clone()));
        }
        // A revision with errors is not applied if its valid files change nothing.
        let is_read = is_applied || is_seen && fleet.errors.iter().any(Fault::is_blocking);
        let key = source_key(name)?;
        let kept = fleet.kept.iter().find(|it| it.object == key);
        // The list may be truncated.
        let is_affected = kept.map_or(fleet.waiting_more > 0, |it| {
            matches!(
                it.reason,
                KeptReason::StepStopped | KeptReason::WaitsWithOthers
            )
        });
        if let Some(stopped) = self.stopped(condition).filter(|_| is_affected) {
            return Some(Verdict::Failed(format!("{name} {}", stopped.message)));
        }
        match kept {
            Some(kept) if is_read && kept.reason == KeptReason::BadFile => {
                Some(Verdict::Failed(kept.message.clone()))
            }
            Some(kept) if is_read => Some(Verdict::Pending(format!("{name} {}", kept.message))),
            None if is_read && fleet.waiting_more == 0 => None,
            Some(_) | None => Some(Verdict::Pending(format!(
                "{} has not released the revision to {name}",
                fleet.name
            ))),
        }
    }
}

impl Fleets {
    pub(super) fn of(report: &StatusReport, selector: &SourceSelector<'_>) -> Self {
        let fleets = report
            .sources
            .iter()
            .filter(|it| it.is_fleet)
            .map(|status| {
                let is_chosen = pinned_revision(status).is_some();
                let fleet = Fleet {
                    is_foreign: selector.is_implied && (is_chosen || !selector.is_local(status)),
                    has_files: (report.sources.iter().filter_map(|it| it.instance.as_ref()))
                        .any(|it| it.fleet == status.name && it.branch.is_none()),
                    is_current: selector.started.elapsed() >= STATUS_LAG,
                    status: status.clone(),
                };
                (status.name.clone(), fleet)
            });
        Self(fleets.collect())
    }

    /// Whether a name can be that of an instance which a fleet is about to create.
    pub(super) fn may_create(
        &self,
        input: &str,
        condition: &WaitCondition<'_>,
        waited: Duration,
    ) -> bool {
        let name = input.rsplit('/').next().unwrap_or(input);
        let growing = self.0.iter().filter(|it| it.1.may_grow(condition, waited));
        let mut keys = growing.filter_map(|it| source_key(it.0));
        keys.any(|it| name.starts_with(&format!("{}-", it.name)))
    }

    /// Why the release of an awaited fleet has stopped, if so. `named` is the selected source.
    pub(super) fn stop_reason(
        &self,
        named: Option<&str>,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
    ) -> Option<String> {
        self.0.iter().find_map(|(name, fleet)| {
            let is_awaited = match named {
                Some(named) => named == name.as_str() && condition.target.is_none(),
                None => source_key(name).is_some_and(|it| condition.covers(&it)),
            };
            let stopped = fleet.stopped(condition).filter(|_| is_awaited)?;
            let instances = report.sources.iter();
            let instances = instances.filter(|it| it.instance.iter().any(|it| it.fleet == *name));
            let instances = BTreeSet::from_iter(instances.map(|it| it.name.as_str()));
            let failed = report.objects.iter().find(|it| {
                let source = it.source.as_deref();
                it.health == Health::Degraded && source.is_some_and(|it| instances.contains(it))
            });
            let cause = failed.map(|it| {
                let why = it.message.as_deref().unwrap_or("it is Degraded");
                format!("; {} {}/{}: {why}", it.kind, it.namespace, it.name)
            });
            let (instance, cause) = (&stopped.object.name, cause.unwrap_or_default());
            Some(format!("{instance} {}{cause}", stopped.message))
        })
    }

    /// Postpones a final verdict while an awaited instance is held or has failed at a revision
    /// before the wanted one. `awaited` has the names of the selected sources.
    ///
    /// A fleet can apply a commit before its own declaration from that commit arrives, and no
    /// status tells which declaration it has used. The instance may then still get the commit, or
    /// keep its failure because the commit does not change it.
    pub(super) fn postpone(
        &self,
        verdict: Verdict,
        awaited: &BTreeSet<String>,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
    ) -> Verdict {
        let has_errors = |it: &SourceStatus| it.errors.iter().any(Fault::is_blocking);
        let is_revision_blocked = report.source.as_ref().is_some_and(|it| {
            let is_held = it
                .held
                .iter()
                .any(|it| it.reason != HoldReason::PruneConfirm);
            let is_seen = it
                .observed
                .as_deref()
                .is_some_and(condition.includes_revision);
            it.instance.is_none() && is_seen && (is_held || has_errors(it))
        });
        if is_revision_blocked || !matches!(verdict, Verdict::Held(..) | Verdict::Failed(_)) {
            return verdict;
        }
        let degraded = report
            .objects
            .iter()
            .filter(|it| it.health == Health::Degraded);
        let degraded = BTreeSet::from_iter(degraded.filter_map(|it| it.source.as_ref()));
        let mut superseded = None;
        for source in report.sources.iter().filter(|it| it.overrides.is_empty()) {
            let instance = source.instance.as_ref().filter(|it| it.branch.is_none());
            let fleet = instance.and_then(|it| self.0.get(&it.fleet));
            let Some((instance, fleet)) = instance.zip(fleet) else {
                continue;
            };
            let name = &source.name;
            let is_awaited = awaited.contains(name) || awaited.contains(&instance.fleet);
            let has_failed = source.held.is_some() || has_errors(source) || degraded.contains(name);
            let has_wanted = fleet.has_wanted(instance.revision.as_deref(), condition);
            if !is_awaited || !has_failed || has_wanted {
                continue;
            }
            if !fleet.has_wanted(fleet.status.observed.as_deref(), condition) {
                let why = format!("{} has not processed the revision", instance.fleet);
                return Verdict::Pending(why);
            }
            if self.delay(source, condition).is_none() {
                superseded = superseded.or(Some(name));
            }
        }
        match superseded {
            Some(name) => Verdict::Provisional(
                format!("{name} is held or has failed at an earlier revision"),
                Box::new(verdict),
            ),
            None => verdict,
        }
    }

    /// Why the instance of a file cannot have the wanted revision yet, if so.
    pub(super) fn delay(
        &self,
        source: &SourceStatus,
        condition: &WaitCondition<'_>,
    ) -> Option<Verdict> {
        let instance = source.instance.as_ref().filter(|it| it.branch.is_none())?;
        let fleet = self.0.get(&instance.fleet)?;
        fleet.delay((&source.name, instance), condition)
    }

    /// The sources whose objects do not count in a wait for everything: instances that have yet to
    /// get the revision, and previews unless they are asked for.
    pub(super) fn ignored(
        &self,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
        has_previews: bool,
    ) -> BTreeSet<String> {
        let mut ignored = BTreeSet::new();
        for source in &report.sources {
            let Some(instance) = &source.instance else {
                continue;
            };
            let is_behind = source.applied != instance.revision && source.overrides.is_empty();
            if instance.branch.is_some() && !has_previews {
                ignored.extend([source.name.clone(), instance.fleet.clone()]);
            } else if is_behind || self.delay(source, condition).is_some() {
                ignored.insert(source.name.clone());
            }
        }
        ignored
    }

    /// Describes the instance that keeps a fleet from being healthy, if the report shows one.
    pub(super) fn unhealthy_instance(fleet: &str, report: &StatusReport) -> Option<String> {
        let mut instances = report.sources.iter().filter(|source| {
            (source.instance.iter()).any(|it| it.fleet == fleet && it.branch.is_none())
        });
        let rolled_back = instances.clone().find_map(|source| {
            (source.waiting.as_ref()).filter(|it| !it.restores.is_empty())?;
            let mut overrides = source.overrides.iter();
            let pin = overrides.find(|it| matches!(it.order, Order::Pin(_)))?;
            Some(format!("{} is rolled back: {pin}", source.name))
        });
        rolled_back.or_else(|| {
            let source =
                instances.find(|it| it.overrides.is_empty() && it.health != Health::Healthy)?;
            Some(format!("{} is {}", source.name, source.health))
        })
    }

    /// Removes the suspended instances and their objects, since a release continues without them.
    pub(super) fn remove_suspended(report: &mut StatusReport) {
        let suspended = report.sources.iter().filter(|source| {
            let mut orders = source.overrides.iter().map(|it| &it.order);
            source.instance.is_some() && orders.any(|it| *it == Order::Suspend(None))
        });
        let names = BTreeSet::from_iter(suspended.map(|it| it.name.as_str()));
        let keys = Vec::from_iter(names.iter().copied().filter_map(source_key));
        report.objects.retain(|it| {
            let is_instance = keys.iter().any(|key| {
                it.name == key.name && it.kind == key.kind && it.namespace == key.namespace.as_str()
            });
            !is_instance && it.source.as_deref().is_none_or(|it| !names.contains(it))
        });
    }

    /// The verdict if an instance of a fleet has not applied what the fleet has assigned. A final
    /// one takes precedence.
    pub(super) fn unapplied(
        &self,
        fleet: &str,
        report: &StatusReport,
        condition: &WaitCondition<'_>,
        has_previews: bool,
    ) -> Option<Verdict> {
        let verdicts = report.sources.iter().filter_map(|source| {
            let instance = source.instance.as_ref().filter(|it| it.fleet == fleet)?;
            let counts = (has_previews || instance.branch.is_none())
                && source.overrides.is_empty()
                && source
                    .cluster
                    .as_ref()
                    .is_none_or(|it| it.role != ClusterRole::Elsewhere)
                && self.delay(source, condition).is_none();
            let revision = instance.revision.as_deref().filter(|_| counts)?;
            let (name, short) = (&source.name, short_revision(revision));
            let is_seen = source.observed.as_deref() == Some(revision);
            if let Some(error) = source.errors.iter().find(|it| is_seen && it.is_blocking()) {
                let why = format!("{name} has errors: {} {}", error.file, error.message);
                return Some(Verdict::Failed(why));
            }
            if source.applied.as_deref() == Some(revision) {
                let waiting = source.kept.iter().find(|it| it.reason.is_waiting())?;
                return Some(Verdict::Pending(format!(
                    "{}: {}",
                    waiting.object, waiting.message
                )));
            }
            Some(match source.held.as_ref().filter(|_| is_seen) {
                Some(held) => Verdict::Held(
                    format!("{name} is held: {}", held.message),
                    held.confirm.clone(),
                ),
                None => Verdict::Pending(format!("{name} has not applied {short}")),
            })
        });
        verdicts.min_by_key(|it| matches!(it, Verdict::Pending(_)))
    }
}
