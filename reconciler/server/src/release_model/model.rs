//! The model: what users have decided, and the checks of each change against it.
//!
//! 1. *rollback*: a rolled-back release never runs again, unless a later commit returns to it or a
//!    user passes `--anyway`. One that staging has rolled back does not reach production.
//! 2. *hold*: nothing is applied against a suspension, a pin or a missing confirmation, and only
//!    what has soaked is promoted.
//! 3. *blame*: see `blame.rs`.
//! 4. *progress*: see `progress.rs`.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::TaskId;
use kelson_model::time::WallTime;
use kelson_state::State;

use super::progress::Progress;
use super::repository::{App, Behavior, Env, Release, Repository, SOAK};
use super::view::View;

/// What changed the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Reconciler,
    User,
    /// The scheduler or an agent.
    Cluster,
}

#[derive(Debug, Clone)]
pub(super) struct Violation {
    pub(super) property: &'static str,
    pub(super) message: String,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Rollback {
    /// The commit that had introduced the release. A later one that does so asks for it again.
    since: usize,
    /// Whether a user has passed `--anyway` for it.
    is_asked: bool,
}

/// The model of one environment.
#[derive(Debug, Default)]
pub(super) struct Environment {
    /// Absent until its first deployment.
    pub(super) view: Option<View>,
    pub(super) is_suspended: bool,
    pub(super) pin: Option<usize>,
    /// Whether the pin is newer than the suspension of the root source, and so takes precedence.
    pub(super) is_pin_newer: bool,
    pub(super) confirmed: Option<usize>,
    /// The commits that it has applied, oldest first.
    pub(super) applied: Vec<usize>,
    /// The releases that were rolled back and have not run since.
    pub(super) rolled_back: BTreeMap<Release, Rollback>,
    /// The last release of each workload that ran alone.
    stable: BTreeMap<App, Release>,
    /// For each deployed release, when it was first deployed and the commit that introduced it.
    deployed: BTreeMap<Release, (WallTime, usize)>,
}

pub(super) struct Model {
    pub(super) repository: Repository,
    pub(super) is_root_suspended: bool,
    pub(super) progress: Progress,
    /// The first violation.
    pub(super) violation: Option<Violation>,
    /// The kinds of steps that took effect, and the situations that the checks have met.
    pub(super) covered: BTreeSet<&'static str>,
    /// What happened, for the report of a failure.
    pub(super) log: Vec<String>,
    /// The number of the last history row that was checked for blame.
    pub(super) last_row: u64,
    environments: [Environment; 2],
    crashed_tasks: BTreeSet<TaskId>,
    /// When a task of each release last crashed repeatedly in staging.
    crash_loops: BTreeMap<Release, WallTime>,
    /// The releases that a commit has reverted in staging, and that have not run there since.
    reverted: BTreeSet<Release>,
    /// The commit that a user has promoted without a soak.
    forced: Option<usize>,
    promoted_anyway: BTreeSet<Release>,
}

impl std::ops::Index<Env> for Model {
    type Output = Environment;

    fn index(&self, env: Env) -> &Environment {
        &self.environments[env as usize]
    }
}

impl std::ops::IndexMut<Env> for Model {
    fn index_mut(&mut self, env: Env) -> &mut Environment {
        &mut self.environments[env as usize]
    }
}

impl Model {
    pub(super) fn new(repository: Repository) -> Self {
        Self {
            repository,
            is_root_suspended: false,
            progress: Progress::default(),
            violation: None,
            covered: BTreeSet::new(),
            log: Vec::new(),
            last_row: 0,
            environments: Default::default(),
            crashed_tasks: BTreeSet::new(),
            crash_loops: BTreeMap::new(),
            reverted: BTreeSet::new(),
            forced: None,
            promoted_anyway: BTreeSet::new(),
        }
    }

    pub(super) fn fail(&mut self, property: &'static str, message: String) {
        self.violation
            .get_or_insert(Violation { property, message });
    }

    pub(super) fn cover(&mut self, what: &'static str) {
        self.covered.insert(what);
    }

    pub(super) fn note(&mut self, now: WallTime, text: &str) {
        self.log
            .push(format!("{:5} s  {text}", now.0 / 1000 % 100_000));
    }

    pub(super) fn is_suspended(&self, env: Env) -> bool {
        let it = &self[env];
        it.is_suspended || self.is_root_suspended && !(it.pin.is_some() && it.is_pin_newer)
    }

    /// The commit that an environment takes unless it is pinned.
    pub(super) fn newest(&self, env: Env) -> Option<usize> {
        match env {
            Env::Staging => Some(self.repository.tip()),
            Env::Prod => self[env].view.as_ref()?.promoted,
        }
    }

    fn release_of(&self, task: TaskId) -> (Env, Release) {
        let found = Env::ALL.into_iter().find_map(|env| {
            let view = self[env].view.as_ref()?;
            let mut tasks = App::ALL.into_iter().flat_map(|app| &view[app].tasks);
            Some((env, tasks.find(|it| it.id == task)?.release))
        });
        found.unwrap()
    }

    pub(super) fn behavior(&self, task: TaskId) -> Behavior {
        self.release_of(task).1.behavior
    }

    pub(super) fn crashed(&mut self, task: TaskId, now: WallTime) {
        let (env, release) = self.release_of(task);
        if !self.crashed_tasks.insert(task) && env == Env::Staging {
            self.crash_loops.insert(release, now);
            if release.behavior == Behavior::FailsLater {
                self.cover("slow crash loop in staging");
            }
        }
    }

    pub(super) fn roll_back(&mut self, env: Env, release: Release, how: &'static str) {
        let rollback = Rollback {
            since: self[env].deployed[&release].1,
            is_asked: false,
        };
        self[env].rolled_back.insert(release, rollback);
        self.log
            .push(format!("         {env:?}: {how} of {release}"));
        self.cover(how);
    }

    /// Records that a user has passed `--anyway` for a release.
    pub(super) fn ask_for(&mut self, env: Env, release: Release) {
        if let Some(rollback) = self[env].rolled_back.get_mut(&release) {
            rollback.is_asked = true;
        }
    }

    pub(super) fn force_promotion(&mut self, commit: usize, anyway: bool) {
        self.forced = Some(commit);
        if anyway {
            let content = self.repository.content(commit);
            self.promoted_anyway
                .extend(App::ALL.map(|it| content[it].release));
        }
    }

    /// Checks the changes since the last call.
    pub(super) fn observe(&mut self, state: &State, cause: Cause, now: WallTime) {
        for env in Env::ALL {
            let before = self[env].view.take();
            let Some(after) = View::read(state, &self.repository, env, before.as_ref()) else {
                continue;
            };
            if let Some(before) = &before {
                self.check_promotion(before, &after, now);
                if cause == Cause::Reconciler {
                    self.check_holds(env, before, &after);
                }
                for app in App::ALL {
                    self.check_rollbacks(env, app, before, &after, cause);
                }
            }
            self.record(env, before.as_ref(), after, now);
        }
        self.check_blame(state);
    }

    fn record(&mut self, env: Env, before: Option<&View>, after: View, now: WallTime) {
        if before.is_none_or(|it| it.applied != after.applied) {
            self.note(now, &format!("{env:?} applies #{}", after.applied));
            self[env].applied.push(after.applied);
            self.progress.changed_at = now;
        }
        if before.is_some_and(|it| it.promoted != after.promoted) {
            self.note(now, &format!("promoted: {:?}", after.promoted));
            self.progress.changed_at = now;
        }
        let content = self.repository.content(after.applied);
        for app in App::ALL {
            let (workload, manifest) = (&after[app], content[app]);
            let release = workload.spec.release;
            if let Some(was) = before
                .map(|it| it[app].spec.release)
                .filter(|it| *it != release)
            {
                if env == Env::Staging {
                    self.reverted.remove(&release);
                    let is_return = manifest.release == release
                        && release.number < was.number
                        && self[env].deployed.contains_key(&release);
                    if is_return
                        && self[env].pin.is_none()
                        && manifest.since > self[env].deployed[&was].1
                    {
                        self.reverted.insert(was);
                    }
                }
                self.note(now, &format!("{env:?} {app:?} is at {release}"));
            }
            if manifest.release == release {
                let known = self[env].deployed.entry(release).or_insert((now, 0));
                known.1 = known.1.max(manifest.since);
            }
            if let Some(first) = workload.tasks.first()
                && (workload.tasks.iter()).all(|it| it.is_ready && it.release == first.release)
            {
                self[env].stable.insert(app, first.release);
            }
        }
        self[env].view = Some(after);
    }

    fn check_holds(&mut self, env: Env, before: &View, after: &View) {
        let has_changed = App::ALL
            .iter()
            .any(|it| before[*it].spec != after[*it].spec);
        if !has_changed && before.applied == after.applied {
            return;
        }
        let commit = after.applied;
        let moves_data =
            self.repository.content(commit)[App::Db].release != before[App::Db].spec.release;
        let obstacle = if self.is_suspended(env) {
            "it is suspended"
        } else if self[env].pin.is_some_and(|it| it != commit) {
            "it is pinned to another"
        } else if env == Env::Prod && self[env].pin.is_none() && after.promoted != Some(commit) {
            "that is not promoted"
        } else if moves_data && self[env].confirmed.take() != Some(commit) {
            "the change of the volume is not confirmed"
        } else {
            if moves_data {
                self.cover("confirmed change applied");
            }
            return;
        };
        self.fail("hold", format!("{env:?} applied #{commit}, but {obstacle}"));
    }

    fn check_promotion(&mut self, before: &View, after: &View, now: WallTime) {
        let is_new = |it: &usize| Some(*it) > before.promoted && Some(*it) != self.forced;
        let Some(commit) = after.promoted.filter(is_new) else {
            return;
        };
        let content = self.repository.content(commit);
        let known = before.promoted.map(|it| self.repository.content(it));
        for app in App::ALL {
            let release = content[app].release;
            if known.is_some_and(|it| it[app].release == release) {
                continue;
            }
            let is_recent = |at: &WallTime| now.0 - at.0 < SOAK.0;
            let deployed = self[Env::Staging].deployed.get(&release);
            let obstacle = if !content[app].is_valid {
                "is invalid"
            } else if deployed.is_none_or(|it| is_recent(&it.0)) {
                "has not soaked"
            } else if self.reverted.contains(&release) {
                "was reverted"
            } else if self.is_banned(Env::Staging, app, release, commit) {
                "was rolled back"
            } else if release.behavior == Behavior::FailsAtStart {
                "never started"
            } else if self.crash_loops.get(&release).is_some_and(is_recent) {
                "kept crashing"
            } else {
                self.cover("automatic promotion");
                continue;
            };
            let message = format!("#{commit} was promoted, but {release} {obstacle}");
            self.fail("hold", message);
        }
    }

    /// Whether a release is rolled back, and neither a user nor `commit` asks for it.
    fn is_banned(&self, env: Env, app: App, release: Release, commit: usize) -> bool {
        let manifest = self.repository.content(commit)[app];
        self[env].rolled_back.get(&release).is_some_and(|it| {
            !it.is_asked && (manifest.release != release || manifest.since <= it.since)
        })
    }

    fn check_rollbacks(&mut self, env: Env, app: App, before: &View, after: &View, cause: Cause) {
        let (old, new, commit) = (&before[app], &after[app], after.applied);
        let (was, is) = (old.spec.release, new.spec.release);
        let is_pinned = self[env].pin.is_some();

        // A failed rollout leaves the tasks that it did not replace, whatever their release.
        let is_fallback = cause == Cause::Cluster && old.runs(is);
        let deployed = Some(is).filter(|_| is != was && !is_fallback);
        let started = new.tasks.iter().map(|it| it.release);
        for release in started.filter(|it| !old.runs(*it)).chain(deployed) {
            if self.is_banned(env, app, release, commit) {
                let message = format!("{env:?} {app:?} returned to {release} at #{commit}");
                self.fail("rollback", message);
            } else if self[env].rolled_back.remove(&release).is_some() {
                self.cover("rolled-back release asked for");
            }
        }
        if is != was && is_fallback {
            self[env].rolled_back.remove(&is);
        }

        let is_promotion = env == Env::Prod && cause == Cause::Reconciler && !is_pinned;
        let is_first_run = is != was && !self[env].deployed.contains_key(&is);
        if is_promotion
            && is_first_run
            && !self.promoted_anyway.contains(&is)
            && self.is_banned(Env::Staging, app, is, commit)
        {
            let message = format!("Prod deployed {is} of #{commit}, which staging had rolled back");
            self.fail("rollback", message);
        }

        let manifest = self.repository.content(commit)[app];
        let is_kept_out = self[env].rolled_back.contains_key(&manifest.release);
        if is_kept_out && cause == Cause::Reconciler && old.spec != new.spec {
            self.cover("change on top of a rollback");
        }
        if is_pinned
            && is != was
            && commit < before.applied
            && manifest.since < self[env].deployed[&was].1
        {
            self.roll_back(env, was, "rollback by pin");
        } else if new.is_abandoned
            && !old.is_abandoned
            && cause == Cause::Cluster
            && self[env].stable.get(&app) != Some(&was)
        {
            self.roll_back(env, was, "automatic rollback");
        }
    }
}
