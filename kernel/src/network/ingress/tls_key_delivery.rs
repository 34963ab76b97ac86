//! Sends the certificates of Routes to an ingress node.
//!
//! *Guarantees*: a private key goes only to a local caller or an agent of an ingress pool, checked
//! after a read barrier. A secret that cannot be opened leaves the node its previous certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use kelson_model::agent::AgentState;
use kelson_model::discovery::{Change, ScopedName};
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::placement::matches_pattern;
use kelson_model::route::{PrivatePem, RouteSpec, TlsUpdate};
use kelson_model::secret::SecretName;
use kelson_state::State;
use kelson_state::authz::Requester;
use kelson_state::placement::attribute;
use kelson_state::record::AcmeRecord;
use kelson_trust::Plaintext;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::acme;
use crate::handle::kernel::Kernel;
use crate::security::secret_error::OpenSecretError;

/// Coalesces state changes.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);
/// Keeps a batch of the largest secrets below 1 MiB.
const BATCH: usize = 12;

/// Where the certificate of a Route is stored.
#[derive(Clone, PartialEq)]
pub(super) enum Origin {
    Secret(SecretName, Digest),
    Acme(ObjectKey, Arc<AcmeRecord>),
}

impl Origin {
    pub(super) fn of(state: &State, route: &ObjectKey, spec: &RouteSpec) -> Option<Self> {
        let tls = spec.tls.clone()?;
        if tls.acme {
            // A renamed or split Route uses its predecessor's certificate until it has its own.
            let inherited = || {
                let siblings = state
                    .acme
                    .iter()
                    .filter(|(owner, _)| owner.namespace == route.namespace);
                let covering = siblings.filter_map(|entry| {
                    let issued = entry.1.certificate.as_ref()?;
                    let covered = spec
                        .hosts
                        .iter()
                        .filter(|it| issued.hosts.contains(it))
                        .count();
                    (covered > 0).then_some(((covered, issued.not_after), entry))
                });
                covering.max_by_key(|it| it.0).map(|it| it.1)
            };
            let (owner, record) = state.acme.get_key_value(route).or_else(inherited)?;
            return Some(Self::Acme(owner.clone(), record.clone()));
        }
        let name = SecretName {
            namespace: route.namespace.clone(),
            name: tls.secret_ref?,
        };
        Some(Self::Secret(name, tls.digest?))
    }

    pub(super) async fn open(&self, kernel: &Kernel) -> Result<Plaintext, OpenSecretError> {
        match self {
            Self::Secret(name, digest) => kernel.open_secret(name, digest).await,
            Self::Acme(route, record) => acme::decrypt(kernel, route, record).await,
        }
    }
}

/// The TLS changes for one discovery stream. It ends only with the member.
pub(crate) fn tls_changes(kernel: Kernel, who: Requester) -> BoxStream<'static, Vec<Change>> {
    let feed = Feed {
        states: kernel.watch(),
        kernel,
        who,
        thumbprint: None,
        retained: None,
        attempts: BTreeMap::new(),
    };
    stream::unfold(feed, |mut feed| async move {
        let changes = feed.next().await?.into_iter().map(Change::Tls).collect();
        Some((changes, feed))
    })
    .boxed()
}

struct Feed {
    kernel: Kernel,
    who: Requester,
    states: watch::Receiver<State>,
    thumbprint: Option<String>,
    retained: Option<TlsUpdate>,
    /// The latest origin of each Route, with the time of the retry if it could not be sent.
    attempts: BTreeMap<ScopedName, (Origin, Option<Instant>)>,
}

impl Feed {
    async fn next(&mut self) -> Option<Vec<TlsUpdate>> {
        loop {
            let (mut updates, due) = self.compare();
            if due.is_empty() && updates.is_empty() {
                sleep(MIN_INTERVAL).await;
                timeout(RETRY, self.states.changed())
                    .await
                    .unwrap_or(Ok(()))
                    .ok()?;
            }
            let opening = due.iter().map(|(_, origin)| self.open(origin));
            let opened = futures_util::future::join_all(opening).await;
            for ((name, origin), pem) in due.into_iter().zip(opened) {
                let retry = pem.is_err().then(|| Instant::now() + RETRY);
                self.attempts.insert(name.clone(), (origin, retry));
                match pem {
                    Ok(pem) => updates.push(TlsUpdate::Certificate(name, pem)),
                    Err(error) => {
                        warn!(namespace = %name.namespace, route = name.name, error, "cannot send a certificate to an ingress; will retry")
                    }
                }
            }
            if !updates.is_empty() {
                return Some(updates);
            }
        }
    }

    /// Returns the updates that need no secret, and the certificates to send next.
    fn compare(&mut self) -> (Vec<TlsUpdate>, Vec<(ScopedName, Origin)>) {
        let state = self.states.borrow_and_update().clone();
        let (mut updates, mut due, mut retained) = (Vec::new(), Vec::new(), BTreeSet::new());
        let account = acme::issuer(&state).and_then(|(pool, _)| state.acme.get(&pool));
        let thumbprint = account.map(|it| it.thumbprint.clone());
        if self.thumbprint != thumbprint {
            updates.extend(thumbprint.clone().map(TlsUpdate::Thumbprint));
            self.thumbprint = thumbprint;
        }
        let is_allowed = may_hold_keys(&state, &self.who);
        for (route, spec) in state
            .routes()
            .filter(|(_, it)| is_allowed && it.tls.is_some())
        {
            let name = ScopedName {
                namespace: route.key.namespace.clone(),
                name: route.key.name.clone(),
            };
            if let Some(origin) = Origin::of(&state, &route.key, &spec) {
                match self.attempts.get(&name).filter(|it| it.0 == origin) {
                    None => due.push((None, name.clone(), origin)),
                    Some((_, Some(retry))) if *retry <= Instant::now() => {
                        due.push((Some(*retry), name.clone(), origin))
                    }
                    Some(_) => {}
                }
            }
            retained.insert(name);
        }
        self.attempts.retain(|name, _| retained.contains(name));
        let retained = TlsUpdate::Retain(is_allowed.then_some(retained));
        if self.retained.as_ref() != Some(&retained) {
            self.retained = Some(retained.clone());
            updates.push(retained);
        }
        // Retries come last, so that secrets which time out cannot starve the others.
        due.sort_by_key(|(retry, ..)| *retry);
        let due = due
            .into_iter()
            .take(BATCH)
            .map(|(_, name, origin)| (name, origin));
        (updates, due.collect())
    }

    async fn open(&self, origin: &Origin) -> Result<PrivatePem, String> {
        let value = origin
            .open(&self.kernel)
            .await
            .map_err(|it| it.to_string())?;
        // A Route must not be a way to read other secrets.
        kelson_trust::ServerCertificate::from_pem(value.expose()).map_err(|it| it.to_string())?;
        self.kernel
            .member()
            .read_barrier()
            .await
            .map_err(|it| it.to_string())?;
        if !may_hold_keys(&self.kernel.state(), &self.who) {
            return Err("the agent has left the ingress pool".to_owned());
        }
        Ok(PrivatePem(
            String::from_utf8_lossy(value.expose()).into_owned(),
        ))
    }
}

fn may_hold_keys(state: &State, who: &Requester) -> bool {
    let agent = match who {
        Requester::Local => return true,
        Requester::Anonymous(_) => None,
        Requester::Known(known) => known.agent().and_then(|id| state.agents.get(&id)),
    };
    let Some(agent) = agent.filter(|it| it.state != AgentState::Gone) else {
        return false;
    };
    state.ingress_pools().any(|(_, pool)| {
        let mut patterns = pool.select.iter();
        patterns.all(|(name, pattern)| {
            attribute(agent, name).is_some_and(|it| matches_pattern(it, pattern))
        }) && pool
            .ingress
            .and_then(|it| it.agents)
            .is_none_or(|ids| ids.contains(&agent.id.to_string()))
    })
}
