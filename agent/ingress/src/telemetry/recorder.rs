//! Owns the meters, and writes their figures and log lines to the disk.
//!
//! *Caveats*: a killed proxy loses the figures of the current step, and the lines of one batch.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kelson_model::discovery::ScopedName;
use kelson_model::object::ObjectKey;
use kelson_model::route::ROUTE;
use kelson_telemetry::access_log::{self, Writer};
use kelson_telemetry::history::{self, Series, Store, ended_step, until_next_step};
use kelson_telemetry::{Requests, unix_time};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{info, warn};

use super::log_buffer::Pending;
use super::meter::{Meter, Protocol};
use crate::config::Telemetry;

const BATCH_INTERVAL: Duration = Duration::from_millis(100);
const PRUNE_INTERVAL: Duration = Duration::from_mins(10);

pub(crate) struct Recorder {
    has_metrics: bool,
    pub(crate) unmatched: Arc<Meter>,
    meters: Mutex<BTreeMap<(ScopedName, Protocol), Arc<Meter>>>,
    pending: Arc<Pending>,
    writer: Mutex<Writer>,
    store: Mutex<Store>,
    /// The activities whose failure has been logged.
    failing: Mutex<BTreeSet<&'static str>>,
}

impl Recorder {
    pub(crate) fn new(settings: &Telemetry) -> Self {
        let (pending, logs) = (Arc::default(), access_log::directory(&settings.data_dir));
        Self {
            has_metrics: settings.metrics,
            unmatched: Arc::new(Meter::new(None, Protocol::Http, Arc::clone(&pending))),
            meters: Mutex::default(),
            pending,
            writer: Mutex::new(Writer::new(logs, access_log::MAX_BYTES)),
            store: Mutex::new(Store::of(&settings.data_dir)),
            failing: Mutex::default(),
        }
    }

    pub(crate) fn meter(&self, route: &ScopedName, protocol: Protocol) -> Arc<Meter> {
        let create = || {
            let key = ObjectKey::new(ROUTE, route.namespace.clone(), &route.name);
            Arc::new(Meter::new(Some(key), protocol, Arc::clone(&self.pending)))
        };
        Arc::clone(
            self.meters
                .lock()
                .entry((route.clone(), protocol))
                .or_insert_with(create),
        )
    }

    pub(crate) fn prometheus(&self) -> String {
        if !self.has_metrics {
            return String::new();
        }
        let meters = Vec::from_iter(
            self.meters
                .lock()
                .values()
                .chain([&self.unmatched])
                .cloned(),
        );
        super::prometheus::render(&meters).unwrap_or_default()
    }

    pub(crate) fn dropped_lines(&self) -> u64 {
        self.pending.dropped.load(Relaxed)
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let logging = async {
            loop {
                self.pending.arrived.notified().await;
                sleep(BATCH_INTERVAL).await;
                self.offload(Self::write_lines).await;
            }
        };
        let sampling = async {
            loop {
                sleep(until_next_step(unix_time())).await;
                self.offload(|it| it.write_figures(ended_step(unix_time())))
                    .await;
            }
        };
        let pruning = async {
            loop {
                self.offload(Self::prune).await;
                sleep(PRUNE_INTERVAL).await;
            }
        };
        tokio::join!(logging, sampling, pruning);
    }

    /// Writes what is still in memory.
    pub(crate) async fn save(self: &Arc<Self>) {
        self.offload(|it| it.write_figures(unix_time().as_secs()))
            .await;
        self.offload(Self::write_lines).await;
    }

    async fn offload(self: &Arc<Self>, work: fn(&Self)) {
        let recorder = Arc::clone(self);
        if let Err(error) = tokio::task::spawn_blocking(move || work(&recorder)).await {
            warn!(%error, "cannot record requests");
        }
    }

    fn write_lines(&self) {
        let (mut writer, mut result) = (self.writer.lock(), Ok(()));
        self.pending.drain(|stream, lines| {
            if let Err(error) = writer.append(stream, lines) {
                let count = lines.iter().filter(|it| **it == b'\n').count();
                self.pending.dropped.fetch_add(count as u64, Relaxed);
                result = Err(error);
            }
        });
        self.report("write the access log", result);
    }

    fn write_figures(&self, time: u64) {
        let store = self.store.lock();
        let mut samples = vec![(Series::Ingress, Requests::default().into())];
        self.unmatched.sample(&mut samples);
        self.meters.lock().retain(|_, meter| {
            let is_in_use = Arc::get_mut(meter).is_none();
            meter.sample(&mut samples) || is_in_use
        });
        if self.has_metrics {
            self.report("record request metrics", store.append(time, &samples));
        }
    }

    /// The agent prunes the history too, but may be stopped.
    fn prune(&self) {
        let logs = self.writer.lock().prune(unix_time());
        let history = self
            .store
            .lock()
            .prune(unix_time().as_secs(), history::MAX_BYTES);
        self.report("delete old access logs or metrics", logs.and(history));
    }

    fn report(&self, activity: &'static str, result: io::Result<()>) {
        let mut failing = self.failing.lock();
        match result {
            Err(error) if failing.insert(activity) => warn!(%error, "cannot {activity}"),
            Ok(()) if failing.remove(activity) => info!("can {activity} again"),
            _ => {}
        }
    }
}
