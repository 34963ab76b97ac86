//! The metrics of backups. They are rebuilt for each scrape, so a removed volume leaves no series.

use kelson_model::metrics::{self, Definition};
use kelson_state::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Number, register};

type Gauges = Family<Vec<(&'static str, String)>, Number>;

pub(super) fn read(state: &State) -> Registry {
    let mut registry = Registry::default();
    let mut gauge = |definition: Definition| register(&mut registry, definition, Gauges::default());
    let failed = gauge(metrics::BACKUP_FAILED);
    let late = gauge(metrics::BACKUP_LATE);
    let time = gauge(metrics::BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS);
    let duration = gauge(metrics::BACKUP_LAST_DURATION_SECONDS);
    let size = gauge(metrics::BACKUP_LAST_SIZE_BYTES);
    let restored = gauge(metrics::BACKUP_LAST_RESTORE_TIMESTAMP_SECONDS);
    let test_failed = gauge(metrics::BACKUP_TEST_FAILED);
    let test_late = gauge(metrics::BACKUP_TEST_LATE);
    let store_failed = gauge(metrics::BACKUP_STORE_FAILED);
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
