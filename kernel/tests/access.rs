//! Access control over TLS: users, agents and unauthenticated clients.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt as _;
use kelson_kernel::api::serve_api;
use kelson_kernel::raft::{Dialer as _, Lane};
use kelson_kernel::{Kernel, MemberTrust, SUPPORTED_VERSIONS, SecureDialer, run_ca_rotation};
use kelson_model::access::Role;
use kelson_model::code::Code as ErrorCode;
use kelson_model::id::{AgentId, TokenId};
use kelson_model::time::WallTime;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::agents_client::AgentsClient;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::v1::{
    AgentDescription, AgentMessage, Attach, BlobDigests, BlobRequest, Goodbye, KernelMessage,
    SessionEnd,
};
use kelson_trust::{
    Address, Addresses, CaBundle, CertificateAuthority, ClientTls, Dialer, Identity,
    KeyedCertificate, Listener, ListenerLimits, NODE_CERT_LIFETIME, PrivateKey, Protocol, Secret,
    ServerTls, TrustDirectory,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};

use crate::audit::until_refusal_is_noted;

/// A kernel that is served over TLS.
pub(crate) struct Stage {
    authority: CertificateAuthority,
    address: Address,
    pub(crate) kernel: Kernel,
}

impl Stage {
    pub(crate) async fn start(folder: &std::path::Path) -> Self {
        let kernel = support::start(folder).await;
        let authority = CertificateAuthority::generate(&kernel.state().cluster, now()).unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Address::from(tcp.local_addr().unwrap());
        let own = issue(&authority, Role::Member, "mbr_1");
        let bundle = authority.bundle().unwrap();
        let tls = ServerTls::new(&own, &bundle).unwrap();
        let listener = Listener::secure(tcp, tls, ListenerLimits::default());
        let kept = TrustDirectory::new(folder);
        kept.save_ca(&authority).unwrap();
        let trust = MemberTrust::new(kept, bundle, address.to_string()).unwrap();
        // Ends with the test's runtime.
        tokio::spawn(run_ca_rotation(kernel.clone(), trust.clone()));
        tokio::spawn(serve_api(
            kernel.clone(),
            listener,
            Some(trust),
            std::future::pending(),
        ));
        Self {
            authority,
            address,
            kernel,
        }
    }

    pub(crate) fn dialer(&self, own: Option<(Role, &str)>, protocol: Protocol) -> Dialer {
        let own = own.map(|(role, name)| issue(&self.authority, role, name));
        let bundle = self.authority.bundle().unwrap();
        let tls = ClientTls::new(&bundle, own.as_ref(), protocol).unwrap();
        Dialer::secure(Addresses::from(self.address.clone()), tls)
    }

    /// Sends a request unchanged, and returns the status and body of the response.
    pub(crate) async fn send(&self, own: Option<(Role, &str)>, request: String) -> (u16, Value) {
        let dialer = self.dialer(own, Protocol::Http1);
        let (mut stream, _) = dialer.connect().await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let number = head.split(' ').nth(1).unwrap().parse().unwrap();
        (number, serde_json::from_str(body).unwrap_or(Value::Null))
    }

    /// Sends a body.
    pub(crate) async fn post(
        &self,
        own: Option<(Role, &str)>,
        path: &str,
        body: Value,
    ) -> (u16, Value) {
        let body = body.to_string();
        let length = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: one.example:7460\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n"
        );
        self.send(own, format!("{head}{body}")).await
    }

    /// Sends a body with this token.
    pub(crate) async fn post_by_token(&self, token: &str, path: &str, body: Value) -> (u16, Value) {
        let body = body.to_string();
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: one.example:7460\r\nConnection: close\r\n\
             Authorization: Bearer {token}\r\nContent-Type: application/json\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        self.send(None, request).await
    }

    /// Sends a request with this token.
    pub(crate) async fn get_by_token(&self, token: &str, path: &str) -> (u16, Value) {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: one.example:7460\r\nConnection: close\r\n\
             Authorization: Bearer {token}\r\n\r\n"
        );
        self.send(None, request).await
    }

    /// Creates a token as an administrator, and returns its ID and its line.
    pub(crate) async fn token(&self, asked: Value) -> (String, String) {
        let admin = Some((Role::Admin, "admin"));
        let (number, made) = self.post(admin, "/v1/tokens", asked).await;
        assert_eq!(number, 200, "{made}");
        let text = |field: &str| made[field].as_str().unwrap().to_owned();
        (text("id"), text("token"))
    }

    /// Joins a node of this name.
    async fn enrol(&self, token: &str, key: &PrivateKey, name: &str) -> (u16, Value) {
        let asked = json!({"token": token, "request": key.csr().unwrap(),
            "joining": {"agent": {"directory": name, "name": name}}});
        self.post(None, "/v1/enrol", asked).await
    }

    /// The status and body of a response.
    async fn get(&self, own: Option<(Role, &str)>, path: &str) -> (u16, Value) {
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: one.example:7460\r\nConnection: close\r\n\r\n");
        self.send(own, request).await
    }

    /// The first message that an agent with this certificate receives when it claims to be `agent`.
    async fn attach(&self, own: Option<(Role, &str)>, agent: u64) -> Result<Down, Status> {
        let first = self.session(own, agent).await?.message().await?;
        Ok(first.unwrap().message.unwrap())
    }

    /// The session of an agent.
    async fn session(
        &self,
        own: Option<(Role, &str)>,
        agent: u64,
    ) -> Result<Streaming<KernelMessage>, Status> {
        let dialer = self.dialer(own, Protocol::Http2);
        let endpoint = Endpoint::from_static("http://members.kelson.internal");
        let mut client = AgentsClient::new(endpoint.connect_with_connector_lazy(dialer));
        let attach = AgentMessage {
            message: Some(Up::Attach(Attach {
                agent,
                token: "one".to_owned(),
                incarnation: 1,
                description: Some(AgentDescription {
                    name: "one".to_owned(),
                    address: "127.0.0.1".to_owned(),
                    first_port: 20_000,
                    last_port: 20_009,
                    ..AgentDescription::default()
                }),
                ..Attach::default()
            })),
        };
        // It sends nothing more, and stays connected.
        let up = tokio_stream::iter([attach]).chain(futures_util::stream::pending());
        let seen = client.session(up).await?;
        Ok(seen.into_inner())
    }
}

fn now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    WallTime(u64::try_from(since.as_millis()).unwrap())
}

fn issue(authority: &CertificateAuthority, role: Role, name: &str) -> KeyedCertificate {
    let identity = Identity {
        epoch: 0,
        cluster: authority.cluster().to_owned(),
        role,
        name: name.to_owned(),
    };
    authority
        .issue(&identity, &[], now(), NODE_CERT_LIFETIME)
        .unwrap()
}

#[tokio::test]
async fn each_route_requires_its_role() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let admin = Some((Role::Admin, "admin"));
    let agent = Some((Role::Agent, "agt_7"));
    let denied = Value::from(ErrorCode::Denied.id());
    let unknown = Value::from(ErrorCode::Unauthenticated.id());
    let (number, status) = stage.get(admin, "/v1/status").await;
    assert_eq!((number, &status["kind"]), (200, &Value::from("Status")));
    let (number, refused) = stage.get(agent, "/v1/status").await;
    assert_eq!((number, &refused["error"]["code"]), (403, &denied));
    let (number, refused) = stage.get(None, "/v1/status").await;
    assert_eq!((number, &refused["error"]["code"]), (401, &unknown));
    for anybody in [admin, agent, None] {
        assert_eq!(stage.get(anybody, "/healthz").await.0, 200);
    }
    // A forbidden request is refused before any look-up.
    assert_eq!(stage.get(None, "/v1/nothing").await.0, 401);
    assert_eq!(stage.get(admin, "/v1/nothing").await.0, 403);
}

#[tokio::test]
async fn an_agent_acts_only_for_itself() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let own = stage.attach(Some((Role::Agent, "agt_7")), 7).await.unwrap();
    // It connects, and learns that it has not been admitted yet.
    let unknown = SessionEnd::UnknownAgent;
    assert!(
        matches!(&own, Down::Goodbye(Goodbye { end, .. }) if *end == unknown as i32),
        "{own:?}"
    );
    for (own, agent, code) in [
        (Some((Role::Agent, "agt_7")), 8, Code::PermissionDenied),
        (Some((Role::Agent, "agt_7")), 0, Code::PermissionDenied),
        (Some((Role::Admin, "admin")), 7, Code::PermissionDenied),
        (None, 7, Code::Unauthenticated),
    ] {
        let refused = stage.attach(own, agent).await.unwrap_err();
        assert_eq!(refused.code(), code, "{own:?} {agent}: {refused}");
    }
    until_refusal_is_noted(folder.path(), "cannot act for agt_8").await;

    let dialer = stage.dialer(Some((Role::Agent, "agt_7")), Protocol::Http2);
    let endpoint = Endpoint::from_static("http://members.kelson.internal");
    let mut rack =
        crate::multiplexing::Rack::over(endpoint.connect_with_connector_lazy(dialer)).await;
    rack.attach(1, 7);
    assert!(matches!(rack.next().await, Ok((1, Down::Goodbye(_)))));
    rack.attach(2, 9);
    assert_eq!(rack.end().await, Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_use_token_admits_one_of_many_concurrent_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let asked = json!({"role": "agent", "ttl": "60s", "uses": 1});
    let (_, token) = stage.token(asked).await;
    let keys: Vec<PrivateKey> = (0..8).map(|_| PrivateKey::generate().unwrap()).collect();
    let joining = keys.iter().map(|key| stage.enrol(&token, key, "one"));
    let answers = futures_util::future::join_all(joining).await;
    let joined: Vec<usize> = (0..8).filter(|at| answers[*at].0 == 200).collect();
    assert_eq!(joined.len(), 1, "{answers:?}");
    let refused = answers.iter().filter(|(number, _)| *number == 409);
    for (_, refusal) in refused.clone() {
        assert_eq!(refusal["error"]["code"], ErrorCode::TokenRefused.id());
    }
    assert_eq!(refused.count(), 7);
    // A repeated request with the same key gets the same response and identity.
    let at = joined[0];
    let (number, again) = stage.enrol(&token, &keys[at], "one").await;
    assert_eq!((number, &again["id"]), (200, &answers[at].1["id"]));
    let chain = again["certificate"].as_str().unwrap();
    let key = PrivateKey::from_pem(&keys[at].to_pem()).unwrap();
    let own = KeyedCertificate::new(chain, key).unwrap();
    assert_eq!(own.info().identity.role, Role::Agent);
    assert_eq!(own.info().identity.name, again["id"].as_str().unwrap());
    // A spent token or a user's token neither writes the log nor fills the audit.
    let (_, readers) = stage
        .token(json!({"role": "reader", "ttl": "60s", "uses": 0, "name": "ada"}))
        .await;
    let audited = stage.kernel.state().audit.len();
    for token in [&token, &readers] {
        let other_key = PrivateKey::generate().unwrap();
        assert_eq!(stage.enrol(token, &other_key, "two").await.0, 409);
    }
    assert_eq!(stage.kernel.state().audit.len(), audited);
}

#[tokio::test]
async fn a_member_that_joins_gets_the_key_of_the_ca_and_an_agent_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let (_, token) = stage
        .token(json!({"role": "agent", "ttl": "60s", "uses": 1}))
        .await;
    let key = PrivateKey::generate().unwrap();
    let (_, answer) = stage.enrol(&token, &key, "one").await;
    assert_eq!(answer.get("authority"), None);
    let asked = json!({"role": "member", "ttl": "60s", "uses": 1});
    let (id, token) = stage.token(asked).await;
    let member = json!({"name": "b", "address": "10.0.0.2:7460", "version": "1",
        "supports": SUPPORTED_VERSIONS});
    let request = key.csr().unwrap();
    let asked = json!({"token": token, "request": request, "joining": {"member": member}});
    let (number, answer) = stage.post(None, "/v1/enrol", asked.clone()).await;
    assert_eq!((number, &answer["id"]), (200, &Value::from("mbr_2")));
    let authority = Secret::new(answer["authority"].as_str().unwrap());
    let authority = CertificateAuthority::from_pem(&authority).unwrap();
    assert_eq!(authority.cluster(), stage.authority.cluster());
    // Asked again with the same key, it is the same member.
    let (_, again) = stage.post(None, "/v1/enrol", asked).await;
    assert_eq!(again["id"], "mbr_2");
    let (_, list) = stage.get(Some((Role::Admin, "admin")), "/v1/tokens").await;
    let items = list["items"].as_array().unwrap();
    let used = items.iter().find(|item| item["id"] == id.as_str()).unwrap();
    assert_eq!(used["joined"], json!(["mbr_2"]));
}

#[tokio::test]
async fn a_node_renews_its_certificate_with_the_same_role_and_a_user_cannot() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let key = PrivateKey::generate().unwrap();
    let asked = json!({"request": key.csr().unwrap()});
    let agent = Some((Role::Agent, "agt_7"));
    let (number, answer) = stage.post(agent, "/v1/renew", asked.clone()).await;
    assert_eq!((number, &answer["id"]), (200, &Value::from("agt_7")));
    let renewed = KeyedCertificate::new(answer["certificate"].as_str().unwrap(), key).unwrap();
    assert_eq!(renewed.info().identity.name, "agt_7");
    for (other, refused) in [(Some((Role::Admin, "admin")), 403), (None, 401)] {
        let (number, _) = stage.post(other, "/v1/renew", asked.clone()).await;
        assert_eq!(number, refused, "{other:?}");
    }
}

#[tokio::test]
async fn a_new_ca_is_trusted_beside_the_old_one_and_its_key_cannot_be_requested() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let admin = Some((Role::Admin, "admin"));
    let principal = json!({"actor": "admin", "via": "cli"});
    let begin = json!({"principal": principal, "change": "begin"});
    let (number, report) = stage.post(admin, "/v1/ca", begin.clone()).await;
    assert_eq!(number, 200, "{report}");
    let old = json!(stage.authority.fingerprint());
    assert_eq!(
        report["items"][0],
        json!({"fingerprint": old, "certifies": true})
    );
    assert_eq!(report["items"][1]["certifies"], false);
    let seen = async {
        loop {
            let (_, seen) = stage.get(None, "/v1/authorities").await;
            if seen["since"] != 0 {
                break seen;
            }
        }
    };
    let seen = timeout(Duration::from_secs(60), seen).await.unwrap();
    let bundle = CaBundle::from_pem(seen["authorities"].as_str().unwrap()).unwrap();
    assert_eq!((bundle.fingerprints().len(), &seen["certifies"]), (2, &old));
    // Another member hands on its key, and that of no other CA.
    let other = CertificateAuthority::generate(stage.authority.cluster(), now()).unwrap();
    let key = json!(other.to_pem().expose());
    let path = "/v1/authorities/key?since=0";
    let member = Some((Role::Member, "mbr_2"));
    let refused = Value::from(ErrorCode::CaRotationRefused.id());
    for (path, body) in [(path, &key), ("/v1/ca", &begin)] {
        let (number, answer) = stage.post(member, path, body.clone()).await;
        assert_eq!(
            (number, &answer["error"]["code"]),
            (409, &refused),
            "{path}"
        );
    }
    assert_eq!(stage.get(member, path).await.0, 405);
    for other in [admin, Some((Role::Agent, "agt_7"))] {
        assert_eq!(stage.post(other, path, key.clone()).await.0, 403);
    }
}

#[tokio::test]
async fn only_a_cluster_administrator_creates_a_ca() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let ask = async |own: (Role, &str), path: &str, change: Value| {
        let principal = json!({"actor": "somebody", "via": "cli"});
        let asked = json!({"principal": principal, "change": change});
        stage.post(Some(own), path, asked).await.0
    };
    let grant = json!({"grant": {"who": "alice", "role": "admin", "namespace": "shop"}});
    assert_eq!(ask((Role::Admin, "admin"), "/v1/access", grant).await, 200);
    let refused = ask((Role::Reader, "alice"), "/v1/ca", json!("begin")).await;
    assert_eq!(refused, 403);
    let (_, next) = TrustDirectory::new(folder.path()).load_cas().unwrap();
    assert!(next.is_none());
}

#[tokio::test]
async fn a_token_authenticates_a_user_within_its_scope_and_lifetime() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let asked = json!({"role": "reader", "namespace": "shop", "name": "alice",
        "ttl": "60s", "uses": 0});
    let (id, token) = stage.token(asked).await;
    let in_shop = "/v1/status?namespace=shop/checkout";
    assert_eq!(stage.get_by_token(&token, in_shop).await.0, 200);
    for elsewhere in ["/v1/status", "/v1/status?namespace=data", "/v1/tokens"] {
        let (number, _) = stage.get_by_token(&token, elsewhere).await;
        assert_eq!(number, 403, "{elsewhere}");
    }
    // Another secret of the same token.
    let middle = token.len() - 90;
    let mut guess = token.clone().into_bytes();
    guess[middle] = if guess[middle] == b'0' { b'1' } else { b'0' };
    let guess = String::from_utf8(guess).unwrap();
    assert_eq!(stage.get_by_token(&guess, in_shop).await.0, 401);
    // A join token identifies a joining node, and authenticates no caller.
    let asked = json!({"role": "agent", "ttl": "60s", "uses": 1});
    let (_, joining) = stage.token(asked).await;
    assert_eq!(stage.get_by_token(&joining, in_shop).await.0, 401);
    let admin = Some((Role::Admin, "admin"));
    let (_, list) = stage.get(admin, "/v1/tokens").await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(2), "{list}");
    assert!(!list.to_string().contains(&token));
    let number: TokenId = id.parse().unwrap();
    let revoke = json!({"token": number});
    assert_eq!(stage.post(admin, "/v1/tokens/revoke", revoke).await.0, 200);
    assert_eq!(stage.get_by_token(&token, in_shop).await.0, 401);
}

#[tokio::test]
async fn the_token_of_an_operator_stores_a_content_and_that_of_a_reader_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let digest = kelson_model::id::Digest::of(b"7");
    for (role, number) in [("reader", 403), ("operator", 200)] {
        let asked = json!({"role": role, "name": role, "ttl": "60s", "uses": 0});
        let (_, token) = stage.token(asked).await;
        let (found, answer) = stage.post_by_token(&token, "/v1/blobs", json!(7)).await;
        assert_eq!(found, number, "{answer}");
        assert_eq!(stage.kernel.open_blob(&digest).await.is_ok(), number == 200);
    }
}

#[tokio::test]
async fn a_provider_whose_keys_members_would_not_fetch_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    for (issuer, keys, wanted) in [
        ("http://id.invalid", None, 400),
        ("http://127.0.0.1.invalid", None, 400),
        ("https://id.invalid", Some("http://id.invalid/keys"), 400),
        ("http://[::1]:1", None, 200),
        ("http://id.invalid", Some("https://127.0.0.1:1/keys"), 200),
    ] {
        let provider = json!({"issuer": issuer, "audience": "kelson", "nameClaim": "sub",
            "groupsClaim": "groups", "keys": keys});
        let principal = json!({"actor": "admin", "via": "cli"});
        let asked = json!({"principal": principal, "change": {"provider": provider}});
        let (status, answer) = stage
            .post(Some((Role::Admin, "admin")), "/v1/access", asked)
            .await;
        assert_eq!(status, wanted, "{issuer}: {answer}");
    }
}

#[tokio::test]
async fn a_post_cannot_choose_its_consistency() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    for query in ["stale=true", "lease=true", "namespace=shop&min_index=1"] {
        let (path, body) = (
            format!("/v1/plan/loss?{query}"),
            json!({"lose": ["zone=b"]}),
        );
        let (status, answer) = stage.post(Some((Role::Admin, "admin")), &path, body).await;
        assert_eq!(status, 400, "{answer}");
        assert!(answer.to_string().contains("only for GET"), "{answer}");
    }
}

#[tokio::test]
async fn a_granted_role_applies_immediately_and_until_it_is_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let admin = Some((Role::Admin, "admin"));
    let asked = json!({"role": "reader", "name": "alice", "ttl": "60s", "uses": 0});
    let (_, token) = stage.token(asked).await;
    let principal = json!({"actor": "mallory", "via": "cli"});
    let change = async |change: Value| {
        let asked = json!({"principal": principal, "change": change});
        let (number, answer) = stage.post(admin, "/v1/access", asked).await;
        assert_eq!(number, 200, "{answer}");
        answer["revision"].as_u64().unwrap()
    };
    let is_admitted = async || stage.get_by_token(&token, "/v1/access").await.0 == 200;
    assert!(!is_admitted().await);
    let grant = json!({"who": "alice", "role": "admin", "namespace": "shop"});
    let revision = change(json!({"grant": grant})).await;
    assert!(is_admitted().await);
    // The administrator of a namespace sees only the grants there.
    change(json!({"grant": {"who": "group:all", "role": "reader"}})).await;
    let (_, list) = stage.get_by_token(&token, "/v1/access").await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(1), "{list}");
    assert_eq!(list["items"][0]["by"], "admin (cli)");
    let check = "/v1/access/check?role=operator&namespace=shop/checkout";
    let (_, seen) = stage.get_by_token(&token, check).await;
    let reason = "alice is admin in shop, by a grant to alice";
    assert_eq!(
        (&seen["allowed"], &seen["reason"]),
        (&true.into(), &reason.into())
    );
    // The role of the token is granted as well.
    change(json!({"grant": {"who": "alice", "role": "reader"}})).await;
    let (_, seen) = stage
        .get_by_token(&token, "/v1/access/check?role=agent")
        .await;
    let reason =
        r#"permission denied: "alice" is reader and admin in shop, but the role agent is required"#;
    assert_eq!(seen["reason"], reason);
    let of_others = "/v1/access/check?role=reader&who=alice";
    assert_eq!(stage.get_by_token(&token, of_others).await.0, 403);
    assert!(change(json!({"revoke": {"who": "alice"}})).await > revision);
    assert!(!is_admitted().await);
}

/// Whether a watch that has begun ends by itself.
async fn reads_until_it_ends(mut stream: impl AsyncReadExt + Unpin) {
    let mut rest = Vec::new();
    let ended = timeout(Duration::from_secs(60), stream.read_to_end(&mut rest));
    // It fails, so that a client cannot take the stream for complete.
    drop(ended.await.unwrap());
    let text = String::from_utf8_lossy(&rest);
    assert!(!text.ends_with("0\r\n\r\n"), "{text}");
}

#[tokio::test]
async fn a_stream_ends_when_its_permission_does() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let begin = async |ttl: &str| {
        let asked = json!({"role": "reader", "name": "alice", "ttl": ttl, "uses": 0});
        let (id, token) = stage.token(asked).await;
        let (mut stream, _) = stage.dialer(None, Protocol::Http1).connect().await.unwrap();
        let request = format!(
            "GET /v1/watch HTTP/1.1\r\nHost: one.example\r\nAuthorization: Bearer {token}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = [0; 15];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200 OK");
        (id.parse::<TokenId>().unwrap(), stream)
    };
    let (id, revoked) = begin("1h").await;
    let admin = Some((Role::Admin, "admin"));
    let (number, _) = stage
        .post(admin, "/v1/tokens/revoke", json!({"token": id}))
        .await;
    assert_eq!(number, 200);
    reads_until_it_ends(revoked).await;
    let (_, short) = begin("1s").await;
    reads_until_it_ends(short).await;
}

#[tokio::test]
async fn a_locked_node_is_disconnected_and_gets_no_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let asked = json!({"role": "agent", "ttl": "60s", "uses": 1});
    let (_, token) = stage.token(asked).await;
    let key = PrivateKey::generate().unwrap();
    let (_, joined) = stage.enrol(&token, &key, "one").await;
    let id = joined["id"].as_str().unwrap();
    let own = Some((Role::Agent, id));
    let agent: AgentId = id.parse().unwrap();
    let mut session = stage.session(own, agent.0).await.unwrap();
    let first = session.message().await.unwrap().unwrap().message;
    assert!(matches!(first, Some(Down::Attached(_))), "{first:?}");
    let admin = Some((Role::Admin, "admin"));
    let principal = json!({"actor": "admin", "via": "cli"});
    let lock = json!({"principal": principal, "change": {"lock": {"who": id}}});
    assert_eq!(stage.post(admin, "/v1/access", lock).await.0, 200);
    let over = async {
        while session.message().await?.is_some() {}
        Ok::<_, Status>(())
    };
    let over = timeout(Duration::from_secs(60), over).await.unwrap();
    assert_eq!(over.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(
        stage.attach(own, agent.0).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    let renew = json!({"request": key.csr().unwrap()});
    let (number, refused) = stage.post(own, "/v1/renew", renew).await;
    assert_eq!(
        (number, &refused["error"]["code"]),
        (403, &ErrorCode::LockedOut.id().into())
    );
}

#[tokio::test]
async fn changes_and_denials_are_audited_with_the_caller_and_address() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let admin = Some((Role::Admin, "admin"));
    let asked = json!({"role": "reader", "name": "alice", "ttl": "60s", "uses": 0});
    let (_, token) = stage.token(asked).await;
    let (_, list) = stage.get(admin, "/v1/audit").await;
    let row = &list["items"][0];
    let seen = [&row["actor"], &row["from"], &row["what"], &row["about"]];
    assert_eq!(seen, ["admin", "127.0.0.1", "createToken", "reader alice"]);
    // Without changes, it returns a token to resume from.
    let on = format!("/v1/audit?since={}", list["index"]);
    let (_, rest) = stage.get(admin, &on).await;
    assert_eq!((&rest["items"], &rest["gap"]), (&json!([]), &false.into()));
    assert_eq!(stage.get_by_token(&token, "/v1/audit").await.0, 403);
    let refused = async {
        loop {
            let (_, list) = stage.get(admin, "/v1/audit/refused").await;
            if let Some(row) = list["items"].as_array().and_then(|rows| rows.last()) {
                break row.clone();
            }
            tokio::task::yield_now().await;
        }
    };
    let row = timeout(Duration::from_secs(60), refused).await.unwrap();
    assert_eq!(
        (&row["actor"], &row["what"]),
        (&"alice".into(), &"/v1/audit".into())
    );
    assert!(!row.to_string().contains(&token));
}

#[tokio::test]
async fn an_agent_reads_no_file_that_is_not_of_its_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let digest = stage.kernel.blobs().put(b"of somebody else").unwrap();
    let ask = async |own: (Role, &str)| {
        let dialer = stage.dialer(Some(own), Protocol::Http2);
        let endpoint = Endpoint::from_static("http://members.kelson.internal");
        let mut client = KernelClient::new(endpoint.connect_with_connector_lazy(dialer));
        let request = BlobRequest {
            digest: digest.to_string(),
            ..BlobRequest::default()
        };
        client.get_blob(request).await.map(drop)
    };
    let refused = ask((Role::Agent, "agt_7")).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    until_refusal_is_noted(folder.path(), "is not a file of any task on agt_7").await;
    ask((Role::Reader, "alice")).await.unwrap();
}

#[tokio::test]
async fn an_unauthenticated_client_may_send_little() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let asked = json!({"token": "x".repeat(20_000)});
    assert_eq!(stage.post(None, "/v1/enrol", asked).await.0, 413);
}

#[tokio::test]
async fn a_member_connects_only_to_the_intended_member() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let own = issue(&stage.authority, Role::Member, "mbr_2");
    let bundle = stage.authority.bundle().unwrap();
    let tls = ClientTls::new(&bundle, Some(&own), Protocol::Http2).unwrap();
    let dialer = SecureDialer::new(tls);
    let ask = async |member: u64| {
        let channel = dialer
            .dial(member, stage.address.authority(), Lane::Urgent)
            .unwrap();
        let none = BlobDigests::default();
        KernelClient::new(channel).missing_blobs(none).await
    };
    ask(1).await.unwrap();
    let refused = ask(3).await.unwrap_err();
    let message = format!("{refused:?}");
    assert!(
        message.contains("the server is mbr_1, not mbr_3"),
        "{message}"
    );
}
