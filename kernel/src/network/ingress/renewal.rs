//! When each certificate from an ACME CA is renewed.
//!
//! *Flow*: a task per certificate polls the CA's renewal information (RFC 9773). Until it has an
//! answer, and with a CA that gives none, the validity decides. *Guarantees*: no answer delays a
//! renewal into the last sixth of the validity, or causes more than one order an hour.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::pool::AcmeIssuer;
use kelson_model::time::WallTime;
use kelson_state::record::IssuedCertificate;
use kelson_trust::{AcmeError, RenewalWindow};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::acme;
use crate::handle::leader_term::LeaderTerm;

const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// Let's Encrypt asks for at least two checks a day.
const MAX_INTERVAL: Duration = Duration::from_hours(6);
const CONCURRENT_CHECKS: usize = 4;
const HOUR: u64 = 3_600_000;
/// A certificate with less validity is renewed halfway.
const SHORT_VALIDITY: u64 = 10 * 24 * HOUR;

struct Poller {
    issuer: AcmeIssuer,
    certificate: IssuedCertificate,
    /// Before this time, the CA's answer does not start a renewal.
    not_before: WallTime,
    window: watch::Receiver<Option<RenewalWindow>>,
    is_wanted: bool,
    /// Aborts the task when it is dropped.
    _task: JoinSet<()>,
}

/// The pollers of one term, by the owner of their certificate.
pub(super) struct Renewals {
    kernel: LeaderTerm,
    checks: Arc<Semaphore>,
    pollers: BTreeMap<ObjectKey, Poller>,
}

impl Renewals {
    pub(super) fn new(kernel: LeaderTerm) -> Self {
        Self {
            kernel,
            checks: Arc::new(Semaphore::new(CONCURRENT_CHECKS)),
            pollers: BTreeMap::new(),
        }
    }

    /// When to renew a certificate of the current CA. Starts or keeps its poller.
    pub(super) fn time(
        &mut self,
        issuer: &AcmeIssuer,
        owner: &ObjectKey,
        certificate: &IssuedCertificate,
    ) -> WallTime {
        let before = self.pollers.get_mut(owner);
        let not_before = match before {
            Some(it) if it.certificate != *certificate => WallTime(self.kernel.wall().0 + HOUR),
            Some(it) if it.issuer == *issuer => {
                it.is_wanted = true;
                return renewal_time(certificate, *it.window.borrow(), it.not_before);
            }
            Some(_) | None => WallTime(0),
        };
        let ((report, window), mut task) = (watch::channel(None), JoinSet::new());
        let checks = Arc::clone(&self.checks);
        task.spawn(poll(self.kernel.clone(), checks, owner.clone(), report));
        let poller = Poller {
            issuer: issuer.clone(),
            certificate: certificate.clone(),
            not_before,
            window,
            is_wanted: true,
            _task: task,
        };
        self.pollers.insert(owner.clone(), poller);
        renewal_time(certificate, None, not_before)
    }

    /// Ends a pass.
    pub(super) fn cancel_unwanted(&mut self) {
        self.pollers
            .retain(|_, it| std::mem::take(&mut it.is_wanted));
    }
}

async fn poll(
    kernel: LeaderTerm,
    checks: Arc<Semaphore>,
    owner: ObjectKey,
    report: watch::Sender<Option<RenewalWindow>>,
) {
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    loop {
        let permit = checks.acquire().await;
        let delay = match acme::renewal_window(&kernel, &owner).await {
            Ok(window) => {
                backoff.reset();
                report.send_replace(window);
                window.map_or(MAX_INTERVAL, |it| it.retry_after)
            }
            Err(error) => {
                warn!(object = %owner, %error, "cannot get renewal information; will retry");
                match error {
                    AcmeError::RetryAfter(_, asked) => asked.max(backoff.next_delay()),
                    AcmeError::UnknownAccount
                    | AcmeError::InvalidHosts(_)
                    | AcmeError::Failed(_) => backoff.next_delay(),
                }
            }
        };
        drop(permit);
        sleep(delay.clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// A time in the CA's window. Without one, it leaves a third of the validity for retries, or half
/// of a short one. The host name spreads out renewals.
fn renewal_time(
    certificate: &IssuedCertificate,
    window: Option<RenewalWindow>,
    not_before: WallTime,
) -> WallTime {
    let (from, until) = (certificate.not_before.0, certificate.not_after.0);
    let validity = until.saturating_sub(from);
    let host = certificate.hosts.first();
    let seed = host.map_or(0, |it| Digest::of(it.as_bytes()).number());
    let reserve = validity / if validity < SHORT_VALIDITY { 2 } else { 3 };
    let default = until - reserve - seed % (validity / 30 + 1);
    WallTime(window.map_or(default, |it| {
        let suggested = it.start.0 + seed % it.end.0.saturating_sub(it.start.0).max(1);
        suggested
            .max(not_before.0.min(default))
            .min(until - validity / 6)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewal_hour(days: u64, window: Option<u64>, not_before: u64) -> u64 {
        let certificate = IssuedCertificate {
            hosts: vec!["a.test".to_owned()],
            not_before: WallTime(0),
            not_after: WallTime(days * 24 * HOUR),
        };
        let window = window.map(|hour| RenewalWindow {
            start: WallTime(hour * HOUR),
            end: WallTime((hour + 1) * HOUR),
            retry_after: MAX_INTERVAL,
        });
        renewal_time(&certificate, window, WallTime(not_before * HOUR)).0 / HOUR
    }

    #[test]
    fn a_short_certificate_is_renewed_halfway_and_a_long_one_after_two_thirds() {
        assert!((67..=72).contains(&renewal_hour(6, None, 0)));
        assert!((57 * 24..=60 * 24).contains(&renewal_hour(90, None, 0)));
    }

    #[test]
    fn the_window_of_the_ca_applies_but_neither_loops_nor_risks_expiry() {
        assert_eq!(renewal_hour(90, Some(5), 0), 5);
        assert_eq!(renewal_hour(90, Some(70 * 24), 0), 70 * 24);
        assert_eq!(renewal_hour(90, Some(5), 9), 9);
        assert_eq!(renewal_hour(90, Some(100 * 24), 0), 75 * 24);
    }
}
