//! Lets a previewed plan past the overrides and the approval of its source.

use kelson_model::id::Digest;
use kelson_model::overrides::{Order, SetOverride};
use kelson_state::command::Command;

use super::Fork;

impl Fork {
    /// Does what a user would before applying the plan: lifts overrides and approves it.
    pub(super) fn approve_plan(&mut self, source: &str) -> Vec<Digest> {
        let record = self.state.sources.get(source).cloned().unwrap_or_default();
        let parent = self
            .state
            .parent_source(source)
            .cloned()
            .unwrap_or_default();
        let inherited = parent
            .overrides
            .iter()
            .filter(|it| it.order == Order::Suspend(None));
        let ended = inherited.map(|it| SetOverride::lifting(&parent.name, it));
        let own = record.overrides.iter();
        for lift in ended.chain(own.map(|it| SetOverride::lifting(source, it))) {
            self.apply(Command::SetOverride(SetOverride {
                anyway: true,
                ..lift
            }));
        }
        let plan = Digest::of(b"preview");
        let approval = SetOverride::new(source, Order::Approve(plan.clone()));
        if self
            .apply(Command::SetOverride(approval))
            .refused()
            .is_none()
        {
            return vec![plan];
        }
        Vec::new()
    }
}
