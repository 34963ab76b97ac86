//! The metrics of backups. They are rebuilt for each scrape, so a removed volume leaves no series.

use kelson_state::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Number, register};

type Gauges = Family<Vec<(&'static str, String)>, Number>;

pub(super) fn read(state: &State) -> Registry {
    let mut registry = Registry::with_prefix("kelson");
    let mut gauge = |name: &str, help: &str| register(&mut registry, name, help, Gauges::default());
    let failed = gauge(
        "backup_failed",
        "Whether the last attempt at a backup failed",
    );
    let late = gauge("backup_late", "Whether a scheduled backup is overdue");
    let time = gauge(
        "backup_last_success_timestamp_seconds",
        "Start of the last verified backup; 0 without one",
    );
    let duration = gauge(
        "backup_last_duration_seconds",
        "Duration of the last verified backup",
    );
    let size = gauge("backup_last_size_bytes", "Size of the last verified backup");
    let restored = gauge(
        "backup_last_restore_timestamp_seconds",
        "End of the last successful restore or restore test; 0 without one",
    );
    let test_failed = gauge("backup_test_failed", "Whether the last restore test failed");
    let test_late = gauge(
        "backup_test_late",
        "Whether a restore test has waited for too long",
    );
    let store_failed = gauge(
        "backup_store_failed",
        "Whether a repository cannot be opened or maintained",
    );
    for (owner, record) in &state.backups {
        let object = vec![
            ("namespace", owner.namespace.to_string()),
            ("kind", owner.kind.clone()),
            ("name", owner.name.clone()),
        ];
        let repository = &record.repository;
        if !repository.location.is_empty() {
            let has_failed = repository.error.is_some() || repository.scrub_error.is_some();
            store_failed.get_or_create(&object).set(has_failed.into());
        }
        for status in record.series.values() {
            let (mut labels, slot) = (object.clone(), status.slot.map(|it| it.to_string()));
            labels.extend([
                ("volume", status.volume.clone()),
                ("slot", slot.unwrap_or_default()),
            ]);
            failed
                .get_or_create(&labels)
                .set(status.error.is_some().into());
            late.get_or_create(&labels).set(status.late.into());
            time.get_or_create(&labels)
                .set(status.last.as_ref().map_or(0, |it| it.time.0 / 1000));
            let test = &status.test;
            restored
                .get_or_create(&labels)
                .set(test.last.as_ref().map_or(0, |it| it.time.0 / 1000));
            test_failed
                .get_or_create(&labels)
                .set(test.error.is_some().into());
            test_late.get_or_create(&labels).set(test.late.into());
            if let Some(last) = &status.last {
                duration
                    .get_or_create(&labels)
                    .set(last.duration.0.div_ceil(1000));
                size.get_or_create(&labels).set(last.size.0);
            }
        }
    }
    registry
}
