//! Serves the webhook endpoint through which forges and registries announce a push.
//!
//! *Flow.* `POST /hooks/<source>` is authenticated with the source's secret and triggers a fetch,
//! and with it a check of the source's tracked images and pull requests.
//!
//! *Guarantees.* A payload names nothing to fetch, so a request can only cause requests to the
//! Source's own URL, registries and forge. An unauthenticated client gets the same response whether
//! or not a source exists. Connections are limited in number, size and time.
//!
//! *Assumes.* The receiver coalesces triggers, and a proxy terminates TLS.
//!
//! *Caveats.* Decrypting a `webhookSecret` slows the response, which may reveal that its source
//! exists.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use kelson_model::config::ConfigKind;
use kelson_model::declared::Git;
use kelson_model::secret::SecretRef;
use kelson_reconciler_core::manifest::is_credential_name;
use kelson_trust::{ConnectionLimiter, Secret};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::directories::{RemoteDirectories, read_credential};
use super::registry_events::is_irrelevant_event;
use super::webhook_auth::{ReplayCache, authenticate_webhook, check_token};

const MAX_CONNECTIONS: usize = 64;
const MAX_HEAD_BYTES: usize = 16 << 10;
const MAX_BODY_BYTES: usize = 1 << 20;
/// The timeout of a whole connection, which carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after `accept` fails for lack of resources.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
const MIN_SECRET_BYTES: usize = 16;
/// How long a secret is cached. Opening one decrypts it or runs a command, and anyone can send a
/// request.
const SECRET_CACHE_SECONDS: u64 = 10;

type Answer = (StatusCode, &'static str);
const TOO_LARGE: Answer = (StatusCode::PAYLOAD_TOO_LARGE, "the body is over 1 MiB\n");
const REFUSED: Answer = (StatusCode::FORBIDDEN, "rejected; see the member's log\n");

/// Looks up sources and receives push events. Neither method may block.
pub trait WebhookSources: Send + Sync {
    /// A source's git settings, which name its secret, or `None` if it does not exist.
    fn git_of(&self, source: &str) -> Option<Git>;

    /// Signals that a source's repository may have changed.
    fn trigger_fetch(&self, source: &str);
}

/// Serves webhooks forever. Dropping the future closes its connections.
pub async fn serve_webhooks(
    listener: TcpListener,
    directories: RemoteDirectories,
    sources: Arc<dyn WebhookSources>,
) {
    let server = Arc::new(WebhookServer {
        directories,
        sources,
        seen: Mutex::default(),
        secret_cache: Mutex::default(),
        logged_at: AtomicU64::new(0),
    });
    let limiter = ConnectionLimiter::new(MAX_CONNECTIONS);
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if let Some(permit) = limiter.try_acquire(from.ip()) {
            let server = Arc::clone(&server);
            connections.spawn(async move {
                server.serve(stream).await;
                drop(permit);
            });
        }
    }
}

struct WebhookServer {
    directories: RemoteDirectories,
    sources: Arc<dyn WebhookSources>,
    seen: Mutex<ReplayCache>,
    /// Keyed by source name.
    secret_cache: Mutex<BTreeMap<String, CachedSecret>>,
    /// The second in which a rejection was last logged, so that unauthenticated clients cannot
    /// flood the log.
    logged_at: AtomicU64,
}

/// The result of opening a source's secret, with its time in seconds.
struct CachedSecret {
    secret_ref: SecretRef,
    at: u64,
    value: Option<Secret>,
}

impl WebhookServer {
    async fn serve(&self, stream: TcpStream) {
        let service = service_fn(|request| async {
            let (status, text) = self.answer(request).await;
            let mut response = Response::new(Full::new(Bytes::from_static(text.as_bytes())));
            *response.status_mut() = status;
            Ok::<_, Infallible>(response)
        });
        let mut http = http1::Builder::new();
        http.keep_alive(false).max_buf_size(MAX_HEAD_BYTES);
        let connection = http.serve_connection(TokioIo::new(stream), service);
        // Slow or malformed connections are closed.
        let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> Answer {
        let (head, body) = request.into_parts();
        let source = head.uri.path().strip_prefix("/hooks/");
        let Some(source) = source.filter(|_| head.method == Method::POST) else {
            return (
                StatusCode::NOT_FOUND,
                "only POST /hooks/SOURCE is supported\n",
            );
        };
        if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return TOO_LARGE;
        }
        let body = match Limited::new(body, MAX_BODY_BYTES).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => return TOO_LARGE,
            Err(_) => return (StatusCode::BAD_REQUEST, "the body cannot be read\n"),
        };
        let now = crate::client::system_time().0 / 1000;
        let secret = self.secret_of(source, now).await;
        // Do the same work without a secret, to keep the timing uniform.
        let none = Secret::new("");
        let key = secret.as_ref().unwrap_or(&none);
        // Docker Hub and Quay can send nothing but a URL.
        let query = head.uri.query().unwrap_or_default();
        let token = form_urlencoded::parse(query.as_bytes()).find(|it| it.0 == "token");
        let proof = match token {
            Some((_, token)) => check_token(key, &token),
            None => authenticate_webhook(key, &head.headers, &body, now),
        };
        let proof = match secret.and(proof) {
            Ok(proof) => proof,
            Err(why) => {
                if self.logged_at.swap(now, Ordering::Relaxed) != now {
                    let source: String = source.chars().take(200).collect();
                    tracing::warn!(source, why, "rejected a webhook");
                }
                return REFUSED;
            }
        };
        if is_irrelevant_event(&body) {
            return (StatusCode::OK, "no image was pushed\n");
        }
        let mut seen = self.seen.lock();
        if !seen.is_new(source, &proof, now) {
            return (StatusCode::OK, "duplicate delivery\n");
        }
        drop(seen);
        self.sources.trigger_fetch(source);
        (StatusCode::ACCEPTED, "the repository will be fetched\n")
    }

    async fn secret_of(&self, source: &str, now: u64) -> Result<Secret, &'static str> {
        let git = self.sources.git_of(source).unwrap_or_default();
        let secret = match git.webhook_secret {
            Some(secret_ref) => {
                let value = self.open(source, secret_ref, now).await;
                value.ok_or("this member cannot open its secret")?
            }
            None => self.stored_secret(git.webhook)?,
        };
        let is_long = secret.expose().len() >= MIN_SECRET_BYTES;
        is_long
            .then_some(secret)
            .ok_or("its secret is shorter than 16 characters")
    }

    fn stored_secret(&self, name: Option<String>) -> Result<Secret, &'static str> {
        let name = name.filter(|it| is_credential_name(it));
        // Always attempt a file read, so that timing reveals little.
        let stored = read_credential(
            &self
                .directories
                .credentials
                .join(name.as_deref().unwrap_or("-")),
        );
        let name = name.ok_or("no source of this name has git.webhook or git.webhookSecret")?;
        if let Some(entry) = self
            .directories
            .credentials
            .entry(ConfigKind::Webhook, &name)
        {
            return entry
                .get("secret")
                .map(Secret::new)
                .ok_or("this member cannot decrypt its secret");
        }
        let secret = stored.ok().flatten();
        secret.ok_or("this member cannot read the file of its secret")
    }

    async fn open(&self, source: &str, secret_ref: SecretRef, at: u64) -> Option<Secret> {
        if let Some(known) = self.cached_secret(source, &secret_ref, at) {
            return known;
        }
        let (name, file) = (&secret_ref.secret_ref, secret_ref.digest.as_ref());
        let plain = self.directories.open_secret(source, name, file).await.ok();
        let text = plain.as_ref().and_then(|plain| plain.as_text());
        let value = text.map(|text| Secret::new(text.trim()));
        let cached = CachedSecret {
            secret_ref,
            at,
            value: value.clone(),
        };
        self.secret_cache().insert(source.to_owned(), cached);
        value
    }

    /// The cached result of opening this secret, if it has not expired.
    fn cached_secret(
        &self,
        source: &str,
        secret_ref: &SecretRef,
        now: u64,
    ) -> Option<Option<Secret>> {
        let mut cached = self.secret_cache();
        cached.retain(|_, it| now.abs_diff(it.at) < SECRET_CACHE_SECONDS);
        let known = cached
            .get(source)
            .filter(|it| it.secret_ref == *secret_ref)?;
        Some(known.value.clone())
    }

    fn secret_cache(&self) -> MutexGuard<'_, BTreeMap<String, CachedSecret>> {
        self.secret_cache.lock()
    }
}
