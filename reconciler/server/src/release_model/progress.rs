//! The *progress* property: a healthy release reaches production within its soak.
//!
//! A commit's soak begins when staging has run all of it, ready, for a moment. Later healthy
//! releases, scaling, rotations and unrelated commits do not delay it. A suspension, an invalid
//! commit or a leader change pauses it until staging is seen healthy again. After a failing
//! release, a revert, an undo or a pin, the model expects nothing of the earlier commits.
//!
//! Also, an environment that nothing holds back runs its commit soon after the last change. A
//! workload that was rolled back follows the commit's count and secret.

use std::collections::BTreeMap;

use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;

use super::model::Model;
use super::repository::{App, Env, MIN_HEALTHY, SOAK};

/// The time in which the scheduler and the loops react to a change.
const REACTION: Millis = Millis(3000);
/// The time for a failed rollout and its rollback.
pub(super) const ROLLOUT: Millis = Millis(70_000);

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The time of the last step, deployment or promotion.
    pub(super) changed_at: WallTime,
    /// How long each commit has certainly soaked.
    soaked: BTreeMap<usize, Millis>,
    /// The commit that staging runs completely, and since when.
    healthy: Option<(usize, WallTime)>,
    /// Up to when the soaks are counted, unless they are paused.
    counted: Option<WallTime>,
}

impl Progress {
    pub(super) fn pause(&mut self) {
        (self.healthy, self.counted) = (None, None);
    }

    pub(super) fn abandon(&mut self) {
        self.pause();
        self.soaked.clear();
    }
}

impl Model {
    pub(super) fn leader_changed(&mut self, now: WallTime) {
        self.note(now, "the leader changes");
        self.cover("leader change");
        self.progress.pause();
    }

    pub(super) fn check_progress(&mut self, now: WallTime) {
        self.count_soaks(now);
        if now.0 - self.progress.changed_at.0 >= ROLLOUT.0 {
            Env::ALL.into_iter().for_each(|it| self.check_rollout(it));
        }
    }

    /// Whether an environment runs all of the branch's tip, and that is healthy.
    pub(super) fn runs_tip(&self, env: Env) -> bool {
        let content = self.repository.content(self.repository.tip());
        let secret = content.secret();
        self[env].view.as_ref().is_some_and(|view| {
            App::ALL.into_iter().all(|app| {
                let manifest = content[app];
                manifest.is_valid
                    && manifest.release.is_healthy()
                    && !self[env].rolled_back.contains_key(&manifest.release)
                    && view[app].is_at(manifest.release, manifest.instances, &secret)
            })
        })
    }

    fn count_soaks(&mut self, now: WallTime) {
        let tip = self.repository.tip();
        let is_stopped = self.is_suspended(Env::Staging) || self[Env::Staging].pin.is_some();
        let is_healthy = self.runs_tip(Env::Staging);
        let progress = &mut self.progress;
        if is_stopped {
            return progress.pause();
        }
        if let Some(counted) = progress.counted {
            for soaked in progress.soaked.values_mut() {
                soaked.0 += now.0 - counted.0;
            }
            progress.counted = Some(now);
        }
        progress.healthy.take_if(|it| !is_healthy || it.0 != tip);
        if is_healthy {
            let (_, since) = *progress.healthy.get_or_insert((tip, now));
            if now.0 - since.0 >= MIN_HEALTHY.0 + REACTION.0 {
                progress.soaked.entry(tip).or_insert(Millis(0));
                progress.counted = Some(now);
            }
        }
        let soaked = progress.soaked.iter().rev();
        let mut due = soaked.filter(|(_, time)| time.0 >= SOAK.0 + REACTION.0);
        let due = due.next().filter(|_| progress.counted.is_some());
        let Some(commit) = due.map(|it| *it.0) else {
            return;
        };
        let promoted = self[Env::Prod].view.as_ref().and_then(|it| it.promoted);
        if promoted < Some(commit) {
            let message = format!("#{commit} has soaked, but the promotion is at {promoted:?}");
            self.fail("progress", message);
        } else if commit > 0 && commit < tip {
            self.cover("soak ended behind newer commits");
        }
        self.progress.soaked.retain(|it, _| *it > commit);
    }

    fn check_rollout(&mut self, env: Env) {
        let Some(view) = self[env].view.as_ref().filter(|_| !self.is_suspended(env)) else {
            return;
        };
        let Some(commit) = self[env].pin.or(self.newest(env)) else {
            return;
        };
        let content = self.repository.content(commit);
        let is_held = content[App::Db].release != view[App::Db].spec.release;
        if is_held && self[env].confirmed != Some(commit) {
            return self.cover("unconfirmed change held");
        }
        let secret = content.secret();
        let lagging = App::ALL.into_iter().find(|app| {
            let (manifest, workload) = (content[*app], &view[*app]);
            let is_rolled_back = self[env].rolled_back.contains_key(&manifest.release);
            let release = match manifest.release.is_healthy() && !is_rolled_back {
                true => manifest.release,
                false => workload
                    .tasks
                    .first()
                    .map_or(manifest.release, |it| it.release),
            };
            manifest.is_valid
                && release.is_healthy()
                && !workload.is_at(release, manifest.instances, &secret)
        });
        if let Some(app) = lagging {
            let (manifest, workload) = (content[app], &view[app]);
            let message =
                format!("{env:?} {app:?} lags #{commit}: {manifest:?}, {secret}; {workload:?}");
            self.fail("progress", message);
        }
    }
}
