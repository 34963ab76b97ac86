//! The API client: reads, changes, uploads and watches.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use kelson_model::code::Code;
use kelson_model::id::{Digest, Index};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Beginning, Request, Submission};
use kelson_model::time::ClusterTime;
use kelson_model::view::{ErrorReport, MemberInfo};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;
use tokio::time::sleep;

use crate::address::Address;
use crate::error::{ClientError, ErrorKind};
use crate::stream::ByteStream;
use crate::transport::{self, JsonResponse, READ_TIMEOUT, RESPONSE_TIMEOUT, percent_encoded};

/// A client of one kernel. Each request has a connection of its own.
pub struct Client {
    address: Address,
    name: String,
    sequence: AtomicU64,
    /// The start of its session, once the kernel has reported it.
    since: OnceCell<ClusterTime>,
    /// Allows stale reads from a member that has reached this index.
    stale: Option<u64>,
}

/// How long a request with an unknown outcome is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// One line of `/v1/watch`, with rows of type `T`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", bound = "T: Deserialize<'de> + Default")]
pub struct WatchBatch<T = Value> {
    /// The state index that the client has reached after this batch.
    pub index: u64,
    /// Whether the client must drop its cache, because the changes since its index were compacted.
    #[serde(default)]
    pub restart: bool,
    /// Whether the client has caught up.
    #[serde(default)]
    pub current: bool,
    /// The changed rows.
    #[serde(default)]
    pub rows: Vec<WatchRow<T>>,
}

/// One row that has changed.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchRow<T = Value> {
    /// `object`, `task`, `event`, …
    pub kind: String,
    /// Its key within its kind.
    #[serde(default)]
    pub key: String,
    /// The row; null if it was deleted.
    #[serde(default)]
    pub json: T,
}

/// The result of an applied change.
#[derive(Debug, Clone, Copy, Deserialize)]
pub struct Done {
    /// The index of its entry.
    pub index: Index,
    /// The resulting generation, if an object changed.
    pub generation: Option<u64>,
}

impl Client {
    /// Creates a client with a random ID.
    ///
    /// # Errors
    /// The system's random source fails.
    pub fn new(address: Address) -> std::io::Result<Self> {
        let mut random = [0_u8; 12];
        rustix::rand::getrandom(&mut random, rustix::rand::GetRandomFlags::empty())?;
        let hex = hex::encode(random);
        Ok(Self {
            address,
            name: format!("cli-{hex}"),
            sequence: AtomicU64::new(1),
            since: OnceCell::new(),
            stale: None,
        })
    }

    /// Allows stale reads from any member that has reached this index. `None` requires
    /// quorum-confirmed reads.
    pub fn with_stale(self, stale: Option<u64>) -> Self {
        Self { stale, ..self }
    }

    /// The kernel's address.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Asks the server to identify itself; `None` if it refuses or is not a kernel.
    ///
    /// # Errors
    /// When no response can be read.
    pub async fn member_info(&self) -> Result<Option<MemberInfo>, ClientError> {
        let sent = transport::send(&self.address, Method::GET, "/v1/info", None, READ_TIMEOUT);
        let received = transport::read(&self.address, sent.await?).await?;
        Ok(MemberInfo::deserialize(&received.body).ok())
    }

    /// The cluster version; `None` if the member does not report it.
    ///
    /// # Errors
    /// When no member can be reached.
    pub async fn cluster_version(&self) -> Result<Option<u32>, ClientError> {
        let sent = transport::send(&self.address, Method::GET, "/v1/client", None, READ_TIMEOUT);
        let response = sent.await?;
        let version = response.headers().get("kelson-cluster-version");
        let version = version.and_then(|it| it.to_str().ok()?.parse().ok());
        self.accepted(transport::read(&self.address, response).await?)?;
        Ok(version)
    }

    /// Sends a GET request and returns the JSON body.
    ///
    /// # Errors
    /// No member can be reached, or the kernel refuses.
    pub async fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, ClientError> {
        let min_index = self.stale.map(|index| index.to_string());
        let mut query = query.to_vec();
        if let Some(min_index) = &min_index {
            query.extend([("stale", "true"), ("min_index", min_index.as_str())]);
        }
        let target = target(path, &query);
        let mut received = self.get_once(&target).await?;
        // This member may be in the minority of a partition.
        if is_retryable(&received) && transport::fail_over(&self.address).await {
            received = self.get_once(&target).await?;
        }
        self.accepted(received)
    }

    async fn get_once(&self, target: &str) -> Result<JsonResponse, ClientError> {
        // That list comes from the stores, and not from the member's memory.
        let limit = match target.split('?').next() {
            Some("/v1/backups") => RESPONSE_TIMEOUT,
            _ => READ_TIMEOUT,
        };
        let sent = transport::send(&self.address, Method::GET, target, None, limit);
        transport::read(&self.address, sent.await?).await
    }

    /// Sends a GET request and deserializes the response.
    ///
    /// # Errors
    /// As [`Client::get`], or the response has an unknown format.
    pub async fn get_as<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, ClientError> {
        let value = self.get(path, query).await?;
        self.parsed(path, value)
    }

    /// Deserializes a response body.
    pub fn parsed<T: DeserializeOwned>(&self, path: &str, value: Value) -> Result<T, ClientError> {
        serde_json::from_value(value).map_err(|error| {
            ClientError::new(
                ErrorKind::Refused,
                format!(
                    "cannot parse the response from {}{path}: {error}",
                    self.address
                ),
            )
            .with_hint("check with `kelson version` that the client and the cluster match")
        })
    }

    /// Sends a body to a path.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn post(&self, path: &str, body: &Value) -> Result<Value, ClientError> {
        let response = transport::send(
            &self.address,
            Method::POST,
            path,
            Some(body),
            RESPONSE_TIMEOUT,
        )
        .await?;
        let received = transport::read(&self.address, response).await?;
        self.accepted(received)
    }

    /// Sends a POST request and deserializes the response.
    ///
    /// # Errors
    /// As [`Client::get_as`].
    pub async fn post_as<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_value(request).map_err(|error| {
            ClientError::invalid(format!("the request cannot be sent: {error}"))
        })?;
        let answer = self.post(path, &body).await?;
        self.parsed(path, answer)
    }

    /// Uploads a blob to the members.
    ///
    /// # Errors
    /// As [`Client::get_as`].
    pub async fn store(&self, content: Bytes) -> Result<Digest, ClientError> {
        const PATH: &str = "/v1/blobs";
        let body = Some(("application/octet-stream", content));
        let sent = transport::send_bytes(&self.address, Method::POST, PATH, body, RESPONSE_TIMEOUT);
        let received = transport::read(&self.address, sent.await?).await?;
        self.parsed(PATH, self.accepted(received)?)
    }

    /// Submits a change. It is retried while its outcome is unknown, and applied at most once.
    ///
    /// # Errors
    /// No member can be reached, or the kernel refuses. Nothing has changed then, unless the
    /// outcome is still unknown.
    pub async fn submit(&self, request: Request) -> Result<Done, ClientError> {
        self.submit_edit(request, false).await
    }

    /// Like [`Self::submit`]. With `anyway`, an administrator overrides the Policies.
    ///
    /// # Errors
    /// Those of [`Self::submit`].
    pub async fn submit_edit(&self, request: Request, anyway: bool) -> Result<Done, ClientError> {
        let path = match anyway {
            true => "/v1/requests?anyway=true",
            false => "/v1/requests",
        };
        let since = self.since.get_or_try_init(|| async {
            let parsed: Beginning = self.get_as("/v1/client", &[]).await?;
            Ok::<_, ClientError>(parsed.since)
        });
        let submission = Submission {
            client: self.name.clone(),
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            since: *since.await?,
            principal: Principal::new(&user(), "cli"),
            request,
        };
        let body = serde_json::to_value(&submission).map_err(|error| {
            ClientError::invalid(format!("the request cannot be sent: {error}"))
        })?;
        let (begun, mut has_failed_over) = (Instant::now(), false);
        let received = loop {
            let attempt = async {
                let sent = transport::send(
                    &self.address,
                    Method::POST,
                    path,
                    Some(&body),
                    RESPONSE_TIMEOUT,
                );
                transport::read(&self.address, sent.await?).await
            };
            let result = attempt.await;
            let is_open = match &result {
                Ok(received) => is_retryable(received),
                Err(failure) => failure.kind == ErrorKind::Unavailable,
            };
            if is_open && !has_failed_over && transport::fail_over(&self.address).await {
                has_failed_over = true;
                continue;
            }
            if !is_open || begun.elapsed() >= RETRY_TIMEOUT {
                break result?;
            }
            sleep(RETRY_DELAY).await;
        };
        let answer: Option<Answer> = serde_json::from_value(received.body.clone()).ok();
        match answer {
            Some(Answer::Done { index, generation }) => Ok(Done { index, generation }),
            Some(Answer::Refused(refusal)) => {
                Err(ClientError::new(ErrorKind::Refused, refusal.message)
                    .with_code(refusal.code)
                    .with_hint(refusal.hint))
            }
            None => {
                let value = self.accepted(received)?;
                self.parsed(path, value)
            }
        }
    }

    /// Opens a streaming response.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn stream(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<ByteStream, ClientError> {
        let target = target(path, query);
        let response =
            transport::send(&self.address, Method::GET, &target, None, RESPONSE_TIMEOUT).await?;
        if response.status().is_success() {
            return Ok(ByteStream::new(self.address.clone(), response));
        }
        let received = transport::read(&self.address, response).await?;
        Err(transport::refusal(&self.address, &received))
    }

    /// Watches rows of these kinds, of one namespace or of all; all rows come first, or those after
    /// `resume`. Lines are [`WatchBatch`]es.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn watch(
        &self,
        kinds: &str,
        limit: Option<&Namespace>,
        resume: Option<u64>,
    ) -> Result<ByteStream, ClientError> {
        let resume = resume.map(|index| index.to_string());
        let mut query = vec![("kinds", kinds)];
        query.extend(limit.map(|namespace| ("namespace", namespace.as_str())));
        query.extend(resume.as_deref().map(|index| ("resume", index)));
        self.stream("/v1/watch", &query).await
    }

    /// Like [`Client::watch`] from the start, with a further parameter.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn watch_filtered(
        &self,
        kinds: &str,
        limit: Option<&Namespace>,
        filter: (&str, &str),
    ) -> Result<ByteStream, ClientError> {
        let mut query = vec![("kinds", kinds), filter];
        query.extend(limit.map(|namespace| ("namespace", namespace.as_str())));
        self.stream("/v1/watch", &query).await
    }

    /// Opens a watch for [`ByteStream::changed`], without downloading the rows.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn changes(
        &self,
        kinds: &str,
        limit: Option<&Namespace>,
    ) -> Result<ByteStream, ClientError> {
        self.watch_filtered(kinds, limit, ("rows", "false")).await
    }

    /// The error for a stream that the server has closed.
    pub fn stream_closed(&self) -> ClientError {
        ClientError::new(
            ErrorKind::Unavailable,
            format!("{} closed the stream", self.address),
        )
    }

    fn accepted(&self, received: JsonResponse) -> Result<Value, ClientError> {
        if received.status.is_success() {
            Ok(received.body)
        } else {
            Err(transport::refusal(&self.address, &received))
        }
    }
}

pub(crate) fn target(path: &str, query: &[(&str, &str)]) -> String {
    let mut target = path.to_owned();
    for (at, (name, value)) in query.iter().enumerate() {
        target.push(if at == 0 { '?' } else { '&' });
        target.push_str(name);
        target.push('=');
        target.push_str(&percent_encoded(value));
    }
    target
}

/// Whether retrying the same request may succeed.
fn is_retryable(received: &JsonResponse) -> bool {
    let parsed = ErrorReport::deserialize(&received.body);
    parsed.is_ok_and(|parsed| parsed.error.code == Code::NoLeader)
}

/// The local user's name, for the audit log.
pub fn user() -> String {
    let named = ["USER", "LOGNAME"]
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|name| !name.is_empty());
    let id = rustix::process::getuid().as_raw();
    named
        .or_else(|| user_in(&std::fs::read_to_string("/etc/passwd").ok()?, id))
        .unwrap_or_else(|| format!("uid {id}"))
}

/// Looks up a user ID in the contents of /etc/passwd.
fn user_in(list: &str, id: u32) -> Option<String> {
    let id = id.to_string();
    list.lines()
        .map(|line| line.split(':').collect::<Vec<_>>())
        .find(|fields| fields.get(2) == Some(&id.as_str()))
        .and_then(|fields| fields.first().map(ToString::to_string))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_encoded() {
        assert_eq!(target("/v1/kinds", &[]), "/v1/kinds");
        assert_eq!(
            target(
                "/v1/object",
                &[("kind", "Service"), ("namespace", "shop/a")]
            ),
            "/v1/object?kind=Service&namespace=shop%2Fa"
        );
    }

    #[test]
    fn a_user_name_is_looked_up_by_id() {
        let list = "root:x:0:0:root:/root:/bin/sh\nalice:x:1000:1000::/home/alice:/bin/sh\n";
        assert_eq!(user_in(list, 1000).as_deref(), Some("alice"));
        assert_eq!(user_in(list, 7), None);
    }
}
