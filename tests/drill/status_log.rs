//! Records what `kelson status` reports about the application.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_testkit::{Cli, status};
use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// Everything that a write needs is `Healthy`.
    Healthy,
    Impaired,
    /// Something is `Degraded` or has no healthy task, and no node or rollback explains it.
    Down,
    /// The command failed, so it claims nothing.
    Unavailable,
}

/// Its thread ends when it is dropped.
pub(crate) struct StatusLog(Arc<Mutex<Vec<(Instant, Claim)>>>);

impl StatusLog {
    pub(crate) fn start(cli: Cli) -> Self {
        let log = Self(Arc::default());
        let claims = Arc::downgrade(&log.0);
        std::thread::spawn(move || {
            while let Some(claims) = claims.upgrade() {
                let claim = ask(&cli);
                claims.lock().push((Instant::now(), claim));
                std::thread::sleep(Duration::from_secs(2));
            }
        });
        log
    }

    pub(crate) fn claims(&self) -> Vec<(Instant, Claim)> {
        self.0.lock().clone()
    }
}

fn ask(cli: &Cli) -> Claim {
    let Ok(now) = cli.status() else {
        return Claim::Unavailable;
    };
    let needed = ["Service/db", "Service/web", "Route/site"].map(|it| status::object(&now, it));
    if needed
        .iter()
        .all(|it| it.is_some_and(|it| it["health"] == "Healthy"))
    {
        Claim::Healthy
    } else if needed.iter().any(|it| it.is_none_or(claims_outage)) {
        Claim::Down
    } else {
        Claim::Impaired
    }
}

fn claims_outage(object: &serde_json::Value) -> bool {
    let has_no_task = object["kind"] == "Service" && object["tasks"]["healthy"] == 0;
    let cause = format!("{} {}", object["reason"], object["message"]);
    let is_explained = ["reach", "agt_", "RolledBack"]
        .iter()
        .any(|it| cause.contains(it));
    object["reason"] == "ProgressDeadline"
        || (object["health"] == "Degraded" || has_no_task) && !is_explained
}
