//! One HTTP/1 request over a connection of its own.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::select_ok;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use kelson_model::request::Refusal;
use kelson_model::view::ErrorReport;
use kelson_trust::{Connection, DialError, HttpClient, HttpError, explain, is_rejection};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::address::Address;
use crate::error::{ClientError, ErrorKind};
use crate::known_members::PROBE_TIMEOUT;

/// How long to wait for a supervised kernel: longer than its maximum restart backoff.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the preferred member may take to connect before the others are tried too.
const HEDGE_DELAY: Duration = Duration::from_millis(500);
/// The time allowed for the response to a plain read to begin: longer than the kernel waits for a
/// leader.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The time allowed for any other response to begin, and for any body to arrive. Previewing a large
/// cluster is slow.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A fully read response.
pub(crate) struct JsonResponse {
    /// The HTTP status.
    pub(crate) status: StatusCode,
    /// The body as JSON; null where there is none.
    pub(crate) body: Value,
}

/// Sends a request and returns the response without reading its body.
///
/// # Errors
/// No member can be reached, or the response does not begin within `time_limit`.
pub(crate) async fn send(
    address: &Address,
    method: Method,
    target: &str,
    body: Option<&Value>,
    time_limit: Duration,
) -> Result<Response<Incoming>, ClientError> {
    let body = body.map(|body| ("application/json", body.to_string().into()));
    send_bytes(address, method, target, body, time_limit).await
}

/// Like [`send`], with a body of the given media type.
///
/// # Errors
/// As [`send`].
pub(crate) async fn send_bytes(
    address: &Address,
    method: Method,
    target: &str,
    body: Option<(&str, Bytes)>,
    time_limit: Duration,
) -> Result<Response<Incoming>, ClientError> {
    send_request(
        address,
        Request::builder().method(method),
        target,
        body,
        time_limit,
    )
    .await
}

/// Like [`send`], for a request with its own method and headers.
///
/// # Errors
/// As [`send`].
pub(crate) async fn send_request(
    address: &Address,
    request: hyper::http::request::Builder,
    target: &str,
    body: Option<(&str, Bytes)>,
    time_limit: Duration,
) -> Result<Response<Incoming>, ClientError> {
    if let Some(known) = &address.known
        && !request.method_ref().is_some_and(Method::is_safe)
    {
        known.check_epochs(address.dialer()).await;
    }
    let client = HttpClient::over(connect(address).await?);
    let member = address.authority();
    let mut request = request
        .uri(target)
        .header(header::HOST, address.authority())
        .header(header::ACCEPT, "application/json")
        .header(header::TE, "trailers");
    if let Some(token) = address.bearer() {
        let mut bearer = HeaderValue::try_from(format!("Bearer {}", token.expose()))
            .map_err(|error| ClientError::invalid(format!("the token cannot be sent: {error}")))?;
        bearer.set_sensitive(true);
        request = request.header(header::AUTHORIZATION, bearer);
    }
    if let Some((media_type, _)) = &body {
        request = request.header(header::CONTENT_TYPE, *media_type);
    }
    let request = request
        .body(body.unwrap_or_default().1)
        .map_err(|error| ClientError::invalid(format!("cannot request {target}: {error}")))?;
    let response = timeout(time_limit, client.send(request))
        .await
        .map_err(|_| response_timeout(address, time_limit))?
        .map_err(|error| lost(&member, &error))?;
    if let Some(known) = &address.known {
        let members = response.headers().get("kelson-members");
        known.record(
            address.dialer().epoch(),
            members.and_then(|it| it.to_str().ok()),
        );
    }
    Ok(response)
}

/// Switches to another member that has a leader, and returns whether there is one.
pub(crate) async fn fail_over(address: &Address) -> bool {
    // A linearizable read that every user may make.
    const PATH: &str = "/v1/kinds";
    let has_leader = |other: Address| async move {
        let response = send(&other, Method::GET, PATH, None, PROBE_TIMEOUT)
            .await
            .ok()?;
        response.status().is_success().then_some(())
    };
    timeout(PROBE_TIMEOUT * 2, race_others(address, has_leader))
        .await
        .is_ok_and(|it| it.is_some())
}

/// Tries all members but the preferred one at once, and prefers the first that succeeds.
async fn race_others<T, F: Future<Output = Option<T>>>(
    address: &Address,
    attempt: impl Fn(Address) -> F,
) -> Option<T> {
    let (all, preferred) = (address.dialer().addresses(), address.dialer().preferred());
    let mut attempts = Vec::new();
    for member in all.iter().filter(|it| Some(*it) != preferred.as_ref()) {
        let (outcome, member) = (attempt(address.at(member)), member.clone());
        attempts.push(Box::pin(async move {
            outcome.await.map(|it| (it, member)).ok_or(())
        }));
    }
    if attempts.is_empty() {
        return None;
    }
    let ((found, member), _) = select_ok(attempts).await.ok()?;
    address.dialer().prefer(&member);
    Some(found)
}

/// Reads a response body.
///
/// # Errors
/// It is interrupted, too long, not JSON or too slow.
pub(crate) async fn read(
    address: &Address,
    response: Response<Incoming>,
) -> Result<JsonResponse, ClientError> {
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
    let bytes = timeout(RESPONSE_TIMEOUT, body)
        .await
        .map_err(|_| body_timeout(address))?
        .map_err(|error| {
            ClientError::new(
                ErrorKind::Unavailable,
                format!("the response from {address} was interrupted: {error}"),
            )
        })?
        .to_bytes();
    let body = if bytes.is_empty() {
        Value::Null
    } else {
        match serde_json::from_slice(&bytes) {
            Ok(body) => body,
            // A non-JSON error body is quoted in the error message.
            Err(_) if !status.is_success() => {
                Value::String(String::from_utf8_lossy(&bytes).chars().take(300).collect())
            }
            Err(error) => {
                return Err(ClientError::new(
                    ErrorKind::Refused,
                    format!("the server at {address} did not return JSON: {error}"),
                )
                .with_hint("is it a Kelson kernel?"));
            }
        }
    };
    Ok(JsonResponse { status, body })
}

/// The error in the trailers of an aborted response.
pub(crate) fn trailer_error(trailers: &HeaderMap) -> Option<ClientError> {
    let detail = trailers.get("kelson-error")?;
    let detail: Refusal = serde_json::from_slice(detail.as_bytes()).ok()?;
    let failure = ClientError::new(ErrorKind::Refused, detail.message);
    Some(failure.with_code(detail.code).with_hint(detail.hint))
}

/// Converts an error response to a client error.
pub(crate) fn refusal(address: &Address, response: &JsonResponse) -> ClientError {
    let kind = ErrorKind::from_status(response.status.as_u16());
    if let Ok(ErrorReport { error }) = ErrorReport::deserialize(&response.body) {
        return ClientError::new(kind, error.message)
            .with_code(error.code)
            .with_hint(error.hint);
    }
    let message = match response.body.as_str() {
        Some(text) if !text.trim().is_empty() => {
            format!("{address} says {}: {}", response.status, text.trim())
        }
        _ => format!("{address} says {}", response.status),
    };
    ClientError::new(kind, message)
}

/// Connects, and waits for a supervised kernel to restart.
async fn connect(address: &Address) -> Result<Connection, ClientError> {
    let since = Instant::now();
    let mut has_notified = false;
    loop {
        let failure = match connect_once(address).await {
            Ok(stream) => return Ok(stream),
            Err(failure) => failure,
        };
        let Some(supervisor) = address
            .supervisor()
            .filter(|_| since.elapsed() < RESTART_TIMEOUT)
        else {
            return Err(failure);
        };
        if !has_notified {
            has_notified = true;
            supervisor.on_wait();
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn connect_once(address: &Address) -> Result<Connection, ClientError> {
    // A frozen or partitioned member would otherwise cost every command its whole timeout.
    let hedged = async {
        sleep(HEDGE_DELAY).await;
        race_others(address, |other| async move {
            other.dialer().connect().await.ok()
        })
        .await
    };
    let connected = tokio::select! {
        connected = address.dialer().connect() => connected,
        Some(connected) = hedged, if address.known.is_some() => Ok(connected),
    };
    connected
        .map(|(connection, _)| connection)
        .map_err(|error| connect_error(address, &error))
}

fn connect_error(address: &Address, error: &DialError) -> ClientError {
    let why = error.why();
    if error.is_trust_failure() {
        let failure = ClientError::invalid(format!("no connection to {address}: {why}"));
        return if address.dialer().is_secure() {
            failure.with_hint("are these the credentials of that cluster?")
        } else {
            failure.with_hint("pass your credentials file with --credentials")
        };
    }
    let (problem, hint) = if address.dialer().is_secure() {
        (
            "the control plane is unavailable",
            "start `kelson kernel` on a current member, or select one with --addr or KELSON_ADDR",
        )
    } else {
        (
            "nothing listens",
            "start `kelson dev` in your repository, or name the kernel with --addr or KELSON_ADDR",
        )
    };
    ClientError::new(
        ErrorKind::Unavailable,
        format!("{problem} at {address}: {why}"),
    )
    .with_hint(hint)
}

fn response_timeout(address: &Address, time_limit: Duration) -> ClientError {
    ClientError::new(
        ErrorKind::TimedOut,
        format!(
            "the kernel at {address} accepted the connection but did not respond within {} s",
            time_limit.as_secs()
        ),
    )
    .with_hint("its process may be stopped, or its host overloaded")
}

fn body_timeout(address: &Address) -> ClientError {
    ClientError::new(
        ErrorKind::TimedOut,
        format!(
            "the response from {address} did not arrive within {} s",
            RESPONSE_TIMEOUT.as_secs()
        ),
    )
}

/// The error for a lost connection to a member.
pub(crate) fn lost(member: &str, error: &HttpError) -> ClientError {
    let why = match error.find::<io::Error>() {
        Some(io_error) if io_error.kind() == io::ErrorKind::UnexpectedEof => {
            "it has shut down, or your access was revoked".to_owned()
        }
        // In TLS 1.3 a client learns only after its handshake that its certificate was rejected.
        Some(io_error) if is_rejection(io_error) => {
            return ClientError::invalid(format!(
                "no connection to {member}: {}",
                explain(io_error)
            ))
            .with_hint("are these the credentials of that cluster?");
        }
        Some(io_error) => explain(io_error),
        None => error.to_string(),
    };
    ClientError::new(
        ErrorKind::Unavailable,
        format!("the connection to {member} was lost: {why}"),
    )
}

/// Percent-encodes a path segment or query value.
pub(crate) fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::parse_addresses;
    use kelson_model::code::Code;
    use kelson_model::id::Digest;
    use serde_json::json;

    #[test]
    fn a_namespace_and_a_branch_survive_a_query() {
        assert_eq!(
            percent_encoded("shop/check out&ü"),
            "shop%2Fcheck%20out%26%C3%BC"
        );
    }

    #[tokio::test]
    async fn a_kernel_that_accepts_but_never_responds_is_reported() {
        // The OS completes connections even if the listener never accepts them.
        let response_timeout = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address: Address = response_timeout
            .local_addr()
            .unwrap()
            .to_string()
            .parse()
            .unwrap();
        let time_limit = Duration::from_millis(20);
        let answer = send(&address, Method::GET, "/v1/status", None, time_limit).await;
        let failure = answer.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::TimedOut);
        let detail = failure.to_string();
        assert!(
            detail.contains("accepted the connection but did not respond"),
            "{detail}"
        );
    }

    #[tokio::test]
    async fn the_hint_for_a_down_member_does_not_mention_a_repository() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let place = free.local_addr().unwrap().to_string();
        drop(free);
        let authority = Digest::of(b"the CA");
        let address = Address::pinned(parse_addresses(&place).unwrap(), &authority).unwrap();
        let failure = connect(&address).await.unwrap_err();
        assert!(failure.hint.unwrap().contains("`kelson kernel`"));
    }

    #[test]
    fn a_refusal_keeps_its_code_and_hint() {
        let address: Address = "127.0.0.1:1".parse().unwrap();
        let response = JsonResponse {
            status: StatusCode::NOT_FOUND,
            body: json!({"error": {"code": Code::NoSuchObject, "message": "there is no Service shop/x", "hint": "look at `kelson status`"}}),
        };
        let failure = refusal(&address, &response);
        assert_eq!(failure.kind, ErrorKind::Refused);
        assert_eq!(failure.to_string(), "K0302: there is no Service shop/x");
        assert_eq!(failure.hint.as_deref(), Some("look at `kelson status`"));
    }

    #[test]
    fn an_aborted_response_reports_its_trailer_error() {
        let mut trailers = HeaderMap::new();
        assert_eq!(trailer_error(&trailers), None);
        let detail = json!({"code": Code::LogsUnavailable, "message": "agt_1 cannot be reached", "hint": "try again"});
        trailers.insert("kelson-error", detail.to_string().parse().unwrap());
        let failure = trailer_error(&trailers).unwrap();
        assert_eq!(failure.to_string(), "K0321: agt_1 cannot be reached");
        assert_eq!(failure.kind, ErrorKind::Refused);
    }

    #[test]
    fn a_non_json_error_is_quoted() {
        let address: Address = "127.0.0.1:1".parse().unwrap();
        let response = JsonResponse {
            status: StatusCode::BAD_GATEWAY,
            body: json!("<html>no</html>\n"),
        };
        assert_eq!(
            refusal(&address, &response).message,
            "http://127.0.0.1:1 says 502 Bad Gateway: <html>no</html>"
        );
    }
}
