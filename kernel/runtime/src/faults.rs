//! Faults that tests ask for: places at which this process ends or is held up, and bugs that it
//! has on purpose. Exists behind the feature `testing`; without it every call here is empty.
//!
//! *Flow*: whoever starts a process names a folder in `KELSON_FAULTS`. The process writes there
//! which places it has (`points`), and looks at each of them for an order: a file `order` that says
//! `before-sync kill` or `before-sync wait 700`. It is carried out once, and noted in `struck`, as
//! is what happens rarely. `KELSON_BUG` names a bug. *Guarantees*: an order is noted before it is
//! carried out, so what has struck can be counted. *Caveats*: to wait holds up the thread, which is
//! what is wanted.

/// A place of the kernel that tests know by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// Entries are about to be written to the log.
    BeforeWrite,
    /// They are written, and a power cut would lose them.
    BeforeSync,
    /// What was written is durable, and nobody knows.
    AfterSync,
    /// Entries are committed, which is about to be noted.
    BeforeCommit,
    /// It is noted, and nothing is applied.
    AfterCommit,
    /// Entries are about to be applied.
    BeforeApply,
    /// They are applied, and nobody has seen it.
    AfterApply,
    /// A snapshot is whole, under a temporary name.
    BeforeRename,
    /// It has its own name, which a power cut may still lose.
    AfterRename,
    /// Assignments are about to be sent to an agent.
    BeforeAssignment,
    /// They are on their way.
    AfterAssignment,
    /// Whoever proposed is about to be answered.
    BeforeAnswer,
    /// The answers are on their way.
    AfterAnswer,
}

/// Something rare that tests want to have happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// This member leads, and knows all that was committed before.
    Led,
    /// A snapshot of another member has taken the place of the state.
    Installed,
    /// Entries of a leader that was replaced were taken out of the log.
    Truncated,
}

/// Something that is wrong with this process on purpose, to see whether it is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Entries count as durable before they are.
    AnswerBeforeSync,
    /// A vote is forgotten when the process ends.
    VoteNotSaved,
    /// A read does not ask whether this member still leads.
    ReadWithoutBarrier,
    /// What a leader decides in one term is taken in another.
    UnfencedTurn,
    /// A leader takes itself for confirmed although nobody answers it.
    LeaseWithoutMajority,
    /// A leader that is cut off goes on renewing the leases of its agents.
    RenewedWhileCutOff,
    /// A request that is tried again has lost its number.
    RetryWithoutNumber,
    /// Clients share their numbers.
    AnswerOfAnother,
    /// A change is answered before it can be read where it was asked for.
    AnswerBeforeApplied,
    /// The snapshot of another member is kept, and its state is not taken over.
    SnapshotNotRestored,
    /// A leader whose answers are lost goes on beating.
    NeverSilent,
    /// A reply is taken for that of later requests, and a leader of the past for the present one.
    EarlyReply,
}

#[cfg(not(feature = "testing"))]
mod absent {
    use super::{Bug, Event, Point};

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn has(_bug: Bug) -> bool {
        false
    }

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn reach(_point: Point) {}

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn happened(_event: Event) {}

    /// Has no effect outside test builds.
    #[inline(always)]
    pub const fn small_log() -> Option<(u64, u64)> {
        None
    }
}

#[cfg(not(feature = "testing"))]
pub use absent::{happened, has, reach, small_log};
#[cfg(feature = "testing")]
pub use present::{happened, has, reach, small_log};

#[cfg(feature = "testing")]
mod present {
    use std::fmt::Debug;
    use std::fs::{self, File};
    use std::io::{self, Write};
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;
    use std::time::Duration;

    use rustix::process::{Signal, getpid, kill_process};

    use super::{Bug, Event, Point};

    const POINTS: [Point; 13] = [
        Point::BeforeWrite,
        Point::BeforeSync,
        Point::AfterSync,
        Point::BeforeCommit,
        Point::AfterCommit,
        Point::BeforeApply,
        Point::AfterApply,
        Point::BeforeRename,
        Point::AfterRename,
        Point::BeforeAssignment,
        Point::AfterAssignment,
        Point::BeforeAnswer,
        Point::AfterAnswer,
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

    /// Where orders are; on the first call it is told there which places this process has.
    fn folder() -> Option<&'static Path> {
        static FOLDER: OnceLock<Option<PathBuf>> = OnceLock::new();
        let found = FOLDER.get_or_init(|| {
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

    /// Carries out the order for this place, if there is one.
    pub fn reach(point: Point) {
        if let Some(folder) = folder()
            && let Some(order) = take_order(folder, point)
        {
            match order {
                Order::Wait(time) => std::thread::sleep(time),
                Order::Kill => {
                    // As sudden as a power cut: nothing is written, nobody is told.
                    let _ = kill_process(getpid(), Signal::KILL);
                }
            }
        }
    }

    /// Notes that something has happened.
    pub fn happened(event: Event) {
        crate::simulation::context::count(&name(event));
        if let Some(folder) = folder()
            && let Err(error) = note(folder, &name(event))
        {
            tracing::error!(%error, ?event, "this is not counted");
        }
    }

    /// After how many bytes the log is to be cut, and how many entries are kept, where members are
    /// to fall behind it soon.
    pub fn small_log() -> Option<(u64, u64)> {
        if crate::simulation::context::is_simulated() {
            return Some((4 << 10, 15));
        }
        folder().map(|_| (64 << 10, 200))
    }

    /// Says whether this process has a bug.
    pub fn has(bug: Bug) -> bool {
        static ASKED: OnceLock<Option<String>> = OnceLock::new();
        let asked = ASKED.get_or_init(|| std::env::var("KELSON_BUG").ok());
        asked.as_ref().is_some_and(|asked| *asked == name(bug))
    }

    #[derive(Debug, PartialEq, Eq)]
    enum Order {
        Kill,
        Wait(Duration),
    }

    fn take_order(folder: &Path, point: Point) -> Option<Order> {
        let path = folder.join("order");
        let text = fs::read_to_string(&path).ok()?;
        let mut words = text.split_whitespace();
        if words.next()? != name(point) {
            return None;
        }
        let order = match words.next()? {
            "wait" => Order::Wait(Duration::from_millis(words.next()?.parse().ok()?)),
            _ => Order::Kill,
        };
        // Of several threads, the one that removes it carries it out.
        fs::remove_file(&path).ok()?;
        note(folder, &text).ok()?;
        Some(order)
    }

    fn note(folder: &Path, order: &str) -> io::Result<()> {
        let path = folder.join("struck");
        let mut file = File::options().append(true).create(true).open(path)?;
        file.write_all(format!("{}\n", order.trim()).as_bytes())
    }

    #[cfg(test)]
    mod tests {
        #![expect(clippy::unwrap_used, reason = "tests")]

        use super::*;

        #[test]
        fn an_order_is_carried_out_once_at_its_own_place_and_noted() {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path();
            assert_eq!(take_order(path, Point::AfterSync), None);
            fs::write(path.join("order"), "after-sync wait 700").unwrap();
            assert_eq!(take_order(path, Point::BeforeSync), None);
            let wait = Order::Wait(Duration::from_millis(700));
            assert_eq!(take_order(path, Point::AfterSync), Some(wait));
            assert_eq!(take_order(path, Point::AfterSync), None);
            fs::write(path.join("order"), "before-answer kill").unwrap();
            assert_eq!(take_order(path, Point::BeforeAnswer), Some(Order::Kill));
            let struck = fs::read_to_string(path.join("struck")).unwrap();
            assert_eq!(struck, "after-sync wait 700\nbefore-answer kill\n");
        }
    }
}
