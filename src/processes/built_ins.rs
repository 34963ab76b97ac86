//! The built-in schedulers of a kernel process, and progress reports while they compile.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_kernel::{BuiltIn, Kernel};
use tokio::time::{Instant, sleep, timeout};

use super::supervisor_message::SupervisorMessage;

/// How long a built-in scheduler is waited for: the compiler's own time limit.
const COMPILE_TIMEOUT: Duration = Duration::from_millis(kelson_scheduler_api::COMPILE_TIMEOUT.0);
/// Loading from the cache takes less than this, and is not reported.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(1);
/// The longest time between two reports.
const INTERVAL: Duration = Duration::from_secs(10);

/// Returns the built-in schedulers with their descriptions, `service` first.
///
/// # Errors
/// An embedded description is invalid.
pub(super) fn all() -> Result<Vec<BuiltIn>> {
    let described = kelson_plugins_bundle::ALL.iter().map(|bundled| {
        let description = serde_json::from_str(bundled.description)
            .with_context(|| format!("invalid description of scheduler {}", bundled.name))?;
        Ok(BuiltIn {
            description: Some(description),
            ..BuiltIn::new(bundled.name, bundled.component)
        })
    });
    described.collect()
}

/// Reports to the supervising process until all built-in schedulers are loaded.
pub(super) async fn report_progress(kernel: Kernel) {
    let began = Instant::now();
    let mut components = kernel.watch_components();
    let mut has_reported = false;
    sleep(FIRST_REPORT_DELAY).await;
    while began.elapsed() < COMPILE_TIMEOUT {
        components.mark_unchanged();
        let (pending, seconds) = (kernel.pending_built_ins(), began.elapsed().as_secs());
        if pending.is_empty() {
            if has_reported {
                let message = format!("finished compiling the built-in schedulers in {seconds} s");
                SupervisorMessage::print(message, true);
            }
            return;
        }
        let pending = pending.join(", ");
        let message = format!("compiling built-in schedulers ({seconds} s); remaining: {pending}");
        SupervisorMessage::print(message, true);
        has_reported = true;
        let _has_changed = timeout(INTERVAL, components.changed()).await;
    }
    let message = "the built-in schedulers are still not compiled; see the kernel's log";
    SupervisorMessage::print(message.to_owned(), false);
}
