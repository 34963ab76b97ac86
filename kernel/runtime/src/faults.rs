//! Fail-points and deliberate bugs for tests. Without the `testing` feature, every function is a
//! no-op.
//!
//! *Flow*: `KELSON_FAULTS` names a control directory. The process lists its fail-points in
//! `points`, and checks the file `order` at each one for an action such as `before-sync kill` or
//! `before-sync wait 700`. An action runs once and is appended to `struck`, as are rare events.
//! `KELSON_BUG` enables a bug. These names derive from the enum variants. *Guarantees*: an action
//! is recorded before it runs, so it can be counted. *Caveats*: `wait` deliberately blocks the
//! thread.

/// A named fail-point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailPoint {
    /// Entries are about to be written to the log.
    BeforeWrite,
    /// They are written, and a power cut would lose them.
    BeforeSync,
    /// They are durable but not acknowledged.
    AfterSync,
    /// Entries are committed, and the commit mark is about to be queued.
    BeforeCommit,
    /// The commit mark is queued, and nothing is applied yet.
    AfterCommit,
    /// Entries are about to be applied.
    BeforeApply,
    /// They are applied but not published.
    AfterApply,
    /// A snapshot is complete under its temporary name.
    BeforeRename,
    /// It is renamed, but the directory is not synced.
    AfterRename,
    /// Assignments are about to be sent to an agent.
    BeforeAssignment,
    /// They have been queued for sending.
    AfterAssignment,
    /// Replies are about to be sent to the proposers.
    BeforeAnswer,
    /// The replies have been sent.
    AfterAnswer,
}

/// A rare event that tests must exercise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// This member became the leader and passed its read barrier.
    Led,
    /// A snapshot from another member was installed.
    Installed,
    /// A deposed leader's entries were truncated.
    Truncated,
}

/// A deliberate bug that the tests must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Entries count as durable before they are.
    AnswerBeforeSync,
    /// A vote is forgotten when the process ends.
    VoteNotSaved,
    /// A read does not ask whether this member still leads.
    ReadWithoutBarrier,
    /// A leader's proposal is accepted in a later term.
    UnfencedTurn,
    /// A leader serves lease reads without a quorum.
    LeaseWithoutMajority,
    /// A partitioned leader keeps renewing its agents' leases.
    RenewedWhileCutOff,
    /// A retry loses its client ID and sequence.
    RetryWithoutNumber,
    /// All clients share one ID.
    AnswerOfAnother,
    /// A write is acknowledged before the receiving member has applied it.
    AnswerBeforeApplied,
    /// A received snapshot is stored but not restored.
    SnapshotNotRestored,
    /// A leader whose responses are lost keeps sending heartbeats.
    NeverSilent,
    /// A reply is credited to later requests, so a deposed leader appears current.
    EarlyReply,
}

#[cfg(not(feature = "testing"))]
mod absent {
    use super::{Bug, Event, FailPoint};

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn has_bug(_bug: Bug) -> bool {
        false
    }

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn fail_point(_point: FailPoint) {}

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn record_event(_event: Event) {}

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn small_log() -> Option<(u64, u64)> {
        None
    }
}

#[cfg(not(feature = "testing"))]
pub use absent::{fail_point, has_bug, record_event, small_log};
#[cfg(feature = "testing")]
pub use present::{fail_point, has_bug, record_event, small_log};

#[cfg(feature = "testing")]
mod present {
    use std::fmt::Debug;
    use std::fs::{self, File};
    use std::io::{self, Write};
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;
    use std::time::Duration;

    use rustix::process::{Signal, getpid, kill_process};

    use super::{Bug, Event, FailPoint};

    const POINTS: [FailPoint; 13] = [
        FailPoint::BeforeWrite,
        FailPoint::BeforeSync,
        FailPoint::AfterSync,
        FailPoint::BeforeCommit,
        FailPoint::AfterCommit,
        FailPoint::BeforeApply,
        FailPoint::AfterApply,
        FailPoint::BeforeRename,
        FailPoint::AfterRename,
        FailPoint::BeforeAssignment,
        FailPoint::AfterAssignment,
        FailPoint::BeforeAnswer,
        FailPoint::AfterAnswer,
    ];

    /// `BeforeSync` is called `before-sync`.
    fn name(of: impl Debug) -> String {
        let mut name = String::new();
        for letter in format!("{of:?}").chars() {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.extend(letter.to_lowercase());
        }
        name
    }

    /// The control directory. The first call writes the list of fail-points to it.
    fn control_dir() -> Option<&'static Path> {
        static DIRECTORY: OnceLock<Option<PathBuf>> = OnceLock::new();
        let found = DIRECTORY.get_or_init(|| {
            let folder = PathBuf::from(std::env::var_os("KELSON_FAULTS")?);
            let points = POINTS.map(name).join("\n");
            if let Err(error) = fs::write(folder.join("points"), points) {
                tracing::error!(%error, folder = %folder.display(), "there will be no faults");
                return None;
            }
            Some(folder)
        });
        found.as_deref()
    }

    /// Runs the action for this fail-point, if there is one.
    pub fn fail_point(point: FailPoint) {
        if let Some(directory) = control_dir()
            && let Some(order) = take_action(directory, point)
        {
            match order {
                Action::Wait(time) => std::thread::sleep(time),
                Action::Kill => {
                    // Exit without flushing or notifying anything.
                    let _ = kill_process(getpid(), Signal::KILL);
                }
            }
        }
    }

    /// Records a rare event.
    pub fn record_event(event: Event) {
        crate::simulation::context::count(&name(event));
        if let Some(directory) = control_dir()
            && let Err(error) = note(directory, &name(event))
        {
            tracing::error!(%error, ?event, "this is not counted");
        }
    }

    /// A low snapshot threshold in bytes and a short log tail, so that members soon need a
    /// snapshot.
    pub fn small_log() -> Option<(u64, u64)> {
        if crate::simulation::context::is_simulated() {
            return Some((4 << 10, 15));
        }
        control_dir().map(|_| (64 << 10, 200))
    }

    /// Whether a bug is enabled.
    pub fn has_bug(bug: Bug) -> bool {
        static ENABLED: OnceLock<Option<String>> = OnceLock::new();
        let enabled = ENABLED.get_or_init(|| std::env::var("KELSON_BUG").ok());
        enabled
            .as_ref()
            .is_some_and(|enabled| *enabled == name(bug))
    }

    #[derive(Debug, PartialEq, Eq)]
    enum Action {
        Kill,
        Wait(Duration),
    }

    fn take_action(directory: &Path, point: FailPoint) -> Option<Action> {
        let path = directory.join("order");
        let text = fs::read_to_string(&path).ok()?;
        let mut words = text.split_whitespace();
        if words.next()? != name(point) {
            return None;
        }
        let order = match words.next()? {
            "wait" => Action::Wait(Duration::from_millis(words.next()?.parse().ok()?)),
            _ => Action::Kill,
        };
        // Only the thread that removes the file runs the action.
        fs::remove_file(&path).ok()?;
        note(directory, &text).ok()?;
        Some(order)
    }

    fn note(directory: &Path, order: &str) -> io::Result<()> {
        let path = directory.join("struck");
        let mut file = File::options().append(true).create(true).open(path)?;
        file.write_all(format!("{}\n", order.trim()).as_bytes())
    }

    #[cfg(test)]
    mod tests {
        #![expect(clippy::unwrap_used, reason = "tests")]

        use super::*;

        #[test]
        fn an_action_runs_once_at_its_fail_point_and_is_recorded() {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path();
            assert_eq!(take_action(path, FailPoint::AfterSync), None);
            fs::write(path.join("order"), "after-sync wait 700").unwrap();
            assert_eq!(take_action(path, FailPoint::BeforeSync), None);
            let wait = Action::Wait(Duration::from_millis(700));
            assert_eq!(take_action(path, FailPoint::AfterSync), Some(wait));
            assert_eq!(take_action(path, FailPoint::AfterSync), None);
            fs::write(path.join("order"), "before-answer kill").unwrap();
            assert_eq!(
                take_action(path, FailPoint::BeforeAnswer),
                Some(Action::Kill)
            );
            let struck = fs::read_to_string(path.join("struck")).unwrap();
            assert_eq!(struck, "after-sync wait 700\nbefore-answer kill\n");
        }
    }
}
