//! The *blame* property: the commit that a status or a history row names changed the workload.

use kelson_model::id::Revision;
use kelson_state::State;

use super::model::Model;
use super::repository::{App, Content, Env};
use super::view::key;

impl Model {
    pub(super) fn check_blame(&mut self, state: &State) {
        for env in Env::ALL {
            for app in App::ALL {
                self.check_release(state, env, app);
            }
        }
        let last = self.last_row;
        let rows = state.history.iter().rev().take_while(|it| it.number > last);
        for change in rows.flat_map(|it| &it.changes) {
            let app = App::ALL
                .into_iter()
                .find(|it| change.object.name == it.name());
            let Some((app, commit)) = app.zip(change.commit.as_ref()) else {
                continue;
            };
            let edits = |old: &Content, new: &Content| {
                old[app] != new[app] || old.rotations != new.rotations
            };
            if let Err(commit) = self.made_change(&commit.revision, edits) {
                let message = format!("the history blames #{commit} for {}", change.object);
                self.fail("blame", message);
            }
        }
        self.last_row = state.history.last().map_or(0, |it| it.number);
    }

    /// Checks the commit that a workload's status names for its release.
    fn check_release(&mut self, state: &State, env: Env, app: App) {
        let Some(view) = &self[env].view else {
            return;
        };
        let (workload, applied) = (&view[app], view.applied);
        let release = state.objects[&key(env, app)].release_ref();
        let Some(blamed) = release.and_then(|it| it.commit) else {
            return self.fail("blame", format!("{env:?} {app:?} names no commit"));
        };
        // An invalid manifest releases nothing, so its repair does.
        let releases = |old: &Content, new: &Content| {
            let is_deployed = workload.is_abandoned || new[app].release == workload.spec.release;
            is_deployed
                && (old[app].release != new[app].release || !old[app].is_valid && new[app].is_valid)
        };
        match self.made_change(&blamed, releases) {
            Err(commit) => {
                let release = workload.spec.release;
                self.fail("blame", format!("{env:?} blames #{commit} for {release}"));
            }
            Ok(commit) if self.is_merged(commit, applied) => self.cover("blame within a merge"),
            Ok(_) => {}
        }
    }

    /// Whether the second parent of a merge up to `applied` is directly after `commit`.
    fn is_merged(&self, commit: usize, applied: usize) -> bool {
        let mut merges = self.repository.commits[..=applied].iter();
        merges.any(|it| it.parents.get(1) == Some(&(commit + 1)))
    }

    /// The position of a commit, as an error unless it differs from each of its parents.
    fn made_change(
        &self,
        revision: &Revision,
        differs: impl Fn(&Content, &Content) -> bool,
    ) -> Result<usize, usize> {
        let position = self.repository.position(revision);
        let commit = &self.repository.commits[position];
        let mut parents = commit.parents.iter();
        match parents.all(|it| differs(&self.repository.content(*it), &commit.content)) {
            true => Ok(position),
            false => Err(position),
        }
    }
}
