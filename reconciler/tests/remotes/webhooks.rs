//! Requests from forges and from unauthenticated clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use kelson_model::declared::Git;
use kelson_model::id::Digest;
use kelson_model::secret::{SecretName, SecretRef};
use kelson_reconciler::remote::{
    RemoteDirectories, SourceSecretOpener, WebhookSources, serve_webhooks,
};
use kelson_trust::{Plaintext, Secret};
use parking_lot::Mutex;
use proptest::prelude::*;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::origin::SOURCE;

/// The example in GitHub's documentation.
const SECRET: &str = "It's a Secret to Everybody";
const BODY: &str = "Hello, World!";
const OF_GITHUB: &str =
    "X-Hub-Signature-256: sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

#[derive(Default)]
struct Bell {
    rings: Mutex<Vec<String>>,
    /// The file of the secret that sources called `sealed` name.
    file: Mutex<&'static str>,
}

/// Has one secret, of the namespace `shop`; another file of it has another value.
#[derive(Debug)]
struct Keys;

impl SourceSecretOpener for Keys {
    fn open(&self, secret: SecretName, file: Digest) -> BoxFuture<'_, Result<Plaintext, String>> {
        let value = match file == Digest::of(b"") {
            true => format!("{SECRET}\n"),
            false => "another one, and long enough".to_owned(),
        };
        let opened = match secret.to_string().as_str() {
            "shop/hook" => Ok(Plaintext::new(value.into_bytes()).unwrap()),
            _ => Err("it is of another namespace".to_owned()),
        };
        Box::pin(std::future::ready(opened))
    }
}

impl WebhookSources for Bell {
    fn git_of(&self, source: &str) -> Option<Git> {
        if source.ends_with("/sealed") {
            let named = SecretRef {
                secret_ref: "hook".to_owned(),
                digest: Some(Digest::of(self.file.lock().as_bytes())),
            };
            return Some(Git {
                webhook_secret: Some(named),
                ..Git::default()
            });
        }
        let name = match source {
            SOURCE => "hook",
            "Source/empty" => "empty",
            "Source/lost" => "lost",
            "Source/astray" => "./hook",
            _ => return None,
        };
        Some(Git {
            webhook: Some(name.to_owned()),
            ..Git::default()
        })
    }

    fn trigger_fetch(&self, source: &str) {
        self.rings.lock().push(source.to_owned());
    }
}

struct Listening {
    address: SocketAddr,
    bell: Arc<Bell>,
    _folder: TempDir,
}

impl Listening {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("hook"), format!("{SECRET}\n")).unwrap();
        std::fs::write(folder.path().join("empty"), "").unwrap();
        let home = RemoteDirectories {
            mirrors: folder.path().join("sources"),
            credentials: folder.path().to_owned().into(),
            secrets: Some(Arc::new(Keys)),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, bell) = (listener.local_addr().unwrap(), Arc::new(Bell::default()));
        tokio::spawn(serve_webhooks(listener, home, bell.clone()));
        Self {
            address,
            bell,
            _folder: folder,
        }
    }

    /// The answer without its date; empty where there is none.
    async fn send(&self, bytes: &[u8]) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let _ = stream.write_all(bytes).await;
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer).await;
        let lines = answer.lines().filter(|line| !line.starts_with("date:"));
        lines.collect::<Vec<_>>().join("\n")
    }

    async fn post(&self, source: &str, headers: &str, body: &str) -> String {
        self.send(request(source, headers, body).as_bytes()).await
    }

    fn rings(&self) -> Vec<String> {
        std::mem::take(&mut self.bell.rings.lock())
    }
}

fn request(source: &str, headers: &str, body: &str) -> String {
    let length = format!("Content-Length: {}", body.len());
    format!("POST /hooks/{source} HTTP/1.1\r\n{length}\r\n{headers}\r\n\r\n{body}")
}

fn mac(secret: &str, text: &str) -> String {
    let mac = Secret::new(secret).mac_of(&[text.as_bytes()]);
    mac.expose().to_owned()
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn plain(time: u64, body: &str) -> String {
    let mac = mac(SECRET, &format!("{time}.{body}"));
    format!("X-Kelson-Timestamp: {time}\r\nX-Kelson-Signature: sha256={mac}")
}

#[tokio::test]
async fn a_push_at_each_forge_triggers_a_sync_before_the_response_and_a_replay_does_not() {
    let hooks = Listening::start().await;
    let push = r#"{"ref":"refs/heads/main"}"#;
    for (headers, body, again) in [
        (OF_GITHUB.to_owned(), BODY, 0),
        (format!("X-Gitea-Signature: {}", mac(SECRET, push)), push, 0),
        (
            format!("X-Forgejo-Signature: {}", mac(SECRET, "{}")),
            "{}",
            0,
        ),
        (
            format!("X-Hub-Signature: sha256={}", mac(SECRET, "[]")),
            "[]",
            0,
        ),
        (plain(now(), push), push, 0),
        (format!("X-Gitlab-Token: {SECRET}"), push, 1),
    ] {
        let answer = hooks.post(SOURCE, &headers, body).await;
        assert!(answer.starts_with("HTTP/1.1 202"), "{headers}: {answer}");
        assert_eq!(hooks.rings(), [SOURCE]);
        let headers = format!("{headers}\r\nX-GitHub-Delivery: another");
        let answer = hooks.post(SOURCE, &headers, body).await;
        assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
        assert_eq!(hooks.rings().len(), again, "{headers}");
    }
}

#[tokio::test]
async fn a_secret_of_the_repository_signs_webhooks_and_a_new_value_applies_immediately() {
    let (hooks, source) = (Listening::start().await, "Source/shop/sealed");
    let token = format!("X-Gitlab-Token: {SECRET}");
    hooks.post(source, OF_GITHUB, BODY).await;
    hooks.post(source, &token, BODY).await;
    assert_eq!(hooks.rings(), [source; 2]);
    *hooks.bell.file.lock() = "changed";
    let answer = hooks.post(source, &token, BODY).await;
    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
}

#[tokio::test]
async fn an_unauthenticated_client_gets_the_same_response_for_every_error() {
    let hooks = Listening::start().await;
    let refused = hooks.post("Source/unknown", OF_GITHUB, BODY).await;
    assert!(refused.starts_with("HTTP/1.1 403"), "{refused}");
    let without_secret = format!("X-Gitea-Signature: {}", mac("", BODY));
    let of_old = format!("X-Gitea-Signature: {}", mac(SECRET, "1000.{}"));
    for (source, headers, body) in [
        (SOURCE, OF_GITHUB, "Hello, World?"),
        (SOURCE, "X-GitHub-Event: push", BODY),
        (SOURCE, "X-Hub-Signature-256: sha256=", BODY),
        (SOURCE, "X-Gitlab-Token: It's a Secret", BODY),
        (SOURCE, &plain(now() - 600, BODY), BODY),
        (SOURCE, &plain(now() + 600, BODY), BODY),
        (SOURCE, &of_old, "1000.{}"),
        ("Source/astray", OF_GITHUB, BODY),
        ("Source/bank/sealed", OF_GITHUB, BODY),
        ("Source/bank/sealed", &without_secret, BODY),
        ("Source/empty", &without_secret, BODY),
        ("Source/lost", &without_secret, BODY),
        ("Source/unknown", &without_secret, BODY),
        ("Source/unknown", "X-Gitlab-Token:", BODY),
    ] {
        let answer = hooks.post(source, headers, body).await;
        assert_eq!(answer, refused, "{source} {headers}");
    }
    assert!(hooks.rings().is_empty());
}

#[tokio::test]
async fn an_oversized_body_is_refused_with_or_without_a_declared_length() {
    let hooks = Listening::start().await;
    let head = format!("POST /hooks/{SOURCE} HTTP/1.1\r\nX-Gitlab-Token: {SECRET}\r\n");
    let message = format!("{head}Content-Length: 1048577\r\n\r\n");
    assert!(
        hooks
            .send(message.as_bytes())
            .await
            .starts_with("HTTP/1.1 413")
    );
    let much = "x".repeat(0x10_0001);
    let untold = format!("{head}Transfer-Encoding: chunked\r\n\r\n100001\r\n{much}\r\n0\r\n\r\n");
    hooks.send(untold.as_bytes()).await;
    hooks
        .send(format!("{head}X-Much: {much}\r\n\r\n").as_bytes())
        .await;
    assert!(hooks.rings().is_empty());
}

#[tokio::test]
async fn a_client_that_holds_connections_open_blocks_no_other_and_is_disconnected() {
    let hooks = Listening::start().await;
    let mut idle = Vec::new();
    for _ in 0..70 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        idle.push(socket.connect(hooks.address).await.unwrap());
    }
    hooks.post(SOURCE, OF_GITHUB, BODY).await;
    assert_eq!(hooks.rings(), [SOURCE]);
    tokio::time::pause();
    for mut stream in idle {
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }
}

#[test]
fn a_modified_request_triggers_a_sync_only_if_source_signature_and_body_are_intact() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let good = request(SOURCE, OF_GITHUB, BODY).into_bytes();
    let changes = prop::collection::vec((0..good.len(), any::<u8>()), 1..4);
    proptest!(|(changes in changes)| {
        let mut bytes = good.clone();
        for (at, byte) in changes {
            *bytes.get_mut(at).unwrap() = byte;
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        // An extended request still completes.
        bytes.extend([b'\n'; 1024]);
        let (rings, afterwards) = runtime.block_on(async {
            let hooks = Listening::start().await;
            hooks.send(&bytes).await;
            (hooks.rings(), hooks.post(SOURCE, OF_GITHUB, BODY).await)
        });
        let is_whole = text.contains(SOURCE)
            && text.ends_with(BODY)
            && text.to_lowercase().contains(&mac(SECRET, BODY));
        prop_assert!(rings.is_empty() || is_whole, "{text}");
        prop_assert!(afterwards.starts_with("HTTP/1.1 20"), "{afterwards}");
    });
}

#[tokio::test]
async fn a_form_is_signed_whole_or_by_its_payload() {
    let hooks = Listening::start().await;
    let form = "payload=%7B%22a%22%3A+%22%C3%A9%22%7D";
    for (signed, body, rings) in [
        (r#"{"a": "é"}"#, form, 1),
        (form, form, 1),
        ("{}", form, 0),
        ("1.expired", "payload=1.expired", 0),
    ] {
        let header = format!("X-Gitea-Signature: {}", mac(SECRET, signed));
        hooks.post(SOURCE, &header, body).await;
        assert_eq!(hooks.rings().len(), rings, "{signed}");
    }
}

#[tokio::test]
async fn a_registry_presents_the_secret_and_only_its_pushes_count() {
    let listening = Listening::start().await;
    let event = |action: &str, kind: &str| {
        format!(r#"{{"events": [{{"action": "{action}", "target": {{"mediaType": "{kind}"}}}}]}}"#)
    };
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    let (bearer, bare) = (
        format!("Authorization: Bearer {SECRET}"),
        format!("Authorization: {SECRET}"),
    );
    let (wrong, other) = ("Authorization: Bearer guess", "Accept: */*");
    let token = "?token=It%27s+a+Secret+to+Everybody";
    for (query, header, body, status) in [
        ("", bearer.as_str(), event("push", manifest), " 202 "),
        ("", &bearer, event("pull", manifest), " 200 "),
        (
            "",
            &bearer,
            event("push", "application/octet-stream"),
            " 200 ",
        ),
        ("", &bare, r#"{"type": "PUSH_ARTIFACT"}"#.into(), " 202 "),
        ("", &bare, r#"{"type": "PULL_ARTIFACT"}"#.into(), " 200 "),
        (token, other, r#"{"push_data": {}}"#.into(), " 202 "),
        ("?token=", other, "{}".into(), " 403 "),
        ("", wrong, event("pull", manifest), " 403 "),
    ] {
        let path = format!("{SOURCE}{query}");
        let answer = listening.post(&path, header, &body).await;
        assert!(answer.contains(status), "{header} {body}: {answer}");
        assert_eq!(listening.rings().len(), usize::from(status == " 202 "));
    }
}
