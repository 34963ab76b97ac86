//! Sends the certificates of Routes to an ingress node.
//!
//! *Guarantees*: a private key goes only to a local caller or an agent of an ingress pool, checked
//! after a read barrier. A secret that cannot be opened leaves the node its previous certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use kelson_model::discovery::{Change, ScopedName};
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::pool::{IngressPool, default_certificate};
use kelson_model::route::{PrivatePem, RouteSpec, TlsUpdate};
use kelson_model::secret::SecretName;
use kelson_state::State;
use kelson_state::authz::Requester;
use kelson_state::record::AcmeRecord;
use kelson_trust::Plaintext;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::acme::{self, Issued};
use super::https_redirects::secured_hosts;
use super::route_view::IngressNode;
use crate::handle::kernel::Kernel;
use crate::security::secret_error::OpenSecretError;

/// Coalesces state changes.
pub(super) const MIN_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const RETRY: Duration = Duration::from_secs(10);
/// Keeps a batch of the largest secrets below 1 MiB.
pub(super) const BATCH: usize = 12;

/// Where the certificate of a Route is stored.
#[derive(Clone, PartialEq)]
pub(super) enum Origin {
    Secret(SecretName, Digest),
    Acme(ObjectKey, Arc<AcmeRecord>),
}

impl Origin {
    /// The stored certificates of a Route's hosts by age, and then its secret.
    fn of(issued: &Issued<'_>, route: &ObjectKey, spec: &RouteSpec) -> Vec<Self> {
        let secret = Self::secret(route, spec);
        let copy = secret.as_ref().map(|it| acme::secret_source(&it.1));
        let stored = spec.hosts.iter().filter_map(|it| issued.get(route, it));
        let mut stored: Vec<_> = stored
            .filter(|it| Some(&it.1.directory) != copy.as_ref())
            .collect();
        stored.sort_by_key(|it| (it.2.not_before, it.0));
        stored.dedup_by_key(|it| it.0);
        let stored = stored
            .iter()
            .map(|it| Self::Acme(it.0.clone(), it.1.clone()));
        stored
            .chain(secret.map(|(name, digest)| Self::Secret(name, digest)))
            .collect()
    }

    fn is_of_other_route(&self, state: &State, route: &ObjectKey) -> bool {
        let Self::Acme(owner, _) = self else {
            return false;
        };
        let name = owner.name.split('.').next().unwrap_or_default();
        let owner = ObjectKey::new(&owner.kind, owner.namespace.clone(), name);
        owner != *route && state.objects.contains_key(&owner)
    }

    pub(super) fn secret(route: &ObjectKey, spec: &RouteSpec) -> Option<(SecretName, Digest)> {
        let tls = spec.tls.clone()?;
        Some((
            SecretName {
                namespace: route.namespace.clone(),
                name: tls.secret_ref?,
            },
            tls.digest?,
        ))
    }

    pub(super) async fn open(&self, kernel: &Kernel) -> Result<Plaintext, OpenSecretError> {
        match self {
            Self::Secret(name, digest) => kernel.open_secret(name, digest).await,
            Self::Acme(route, record) => acme::decrypt(kernel, route, record).await,
        }
    }
}

/// The TLS changes for one discovery stream. It ends only with the member.
pub(crate) fn tls_changes(kernel: Kernel, node: IngressNode) -> BoxStream<'static, Vec<Change>> {
    let feed = Feed {
        states: kernel.watch(),
        kernel,
        node,
        thumbprint: None,
        retained: None,
        secured: None,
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
    node: IngressNode,
    states: watch::Receiver<State>,
    thumbprint: Option<String>,
    retained: Option<TlsUpdate>,
    secured: Option<BTreeSet<String>>,
    /// The latest origin of each Route, with the time of the retry if it could not be sent.
    attempts: BTreeMap<ScopedName, (Vec<Origin>, Option<Instant>)>,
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
            let opening = due
                .iter()
                .map(|(_, all)| join_all(all.iter().map(|it| self.open(it))));
            let opened = join_all(opening).await;
            for ((name, origins), pems) in due.into_iter().zip(opened) {
                let retry = pems
                    .iter()
                    .any(Result::is_err)
                    .then(|| Instant::now() + RETRY);
                self.attempts.insert(name.clone(), (origins, retry));
                for pem in pems {
                    match pem {
                        Ok(pem) => updates.push(TlsUpdate::Certificate(name.clone(), pem)),
                        Err(error) => {
                            warn!(route = %name, error, "cannot send a certificate to an ingress; will retry");
                        }
                    }
                }
            }
            if !updates.is_empty() {
                return Some(updates);
            }
        }
    }

    /// Returns the updates that need no secret, and the certificates to send next.
    fn compare(&mut self) -> (Vec<TlsUpdate>, Vec<(ScopedName, Vec<Origin>)>) {
        let state = self.states.borrow_and_update().clone();
        let (mut updates, mut due, mut retained) = (Vec::new(), Vec::new(), BTreeSet::new());
        let account = acme::issuer(&state).and_then(|(pool, _)| state.acme.get(&pool));
        let thumbprint = account.map(|it| it.thumbprint.clone());
        if self.thumbprint != thumbprint {
            updates.extend(thumbprint.clone().map(TlsUpdate::Thumbprint));
            self.thumbprint = thumbprint;
        }
        let is_allowed = may_hold_keys(&state, &self.node.who);
        let pools = self.node.pools(&state);
        let issued = Issued::new(&state);
        let default = pools_of(&state, &self.node.who)
            .into_iter()
            .find_map(|it| it.default_certificate);
        for (route, spec) in state
            .routes()
            .filter(|(_, it)| is_allowed && it.tls.is_some())
        {
            let name = ScopedName {
                namespace: route.key.namespace.clone(),
                name: route.key.name.clone(),
            };
            let origins = Origin::of(&issued, &route.key, &spec);
            let is_default = default.as_ref().is_some_and(|it| *it == name.to_string());
            for name in is_default
                .then(default_certificate)
                .into_iter()
                .chain(pools.serve(&spec).then_some(name))
            {
                let mut origins = origins.clone();
                if !spec.uses_acme() {
                    // A stored copy can lag behind its secret, so it must not displace what the
                    // node has already received for this Route or another one.
                    origins.retain(|it| !it.is_of_other_route(&state, &route.key));
                    if self.attempts.get(&name).is_some_and(|it| it.0 != origins) {
                        origins.retain(|it| matches!(it, Origin::Secret(..)));
                    }
                }
                match self.attempts.get(&name).filter(|it| it.0 == origins) {
                    None => due.push((None, name.clone(), origins)),
                    Some((_, Some(retry))) if *retry <= Instant::now() => {
                        due.push((Some(*retry), name.clone(), origins));
                    }
                    Some(_) => {}
                }
                retained.insert(name);
            }
        }
        self.attempts.retain(|name, _| retained.contains(name));
        let retained = TlsUpdate::Retain(is_allowed.then_some(retained));
        if self.retained.as_ref() != Some(&retained) {
            self.retained = Some(retained.clone());
            updates.push(retained);
        }
        // After the certificates, so that a redirected client finds them.
        if due.iter().all(|(retry, ..)| retry.is_some()) {
            let secured = secured_hosts(&state, &issued, matches!(self.node.who, Requester::Local));
            if self.secured.replace(secured.clone()).as_ref() != Some(&secured) {
                updates.push(TlsUpdate::Secured(secured));
            }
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
        confirm_access(&self.kernel, &self.node.who).await?;
        Ok(PrivatePem(
            String::from_utf8_lossy(value.expose()).into_owned(),
        ))
    }
}

/// Checks against the leader's state that a node may still hold secrets.
pub(super) async fn confirm_access(kernel: &Kernel, who: &Requester) -> Result<(), String> {
    kernel
        .member()
        .read_barrier()
        .await
        .map_err(|it| it.to_string())?;
    if !may_hold_keys(&kernel.state(), who) {
        return Err("the agent has left the ingress pool".to_owned());
    }
    Ok(())
}

pub(super) fn may_hold_keys(state: &State, who: &Requester) -> bool {
    matches!(who, Requester::Local) || !pools_of(state, who).is_empty()
}

/// The ingress pools of an agent. A local caller is in all of them.
fn pools_of(state: &State, who: &Requester) -> Vec<IngressPool> {
    let pools = state.ingress_pools().map(|it| it.1);
    let agent = match who {
        Requester::Local => return pools.filter_map(|it| it.ingress).collect(),
        Requester::Anonymous(_) => None,
        Requester::Known(known) => known.agent().and_then(|id| state.agents.get(&id)),
    };
    let selecting = agent.into_iter().flat_map(|it| state.pools_selecting(it));
    selecting.filter_map(|it| it.1.ingress).collect()
}
