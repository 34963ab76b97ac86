//! The steps of a sequence: what users do, and what the model concludes from it.
//!
//! Any step can follow any other, so a sequence stays valid without some of its steps. One that
//! has no subject, such as a confirmation without a hold, does nothing.

use kelson_model::overrides::{Order, SetOverride};
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Confirm, Request};
use kelson_model::rollback::UndoRollout;
use kelson_state::lifecycle::rollback::{UndoTarget, plan_undo};

use super::model::Cause;
use super::repository::{App, Behavior, Content, Env};
use super::view::{Deployed, key};
use super::world::{Kernel, ROOT, World};

/// Whether a command has `--anyway`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Force {
    Plain,
    Anyway,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Release(App, Behavior),
    /// Merges a branch that has a release, and then an unrelated commit.
    Merge(App, Behavior),
    /// Pushes a release, a scaling of the same workload and an unrelated commit together.
    Push(App, Behavior),
    Scale(App),
    Rotate,
    Unrelated,
    /// Makes a manifest invalid.
    Break(App),
    Repair(App),
    /// Commits the release that the workload had before.
    Revert(App),
    Undo(Env, App),
    /// Undoes to the newest release that was rolled back.
    Redo(Env, App, Force),
    /// Pins the commit this many deployments back.
    Pin(Env, usize, Force),
    Unpin(Env, Force),
    /// Suspends an Environment, or the source that declares both.
    Suspend(Option<Env>),
    Resume(Option<Env>),
    Confirm(Env),
    /// Promotes staging's commit, whatever its health.
    Promote(Force),
    /// The leader fails after this many more requests of its loops.
    FailLeader(u64),
    /// Seconds pass.
    Wait(u64),
}

impl Step {
    pub(super) async fn run(self, world: &mut World) {
        if let Self::Wait(seconds) = self {
            return world.pass(seconds).await;
        }
        let mut kernel = world.kernel();
        let (now, tip) = (kernel.now(), kernel.model.repository.tip());
        kernel.model.note(now, &format!("{self:?}"));
        if let Some(kind) = kernel.perform(self) {
            kernel.model.cover(kind);
            kernel.model.progress.changed_at = now;
        }
        kernel.publish(Cause::User);
        let has_commits = kernel.model.repository.tip() != tip;
        drop(kernel);
        if has_commits {
            world.push();
        }
    }
}

impl Kernel {
    /// Returns the kind of the step, if it took effect.
    fn perform(&mut self, step: Step) -> Option<&'static str> {
        let tip = self.model.repository.tip();
        let mut content = self.model.repository.content(tip);
        Some(match step {
            Step::Release(app, behavior) => self.release(app, behavior),
            Step::Merge(app, behavior) => {
                self.release(app, behavior);
                let merged = self.model.repository.content(tip + 1);
                let branch = self.commit(merged);
                let main = self.commit_on(vec![tip], content);
                self.commit_on(vec![main, branch], merged);
                "merge"
            }
            Step::Push(app, behavior) => {
                self.release(app, behavior);
                self.perform(Step::Scale(app));
                self.perform(Step::Unrelated);
                "push of several commits"
            }
            Step::Scale(app) => {
                content[app].instances = content[app].instances % 3 + 1;
                self.commit(content);
                "scaling"
            }
            Step::Rotate => {
                content.rotations += 1;
                self.commit(content);
                "rotation"
            }
            Step::Unrelated => {
                self.commit(content);
                "unrelated commit"
            }
            Step::Break(app) => {
                content[app].is_valid = false;
                self.model.progress.pause();
                self.commit(content);
                "invalid commit"
            }
            Step::Repair(app) => {
                (!content[app].is_valid).then_some(())?;
                content[app].is_valid = true;
                self.commit(content);
                "repair"
            }
            Step::Revert(app) => {
                let repository = &self.model.repository;
                let parent = repository.commits[content[app].since].parents.first()?;
                let reverted =
                    repository.with_release(app, repository.content(*parent)[app].release);
                self.model.progress.abandon();
                self.commit(reverted);
                "revert"
            }
            Step::Undo(env, app) => self.undo(env, app)?,
            Step::Redo(env, app, force) => self.redo(env, app, force)?,
            Step::Pin(env, back, force) => self.pin(env, back, force)?,
            Step::Unpin(env, force) => self.unpin(env, force)?,
            Step::Suspend(env) => self.suspend(env, true)?,
            Step::Resume(env) => self.suspend(env, false)?,
            Step::Confirm(env) => self.confirm(env)?,
            Step::Promote(force) => self.promote(force)?,
            Step::FailLeader(requests) => {
                self.requests_left = Some(requests.min(self.requests_left.unwrap_or(requests)));
                (requests > 0).then_some("leader failure during a pass")?
            }
            Step::Wait(_) => return None,
        })
    }

    fn commit(&mut self, content: Content) -> usize {
        self.commit_on(vec![self.model.repository.tip()], content)
    }

    fn commit_on(&mut self, parents: Vec<usize>, content: Content) -> usize {
        let now = self.now();
        let commit = self.model.repository.commit(parents, content, now);
        let apps = App::ALL.map(|it| format!("{}×{}", content[it].instances, content[it].release));
        self.model
            .note(now, &format!("  #{commit}: {}", apps.join(" ")));
        commit
    }

    fn release(&mut self, app: App, behavior: Behavior) -> &'static str {
        let repository = &self.model.repository;
        let content = repository.with_release(app, repository.new_release(behavior));
        self.commit(content);
        if behavior != Behavior::Healthy {
            self.model.progress.abandon();
        }
        match behavior {
            Behavior::Healthy => "healthy release",
            Behavior::FailsAtStart => "release that fails at start",
            Behavior::FailsLater => "release that fails later",
        }
    }

    /// Submits a user's request. Returns `None` if it is refused.
    fn ask(&mut self, request: Request) -> Option<()> {
        let Answer::Refused(refusal) = self.submit(Principal::new("alice", "cli"), request) else {
            return Some(());
        };
        if refusal.hint.contains("--anyway") {
            self.model.cover("refusal without --anyway");
        }
        let now = self.now();
        self.model
            .note(now, &format!("  refused: {}", refusal.message));
        None
    }

    fn ask_undo(&mut self, env: Env, app: App, to: UndoTarget, force: Force) -> Option<()> {
        let state = &self.cluster.state;
        let plan = plan_undo(state, state.objects.get(&key(env, app))?, to).ok()?;
        self.ask(Request::UndoRollout(UndoRollout {
            object: plan.object,
            generation: plan.generation,
            release: plan.release,
            to: plan.target.generation,
            anyway: force == Force::Anyway,
            reason: String::new(),
        }))?;
        if env == Env::Staging {
            self.model.progress.abandon();
        }
        Some(())
    }

    fn undo(&mut self, env: Env, app: App) -> Option<&'static str> {
        let before = self.model[env].view.as_ref()?[app].spec.clone();
        self.ask_undo(env, app, UndoTarget::Previous, Force::Plain)?;
        self.publish(Cause::User);
        let after = self.model[env].view.as_ref()?[app].spec.clone();
        let release = before.release;
        let others = Deployed {
            release,
            ..after.clone()
        };
        if after.release == release || others != before {
            let message = format!("an undo changed {before:?} to {after:?}");
            self.model.fail("rollback", message);
        }
        self.model.roll_back(env, release, "undo");
        Some("undo")
    }

    fn redo(&mut self, env: Env, app: App, force: Force) -> Option<&'static str> {
        let object = self.cluster.state.objects.get(&key(env, app))?;
        let (to, release) = object.history.iter().rev().find_map(|it| {
            let release = Deployed::from_spec(&it.spec.value()).release;
            let is_rolled_back = self.model[env].rolled_back.contains_key(&release);
            is_rolled_back.then_some((it.number, release))
        })?;
        let view = self.model[env].view.as_ref()?;
        let (active, in_git) = (
            view[app].spec.release,
            self.model.repository.content(view.applied)[app],
        );
        self.ask_undo(env, app, UndoTarget::Generation(to), force)?;
        if force == Force::Anyway {
            self.model.ask_for(env, release);
        }
        if active == in_git.release && active != release {
            self.model.roll_back(env, active, "undo");
        }
        Some("undo to a rolled-back release")
    }

    /// Submits an override that leads to a commit.
    fn lead_to(
        &mut self,
        env: Env,
        commit: Option<usize>,
        request: SetOverride,
        force: Force,
    ) -> Option<()> {
        let anyway = force == Force::Anyway;
        self.ask(Request::SetOverride(SetOverride { anyway, ..request }))?;
        if let Some(commit) = commit.filter(|_| anyway) {
            let content = self.model.repository.content(commit);
            for app in App::ALL {
                self.model.ask_for(env, content[app].release);
            }
        }
        Some(())
    }

    fn pin(&mut self, env: Env, back: usize, force: Force) -> Option<&'static str> {
        let commit = *self.model[env].applied.iter().rev().nth(back)?;
        let revision = self.model.repository.commits[commit].revision.clone();
        let request = SetOverride::new(&env.source(), Order::Pin(revision));
        self.lead_to(env, Some(commit), request, force)?;
        (self.model[env].pin, self.model[env].is_pin_newer) = (Some(commit), true);
        if env == Env::Staging {
            self.model.progress.abandon();
        }
        Some("pin")
    }

    fn unpin(&mut self, env: Env, force: Force) -> Option<&'static str> {
        let overrides = &self.cluster.state.sources.get(&env.source())?.overrides;
        let pin = overrides
            .iter()
            .find(|it| matches!(it.order, Order::Pin(_)))?;
        let request = SetOverride::lifting(&env.source(), pin);
        self.lead_to(env, self.model.newest(env), request, force)?;
        self.model[env].pin = None;
        Some("unpin")
    }

    fn suspend(&mut self, env: Option<Env>, suspends: bool) -> Option<&'static str> {
        let source = env.map_or(ROOT.to_owned(), Env::source);
        self.ask(Request::SetOverride(SetOverride {
            lifts: !suspends,
            ..SetOverride::new(&source, Order::Suspend(None))
        }))?;
        if suspends && env != Some(Env::Prod) {
            self.model.progress.pause();
        }
        match env {
            Some(env) => self.model[env].is_suspended = suspends,
            None => {
                self.model.is_root_suspended = suspends;
                for env in Env::ALL {
                    self.model[env].is_pin_newer = false;
                }
            }
        }
        Some(match (suspends, env) {
            (true, Some(_)) => "suspension",
            (true, None) => "suspension of the root source",
            (false, _) => "resumption",
        })
    }

    fn confirm(&mut self, env: Env) -> Option<&'static str> {
        let source = self.cluster.state.sources.get(&env.source())?;
        let held = source.held.as_ref().and(source.observed.clone())?;
        self.ask(Request::Confirm(Confirm {
            source: env.source(),
            revision: held.to_string(),
            hold: String::new(),
        }))?;
        self.model[env].confirmed = Some(self.model.repository.position(&held));
        Some("confirmation")
    }

    fn promote(&mut self, force: Force) -> Option<&'static str> {
        let commit = self.model[Env::Staging].view.as_ref()?.applied;
        let revision = self.model.repository.commits[commit].revision.clone();
        let request = SetOverride::new(&Env::Prod.source(), Order::Promote(revision));
        self.lead_to(Env::Prod, Some(commit), request, force)?;
        self.model.force_promotion(commit, force == Force::Anyway);
        Some("manual promotion")
    }
}
