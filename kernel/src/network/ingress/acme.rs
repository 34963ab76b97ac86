//! Orders certificates, and stores them encrypted in the replicated state.
//!
//! *Guarantees*: no private key is in the log, a snapshot or a backup unencrypted. *Caveats*: an
//! order in progress is lost with the leader; the next leader places a new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel_runtime::blocking::blocking;
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::pool::AcmeIssuer;
use kelson_model::secret::{SecretName, SecretStorage, key_id};
use kelson_state::command::{Command, RecordAcme};
use kelson_state::record::{AcmeRecord, IssuedCertificate};
use kelson_state::{Reply, State};
use kelson_trust::{
    AcmeAccount, AcmeError, Plaintext, RenewalWindow, ServerCertificate, storage_of,
};
use tokio::time::sleep;
use tracing::warn;

use crate::handle::kernel::Kernel;
use crate::handle::leader_term::LeaderTerm;
use crate::replication::secret_keys::secret_recipient;
use crate::security::secret_error::OpenSecretError;

/// Lets a new Route or account reach the ingress nodes before the CA validates.
const PROPAGATION: Duration = Duration::from_secs(1);
/// Limits the rate of new accounts at a CA that keeps losing them.
const REREGISTRATION: Duration = Duration::from_secs(5);
/// Lets the cluster keys reach a new member before a record counts as lost.
const KEY_ARRIVAL: Duration = Duration::from_secs(30);
/// The prefix of [`secret_source`].
pub(super) const SECRET_SOURCE: &str = "secret:";
const UNTRUSTED: &str = "the CA issued an untrusted certificate, so the trusted one keeps \
    serving; use a production `acme.directory`, or set `acme.ca` for a private CA";

/// The cluster's CA, with the AgentPool that configures it.
pub(super) fn issuer(state: &State) -> Option<(ObjectKey, AcmeIssuer)> {
    state
        .ingress_pools()
        .find_map(|(key, pool)| Some((key.clone(), pool.ingress?.acme?)))
}

/// The stored certificates by namespace and host. Any Route of the namespace can use them.
pub(super) struct Issued<'a>(BTreeMap<(&'a Namespace, &'a str), Stored<'a>>);

/// A certificate with its owner and its record.
pub(super) type Stored<'a> = (&'a ObjectKey, &'a Arc<AcmeRecord>, &'a IssuedCertificate);

impl<'a> Issued<'a> {
    /// Finds the newest certificate of each host, preferably from the current CA.
    pub(super) fn new(state: &'a State) -> Self {
        let directory = issuer(state).map(|it| it.1.directory);
        let all = state
            .acme
            .iter()
            .filter_map(|(owner, it)| Some((owner, it, it.certificate.as_ref()?)));
        let mut all: Vec<Stored<'a>> = all.collect();
        all.sort_by_key(|it| (Some(&it.1.directory) == directory.as_ref(), it.2.not_before));
        let mut newest = BTreeMap::new();
        for stored in all {
            for host in &stored.2.hosts {
                newest.insert((&stored.0.namespace, host.as_str()), stored);
            }
        }
        Self(newest)
    }

    pub(super) fn get<'b>(&'b self, route: &'b ObjectKey, host: &'b str) -> Option<Stored<'b>> {
        self.0.get(&(&route.namespace, host)).copied()
    }
}

pub(super) async fn register(
    kernel: &LeaderTerm,
    pool: &ObjectKey,
    issuer: &AcmeIssuer,
) -> Result<(), AcmeError> {
    let recipient = secret_recipient(kernel).await.map_err(message)?;
    let (account, credentials) = AcmeAccount::register(issuer).await?;
    let record = AcmeRecord {
        directory: issuer.directory.clone(),
        thumbprint: account.thumbprint().to_owned(),
        key_id: key_id(&recipient),
        encrypted: encrypt(pool, credentials.expose().as_bytes(), recipient).await?,
        ..AcmeRecord::default()
    };
    Ok(store(kernel, pool, Some(record)).await?)
}

/// Asks the CA when to renew the certificate of an owner.
pub(super) async fn renewal_window(
    kernel: &LeaderTerm,
    owner: &ObjectKey,
) -> Result<Option<RenewalWindow>, AcmeError> {
    let state = kernel.state();
    let (Some((pool, issuer)), Some(record)) = (issuer(&state), state.acme.get(owner).cloned())
    else {
        return Ok(None);
    };
    let account = state
        .acme
        .get(&pool)
        .filter(|it| it.directory == issuer.directory)
        .cloned();
    let account = account.ok_or_else(|| "the ACME account is not registered yet".to_owned())?;
    drop(state);
    let certificate = open_certificate(kernel, owner, &record).await?;
    let credentials = decrypt(kernel, &pool, &account).await.map_err(message)?;
    let account = AcmeAccount::restore(&issuer, credentials.expose()).await?;
    account.renewal_window(&certificate).await
}

async fn open_certificate(
    kernel: &Kernel,
    owner: &ObjectKey,
    record: &AcmeRecord,
) -> Result<ServerCertificate, String> {
    let pem = decrypt(kernel, owner, record).await.map_err(message)?;
    ServerCertificate::from_pem(pem.expose()).map_err(message)
}

/// The certificate that a Route needs.
#[derive(Clone, PartialEq)]
pub(super) struct Order {
    pub(super) pool: ObjectKey,
    pub(super) issuer: AcmeIssuer,
    pub(super) hosts: Vec<String>,
    /// Those of them that need it.
    pub(super) due: Vec<String>,
}

impl Order {
    pub(super) async fn place(
        &self,
        kernel: &LeaderTerm,
        route: &ObjectKey,
    ) -> Result<(), AcmeError> {
        sleep(PROPAGATION).await;
        let recipient = secret_recipient(kernel).await.map_err(message)?;
        let account = kernel.state().acme.get(&self.pool).cloned();
        let account = account.ok_or(AcmeError::UnknownAccount)?;
        let credentials = decrypt(kernel, &self.pool, &account)
            .await
            .map_err(message)?;
        let ordering = async {
            let account = AcmeAccount::restore(&self.issuer, credentials.expose()).await?;
            let replaced = self.replaced(kernel, route).await;
            account
                .order(
                    &self.hosts,
                    self.issuer.profile.as_deref(),
                    replaced.as_ref(),
                )
                .await
        };
        let pem = ordering.await;
        // The controller then registers one account for all Routes.
        if matches!(pem, Err(AcmeError::UnknownAccount)) {
            warn!(object = %self.pool, "the ACME CA does not know the account; replacing it");
            sleep(REREGISTRATION).await;
            store(kernel, &self.pool, None).await?;
        }
        let pem = pem?;
        let owner = &self.free_owner(&kernel.state(), route);
        let issued = ServerCertificate::from_pem(pem.expose().as_bytes());
        let issued = issued.map_err(|why| format!("the CA's response is unusable: {why}"))?;
        self.check_trust(kernel, route, &issued).await?;
        let record = AcmeRecord {
            key_id: key_id(&recipient),
            encrypted: encrypt(owner, pem.expose().as_bytes(), recipient).await?,
            certificate: Some(IssuedCertificate {
                hosts: self.hosts.clone(),
                not_before: issued.not_before,
                not_after: issued.not_after,
            }),
            ..AcmeRecord::clone(&account)
        };
        Ok(store(kernel, owner, Some(record)).await?)
    }

    /// The certificate from this CA that is due. An order is also valid without it.
    async fn replaced(&self, kernel: &Kernel, route: &ObjectKey) -> Option<ServerCertificate> {
        let state = kernel.state();
        let issued = Issued::new(&state);
        let (owner, record, _) = self.due.iter().find_map(|host| {
            issued
                .get(route, host)
                .filter(|it| it.1.directory == self.issuer.directory)
        })?;
        open_certificate(kernel, owner, record).await.ok()
    }

    /// Fails for the hosts that a change of the CA would leave with an untrusted certificate in
    /// place of a trusted one. Only its own clients need to trust a private CA.
    async fn check_trust(
        &self,
        kernel: &LeaderTerm,
        route: &ObjectKey,
        new: &ServerCertificate,
    ) -> Result<(), AcmeError> {
        if self.issuer.ca.is_some() {
            return Ok(());
        }
        let state = kernel.state();
        let (issued, mut causes) = (Issued::new(&state), BTreeMap::new());
        for host in &self.hosts {
            if let Some((owner, record, _)) = issued.get(route, host)
                && record.directory != self.issuer.directory
                && !new.is_trusted_for(host)
            {
                let pem = decrypt(kernel, owner, record).await.map_err(message)?;
                if ServerCertificate::from_pem(pem.expose()).is_ok_and(|it| it.is_trusted_for(host))
                {
                    causes.insert(host.clone(), UNTRUSTED.to_owned());
                }
            }
        }
        match causes.is_empty() {
            true => Ok(()),
            false => Err(AcmeError::InvalidHosts(causes)),
        }
    }

    /// A key under which its certificate replaces none that another host needs.
    fn free_owner(&self, state: &State, route: &ObjectKey) -> ObjectKey {
        let (mut owner, mut number) = (route.clone(), 0);
        while let Some(stored) = state
            .acme
            .get(&owner)
            .and_then(|it| it.certificate.as_ref())
            && stored.hosts.iter().any(|it| !self.hosts.contains(it))
        {
            number += 1;
            owner.name = format!("{}.{number}", route.name);
        }
        owner
    }
}

/// Stands for the CA in the record of a certificate from a secret.
pub(super) fn secret_source(digest: &Digest) -> String {
    format!("{SECRET_SOURCE}{digest}")
}

/// Copies a valid certificate from a secret, so that nodes still get it after a bad rotation.
pub(super) async fn retain(
    kernel: &LeaderTerm,
    owner: &ObjectKey,
    (name, digest): &(SecretName, Digest),
    certificate: &IssuedCertificate,
) -> Result<(), String> {
    let file = kernel.secret_file(digest).await.map_err(message)?;
    // An external secret must stay out of the log and of backups.
    if storage_of(&file).map_err(message)? == SecretStorage::OnMembers {
        return Ok(());
    }
    let pem = kernel.open_secret_file(name, file).await.map_err(message)?;
    let recipient = secret_recipient(kernel).await?;
    let record = AcmeRecord {
        directory: secret_source(digest),
        key_id: key_id(&recipient),
        encrypted: encrypt(owner, pem.expose(), recipient).await?,
        certificate: Some(certificate.clone()),
        ..AcmeRecord::default()
    };
    store(kernel, owner, Some(record)).await
}

/// Encrypts a record for the newest key. One that no key decrypts is deleted, and so replaced.
pub(super) async fn reencrypt(
    kernel: &LeaderTerm,
    owner: &ObjectKey,
    record: &AcmeRecord,
) -> Result<(), String> {
    if !kernel
        .secret_keys()
        .iter()
        .any(|it| it.key == record.key_id)
    {
        sleep(KEY_ARRIVAL).await;
    }
    let value = match decrypt(kernel, owner, record).await {
        Err(OpenSecretError::File(error)) => {
            warn!(object = %owner, %error, "cannot decrypt an ACME record; replacing it");
            return store(kernel, owner, None).await;
        }
        other => other.map_err(message)?,
    };
    let recipient = secret_recipient(kernel).await?;
    let record = AcmeRecord {
        key_id: key_id(&recipient),
        encrypted: encrypt(owner, value.expose(), recipient).await?,
        ..record.clone()
    };
    store(kernel, owner, Some(record)).await
}

pub(super) async fn store(
    kernel: &LeaderTerm,
    owner: &ObjectKey,
    record: Option<AcmeRecord>,
) -> Result<(), String> {
    let command = RecordAcme {
        owner: owner.clone(),
        record: record.map(Arc::new),
    };
    if let Reply::Refused(refusal) = kernel
        .propose(Command::RecordAcme(command))
        .await
        .map_err(message)?
    {
        return Err(refusal.message);
    }
    Ok(())
}

pub(super) async fn decrypt(
    kernel: &Kernel,
    owner: &ObjectKey,
    record: &AcmeRecord,
) -> Result<Plaintext, OpenSecretError> {
    let file = record.encrypted.clone().into_bytes();
    kernel.open_secret_file(&secret_name(owner), file).await
}

pub(super) async fn encrypt(
    owner: &ObjectKey,
    value: &[u8],
    recipient: String,
) -> Result<String, String> {
    let (name, value) = (
        secret_name(owner),
        Plaintext::new(value.to_vec()).map_err(message)?,
    );
    let file = blocking(move || kelson_trust::encrypt(&name, &value, &[recipient])).await;
    file.map_err(message)?.map_err(message)
}

/// Not a valid name, so neither a manifest nor `kelson secret show` can refer to it.
fn secret_name(owner: &ObjectKey) -> SecretName {
    SecretName {
        namespace: owner.namespace.clone(),
        name: format!("acme.{}.{}", owner.kind, owner.name),
    }
}

fn message(error: impl ToString) -> String {
    error.to_string()
}
