//! When each host whose order has failed may be ordered again.
//!
//! Let's Encrypt allows five failed validations per host and hour, and pauses a host that keeps
//! failing more than once a day. The controller replicates these records for the next leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::object::ObjectKey;
use kelson_model::time::WallTime;
use kelson_state::State;
use kelson_state::record::{AcmeRecord, OrderFailure};
use kelson_trust::AcmeError;
use parking_lot::{Mutex, MutexGuard};

use super::acme::Order;

const HOUR: u64 = 3_600_000;
/// The longest `Retry-After` that is believed.
const MAX_RETRY_AFTER: u64 = 14 * 24 * HOUR;
const MAX_MESSAGE_CHARS: usize = 400;

/// The failures that this leader knows of. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OrderBackoff(Arc<Mutex<BTreeMap<ObjectKey, Arc<AcmeRecord>>>>);

/// The owner of the failures of one of a Route's hosts.
pub(super) fn host_key(route: &ObjectKey, host: &str) -> ObjectKey {
    ObjectKey::new("Host", route.namespace.clone(), host)
}

impl OrderBackoff {
    pub(super) fn load(state: &State) -> Self {
        let stored = state
            .acme
            .clone()
            .into_iter()
            .filter(|(_, it)| it.failure.is_some());
        Self(Arc::new(Mutex::new(stored.collect())))
    }

    pub(super) fn records(&self) -> MutexGuard<'_, BTreeMap<ObjectKey, Arc<AcmeRecord>>> {
        self.0.lock()
    }

    pub(super) fn get(&self, host: &ObjectKey, directory: &str) -> Option<OrderFailure> {
        self.records()
            .get(host)
            .filter(|it| it.directory == directory)?
            .failure
            .clone()
    }

    /// Delays the hosts that an error names, or else those for which the order was placed.
    pub(super) fn record(
        &self,
        route: &ObjectKey,
        order: &Order,
        generation: u64,
        error: &AcmeError,
        now: WallTime,
    ) {
        let all = || {
            order
                .due
                .iter()
                .map(|it| (it.clone(), error.to_string()))
                .collect()
        };
        let (causes, asked) = match error {
            AcmeError::UnknownAccount => return,
            AcmeError::InvalidHosts(causes) => (causes.clone(), None),
            AcmeError::RetryAfter(why, delay) => {
                // A limit on one name or registered domain quotes it.
                let is_named = |host: &&String| {
                    why.split('"')
                        .any(|it| *host == it || host.ends_with(&format!(".{it}")))
                };
                let named: BTreeMap<_, _> = order
                    .hosts
                    .iter()
                    .filter(is_named)
                    .map(|it| (it.clone(), why.clone()))
                    .collect();
                (
                    if named.is_empty() { all() } else { named },
                    Some(delay.as_secs().saturating_mul(1000)),
                )
            }
            AcmeError::Failed(_) => (all(), None),
        };
        let is_invalid = matches!(error, AcmeError::InvalidHosts(_));
        let records = causes.iter().map(|(host, cause)| {
            let (key, directory) = (host_key(route, host), order.issuer.directory.clone());
            let before = self.get(&key, &directory);
            let count = before.as_ref().map_or(1, |it| it.count.saturating_add(1));
            let delay = delay(count, is_invalid).max(asked.unwrap_or(0).min(MAX_RETRY_AFTER));
            let failure = Some(OrderFailure {
                count,
                retry_at: WallTime(now.0.saturating_add(delay)),
                generation: asked.is_none().then_some(generation),
                is_invalid: is_invalid || before.is_some_and(|it| it.is_invalid),
                message: cause.chars().take(MAX_MESSAGE_CHARS).collect(),
            });
            (
                key,
                Arc::new(AcmeRecord {
                    directory,
                    failure,
                    ..AcmeRecord::default()
                }),
            )
        });
        let records: Vec<_> = records.collect();
        self.records().extend(records);
    }
}

/// The wait after a number of consecutive failures, in ms.
fn delay(count: u32, is_invalid: bool) -> u64 {
    match count {
        ..=5 => 2500 * 4_u64.pow(count),
        30.. if is_invalid => 24 * HOUR,
        _ => HOUR,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kelson_model::object::Namespace;
    use kelson_model::pool::AcmeIssuer;

    use super::*;

    #[test]
    fn only_the_failing_host_waits_and_retry_after_outlasts_a_new_generation() {
        let route = ObjectKey::new("Route", Namespace::default_namespace(), "shop");
        let hosts = vec!["a.test".to_owned(), "b.test".to_owned()];
        let order = Order {
            pool: route.clone(),
            issuer: AcmeIssuer::default(),
            due: hosts.clone(),
            hosts,
        };
        let backoff = OrderBackoff::default();
        let wait = |host| {
            backoff
                .get(&host_key(&route, host), "")
                .map(|it| (it.retry_at.0, it.generation))
        };
        let invalid = AcmeError::InvalidHosts([("b.test".to_owned(), String::new())].into());
        backoff.record(&route, &order, 1, &invalid, WallTime(0));
        assert_eq!(
            [wait("a.test"), wait("b.test")],
            [None, Some((10_000, Some(1)))]
        );
        let limited = AcmeError::RetryAfter(String::new(), Duration::from_hours(3));
        backoff.record(&route, &order, 1, &limited, WallTime(0));
        assert_eq!(wait("a.test"), Some((3 * HOUR, None)));
    }
}
