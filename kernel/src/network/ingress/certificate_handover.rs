//! Copies the ACME certificates of an Environment to the cluster that it is moving to, which cannot
//! pass a challenge before the switch.
//!
//! *Flow*: the target asks before it opens its receivers, so the source never stops its tasks
//! earlier. After the switch, the copies serve until the target has ordered its own.
//!
//! *Guarantees*: the source encrypts only for the key that it reads from the target of a move in
//! progress, so the answer is of no use to another reader.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::Method;
use kelson_model::object::ObjectKey;
use kelson_model::route::ROUTE;
use kelson_model::secret::{KeysReport, key_id};
use kelson_state::State;
use kelson_state::record::{AcmeRecord, IssuedCertificate};
use kelson_trust::ServerCertificate;
use serde::{Deserialize, Serialize};

use super::acme::{self, Issued, SECRET_SOURCE};
use crate::configuration::clusters::ClusterClient;
use crate::handle::kernel::Kernel;
use crate::handle::leader_term::LeaderTerm;
use crate::replication::secret_keys::secret_recipient;

/// The path at which the source of a move serves the certificates.
pub(crate) const CERTIFICATES_PATH: &str = "/v1/clusters/certificates";
const KEYS_PATH: &str = "/v1/secrets/keys";

/// A certificate on its way to another cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct MovingCertificate {
    /// The key of its record in the target.
    owner: ObjectKey,
    hosts: Vec<String>,
    /// The chain and its private key, encrypted for the target.
    encrypted: String,
}

/// The hosts of the Routes that do not belong to a source.
fn foreign_hosts(state: &State, source: &str) -> BTreeSet<String> {
    let routes = state.routes();
    let foreign = routes.filter(|it| it.0.source.as_deref() != Some(source));
    foreign.flat_map(|it| it.1.hosts).collect()
}

/// The records that an Environment's Routes use, each with its hosts. A certificate that is also
/// valid for a host of another source stays here.
fn moving_records(state: &State, source: &str) -> BTreeMap<ObjectKey, (AcmeRecord, Vec<String>)> {
    let (issued, foreign) = (Issued::new(state), foreign_hosts(state, source));
    let mut found = BTreeMap::new();
    for (route, spec) in state.routes() {
        if route.source.as_deref() != Some(source) || !spec.uses_acme() {
            continue;
        }
        for host in &spec.hosts {
            if let Some((owner, record, certificate)) = issued.get(&route.key, host)
                && !record.directory.starts_with(SECRET_SOURCE)
                && certificate.hosts.iter().all(|it| !foreign.contains(it))
            {
                let hosts = certificate.hosts.clone();
                found.insert(owner.clone(), (AcmeRecord::clone(record), hosts));
            }
        }
    }
    found
}

/// Encrypts the certificates of an Environment for the cluster that it is moving to.
pub(crate) async fn export_certificates(
    kernel: &Kernel,
    source: &str,
) -> Result<Vec<MovingCertificate>, String> {
    let (to, records) = {
        let state = kernel.state();
        let departure = state.ownership(source).and_then(|it| it.departure.as_ref());
        let departure = departure.filter(|it| it.is_active());
        let departure = departure.ok_or_else(|| format!("{source} is not moving"))?;
        (departure.to.clone(), moving_records(&state, source))
    };
    let mut all = Vec::new();
    if records.is_empty() {
        return Ok(all);
    }
    let client = ClusterClient::of(kernel, &to)?;
    let keys: KeysReport = client.call(Method::GET, KEYS_PATH, Vec::new()).await?;
    for (key, (record, hosts)) in records {
        let pem = acme::decrypt(kernel, &key, &record).await;
        let pem = pem.map_err(|it| it.to_string())?;
        let owner = ObjectKey {
            name: format!("{}.moved", key.name),
            ..key
        };
        let encrypted = acme::encrypt(&owner, pem.expose(), keys.recipient.clone()).await?;
        all.push(MovingCertificate {
            owner,
            hosts,
            encrypted,
        });
    }
    Ok(all)
}

/// Whether an arriving Environment may store a certificate here.
fn is_permitted(state: &State, source: &str, moving: &MovingCertificate) -> bool {
    let (tenancy, foreign) = (state.tenancy(source), foreign_hosts(state, source));
    moving.owner.kind == ROUTE
        && moving.owner.name.ends_with(".moved")
        && tenancy.is_some_and(|it| it.key_denial(&moving.owner).is_none())
        && moving.hosts.iter().all(|it| !foreign.contains(it))
}

/// Stores the certificates of an Environment that is arriving from the cluster `from`.
pub(crate) async fn import_certificates(
    kernel: &LeaderTerm,
    source: &str,
    from: &str,
) -> Result<(), String> {
    let (client, path) = (
        ClusterClient::of(kernel, from)?,
        format!("{CERTIFICATES_PATH}?source={source}"),
    );
    let mut all: Vec<MovingCertificate> = client.call(Method::GET, &path, Vec::new()).await?;
    all.retain(|it| is_permitted(&kernel.state(), source, it));
    for moving in all {
        let mut record = AcmeRecord {
            // No CA has this directory, so the cluster orders its own certificate at once.
            directory: format!("cluster:{from}"),
            encrypted: moving.encrypted,
            ..AcmeRecord::default()
        };
        let pem = acme::decrypt(kernel, &moving.owner, &record).await;
        let pem = pem.map_err(|it| it.to_string())?;
        let parsed = ServerCertificate::from_pem(pem.expose()).map_err(|it| it.to_string())?;
        record.certificate = Some(IssuedCertificate {
            hosts: moving.hosts,
            not_before: parsed.not_before,
            not_after: parsed.not_after,
        });
        // The source may have used a key that has been rotated since.
        let recipient = secret_recipient(kernel).await?;
        record.key_id = key_id(&recipient);
        record.encrypted = acme::encrypt(&moving.owner, pem.expose(), recipient).await?;
        acme::store(kernel, &moving.owner, Some(record)).await?;
    }
    Ok(())
}
