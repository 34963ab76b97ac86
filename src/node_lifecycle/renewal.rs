//! Renews a node's certificate and keeps its CA bundle current.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use kelson_api_client::{Address, Client};
use kelson_backoff::Backoff;
use kelson_kernel::{MemberTrust, TrustedCas};
use kelson_model::enrol::{AuthoritiesAnswer, EnrolAnswer, FollowRequest, RenewRequest};
use kelson_model::id::Index;
use kelson_model::time::WallTime;
use kelson_trust::{
    CaBundle, ClientAuth, ClientTls, Credentials, Dialer, KeyedCertificate, NODE_CERT_LIFETIME,
    PrivateKey, ServerTls, TrustDirectory, needs_renewal,
};
use tokio::sync::watch;

/// The longest sleep, since the wall clock may be stepped.
const MAX_SLEEP: Duration = Duration::from_secs(3600);
/// The initial retry delay, which doubles after each failure.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// The maximum retry delay.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The source of a node's certificates and CA bundle.
pub(crate) enum CertificateIssuer {
    /// A member issues its own, for these hosts.
    Local(MemberTrust, Vec<String>),
    /// An agent asks a member.
    Members,
}

/// The loop that renews a node's certificate and tracks CA rotations.
pub(crate) struct CertificateRenewal {
    /// Where the certificate and the CAs are stored.
    pub(crate) directory: TrustDirectory,
    /// The issuer of new certificates.
    pub(crate) issuer: CertificateIssuer,
    /// Connects to the current members. A member connects to itself.
    pub(crate) kernel: Dialer,
    /// The server TLS configuration to update, if any.
    pub(crate) server: Option<ServerTls>,
    /// The client TLS configuration to update.
    pub(crate) client: ClientTls,
    /// Watches the index of the last CA change.
    pub(crate) ca_changes: watch::Receiver<Index>,
}

impl CertificateRenewal {
    /// Renews the certificate after two thirds of its lifetime, and adopts each CA change. Never
    /// returns.
    ///
    /// *Guarantees*: new handshakes use the new certificate, and open connections last until the
    /// old one nearly expires. A failure is logged and retried, and the current credentials stay in
    /// use.
    pub(crate) async fn run(mut self) {
        let mut acknowledged = Index(0);
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let wanted = *self.ca_changes.borrow_and_update();
            let delay = match self.reconcile(wanted, &mut acknowledged).await {
                Ok(delay) => {
                    backoff.reset();
                    delay
                }
                Err(error) => {
                    tracing::warn!(
                        error = %format!("{error:#}"),
                        "the certificate could not be renewed"
                    );
                    backoff.next_delay()
                }
            };
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                Ok(()) = self.ca_changes.changed() => {}
            }
        }
    }

    /// Adopts the CA change `wanted` and renews the certificate, as needed. Returns the time until
    /// the next check.
    async fn reconcile(&self, wanted: Index, acknowledged: &mut Index) -> Result<Duration> {
        let stored = self.directory.load()?;
        let (mut own, bundle) = stored.context("the certificate is missing")?;
        if wanted > *acknowledged || needs_renewal(own.info(), now()) {
            let trusted = self.fetch_trusted_cas(&own, &bundle).await?;
            ensure!(
                trusted.since >= wanted,
                "the member has not seen the latest CA change yet"
            );
            if trusted.bundle != bundle {
                self.install(&own, &trusted.bundle)?;
            }
            let has_current_issuer =
                |own: &KeyedCertificate| own.issuer_fingerprint().as_ref() == Some(&trusted.issuer);
            if !has_current_issuer(&own) || needs_renewal(own.info(), now()) {
                let renewed = self.request_certificate(&own, &trusted.bundle).await?;
                ensure!(
                    renewed.info().identity == own.info().identity,
                    "the new certificate is for a different identity"
                );
                ensure!(
                    has_current_issuer(&renewed),
                    "the new certificate is from a different CA"
                );
                self.install(&renewed, &trusted.bundle)?;
                own = renewed;
                tracing::info!(until = %own.info().until, "the certificate is renewed");
            }
            if trusted.since > Index(0) {
                let since = FollowRequest {
                    since: trusted.since,
                };
                let client = self.client(&own, &trusted.bundle)?;
                let _same: FollowRequest =
                    client.post_as("/v1/authorities/followed", &since).await?;
            }
            *acknowledged = trusted.since;
        }
        let left = own.info().renew_at().0.saturating_sub(now().0);
        Ok(Duration::from_millis(left).min(MAX_SLEEP))
    }

    /// Stores a certificate and bundle, and uses them for new connections.
    fn install(&self, own: &KeyedCertificate, bundle: &CaBundle) -> Result<()> {
        self.directory.save(own, bundle)?;
        if let Some(server) = &self.server {
            server.replace(own, bundle)?;
        }
        Ok(self.client.replace(bundle, Some(own))?)
    }

    /// The cluster's current CA bundle and issuer.
    async fn fetch_trusted_cas(
        &self,
        own: &KeyedCertificate,
        bundle: &CaBundle,
    ) -> Result<TrustedCas> {
        if let CertificateIssuer::Local(trust, _) = &self.issuer {
            return Ok(trust.trusted_cas());
        }
        ensure!(
            now() <= own.info().until,
            "it has expired: stop this agent and run `kelson agent join` with a new token and the \
             same data directory, which keeps its ID, tasks and volumes"
        );
        let client = self.client(own, bundle)?;
        let answer: AuthoritiesAnswer = client.get_as("/v1/authorities", &[]).await?;
        Ok(TrustedCas {
            bundle: CaBundle::from_pem(&answer.authorities)?,
            issuer: answer.certifies,
            since: answer.since,
        })
    }

    async fn request_certificate(
        &self,
        own: &KeyedCertificate,
        bundle: &CaBundle,
    ) -> Result<KeyedCertificate> {
        match &self.issuer {
            CertificateIssuer::Local(trust, hosts) => {
                let identity = &own.info().identity;
                let authority = trust.issuing_ca();
                Ok(authority.issue(identity, hosts, now(), NODE_CERT_LIFETIME)?)
            }
            CertificateIssuer::Members => {
                let key = PrivateKey::generate()?;
                let request = RenewRequest {
                    request: key.csr()?,
                };
                let client = self.client(own, bundle)?;
                let answer: EnrolAnswer = client.post_as("/v1/renew", &request).await?;
                Ok(KeyedCertificate::new(&answer.certificate, key)?)
            }
        }
    }

    fn client(&self, own: &KeyedCertificate, bundle: &CaBundle) -> Result<Client> {
        node_client(&self.directory, &self.kernel, own, bundle)
    }
}

/// An API client that authenticates as this node.
pub(crate) fn node_client(
    directory: &TrustDirectory,
    kernel: &Dialer,
    own: &KeyedCertificate,
    bundle: &CaBundle,
) -> Result<Client> {
    let own = KeyedCertificate::from_pem(&own.to_pem())?;
    let credentials = Credentials {
        addresses: kernel.addresses(),
        bundle: bundle.clone(),
        auth: ClientAuth::Certificate(Box::new(own)),
    };
    let address = Address::secure(&credentials, &directory.identity_file(), None)?;
    address.dialer().raise_epoch(kernel.epoch());
    Ok(Client::new(address)?)
}

/// The wall clock.
pub(crate) fn now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let ms = since.unwrap_or_default().as_millis();
    WallTime(u64::try_from(ms).unwrap_or(u64::MAX))
}
