//! Decides which certificate jobs are due, and what their results mean for a Route.

use kelson_model::object::{Health, ObjectKey};
use kelson_model::pool::AcmeIssuer;
use kelson_model::route::{ANY_HOST, RouteSpec};
use kelson_model::time::WallTime;
use kelson_state::State;
use kelson_state::record::IssuedCertificate;

use super::acme;
use super::condition::Condition;
use super::jobs::{Jobs, Work};
use super::tls_key_delivery::Origin;

/// How long before its expiry a certificate from a secret is reported.
const WARNING_MILLIS: u64 = 14 * 24 * 3_600_000;

/// The secret of a Route has not been read yet.
pub(super) struct Unchecked;

/// One pass over the certificates of a state.
pub(super) struct Certificates<'a> {
    state: &'a State,
    now: WallTime,
    issuer: Option<(ObjectKey, AcmeIssuer)>,
    jobs: &'a mut Jobs,
}

impl<'a> Certificates<'a> {
    pub(super) fn new(state: &'a State, now: WallTime, jobs: &'a mut Jobs) -> Self {
        Self {
            state,
            now,
            issuer: acme::issuer(state),
            jobs,
        }
    }

    /// Starts what the certificate of a Route needs, and reports what is wrong with it.
    pub(super) fn check(
        &mut self,
        key: &ObjectKey,
        spec: &RouteSpec,
    ) -> Result<Option<Condition>, Unchecked> {
        if spec.uses_acme() {
            return Ok(self.check_acme(key, &spec.hosts));
        }
        let Some(name) = spec.tls.as_ref().and_then(|it| it.secret_ref.as_ref()) else {
            return Ok(None);
        };
        let bad = |why: &str| {
            let message = format!("secret {name:?} cannot serve TLS: {why}");
            Ok(Some(Condition(Health::Degraded, "BadCertificate", message)))
        };
        let Some(origin) = Origin::of(self.state, key, spec) else {
            return bad("it was not set by a commit");
        };
        let certificate = match self.jobs.want(key, Work::Inspect(origin)) {
            None | Some(Ok(None)) => return Err(Unchecked),
            Some(Err(why)) => return bad(&why),
            Some(Ok(Some(certificate))) => certificate,
        };
        let (from, until) = (certificate.not_before, certificate.not_after);
        if !(from..until).contains(&self.now) {
            return bad(&format!("it is valid only from {from} to {until}"));
        }
        if let Some(host) = spec
            .hosts
            .iter()
            .find(|it| *it != ANY_HOST && !certificate.covers(it))
        {
            return bad(&format!("it is not valid for {host:?}"));
        }
        Ok((until.0 - self.now.0 < WARNING_MILLIS).then(|| {
            let message = format!("the certificate in secret {name:?} expires at {until}");
            Condition(Health::Healthy, "CertificateExpiring", message)
        }))
    }

    fn check_acme(&mut self, key: &ObjectKey, hosts: &[String]) -> Option<Condition> {
        let Some((pool, issuer)) = &self.issuer else {
            let message = "no ACME CA is configured; set `spec.ingress.acme` in an AgentPool";
            return Some(Condition(Health::Degraded, "NoIssuer", message.to_owned()));
        };
        let record = |owner: &ObjectKey| {
            self.state
                .acme
                .get(owner)
                .filter(|it| it.directory == issuer.directory)
        };
        let current = record(key).and_then(|it| it.certificate.as_ref());
        let current = current.filter(|it| {
            self.now < it.not_after && hosts.iter().all(|host| it.hosts.contains(host))
        });
        if current.is_some_and(|it| self.now < renewal_time(it)) {
            return None;
        }
        let outcome = match record(pool) {
            None => self.jobs.want(pool, Work::Register(issuer.clone())),
            Some(_) => {
                let order = acme::Order {
                    pool: pool.clone(),
                    issuer: issuer.clone(),
                    hosts: hosts.to_vec(),
                };
                self.jobs.want(key, Work::Order(order))
            }
        };
        Some(match (outcome.and_then(Result::err), current) {
            (None, Some(_)) => return None,
            (None, None) => Condition(
                Health::Progressing,
                "OrderingCertificate",
                "waiting for the ACME CA".to_owned(),
            ),
            (Some(why), Some(current)) => {
                let message = format!(
                    "cannot renew the certificate, which expires at {}: {why}",
                    current.not_after
                );
                Condition(Health::Healthy, "RenewalFailed", message)
            }
            (Some(why), None) => {
                let message = format!("cannot order a certificate: {why}");
                Condition(Health::Degraded, "OrderFailed", message)
            }
        })
    }

    /// Deletes obsolete records and re-encrypts the others after a key rotation. The certificate of
    /// a removed Route stays until it expires, so that a revert does not use up a CA's rate limit.
    pub(super) fn maintain(self, newest_key: Option<String>) {
        for (owner, record) in &self.state.acme {
            let is_obsolete = match &record.certificate {
                Some(certificate) => certificate.not_after <= self.now,
                None => self.issuer.as_ref().is_none_or(|(pool, _)| pool != owner),
            };
            if self.jobs.is_wanted(owner) {
                continue;
            }
            if is_obsolete {
                self.jobs.want(owner, Work::Delete);
            } else if newest_key.as_ref() != Some(&record.key_id) {
                self.jobs.want(owner, Work::Reencrypt(record.clone()));
            }
        }
    }
}

/// Leaves a third of the validity for retries.
fn renewal_time(certificate: &IssuedCertificate) -> WallTime {
    let (from, until) = (certificate.not_before.0, certificate.not_after.0);
    WallTime(until - until.saturating_sub(from) / 3)
}
