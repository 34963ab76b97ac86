//! Decides which certificate jobs are due, and what their results mean for a Route.

use std::collections::BTreeSet;

use kelson_model::feature::Feature;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::pool::AcmeIssuer;
use kelson_model::route::{ANY_HOST, RouteSpec};
use kelson_model::time::WallTime;
use kelson_state::State;
use kelson_state::record::IssuedCertificate;

use super::acme::{self, Issued};
use super::condition::Condition;
use super::jobs::{Jobs, Work};
use super::order_backoff::host_key;
use super::tls_key_delivery::Origin;

/// How long before its expiry a certificate from a secret is reported.
const WARNING_MILLIS: u64 = 14 * 24 * 3_600_000;

pub(super) const BAD_CERTIFICATE: &str = "BadCertificate";
/// Follows a Route's name in the key of the last valid certificate from its secret.
const COPY: &str = ".secret";

/// The secret of a Route has not been read yet.
pub(super) struct Unchecked;

/// One pass over the certificates of a state.
pub(super) struct Certificates<'a> {
    state: &'a State,
    now: WallTime,
    issuer: Option<(ObjectKey, AcmeIssuer)>,
    issued: Issued<'a>,
    /// The hosts that need a certificate. Of the Routes that share one, the first orders it.
    needed: BTreeSet<ObjectKey>,
    /// The owners of the certificates that Routes have or had.
    in_use: BTreeSet<ObjectKey>,
    pub(super) jobs: &'a mut Jobs,
}

impl<'a> Certificates<'a> {
    pub(super) fn new(state: &'a State, now: WallTime, jobs: &'a mut Jobs) -> Self {
        Self {
            state,
            now,
            issuer: acme::issuer(state),
            issued: Issued::new(state),
            needed: BTreeSet::new(),
            in_use: BTreeSet::new(),
            jobs,
        }
    }

    /// Starts what the certificate of a Route needs, and reports what is wrong with it.
    pub(super) fn check(
        &mut self,
        key: &ObjectKey,
        spec: &RouteSpec,
    ) -> Result<Option<Condition>, Unchecked> {
        if spec.tls.is_some() {
            let stored = spec.hosts.iter().filter_map(|it| self.issued.get(key, it));
            self.in_use.extend(stored.map(|it| it.0.clone()));
        }
        if spec.uses_acme() {
            return Ok(self.check_acme(key, &spec.hosts));
        }
        let Some(name) = spec.tls.as_ref().and_then(|it| it.secret_ref.as_ref()) else {
            return Ok(None);
        };
        let bad = |why: &str| {
            let message = format!("secret {name:?} cannot serve TLS: {why}");
            Ok(Some(Condition(Health::Degraded, BAD_CERTIFICATE, message)))
        };
        let Some(secret) = Origin::secret(key, spec) else {
            return bad("it was not set by a commit");
        };
        let copy = ObjectKey {
            name: format!("{}{COPY}", key.name),
            ..key.clone()
        };
        self.in_use.insert(copy.clone());
        let (secret_name, digest) = secret.clone();
        let (source, origin) = (
            acme::secret_source(&digest),
            Origin::Secret(secret_name, digest),
        );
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
        let valid = IssuedCertificate {
            hosts: spec.hosts.clone(),
            not_before: from,
            not_after: until,
        };
        let is_copied =
            self.state.acme.get(&copy).is_some_and(|it| {
                it.directory == source && it.certificate.as_ref() == Some(&valid)
            });
        if !is_copied && self.state.has(Feature::CertificateRecords) {
            self.jobs.want(&copy, Work::Retain(secret, valid));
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
        let generation = self.state.objects.get(key)?.generation;
        let account = self
            .state
            .acme
            .get(pool)
            .filter(|it| it.directory == issuer.directory);
        // Each host that need not wait, whether it is due, and whether the CA has rejected it.
        let mut orderable = Vec::new();
        let mut conditions = Vec::new();
        for host in hosts {
            let stored = self.issued.get(key, host);
            let current =
                stored.filter(|it| it.1.directory == issuer.directory && self.now < it.2.not_after);
            let renewals = &mut self.jobs.renewals;
            let is_needed = current.is_none_or(|it| self.now >= renewals.time(issuer, it.0, it.2));
            let is_due = is_needed && self.needed.insert(host_key(key, host));
            let failure = self
                .jobs
                .failures
                .get(&host_key(key, host), &issuer.directory);
            let must_wait = failure.as_ref().is_some_and(|it| {
                self.now < it.retry_at
                    && (!is_due || it.generation.is_none_or(|it| it == generation))
            });
            if !must_wait {
                orderable.push((
                    host,
                    is_due,
                    failure.as_ref().is_some_and(|it| it.is_invalid),
                ));
            }
            if is_needed {
                let why = match account {
                    Some(_) => {
                        failure.map(|it| format!("{}; next attempt at {}", it.message, it.retry_at))
                    }
                    None => self
                        .jobs
                        .want(pool, Work::Register(issuer.clone()))
                        .and_then(Result::err),
                };
                conditions.extend(host_condition(host, current.map(|it| it.2), why));
            }
        }
        // Hosts share a certificate, because CAs limit the certificates per domain. One that was
        // rejected must not delay the others.
        if orderable
            .iter()
            .any(|(_, is_due, is_invalid)| *is_due && !is_invalid)
        {
            orderable.retain(|(.., is_invalid)| !is_invalid);
        }
        let due: Vec<_> = orderable
            .iter()
            .filter(|it| it.1)
            .map(|it| it.0.clone())
            .collect();
        if account.is_some() && !due.is_empty() {
            let hosts = orderable.iter().map(|it| it.0.clone()).collect();
            let (pool, issuer) = (pool.clone(), issuer.clone());
            self.jobs.want(
                key,
                Work::Order(acme::Order {
                    pool,
                    issuer,
                    hosts,
                    due,
                }),
            );
        }
        conditions.into_iter().max_by_key(|it| it.0.severity())
    }

    /// Deletes obsolete records and re-encrypts the others after a key rotation. The certificate of
    /// a removed Route stays until it expires, so that a revert does not use up a CA's rate limit.
    pub(super) fn maintain(self, newest_key: Option<String>) {
        let failures = self.jobs.failures.clone();
        let mut failures = failures.records();
        failures.retain(|host, it| {
            self.needed.contains(host)
                || it.failure.as_ref().is_some_and(|it| self.now < it.retry_at)
        });
        for (host, record) in &*failures {
            if self.state.has(Feature::CertificateRecords)
                && self.state.acme.get(host) != Some(record)
            {
                self.jobs.want(host, Work::Store(Some(record.clone())));
            }
        }
        for (owner, record) in &self.state.acme {
            let is_obsolete = match &record.certificate {
                // An expired one shows that its hosts must not return to plain HTTP.
                Some(_) if self.in_use.contains(owner) => false,
                Some(it) => it.not_after <= self.now || owner.name.ends_with(COPY),
                None => self.issuer.as_ref().is_none_or(|(pool, _)| pool != owner),
            };
            if self.jobs.is_wanted(owner) || failures.contains_key(owner) {
                continue;
            }
            if is_obsolete {
                self.jobs.want(owner, Work::Store(None));
            } else if newest_key.as_ref() != Some(&record.key_id) {
                self.jobs.want(owner, Work::Reencrypt(record.clone()));
            }
        }
    }
}

/// The condition of a host that needs a new certificate.
fn host_condition(
    host: &str,
    current: Option<&IssuedCertificate>,
    why: Option<String>,
) -> Option<Condition> {
    Some(match (why, current.map(|it| it.not_after)) {
        (None, Some(_)) => return None,
        (None, None) => Condition(
            Health::Progressing,
            "OrderingCertificate",
            "waiting for the ACME CA".to_owned(),
        ),
        (Some(why), Some(end)) => {
            let message =
                format!("cannot renew the certificate of {host}, which expires at {end}: {why}");
            Condition(Health::Healthy, "RenewalFailed", message)
        }
        (Some(why), None) => {
            let message = format!("cannot order a certificate for {host}: {why}");
            Condition(Health::Degraded, "OrderFailed", message)
        }
    })
}
