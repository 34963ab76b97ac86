//! An ACME (RFC 8555) client for HTTP-01 challenges, on instant-acme.
//!
//! *Assumes*: the hosts already answer every challenge token with `TOKEN.THUMBPRINT`.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier, ChallengeType,
    Error, Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use kelson_model::pool::AcmeIssuer;
use kelson_model::time::WallTime;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::OffsetDateTime;

use crate::external_tls::ExternalTls;
use crate::outbound::{Fetcher, Proxies, Redactor, retry_after};
use crate::redacted_string::Secret;
use crate::server_certificate::ServerCertificate;

/// Six hours, for renewal information that does not say when to ask again.
const DEFAULT_RETRY_AFTER: &str = "21600";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(120));

/// Why an account or a certificate could not be obtained.
#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    /// The CA does not know the account; a new one is needed.
    #[error("the CA does not know the account")]
    UnknownAccount,
    /// The CA does not issue for these hosts, each with its reason. Others may succeed.
    #[error("the CA rejected {} of the hosts", .0.len())]
    InvalidHosts(BTreeMap<String, String>),
    /// The CA has set `Retry-After`.
    #[error("{0}")]
    RetryAfter(String, Duration),
    /// Any other failure, as the CA or the connection reported it.
    #[error("{0}")]
    Failed(String),
}

impl From<Error> for AcmeError {
    fn from(error: Error) -> Self {
        const UNKNOWN: &str = "urn:ietf:params:acme:error:accountDoesNotExist";
        match error {
            Error::Api(it) if it.r#type.as_deref() == Some(UNKNOWN) => Self::UnknownAccount,
            Error::Other(it) => it.downcast::<Self>().map_or_else(failed, |it| *it),
            other => failed(other),
        }
    }
}

impl From<String> for AcmeError {
    fn from(message: String) -> Self {
        Self::Failed(message)
    }
}

fn failed(error: impl ToString) -> AcmeError {
    AcmeError::Failed(error.to_string())
}

/// When the CA wants a certificate to be renewed (RFC 9773).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenewalWindow {
    /// The earliest time.
    pub start: WallTime,
    /// The latest time, which is after `start`.
    pub end: WallTime,
    /// When to ask again.
    pub retry_after: Duration,
}

/// An account at a CA.
pub struct AcmeAccount(Account);

impl AcmeAccount {
    /// Creates an account, and returns it with the credentials for [`Self::restore`].
    ///
    /// # Errors
    /// The CA is unreachable or refuses.
    pub async fn register(issuer: &AcmeIssuer) -> Result<(Self, Secret), AcmeError> {
        let contact = issuer.email.as_ref().map(|it| format!("mailto:{it}"));
        let contact = contact.as_deref();
        let account = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: issuer.accept_terms,
            only_return_existing: false,
        };
        let (account, credentials) = Account::builder_with_http(Transport::of(issuer)?)
            .create(&account, issuer.directory.clone(), None)
            .await?;
        let credentials = serde_json::to_string(&credentials).map_err(failed)?;
        Ok((Self(account), Secret::new(credentials)))
    }

    /// Uses an existing account.
    ///
    /// # Errors
    /// The CA is unreachable, or the credentials are malformed.
    pub async fn restore(issuer: &AcmeIssuer, credentials: &[u8]) -> Result<Self, AcmeError> {
        let credentials =
            serde_json::from_slice(credentials).map_err(|_| AcmeError::UnknownAccount)?;
        let builder = Account::builder_with_http(Transport::of(issuer)?);
        Ok(Self(builder.from_credentials(credentials).await?))
    }

    /// The thumbprint of its public key.
    pub fn thumbprint(&self) -> &str {
        self.0.key_thumbprint()
    }

    /// Asks when to renew a certificate; `None` if the CA offers no renewal information.
    ///
    /// # Errors
    /// The CA is unreachable, refuses, or suggests an empty window.
    pub async fn renewal_window(
        &self,
        certificate: &ServerCertificate,
    ) -> Result<Option<RenewalWindow>, AcmeError> {
        let Some(id) = identifier(certificate) else {
            return Ok(None);
        };
        let (info, retry_after) = match self.0.renewal_info(&id).await {
            Err(Error::Unsupported(_)) => return Ok(None),
            other => other?,
        };
        let wall = |it: OffsetDateTime| {
            WallTime(u64::try_from(it.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
        };
        let window = info.suggested_window;
        if window.end <= window.start {
            return Err(failed("the CA suggests an empty renewal window"));
        }
        Ok(Some(RenewalWindow {
            start: wall(window.start),
            end: wall(window.end),
            retry_after,
        }))
    }

    /// Orders a certificate for a new key, and returns the chain and the key in PEM. Naming the
    /// certificate that it replaces exempts the order from the CA's rate limits.
    ///
    /// # Errors
    /// The CA is unreachable, refuses, or cannot validate a host.
    pub async fn order(
        &self,
        hosts: &[String],
        profile: Option<&str>,
        replaces: Option<&ServerCertificate>,
    ) -> Result<Secret, AcmeError> {
        let names: Vec<_> = hosts.iter().cloned().map(Identifier::Dns).collect();
        if let Some(profile) = profile {
            self.check_profile(profile)?;
        }
        let request = || match profile {
            Some(profile) => NewOrder::new(&names).profile(profile),
            None => NewOrder::new(&names),
        };
        let order = match replaces.and_then(identifier) {
            None => self.0.new_order(&request()).await,
            Some(id) => match self.0.new_order(&request().replaces(id)).await {
                Ok(order) => Ok(order),
                Err(Error::Other(it)) if it.is::<AcmeError>() => Err(Error::Other(it)),
                // The CA may lack the extension, or know another account or replacement.
                Err(error) => {
                    tracing::debug!(%error, "ordering without naming the replaced certificate");
                    self.0.new_order(&request()).await
                }
            },
        };
        let mut order = order.map_err(|it| attribute(it, hosts))?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::Http01);
                let mut challenge =
                    challenge.ok_or_else(|| failed("the CA offers no HTTP-01 challenge"))?;
                challenge.set_ready().await?;
            }
        }
        let status = order.poll_ready(&POLLING).await;
        if let Err(error @ Error::Other(_)) = status {
            return Err(error.into());
        }
        if !matches!(status, Ok(OrderStatus::Ready)) {
            let invalid = failed_challenges(&mut order).await?;
            return Err(match status {
                _ if !invalid.is_empty() => AcmeError::InvalidHosts(invalid),
                Err(error) => attribute(error, hosts),
                Ok(_) => failed("the CA rejected the order"),
            });
        }
        let key = Secret::new(order.finalize().await.map_err(|it| attribute(it, hosts))?);
        let chain = order.poll_certificate(&POLLING).await?;
        Ok(Secret::new([&chain, "\n", key.expose()].concat()))
    }

    /// A CA without profiles would ignore the field.
    fn check_profile(&self, profile: &str) -> Result<(), AcmeError> {
        match self.0.profiles().next() {
            Some(_) => Ok(()),
            None => Err(failed(format!(
                "the CA has no profiles, so none is named {profile:?}; remove `acme.profile`"
            ))),
        }
    }
}

fn identifier(certificate: &ServerCertificate) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(certificate.leaf()?).ok()
}

/// Finds the hosts that a problem names, such as those that a CAA record or a policy forbids.
fn attribute(error: Error, hosts: &[String]) -> AcmeError {
    let text = error.to_string();
    let words = || text.split(|it: char| !it.is_ascii_alphanumeric() && it != '.' && it != '-');
    let named = hosts.iter().filter(|host| words().any(|it| it == *host));
    let named: BTreeMap<_, _> = named.map(|it| (it.clone(), text.clone())).collect();
    match matches!(error, Error::Api(_)) && !named.is_empty() {
        true => AcmeError::InvalidHosts(named),
        false => error.into(),
    }
}

/// The causes of an invalid order by host, which some CAs report only on the challenges.
async fn failed_challenges(order: &mut Order) -> Result<BTreeMap<String, String>, Error> {
    let (mut authorizations, mut causes) = (order.authorizations(), BTreeMap::new());
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if let Some(problem) = state.challenges.iter().find_map(|it| it.error.as_ref()) {
            let host = state.identifier().to_string();
            let cause = format!("cannot validate {host}: {problem}");
            causes.insert(host, cause);
        }
    }
    Ok(causes)
}

#[derive(Clone)]
struct Transport(Fetcher);

impl Transport {
    fn of(issuer: &AcmeIssuer) -> Result<Box<Self>, AcmeError> {
        // The library panics on a malformed directory URL.
        issuer
            .directory
            .parse::<http::Uri>()
            .map_err(|it| failed(format!("`acme.directory` is not a URL: {it}")))?;
        let fetcher = match &issuer.ca {
            None => Fetcher::with_system_roots(),
            Some(pem) => {
                let roots: Result<Vec<_>, _> =
                    CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
                let roots = roots.ok().filter(|it| !it.is_empty());
                let roots = roots.ok_or_else(|| failed("`acme.ca` has no PEM certificate"))?;
                ExternalTls::with_roots(roots)
                    .and_then(|tls| Fetcher::new(&tls, &Proxies::from_environment()))
            }
        };
        Ok(Box::new(Self(fetcher.map_err(failed)?)))
    }

    async fn send(
        self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Bytes>, AcmeError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(failed)?.to_bytes();
        let host = head.uri.authority().map_or("", |it| it.as_str());
        let unreachable = |error| failed(format!("cannot connect to {host}: {error}"));
        let url = Fetcher::check_url(&head.uri.to_string()).map_err(unreachable)?;
        let is_get = head.method == Method::GET;
        let mut request = reqwest::Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        *request.body_mut() = Some(body.into());
        let sent = self.0.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES);
        let (response, body) = sent.await.map_err(unreachable)?;
        let (status, delay) = (response.status(), retry_after(&response));
        if !status.is_success() {
            let problem = serde_json::from_slice::<Problem>(&body).ok();
            let problem = problem.filter(|it| it.r#type.is_some() || it.detail.is_some());
            let why = problem.as_ref().map_or_else(
                || {
                    format!(
                        "{host} answered {status}{}",
                        Redactor::default().explain(&body)
                    )
                },
                ToString::to_string,
            );
            // The library drops the headers of an error, and any body but a problem document.
            match delay.filter(|_| matches!(status.as_u16(), 429 | 503)) {
                Some(delay) => return Err(AcmeError::RetryAfter(why, delay)),
                None if problem.is_none() => return Err(failed(why)),
                None => {}
            }
        }
        let mut response = Response::<reqwest::Body>::from(response).map(|_| Bytes::from(body));
        // The library rejects renewal information without it.
        if is_get && delay.is_none() {
            let value = HeaderValue::from_static(DEFAULT_RETRY_AFTER);
            response.headers_mut().insert(header::RETRY_AFTER, value);
        }
        Ok(response)
    }
}

impl instant_acme::HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let response = self.clone().send(request);
        Box::pin(async move {
            let response = response.await;
            let (parts, body) = response.map_err(|it| Error::Other(it.into()))?.into_parts();
            Ok(BytesResponse {
                parts,
                body: Box::new(body),
            })
        })
    }
}
