//! Decides which backups and which maintenance are due, and keeps their status. It does no I/O.
//!
//! *Guarantees*: a repository has one job at a time. A due backup is retried until it succeeds, and
//! missed ones collapse into one. Retention runs only after a verified backup of its series, and
//! never during a restore or its test, or on a repository that failed its scrub.

mod units;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::backup_schedule::{DEFAULT_SCHEDULE, MANUAL, Schedule};
use kelson_model::backup_status::{BackupProgress, BackupStatus, CompletedBackup};
use kelson_model::backup_test::BackupTestStatus;
use kelson_model::cluster::CLUSTER;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::object::{Health, ObjectKey};
use kelson_model::text;
use kelson_model::time::WallTime;
use kelson_restic::{Operation, Series};
use kelson_state::command::RecordBackups;
use kelson_state::record::{BackupRecord, RepositoryStatus, SeriesName};
use kelson_state::{BackupTarget, State};

use super::jobs::choose_source;
use super::repositories::{agents_for, store_key};
use super::restored::{RestoredSeries, Restores, completed_restores};
use super::test_planner::{self, Tests};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const SCRUB_INTERVAL: u64 = 24 * HOUR;
/// A backup that is requested right after a deployment is then the first, and not a duplicate.
const FIRST_BACKUP_DELAY: u64 = 15_000;
const FIRST_RETRY: Duration = Duration::from_secs(10);
const MAX_RETRY: Duration = Duration::from_secs(15 * 60);
/// A scrub reads much, and damage does not heal by itself.
const SCRUB_RETRY: Duration = Duration::from_secs(3600);
/// Concurrent backups on one agent, and concurrent jobs without a volume.
const MAX_PER_AGENT: usize = 2;
const MAX_UNPLACED: usize = 4;
/// Keeps a command within the size of a log entry.
const SERIES_PER_ENTRY: usize = 50;

/// Something to do on a repository.
#[derive(Debug, Clone)]
pub struct BackupJob {
    /// The BackupStore or Cluster that has the repository.
    pub repository: ObjectKey,
    /// What to do.
    pub work: BackupWork,
    /// The backups of the same task's other volumes, which are taken with this one.
    pub companions: Vec<BackupJob>,
    /// The store's location and the settings when it was planned.
    location: String,
    settings: Settings,
    agent: Option<AgentId>,
}

/// The kinds of jobs.
#[derive(Debug, Clone)]
pub enum BackupWork {
    /// Takes a backup.
    Backup {
        /// The series within its object.
        name: SeriesName,
        /// Its tags.
        series: Series,
        /// Its data.
        target: Box<BackupTarget>,
        /// The request that it answers, or 0.
        request: Index,
        /// The cluster's newest secret key.
        key: String,
    },
    /// Finds the last backup of a series in the store.
    LookUp(RestoredSeries),
    /// Probes, expires or scrubs.
    Maintain(Operation),
}

/// The generations of an object and of its store, and the last acceptance of each one's repository.
/// A change of any ends a backoff.
type Settings = [Option<(u64, Index)>; 2];

/// What is retried separately.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Series(SeriesName),
    LookUp(SeriesName),
    Repository,
    Scrub,
}

impl BackupJob {
    fn subject(&self) -> (ObjectKey, Subject) {
        match &self.work {
            BackupWork::Backup { name, series, .. } => {
                (series.object.clone(), Subject::Series(name.clone()))
            }
            BackupWork::LookUp(it) => (it.object.clone(), Subject::LookUp(it.name.clone())),
            BackupWork::Maintain(Operation::Scrub(_)) => (self.repository.clone(), Subject::Scrub),
            BackupWork::Maintain(_) => (self.repository.clone(), Subject::Repository),
        }
    }

    fn tenant(&self) -> Option<&str> {
        self.repository.namespace.as_str().split('/').next()
    }

    /// Two stores of a namespace can name the same repository.
    fn conflicts_with(&self, other: &Self) -> bool {
        let (one, two) = (&self.repository, &other.repository);
        let is_same_folder =
            one.kind == two.kind && (one.kind == CLUSTER || one.namespace == two.namespace);
        one == two
            || is_same_folder && self.location == other.location
            || self.subject() == other.subject()
    }
}

struct Retry {
    at: WallTime,
    settings: Settings,
    backoff: Backoff,
}

/// The leader's view of backups, which is ahead of the log until [`Self::changes`] are committed.
#[derive(Default)]
pub struct BackupPlanner {
    pub(super) records: BTreeMap<ObjectKey, BackupRecord>,
    pub(super) tests: Tests,
    pub(super) running: Vec<BackupJob>,
    retries: BTreeMap<(ObjectKey, Subject), Retry>,
    /// The settings with which each repository was last opened.
    probed: BTreeMap<ObjectKey, Settings>,
    /// The series that have had a backup since their retention ran, by repository.
    expiring: BTreeMap<ObjectKey, Vec<Series>>,
    /// The restored volumes whose last backup has been looked up.
    looked_up: BTreeSet<VolumeId>,
}

/// Jobs, each with the time that orders it.
type Queue = Vec<(WallTime, BackupJob)>;

impl BackupPlanner {
    /// Continues from the state. The jobs of the previous leader have ended with its term.
    pub fn new(state: &State) -> Self {
        let mut records: BTreeMap<_, _> = state.backups.clone().into_iter().collect();
        for record in records.values_mut() {
            let all = record.series.clone().into_iter();
            record.series = all
                .map(|(name, mut it)| {
                    (it.running, it.test.running) = (None, None);
                    (name, it)
                })
                .collect();
        }
        Self {
            records,
            ..Self::default()
        }
    }

    /// Returns the jobs to start. `key` is the cluster's newest secret key.
    pub fn plan(&mut self, state: &State, now: WallTime, key: &str) -> Vec<BackupJob> {
        let (mut queue, owners) = (Queue::new(), state.backup_owners());
        let repositories: BTreeMap<_, _> = state.backup_repositories().collect();
        self.records.retain(|it, _| owners.contains(it));
        self.retries.retain(|it, _| owners.contains(&it.0));
        self.probed.retain(|it, _| repositories.contains_key(it));
        self.expiring.retain(|it, _| repositories.contains_key(it));
        let restores = completed_restores(state);
        self.looked_up.retain(|it| restores.contains_key(it));
        for owner in owners {
            let mut record = self.records.remove(owner).unwrap_or_default();
            match repositories.get(owner) {
                Some(store) => self.plan_repository(
                    state,
                    now,
                    (owner, store),
                    &mut record.repository,
                    &mut queue,
                ),
                None => record.repository = RepositoryStatus::default(),
            }
            self.plan_series(state, now, (owner, key), &restores, &mut record, &mut queue);
            if record != BackupRecord::default() {
                self.records.insert(owner.clone(), record);
            }
        }
        let mut queue = self.put_dependencies_first(state, now, queue);
        // A dump often has the names of what other volumes hold, so it must not be newer.
        let is_dump = |job: &BackupJob| matches!(&job.work, BackupWork::Backup { target, .. } if target.spec.dump.is_some());
        queue.sort_by_key(|it| (it.0, !is_dump(&it.1)));
        queue
            .into_iter()
            .filter_map(|it| self.start(state, it.1))
            .collect()
    }

    fn plan_series(
        &self,
        state: &State,
        now: WallTime,
        (owner, key): (&ObjectKey, &str),
        restores: &Restores<'_>,
        record: &mut BackupRecord,
        queue: &mut Queue,
    ) {
        record.requested = state
            .backups
            .get(owner)
            .map(|it| it.requested)
            .unwrap_or_default();
        let known = std::mem::take(&mut record.series);
        for (name, target) in state.backup_targets(owner) {
            let mut status = refreshed(state, known.get(&name), (owner, &name), &target, now);
            test_planner::refresh(state, &mut status, (&target, restores), now);
            if target.volumes.iter().any(|it| state.is_backup_held(it)) && status.paused.is_none() {
                status.paused = Some("it is being moved or restored".to_owned());
            }
            if let Some(series) = RestoredSeries::find(restores, &status, &target)
                && !self.looked_up.contains(&series.volume)
            {
                let job = job_for(state, (owner, &status.store), BackupWork::LookUp(series));
                queue.extend((!self.is_backing_off(&job, now)).then_some((now, job)));
            } else if status.last.is_none()
                && status.paused.is_none()
                && state.has(Feature::BackupTests)
                && is_healthy(state, owner, &target)
            {
                let first = WallTime(now.0.saturating_add(FIRST_BACKUP_DELAY));
                status.due = status.due.map(|it| it.min(first));
            }
            // An older backup cannot decrypt the secrets that use a newer key.
            if owner.kind == CLUSTER && record.repository.key != key {
                status.due = status.due.map(|it| it.min(now));
            }
            let is_requested = record.requested > status.served;
            // A commit may have fixed the cause, and without a schedule nothing else would tell.
            let retry = self
                .retries
                .get(&(owner.clone(), Subject::Series(name.clone())));
            let is_amended = status.error.is_some()
                && retry.is_some_and(|it| it.settings != settings(state, owner, &status.store));
            let due = is_amended.then_some(now).or(status.due);
            // A request outlasts a move or restore.
            if target.paused.is_some() {
                status.served = status.served.max(record.requested);
            } else if let Some(since) = is_requested
                .then_some(WallTime(0))
                .or(due)
                .filter(|it| *it <= now && status.paused.is_none())
            {
                let series = Series {
                    cluster: state.cluster.clone(),
                    object: owner.clone(),
                    volume: name.0.clone(),
                    slot: name.1.unwrap_or(0),
                    role: target.spec.role.clone(),
                };
                let work = BackupWork::Backup {
                    name: name.clone(),
                    series,
                    target: Box::new(target),
                    request: record.requested,
                    key: key.to_owned(),
                };
                let job = job_for(state, (owner, &status.store), work);
                if is_requested || !self.is_backing_off(&job, now) {
                    // A series that keeps failing must not stay ahead of the others.
                    let retry = retry.filter(|_| !is_requested);
                    queue.push((retry.map_or(since, |it| it.at), job));
                }
            }
            record.series.insert(name, status);
        }
    }

    fn plan_repository(
        &mut self,
        state: &State,
        now: WallTime,
        (owner, store): (&ObjectKey, &str),
        status: &mut RepositoryStatus,
        queue: &mut Queue,
    ) {
        let Ok(spec) = state.backup_store(&owner.namespace, store) else {
            return;
        };
        let job = |operation| job_for(state, (owner, store), BackupWork::Maintain(operation));
        let probe = job(Operation::Probe);
        if status.location != probe.location {
            *status = RepositoryStatus {
                location: probe.location.clone(),
                predecessors: std::mem::take(&mut status.predecessors),
                ..RepositoryStatus::default()
            };
            self.expiring.remove(owner);
        }
        let may_delete = !spec.read_only
            && !state.is_restoring_from(&owner.namespace)
            && !self.tests.reads(owner);
        // The settings may have changed since the backup, and the current ones decide.
        let keep = |it: &Series| {
            let spec = state.backup_spec(&it.object, &it.volume);
            spec.filter(|it| it.store == store)?;
            state.backup_retention(&it.object, &it.volume)
        };
        let expiring = self.expiring.entry(owner.clone()).or_default();
        expiring.retain(|it| keep(it).is_some());
        let mut due = Queue::new();
        if let Some((series, keep)) = expiring
            .first()
            .and_then(|it| Some((it, keep(it)?)))
            .filter(|_| may_delete && status.scrub_error.is_none())
        {
            due.push((WallTime(1), job(Operation::Expire(series.clone(), keep))));
        } else if status.error.is_some() || self.probed.get(owner) != Some(&probe.settings) {
            due.push((now, probe));
        }
        let scrub = WallTime(status.scrubbed.0.saturating_add(SCRUB_INTERVAL));
        if status.is_used && may_delete && scrub <= now {
            due.push((scrub, job(Operation::Scrub(status.scrubs))));
        }
        let has_node = || owner.kind == CLUSTER || !agents_for(state, owner, None).is_empty();
        queue.extend(
            due.into_iter()
                .filter(|it| !self.is_backing_off(&it.1, now) && has_node()),
        );
    }

    fn is_backing_off(&self, job: &BackupJob, now: WallTime) -> bool {
        self.retries
            .get(&job.subject())
            .is_some_and(|it| now < it.at && it.settings == job.settings)
    }

    fn start(&mut self, state: &State, mut job: BackupJob) -> Option<BackupJob> {
        if self.running.iter().any(|it| it.conflicts_with(&job)) {
            return None;
        }
        if let BackupWork::Backup { series, target, .. } = &job.work {
            job.agent = choose_source(state, series, target).ok().map(|it| it.0);
        }
        let limit = job.agent.map_or(MAX_UNPLACED, |_| MAX_PER_AGENT);
        let peers = self
            .running
            .iter()
            .filter(|it| it.agent == job.agent && it.repository.kind != CLUSTER);
        // One tenant's hung commands must not hold up the backups of the others.
        let own = peers.clone().filter(|it| it.tenant() == job.tenant());
        if job.repository.kind != CLUSTER && (peers.count() >= limit || own.count() >= limit - 1) {
            return None;
        }
        job.companions = units::companions(state, &job);
        self.set_progress(&job, BackupProgress::default());
        self.running.push(job.clone());
        Some(job)
    }

    fn status_of(&mut self, job: &BackupJob) -> Option<&mut BackupStatus> {
        let (object, name, store) = match &job.work {
            BackupWork::Backup {
                name,
                series,
                target,
                ..
            } => (&series.object, name, &target.spec.store),
            BackupWork::LookUp(it) => (&it.object, &it.name, &job.repository.name),
            BackupWork::Maintain(_) => return None,
        };
        self.records
            .get_mut(object)?
            .series
            .get_mut(name)
            .filter(|it| it.store == *store)
    }

    /// Notes how far a backup is. Returns `false` if its series was removed or its store changed.
    pub fn set_progress(&mut self, job: &BackupJob, progress: BackupProgress) -> bool {
        !matches!(job.work, BackupWork::Backup { .. })
            || self
                .status_of(job)
                .map(|it| it.running = Some(progress))
                .is_some()
    }

    /// Takes the result of a job.
    pub fn finish(
        &mut self,
        job: &BackupJob,
        result: Result<Option<CompletedBackup>, String>,
        now: WallTime,
    ) {
        self.running.retain(|it| it.repository != job.repository);
        let error = result.as_ref().err().map(|it| text::message(it));
        self.schedule_retry(job, error.is_some(), now);
        if let (BackupWork::LookUp(series), Ok(found)) = (&job.work, &result) {
            self.looked_up.insert(series.volume);
            if let Some((status, found)) = self.status_of(job).zip(found.as_ref())
                && status
                    .last
                    .as_ref()
                    .is_none_or(|it| it.id != found.id && it.time < found.time)
            {
                status.last = Some(found.clone());
            }
        }
        if let BackupWork::Backup { request, .. } = &job.work
            && let Some(status) = self.status_of(job)
        {
            (status.running, status.error) = (None, error.clone());
            status.served = status.served.max(*request);
            if let Ok(Some(backup)) = result {
                (status.due, status.late) = (next_after(&status.schedule, now), false);
                status.last = Some(backup);
            }
        }
        let repository = self
            .records
            .get_mut(&job.repository)
            .map(|it| &mut it.repository);
        let Some(repository) = repository.filter(|it| it.location == job.location) else {
            return;
        };
        let expiring = self.expiring.entry(job.repository.clone()).or_default();
        match (&job.work, error) {
            (BackupWork::Backup { .. }, Some(_)) | (BackupWork::LookUp(_), _) => {}
            (BackupWork::Maintain(Operation::Scrub(_)), Some(error)) => {
                repository.scrub_error = Some(format!("the daily scrub failed: {error}"));
            }
            (BackupWork::Maintain(Operation::Expire(..)), Some(error)) => {
                repository.error = Some(format!("retention failed: {error}"));
            }
            (BackupWork::Maintain(_), error @ Some(_)) => repository.error = error,
            (BackupWork::Backup { series, key, .. }, None) => {
                if !std::mem::replace(&mut repository.is_used, true) {
                    repository.scrubbed = now;
                }
                repository.key.clone_from(key);
                expiring.retain(|it| it != series);
                expiring.push(series.clone());
                self.retries
                    .remove(&(job.repository.clone(), Subject::Repository));
            }
            (BackupWork::Maintain(Operation::Scrub(number)), None) => {
                (
                    repository.scrubbed,
                    repository.scrubs,
                    repository.scrub_error,
                ) = (now, number.wrapping_add(1), None);
            }
            (BackupWork::Maintain(operation), None) => {
                expiring.retain(
                    |it| !matches!(operation, Operation::Expire(series, _) if series == it),
                );
                repository.error = None;
                self.probed.insert(job.repository.clone(), job.settings);
            }
        }
    }

    fn schedule_retry(&mut self, job: &BackupJob, has_failed: bool, now: WallTime) {
        let subject = job.subject();
        let known = self
            .retries
            .remove(&subject)
            .filter(|it| it.settings == job.settings);
        if has_failed {
            let mut backoff = match (known, &subject.1) {
                (Some(known), _) => known.backoff,
                (None, Subject::Scrub) => Backoff::new(SCRUB_RETRY, SCRUB_RETRY * 6),
                (None, _) => Backoff::new(FIRST_RETRY, MAX_RETRY),
            };
            let at = WallTime(now.0.saturating_add(backoff.next_delay().as_secs() * 1000));
            self.retries.insert(
                subject,
                Retry {
                    at,
                    settings: job.settings,
                    backoff,
                },
            );
        }
    }

    /// The commands that bring the state up to date.
    pub fn changes(&self, state: &State) -> Vec<RecordBackups> {
        let (empty, mut commands) = (BackupRecord::default(), Vec::new());
        for owner in BTreeSet::from_iter(self.records.keys().chain(state.backups.keys())) {
            let [stored, own] =
                [state.backups.get(owner), self.records.get(owner)].map(|it| it.unwrap_or(&empty));
            let names = BTreeSet::from_iter(stored.series.keys().chain(own.series.keys()));
            let changed = names
                .into_iter()
                .filter(|it| stored.series.get(*it) != own.series.get(*it));
            let mut series =
                Vec::from_iter(changed.map(|it| (it.clone(), own.series.get(it).cloned())));
            // Otherwise a request could count as answered before all of its series are recorded.
            series.sort_by_key(|it| it.1.as_ref().map_or(Index(u64::MAX), |it| it.served));
            series.truncate(SERIES_PER_ENTRY);
            let is_request_void =
                own.series.is_empty() && stored.requested.max(stored.test_requested) != Index(0);
            if !series.is_empty() || stored.repository != own.repository || is_request_void {
                commands.push(RecordBackups {
                    object: owner.clone(),
                    series,
                    repository: Box::new(own.repository.clone()),
                });
            }
        }
        commands
    }
}

fn job_for(state: &State, (owner, store): (&ObjectKey, &str), work: BackupWork) -> BackupJob {
    let spec = state.backup_store(&owner.namespace, store).ok();
    BackupJob {
        settings: settings(state, owner, store),
        repository: if owner.kind == CLUSTER {
            owner.clone()
        } else {
            store_key(&owner.namespace, store)
        },
        location: spec.and_then(|it| it.location().ok()).unwrap_or_default(),
        work,
        companions: Vec::new(),
        agent: None,
    }
}

fn settings(state: &State, owner: &ObjectKey, store: &str) -> Settings {
    [owner, &store_key(&owner.namespace, store)].map(|key| {
        let accepted = state.backups.get(key).map(|it| it.known.accepted);
        Some((
            state.objects.get(key)?.generation,
            accepted.unwrap_or_default(),
        ))
    })
}

pub(super) fn next_after(schedule: &str, time: WallTime) -> Option<WallTime> {
    schedule.parse::<Schedule>().ok()?.after(time)
}

/// Whether the workloads that own or use a series' data are healthy, so that it is initialized.
fn is_healthy(state: &State, owner: &ObjectKey, target: &BackupTarget) -> bool {
    let tasks = target.volumes.iter().flat_map(|it| state.users_of(it));
    let mut users = tasks.filter_map(|it| state.object_of(it.workload()));
    let own = state.objects.get(owner).filter(|it| it.workload.is_some());
    own.is_none_or(|it| it.status.health == Health::Healthy)
        && users.all(|it| it.status.health == Health::Healthy)
}

/// The status of a series under its current settings.
fn refreshed(
    state: &State,
    known: Option<&BackupStatus>,
    (owner, name): (&ObjectKey, &SeriesName),
    target: &BackupTarget,
    now: WallTime,
) -> BackupStatus {
    let spec = &target.spec;
    let schedule = match spec.schedule.as_str() {
        MANUAL => "",
        "" if state.has(Feature::BackupTests) => DEFAULT_SCHEDULE,
        written => written,
    };
    let mut status = known
        .filter(|it| it.store == spec.store)
        .cloned()
        .unwrap_or_else(|| BackupStatus {
            object: owner.clone(),
            volume: name.0.clone(),
            slot: name.1,
            store: spec.store.clone(),
            schedule: String::new(),
            due: None,
            last: None,
            error: None,
            paused: None,
            running: None,
            late: false,
            served: Index(0),
            test: BackupTestStatus::default(),
        });
    status.paused = target.paused.map(str::to_owned);
    if status.paused.is_some() {
        (status.due, status.error) = (None, None);
    } else if schedule.is_empty() {
        status.due = None;
    } else if status.due.is_none() || status.schedule != schedule {
        status.due = next_after(schedule, now);
        if status.due.is_none() {
            status.error = Some(format!("its schedule \"{schedule}\" is invalid"));
        }
    }
    schedule.clone_into(&mut status.schedule);
    // A backup may run until the next one is due, but must start within an hour. The first one
    // starts between two scheduled times, and copies everything.
    let is_first = status.last.is_none() && status.running.is_some();
    status.late = status.due.is_some_and(|due| {
        let delay = now.0.saturating_sub(due.0);
        let is_overtaken = || !is_first && next_after(schedule, due).is_some_and(|next| next < now);
        delay > MINUTE
            && (status.late || delay > HOUR && status.running.is_none() || is_overtaken())
    });
    status
}
