//! Keeps instances of large seats ready on a follower, because restoring a million rows after an
//! election would delay the seat's first turn by seconds.
//!
//! *Flow:* a seat that has committed no turn between two scans gets a standby instance, which is
//! dropped when it commits the next. *Cost:* at most a tenth of one core, and as much memory as the
//! instances have on the leader. *Caveats:* a seat that never rests is restored after the election.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel_runtime::blocking::blocking_in_background;
use kelson_scheduler_api::{SchedulerHost, SeatId, SeatView as _, StandbyInstance};
use kelson_scheduling::round::{RoundMemory, StandbyPoint, is_no_op, plan_standby};
use kelson_scheduling::view::StateView;
use kelson_state::State;
use tokio::time::{Instant, sleep};

use crate::handle::kernel::Kernel;

/// A smaller seat is restored within a few tens of milliseconds.
const MIN_ROWS: usize = 10_000;
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a scan, as a multiple of its duration.
const REST_FACTOR: u32 = 9;

/// The standby instances of a follower.
#[derive(Default)]
pub(super) struct Standbys {
    ready: BTreeMap<SeatId, (StandbyPoint, Box<dyn StandbyInstance>)>,
    /// Each seat's turn number at the last scan, and whether it was tried with that number.
    scanned: BTreeMap<SeatId, (u64, bool)>,
}

impl Standbys {
    /// Maintains the instances until it is cancelled.
    pub(super) async fn maintain(&mut self, kernel: &Kernel) -> Infallible {
        let mut pause = SCAN_INTERVAL;
        loop {
            sleep(pause).await;
            let (state, loaded, began) = (kernel.state(), kernel.components(), Instant::now());
            let is_loaded = |seat: &SeatId| {
                let framework = state.frameworks.get(&seat.framework);
                let component = framework.and_then(|it| it.component.as_ref());
                component.is_some_and(|it| loaded.contains(it))
            };
            self.scan(&state, kernel.host(), MIN_ROWS, is_loaded).await;
            pause = SCAN_INTERVAL.max(began.elapsed() * REST_FACTOR);
        }
    }

    pub(super) async fn scan(
        &mut self,
        state: &State,
        host: &Arc<dyn SchedulerHost>,
        min_rows: usize,
        is_loaded: impl Fn(&SeatId) -> bool,
    ) {
        for (seat, _) in (self.ready).extract_if(.., |seat, it| !it.0.is_valid(state, seat)) {
            self.scanned.remove(&seat);
        }
        self.scanned.retain(|it, _| state.seats.contains_key(it));
        if state.tasks.len() + state.objects.len() < min_rows {
            return;
        }
        for (seat, record) in state.seats.iter().filter(|(it, _)| is_loaded(it)) {
            let resting = (record.turn_no, false);
            let known = self.scanned.get(seat).copied();
            if known.is_none_or(|(turn_no, _)| turn_no != record.turn_no) {
                self.scanned.insert(seat.clone(), resting);
            } else if known == Some(resting) {
                self.scanned.insert(seat.clone(), (record.turn_no, true));
                if StateView::new(state, seat).row_count() >= min_rows {
                    self.prepare(state, host, seat).await;
                }
            }
        }
    }

    async fn prepare(&mut self, state: &State, host: &Arc<dyn SchedulerHost>, seat: &SeatId) {
        let Some((request, point)) = plan_standby(state, seat) else {
            return;
        };
        let (host, now) = (Arc::clone(host), request.now);
        match blocking_in_background(move || host.standby(&request)).await {
            Ok(Ok((outcome, instance))) if is_no_op(state, seat, &outcome, now) => {
                tracing::info!(%seat, "a standby instance of the scheduler is ready");
                self.ready.insert(seat.clone(), (point, instance));
            }
            Ok(Ok(_)) => tracing::debug!(%seat, "no standby instance: the seat has work to do"),
            Ok(Err(error)) => tracing::info!(%seat, %error, "cannot prepare a standby instance"),
            Err(error) => tracing::warn!(%seat, %error, "cannot prepare a standby instance"),
        }
    }

    /// Hands the instances to the host, and returns the memory with which a new leader starts.
    pub(super) fn activate(&mut self) -> RoundMemory {
        let ready = std::mem::take(self).ready.into_iter();
        RoundMemory::with_standbys(ready.map(|(seat, (point, instance))| {
            instance.activate();
            (seat, point)
        }))
    }
}
