//! Runs the hooks of tasks, and adds the checks of their images.

use std::sync::Arc;

use kelson_agent_core::{HookKind, Input, LaunchPlan, TaskOrder};
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;

use super::Supervisor;
use crate::driver::has_network_namespace;
use crate::health::add_image_checks;

impl Supervisor {
    pub(super) fn run_hook(&mut self, task: TaskId, which: HookKind, timeout: Millis) {
        self.cancel_drain(task);
        self.cancel_hook(task);
        let entry = self.tasks.get(&task);
        let action = entry
            .and_then(|it| it.plan.as_ref())
            .and_then(|plan| match which {
                HookKind::PostStart => plan.post_start.clone(),
                HookKind::PreStop => plan.pre_stop.clone(),
            });
        let is_mapped = entry
            .and_then(|it| it.order.as_ref())
            .is_some_and(has_network_namespace);
        let (prober, inputs) = (Arc::clone(&self.prober), self.inputs.clone());
        let hook = self.work.spawn(async move {
            let result = match action {
                Some(action) => prober.hook(task, which, &action, timeout, is_mapped).await,
                None => Err("the task's order cannot be read".to_owned()),
            };
            let _ = inputs.send((task, Input::HookEnded(which, result))).await;
        });
        self.hooks.insert(task, hook);
    }

    pub(super) fn cancel_hook(&mut self, task: TaskId) {
        if let Some(hook) = self.hooks.remove(&task) {
            hook.abort();
        }
    }

    /// Adds the checks that come from the image, if it has been pulled, or else the default one.
    pub(super) fn with_image_checks(
        &self,
        order: &TaskOrder,
        mut plan: LaunchPlan,
    ) -> Arc<LaunchPlan> {
        add_image_checks(&self.launcher.layout, order, &mut plan);
        Arc::new(plan)
    }

    /// Completes the plan of a task whose image has just been pulled.
    pub(super) fn apply_image_checks(&mut self, task: TaskId) {
        if let Some(entry) = self.tasks.get(&task)
            && let (Some(order), Some(plan)) = (&entry.order, &entry.plan)
            && order.template.checks().any(|it| it.image)
        {
            let mut plan = LaunchPlan::clone(plan);
            // The default check stood in until the image was known.
            if order.template.readiness.is_none() {
                plan.readiness = None;
            }
            let plan = self.with_image_checks(order, plan);
            let settings = self.settings(order, Some(&plan));
            self.tasks.entry(task).and_modify(|entry| {
                entry.machine.set_settings(settings);
                entry.plan = Some(plan);
            });
        }
    }
}
