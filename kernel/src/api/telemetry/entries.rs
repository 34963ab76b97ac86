//! Selects the entries of a timeline from the sync history, the workloads' failures and the events.
//!
//! *Guarantees*: a caller without access to the whole cluster sees no message about a node or a
//! shared source, because those can name other namespaces' objects.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::source_key;
use kelson_model::event::Event;
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::{AgentId, Index};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::route::ROUTE;
use kelson_state::object::Object;
use kelson_telemetry::Scope;
use kelson_telemetry::timeline::{Category, Commit, Entry};

use super::nodes::Figures;
use super::selection::Selection;

const MAX_CHANGES: usize = 20;
/// The changes that a message names.
const MAX_NAMED: usize = 3;

/// The prefixes of the reasons of events about nodes and members.
const NODE_REASONS: [&str; 9] = [
    "Agent",
    "Node",
    "Member",
    "Losses",
    "Network",
    "Firewall",
    "Upgrade",
    "Clock",
    "ClusterVersion",
];
/// The reasons that mean trouble, besides those that end in `Failed`.
const PROBLEMS: [&str; 17] = [
    "AddressConflict",
    "AgentGone",
    "AgentLost",
    "AgentUnreachable",
    "AlertFiring",
    "BackupLate",
    "BackupTestLate",
    "GivesWay",
    "LogSinkFailing",
    "LossesHeld",
    "NetworkProblem",
    "NodeConditionRaised",
    "Quarantined",
    "RolledBack",
    "ScalingHeld",
    "UpgradeHalted",
    "VolumeMissing",
];

struct Collector<'a> {
    selection: &'a Selection,
    /// For a Route, the workloads behind it, whose releases explain its errors.
    backends: BTreeSet<&'a ObjectKey>,
    agents: BTreeSet<AgentId>,
    /// The log entries that are already shown, and for which object.
    shown: BTreeSet<(Index, Option<&'a ObjectKey>)>,
    /// The log entries whose event reports an override of a selected object.
    object_overrides: BTreeSet<Index>,
    entries: Vec<Entry>,
}

/// Returns the entries, oldest first.
pub(super) fn collect(selection: &Selection, figures: &Figures) -> Vec<Entry> {
    let state = &selection.state;
    let mut collector = Collector {
        selection,
        backends: match &selection.scope {
            Scope::Object(key) if key.kind == ROUTE => figures
                .merged
                .workloads()
                .filter(|it| it.namespace == key.namespace)
                .collect(),
            _ => BTreeSet::new(),
        },
        agents: figures.involved.clone(),
        shown: BTreeSet::new(),
        object_overrides: BTreeSet::new(),
        entries: Vec::new(),
    };
    let objects: Vec<&Object> = state
        .objects
        .values()
        .map(AsRef::as_ref)
        .filter(|it| collector.contains(&it.key))
        .collect();
    let sources = BTreeSet::from_iter(objects.iter().filter_map(|it| it.source.as_deref()));
    let events = state.retained_events(|it| selection.covers(it.at));
    collector.object_overrides = events
        .iter()
        .filter(|it| matches!(it.reason.as_str(), "Overridden" | "OverrideLifted"))
        .filter(|it| {
            it.object
                .as_ref()
                .is_some_and(|key| collector.contains(key))
        })
        .map(|it| it.index)
        .collect();
    for row in &state.history {
        if selection.covers(row.at) && selection.agent.is_none() {
            collector.add_row(row, sources.contains(row.source.as_str()));
        }
    }
    objects.iter().for_each(|it| collector.add_failures(it));
    for event in events {
        collector.add_event(event);
    }
    let mut entries = collector.entries;
    entries.extend(figures.merged.bursts());
    link_commits(selection, &mut entries);
    entries.sort_by_key(|it| it.at);
    drop_restart_rollouts(&mut entries);
    entries
}

/// A scheduler reports the restart of a workload's only task as a rollout, which reads like a
/// release.
fn drop_restart_rollouts(entries: &mut Vec<Entry>) {
    let mut crashed = BTreeSet::new();
    entries.retain(|entry| {
        for change in &entry.changes {
            crashed.remove(&change.object);
        }
        let Some(object) = &entry.object else {
            return true;
        };
        if entry.category == Category::Failure {
            crashed.insert(object.clone());
        } else if entry.category == Category::Manual {
            crashed.remove(object);
        }
        let is_progress = matches!(&*entry.reason, "RolloutProgressing" | "RolloutComplete");
        !(is_progress && crashed.contains(object)) || entry.message.contains(" is Healthy")
    });
}

impl<'a> Collector<'a> {
    fn contains(&self, object: &ObjectKey) -> bool {
        self.selection.scope.contains(object) || self.backends.contains(object)
    }

    fn add_row(&mut self, row: &'a Happening, manages_scope: bool) {
        let is_own = self.selection.scope == Scope::Cluster
            || source_key(&row.source).is_some_and(|it| self.contains(&it));
        let changes = Vec::from_iter(row.changes.iter().filter(|it| self.contains(&it.object)));
        // A rejected revision or a pin changes nothing, and explains why a fix has not arrived.
        let (category, reason, concerns_source) = match row.outcome {
            Outcome::Applied => (Category::Commit, "RevisionAccepted", false),
            Outcome::Refused => (Category::Commit, "RevisionRefused", true),
            Outcome::Held => (Category::Commit, "RevisionHeld", true),
            Outcome::Restored => (Category::Rollout, "DriftHealed", false),
            Outcome::Healthy => (Category::Rollout, "SourceHealthy", false),
            Outcome::Degraded => (Category::Rollout, "SourceDegraded", false),
            Outcome::Edited => (Category::Manual, "Edited", false),
            Outcome::Confirmed => (Category::Manual, "RevisionConfirmed", true),
            Outcome::Overridden => (Category::Manual, "OverrideSet", true),
            Outcome::Lifted => (Category::Manual, "OverrideLifted", true),
            Outcome::Removed => (Category::Manual, "SourceRemoved", true),
            Outcome::Firing => return self.add_alert(row, "AlertFiring"),
            Outcome::Resolved => return self.add_alert(row, "AlertResolved"),
        };
        if changes.is_empty() && !is_own && !(concerns_source && manages_scope) {
            return;
        }
        let only = changes.first().filter(|_| changes.len() == 1);
        let is_readable = self.selection.reads_cluster;
        let message = match row.outcome {
            Outcome::Applied if !changes.is_empty() => describe_changes(&changes),
            Outcome::Restored if !changes.is_empty() => {
                format!("reverted to git: {}", describe_changes(&changes))
            }
            // The object's own event has the details.
            Outcome::Edited if only.is_some_and(|it| self.has_event(&it.object, row.index)) => {
                return;
            }
            Outcome::Overridden | Outcome::Lifted
                if row.revision.is_none() && self.object_overrides.contains(&row.index) =>
            {
                return;
            }
            _ if is_readable => format!("source {}: {}", row.source, row.message),
            _ if !changes.is_empty() => describe_changes(&changes),
            outcome => format!("source {}: {}", row.source, outcome.as_str()),
        };
        self.shown.insert((row.index, None));
        self.entries.push(Entry {
            is_problem: matches!(row.outcome, Outcome::Refused | Outcome::Degraded),
            object: only.map(|it| it.object.clone()),
            generation: only.map(|it| it.generation),
            by: user(&row.by),
            commit: commit_of(row, &changes).filter(|_| {
                category == Category::Commit && (is_readable || is_own || !changes.is_empty())
            }),
            changes: changes.into_iter().take(MAX_CHANGES).cloned().collect(),
            ..Entry::new(row.at, category, reason, message)
        });
    }

    /// An alert's row outlasts its event, which a crash loop evicts.
    fn add_alert(&mut self, row: &'a Happening, reason: &str) {
        if let Some(alert) = row.alert.as_ref().filter(|it| self.contains(&it.object)) {
            self.shown.insert((row.index, Some(&alert.object)));
            self.entries.push(Entry {
                is_problem: row.outcome == Outcome::Firing,
                object: Some(alert.object.clone()),
                ..Entry::new(row.at, Category::Alert, reason, row.message.clone())
            });
        }
    }

    fn has_event(&self, key: &ObjectKey, index: Index) -> bool {
        let state = &self.selection.state;
        state
            .objects
            .get(key)
            .is_some_and(|it| state.events_of(it).iter().any(|it| it.index == index))
    }

    fn add_failures(&mut self, object: &'a Object) {
        let (selection, state) = (self.selection, &self.selection.state);
        if let Some(workload) = object
            .workload
            .filter(|_| selection.scope != Scope::Cluster)
        {
            self.agents
                .extend(state.live_tasks_of(workload).map(|it| it.agent()));
        }
        for failure in state.failures_of(object) {
            if !selection.covers(failure.at)
                || selection.agent.is_some_and(|it| it != failure.agent)
            {
                continue;
            }
            self.agents.insert(failure.agent);
            self.shown.insert((failure.index, Some(&object.key)));
            let message = format!(
                "{}.{} ({}, generation {}) on {}: {}",
                object.key.name,
                failure.slot,
                failure.task,
                failure.generation,
                failure.agent_name,
                failure.message
            );
            self.entries.push(Entry {
                is_problem: true,
                object: Some(object.key.clone()),
                generation: Some(failure.generation),
                ..Entry::new(
                    failure.at,
                    Category::Failure,
                    &format!("{:?}", failure.cause),
                    message,
                )
            });
        }
    }

    fn add_event(&mut self, event: &'a Event) {
        let Some(category) = category_of(event) else {
            return;
        };
        let (selection, reason) = (self.selection, event.reason.as_str());
        let is_duplicate = match &event.object {
            Some(object) if matches!(category, Category::Failure | Category::Alert) => {
                self.shown.contains(&(event.index, Some(object)))
            }
            Some(_) if !reason.starts_with("Object") => false,
            _ => self.shown.contains(&(event.index, None)),
        };
        let agent = agent_in(&event.message);
        if is_duplicate || selection.agent.is_some_and(|it| Some(it) != agent) {
            return;
        }
        let is_relevant_node = NODE_REASONS.iter().any(|it| reason.starts_with(it))
            && agent.is_none_or(|it| self.agents.contains(&it));
        let (message, by) = match (&event.object, agent) {
            (Some(object), _) if self.contains(object) => (event.message.clone(), user(&event.by)),
            (None, _)
                if selection.scope == Scope::Cluster
                    || is_relevant_node && selection.reads_cluster =>
            {
                (self.with_name(&event.message, agent), user(&event.by))
            }
            (None, Some(agent)) if is_relevant_node => (format!("{agent}: {reason}"), None),
            _ => return,
        };
        self.entries.push(Entry {
            is_problem: category == Category::Failure
                || PROBLEMS.contains(&reason)
                || reason.ends_with("Failed"),
            object: event.object.clone(),
            by,
            ..Entry::new(event.at, category, reason, message)
        });
    }

    /// Adds a node's name after its ID.
    fn with_name(&self, message: &str, agent: Option<AgentId>) -> String {
        match agent.and_then(|it| self.selection.state.agents.get(&it)) {
            Some(agent) if !message.contains(&agent.description.name) => message.replacen(
                &agent.id.to_string(),
                &format!("{} ({})", agent.id, agent.description.name),
                1,
            ),
            _ => message.to_owned(),
        }
    }
}

/// `None` for the routine starts and stops of tasks.
fn category_of(event: &Event) -> Option<Category> {
    let (reason, is_manual) = (event.reason.as_str(), user(&event.by).is_some());
    let state = event.message.split(':').next().unwrap_or_default();
    Some(match reason {
        "TaskRestarted" | "GivesWay" | "SchedulerFailed" | "FrameworkFailed" => Category::Failure,
        "TaskEnded" if state.ends_with(" failed") || state.ends_with(" lost") => Category::Failure,
        "TaskStopping" if is_manual => Category::Manual,
        "TaskLaunched" | "TaskRunning" | "TaskStopping" | "TaskEnded" => return None,
        // These repeat a failure or a manual stop.
        "DriftSeen" | "DriftHealed" if event.message.contains(": /tasks/") => return None,
        _ if is_manual => Category::Manual,
        _ if reason.starts_with("Alert") => Category::Alert,
        _ if NODE_REASONS.iter().any(|it| reason.starts_with(it)) => Category::Node,
        "Note" | "Quarantined" | "ScaledUp" | "ScaledDown" | "AutoscaleRemoved" => {
            Category::Rollout
        }
        _ if reason.starts_with("Object") || reason.starts_with("Roll") => Category::Rollout,
        _ => Category::Other,
    })
}

/// The actor, unless it is a part of the cluster or a commit's author.
fn user(by: &Principal) -> Option<String> {
    (!["kernel", "git", "agent", "token"].contains(&by.via.as_str())).then(|| by.actor.clone())
}

/// Events have no field for a node, but name it by its ID.
fn agent_in(message: &str) -> Option<AgentId> {
    let words = message.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words
        .filter(|it| it.starts_with("agt_"))
        .find_map(|it| it.parse().ok())
}

/// The commit behind these changes of a row, preferring a release; otherwise the row's revision.
fn commit_of(row: &Happening, changes: &[&Change]) -> Option<Commit> {
    let releases = changes.iter().filter(|it| it.release == it.generation);
    let (revision, author) = match releases.chain(changes).find_map(|it| it.commit.as_ref()) {
        Some(commit) => (&commit.revision, Some(&commit.author)),
        None => {
            // The row's author made the newest commit that changed an object.
            let is_author = row.by.via == "git"
                && row.by != Principal::reconciler()
                && row.changes.iter().all(|it| it.commit.is_none());
            (row.revision.as_ref()?, is_author.then_some(&row.by.actor))
        }
    };
    Some(Commit {
        source: row.source.clone(),
        revision: revision.clone(),
        subject: None,
        author: author.cloned(),
    })
}

fn describe_changes(changes: &[&Change]) -> String {
    let describe = |change: &&Change| {
        let (object, generation) = (&change.object, change.generation);
        match change.operation {
            Operation::Created => format!("created {object}"),
            Operation::Changed if change.fields.is_empty() => format!("changed {object}"),
            Operation::Changed if change.release == generation => format!(
                "changed {object} to release {generation} ({})",
                change.fields.join(", ")
            ),
            Operation::Changed => format!(
                "changed {object} to generation {generation} ({})",
                change.fields.join(", ")
            ),
            Operation::Removed => format!("deleted {object}"),
            Operation::Transferred => format!("moved {object} between sources"),
            Operation::Renamed => format!("renamed to {object}"),
            Operation::Formerly => format!("formerly {object}"),
        }
    };
    let mut parts = Vec::from_iter(changes.iter().take(MAX_NAMED).map(describe));
    parts.extend(
        (changes.len() > MAX_NAMED).then(|| format!("and {} more", changes.len() - MAX_NAMED)),
    );
    parts.join("; ")
}

/// Gives each problem of a generation the commit that made its release, even if that is older than
/// the period.
fn link_commits(selection: &Selection, entries: &mut [Entry]) {
    let mut origins = BTreeMap::<_, Vec<(&Happening, &Change)>>::new();
    for row in &selection.state.history {
        for change in &row.changes {
            if change.operation.creates_generation() {
                let rows = origins.entry((&change.object, change.generation));
                rows.or_default().push((row, change));
            }
        }
    }
    let is_problem = |it: &&mut Entry| matches!(it.category, Category::Failure | Category::Errors);
    for entry in entries.iter_mut().filter(is_problem) {
        let Some((key, generation)) = entry.object.as_ref().zip(entry.generation) else {
            continue;
        };
        // An object that is deleted and created again repeats its generations.
        let origin = |generation: u64| {
            let rows = origins.get(&(key, generation))?;
            let before = rows.iter().rfind(|(row, _)| row.at <= entry.at);
            before.or(rows.first()).copied()
        };
        let recorded = origin(generation).map(|(_, change)| change.release);
        let retained = || {
            let object = selection.state.objects.get(key)?;
            Some(object.generation_of(generation)?.release())
        };
        let release = recorded.filter(|it| *it > 0).or_else(retained);
        let start = release.and_then(origin).or_else(|| origin(generation));
        let commit = start
            .filter(|(row, _)| row.outcome == Outcome::Applied)
            .and_then(|(row, change)| commit_of(row, &[change]));
        entry.commit = commit;
    }
}
