//! The fate of the applied revision: how its objects do, told when that changes.

use kelson_model::id::Revision;
use kelson_model::object::Health;
use kelson_model::overrides::Order;
use kelson_model::request::{RecordFate, Request};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::is_ours;

use crate::observed::Mirror;
use crate::submit::Submitter;
use crate::trouble::Trouble;

/// How long after a refusal the kernel is asked again, in milliseconds.
const AGAIN: u64 = 30_000;

/// How far a revision has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Something of it waits.
    UnderWay,
    /// Something of it has a fault, and never will be released.
    Faulty,
    /// All of it is released.
    Released,
}

/// What the loop knows of the applied revision.
#[derive(Debug, Default)]
pub(crate) struct Fates {
    /// What its last plan said; a newer revision that is held does not change that.
    pub(crate) progress: Option<(Revision, Progress)>,
    not_before: WallTime,
}

impl Fates {
    /// Tells the kernel how the applied revision does, unless it knows.
    pub(crate) async fn record(
        &mut self,
        source: &str,
        mirror: &Mirror,
        submitter: &mut Submitter,
        now: WallTime,
    ) -> Result<(), Trouble> {
        let record = mirror.source(source).filter(|_| self.not_before <= now);
        let Some((record, applied)) = record.and_then(|it| Some((it, it.applied.as_ref()?))) else {
            return Ok(());
        };
        if self.progress.as_ref().is_none_or(|(of, _)| of != applied) {
            // Another leader has planned it; what was healthy once was released.
            if record
                .fate
                .is_none_or(|fate| fate.settled != Health::Healthy)
            {
                return Ok(());
            }
            self.progress = Some((applied.clone(), Progress::Released));
        }
        let progress = self.progress.as_ref().map(|(_, progress)| *progress);
        let (health, message) = match (progress, mirror.worst(source)) {
            (_, Some(worst)) if worst.health == Health::Degraded => {
                (Health::Degraded, format!("{} is Degraded", worst.key))
            }
            (Some(Progress::Faulty), _) => (Health::Degraded, "it has errors".to_owned()),
            (Some(Progress::Released), None) if is_off_trial(record, mirror, now) => (
                Health::Suspended,
                "all its objects do well, pinned or changed by hand".to_owned(),
            ),
            (Some(Progress::Released), None) => {
                (Health::Healthy, "all its objects do well".to_owned())
            }
            (Some(Progress::UnderWay | Progress::Released) | None, _) => {
                (Health::Progressing, String::new())
            }
        };
        if health == record.fate.map_or(Health::Progressing, |fate| fate.health) {
            return Ok(());
        }
        let fate = RecordFate {
            source: source.to_owned(),
            revision: applied.clone(),
            health,
            message,
        };
        if submitter.change(Request::RecordFate(fate)).await?.is_err() {
            self.not_before = WallTime(now.0.saturating_add(AGAIN));
        }
        Ok(())
    }
}

/// Whether an environment that another comes after runs something else than its branch asks for.
/// Then nothing soaks: a mend by hand says nothing of the revision, and a pin is no release.
fn is_off_trial(record: &SourceRecord, mirror: &Mirror, now: WallTime) -> bool {
    let is_pinned = (record.in_force(now)).any(|it| matches!(it.order, Order::Pin(_)));
    let is_changed = (mirror.by_hand().values()).any(|it| is_ours(it, &record.name));
    let comes_after = |other: &SourceRecord| {
        let before = mirror.declaration(&other.name).before(&other.name);
        before.as_ref() == Some(&record.name)
    };
    (is_pinned || is_changed) && mirror.sources().any(comes_after)
}
