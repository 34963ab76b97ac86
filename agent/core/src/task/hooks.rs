//! Post-start and pre-stop hooks.
//!
//! *Guarantees*: a pre-stop hook neither extends the grace period nor withholds the stop signal.
//! *Caveats*: a hook dies with its agent, and the next agent runs it again.

use kelson_model::quantity::Millis;

use super::{Phase, Task};
use crate::boot_time::BootTime;
use crate::effect::{Effect, HookKind};

/// The end of the grace period that is kept for the stop signal, unless that is over half of it.
const SIGNAL_RESERVE: Millis = Millis(2000);
const POST_START_TIMEOUT: Millis = Millis(3_600_000);

/// The progress of the hooks in one run of a task.
#[derive(Debug, Clone, Default)]
pub(super) struct Hooks {
    pub(super) is_post_start_done: bool,
    pub(super) is_in_pre_stop: bool,
    pub(super) post_start_failure: Option<String>,
    pub(super) pre_stop_failure: Option<String>,
}

impl Task {
    pub(super) fn awaits_post_start(&self) -> bool {
        self.settings.has_post_start && !self.hooks.is_post_start_done
    }

    /// Starts the hook that the current phase waits for, if any.
    pub(super) fn run_hook(&self, now: BootTime, effects: &mut Vec<Effect>) {
        if let Phase::Stopping { kill_at } = self.phase
            && self.hooks.is_in_pre_stop
        {
            let reserve = SIGNAL_RESERVE.0.min(self.grace().0 / 2);
            let timeout = Millis(kill_at.since(now).0.saturating_sub(reserve));
            effects.push(Effect::RunHook(HookKind::PreStop, timeout));
        } else if self.phase == Phase::Running && self.awaits_post_start() {
            effects.push(Effect::RunHook(HookKind::PostStart, POST_START_TIMEOUT));
        }
    }

    pub(super) fn hook_ended(
        &mut self,
        which: HookKind,
        failure: Option<String>,
        effects: &mut Vec<Effect>,
    ) {
        if which == HookKind::PostStart && self.phase == Phase::Running {
            self.hooks.is_post_start_done = failure.is_none();
            self.hooks.post_start_failure = failure.map(|it| format!("postStart: {it}"));
        } else if which == HookKind::PreStop
            && self.hooks.is_in_pre_stop
            && matches!(self.phase, Phase::Stopping { .. })
        {
            (self.hooks.is_in_pre_stop, self.hooks.pre_stop_failure) = (false, failure);
            self.save_checkpoint(effects);
            effects.push(Effect::Signal(self.settings.stop_signal));
        }
    }
}
