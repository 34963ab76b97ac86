//! Tokens of an identity provider: which are valid, and where its keys come from.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kelson_trust::{
    ExpectedClaims, ExternalTls, Fetcher, OidcIdentity, OidcTokenError, ProviderKeys, Proxies,
};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// An identity provider with one key.
struct Issuer {
    key: EcdsaKeyPair,
    id: &'static str,
}

fn base64(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap().as_secs()
}

fn claims() -> Value {
    json!({"iss": "https://id.example", "aud": ["other", "kelson"], "exp": now() + 600,
        "email": "alice@example.com", "email_verified": true, "groups": ["shop", "all"]})
}

impl Issuer {
    fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let way = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(way, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(way, key.as_ref(), &random).unwrap();
        Self { key, id }
    }

    fn published(&self) -> String {
        let point = self.key.public_key().as_ref();
        let (x, y) = (base64(&point[1..33]), base64(&point[33..]));
        let own =
            json!({"kty": "EC", "crv": "P-256", "kid": self.id, "use": "sig", "x": x, "y": y});
        // Unknown content is skipped.
        json!({"keys": [{"kty": "new", "kid": "z"}, own]}).to_string()
    }

    fn keys(&self) -> ProviderKeys {
        ProviderKeys::from_json(&self.published()).unwrap()
    }

    fn token(&self, claims: &Value) -> String {
        self.signed(&json!({"alg": "ES256", "kid": self.id}), claims)
    }

    fn signed(&self, header: &Value, claims: &Value) -> String {
        let part = |part: &Value| base64(part.to_string().as_bytes());
        let message = format!("{}.{}", part(header), part(claims));
        let random = SystemRandom::new();
        let signature = self.key.sign(&random, message.as_bytes()).unwrap();
        format!("{message}.{}", base64(signature.as_ref()))
    }
}

fn check(token: &str, keys: &ProviderKeys) -> Result<OidcIdentity, OidcTokenError> {
    let expected = ExpectedClaims {
        issuer: "https://id.example".to_owned(),
        audience: "kelson".to_owned(),
        name_claim: "email".to_owned(),
        groups_claim: "groups".to_owned(),
    };
    OidcIdentity::check(token, &expected, keys)
}

#[test]
fn a_token_names_a_person_and_their_groups() {
    let issuer = Issuer::new("a");
    let alice = check(&issuer.token(&claims()), &issuer.keys()).unwrap();
    assert_eq!(alice.name, "alice@example.com");
    assert_eq!(alice.groups, ["shop", "all"]);
    assert!(alice.until.0 > now() * 1000);
}

#[test]
fn groups_may_be_nested_and_missing_ones_are_noticed() {
    let issuer = Issuer::new("a");
    let many = Vec::from_iter((0..600).map(|it| it.to_string()));
    for (groups_claim, added, count, has_unlisted_groups) in [
        ("groups", json!({}), 0, false),
        ("groups", json!({"groups": many}), 600, false),
        ("groups", json!({"_claim_names": {"groups": "a"}}), 0, true),
        ("groups", json!({"hasgroups": true}), 0, true),
        ("groups", json!({"groups": ["a", {"id": "b"}]}), 1, true),
        (
            "realm_access.roles",
            json!({"realm_access": {"roles": ["a"]}}),
            1,
            false,
        ),
        (
            "access.a.b.roles",
            json!({"access": {"a.b": {"roles": "a"}}}),
            1,
            false,
        ),
        (
            "https://a.test/groups",
            json!({"https://a.test/groups": ["a"]}),
            1,
            false,
        ),
    ] {
        let (mut all, base) = (added.clone(), claims());
        for name in ["iss", "aud", "exp", "email"] {
            all[name] = base[name].clone();
        }
        let expected = ExpectedClaims {
            issuer: "https://id.example".to_owned(),
            audience: "kelson".to_owned(),
            name_claim: "email".to_owned(),
            groups_claim: groups_claim.to_owned(),
        };
        let found = OidcIdentity::check(&issuer.token(&all), &expected, &issuer.keys()).unwrap();
        assert_eq!(
            (found.groups.len(), found.has_unlisted_groups),
            (count, has_unlisted_groups),
            "{added}"
        );
    }
}

#[test]
fn a_rejected_token_has_a_specific_reason() {
    let issuer = Issuer::new("a");
    let with = |claim: &str, value: Value| {
        let mut claims = claims();
        claims[claim] = value;
        issuer.token(&claims)
    };
    let headed = |alg: &str| issuer.signed(&json!({"alg": alg, "kid": "a"}), &claims());
    let (head, _) = issuer
        .token(&claims())
        .rsplit_once('.')
        .map(|(a, b)| (a.to_owned(), b.to_owned()))
        .unwrap();
    let missing = |claim: &str| OidcTokenError::Claim(claim.to_owned());
    for (token, why) in [
        (Issuer::new("a").token(&claims()), OidcTokenError::Signature),
        (format!("{head}."), OidcTokenError::Signature),
        (headed("none"), OidcTokenError::Algorithm),
        (headed("HS256"), OidcTokenError::Algorithm),
        (headed("RS256"), OidcTokenError::Algorithm),
        (
            Issuer::new("b").token(&claims()),
            OidcTokenError::UnknownKey,
        ),
        (with("aud", "other".into()), OidcTokenError::Audience),
        (
            with("iss", "https://evil.example".into()),
            OidcTokenError::Issuer,
        ),
        (with("exp", (now() - 120).into()), OidcTokenError::Expired),
        (with("exp", "never".into()), missing("exp")),
        (
            with("nbf", (now() + 600).into()),
            OidcTokenError::NotYetValid,
        ),
        (with("email", Value::Null), missing("email")),
        (
            with("email_verified", false.into()),
            missing("verified email"),
        ),
        ("kelson".to_owned(), OidcTokenError::Malformed),
        ("x".repeat(100_000), OidcTokenError::Malformed),
    ] {
        assert_eq!(check(&token, &issuer.keys()), Err(why), "{token}");
    }
}

#[test]
fn claims_are_read_in_each_encoding_that_providers_use() {
    let issuer = Issuer::new("a");
    for (claim, value, is_valid) in [
        ("email_verified", json!("true"), true),
        ("email_verified", json!("false"), false),
        ("email_verified", json!("False"), false),
        ("email_verified", json!(0), false),
        ("email_verified", Value::Null, false),
        ("exp", json!(now() as f64 + 600.5), true),
        ("exp", json!(now() as f64 - 600.5), false),
        ("nbf", json!(now() as f64 - 0.5), true),
    ] {
        let mut claims = claims();
        claims[claim] = value;
        let checked = check(&issuer.token(&claims), &issuer.keys());
        assert_eq!(checked.is_ok(), is_valid, "{claims}");
    }
}

#[test]
fn a_published_secret_is_no_key() {
    let secret = json!({"keys": [{"kty": "oct", "kid": "a", "k": "c2VjcmV0"}]}).to_string();
    ProviderKeys::from_json(&secret).unwrap_err();
}

/// Answers each request over TLS with the body for its path, as `localhost`. Returns its port and
/// its CA certificate.
async fn serve(
    version: &'static rustls::SupportedProtocolVersion,
    answers: Vec<(String, String)>,
) -> (u16, rustls::pki_types::CertificateDer<'static>) {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let own = certified.cert.der().clone();
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
    let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(std::sync::Arc::new(config));
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = tcp.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = tcp.accept().await.unwrap();
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.unwrap();
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = request.split(' ').nth(1).unwrap();
            let answer = answers.iter().find(|(known, _)| known == path);
            let (status, body) = answer.map_or(("404 Not Found", ""), |(_, body)| ("200 OK", body));
            let length = body.len();
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n");
            stream
                .write_all(format!("{head}{body}").as_bytes())
                .await
                .unwrap();
            // The client may have gone.
            let _ = stream.shutdown().await;
        }
    });
    (port, own)
}

#[tokio::test]
async fn keys_are_fetched_only_from_the_address_that_the_issuer_publishes() {
    let issuer = Issuer::new("a");
    // The address of the keys is known only once the server listens, so the path carries it.
    let (port, own) = serve(&TLS13, vec![("/keys".to_owned(), issuer.published())]).await;
    let keys = format!("https://localhost:{port}/keys");
    let about = json!({"issuer": "x", "jwks_uri": keys}).to_string();
    let path = "/realm/.well-known/openid-configuration".to_owned();
    let (second, other) = serve(&TLS12, vec![(path, about)]).await;
    let fetcher = Fetcher::with_roots([own, other]).unwrap();
    let realm = format!("https://localhost:{second}/realm/");
    let found = fetcher.keys(&realm, None).await.unwrap();
    check(&issuer.token(&claims()), &found).unwrap();
    let missing = format!("https://localhost:{second}/nothing");
    for (fetcher, url) in [
        (&fetcher, missing.as_str()),
        (&fetcher, "http://example.com/keys"),
        (&Fetcher::with_roots([]).unwrap(), keys.as_str()),
    ] {
        fetcher.keys("x", Some(url)).await.unwrap_err();
    }
}

#[tokio::test]
async fn https_goes_through_the_proxy_unless_the_host_is_exempt() {
    let (port, own) = serve(&TLS13, vec![("/".to_owned(), Issuer::new("a").published())]).await;
    let fetch = async |variables: &[(&str, &str)]| {
        let variable = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
        let tls = ExternalTls::with_roots([own.clone()]).unwrap();
        let fetcher = Fetcher::new(&tls, &Proxies::from_variables(variable)).unwrap();
        let url = format!("https://localhost:{port}/");
        fetcher.keys("x", Some(&url)).await
    };
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = proxy.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(client.read_u8().await.unwrap().into());
            }
            assert!(head.starts_with(&format!("CONNECT localhost:{port} ")));
            if !head.contains(&format!("Basic {}", base64(b"ada:right"))) {
                client.write_all(b"HTTP/1.1 407 No\r\n\r\n").await.unwrap();
                continue;
            }
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
        }
    });
    let right = format!("http://ada:right@{address}");
    fetch(&[("https_proxy", &right)]).await.unwrap();
    for (name, scheme, cause) in [
        ("HTTPS_PROXY", "http", "authorization required"),
        ("all_proxy", "socks5", "not an http://"),
        ("https_proxy", "ht tp", "not an http://"),
    ] {
        let url = format!("{scheme}://ada:SECRET@{address}");
        let why = fetch(&[(name, &url)]).await.unwrap_err().why;
        assert!(why.contains(cause) && !why.contains("SECRET"), "{why}");
        for exempt in ["*", "other, localhost"] {
            fetch(&[(name, &url), ("NO_PROXY", exempt)]).await.unwrap();
        }
    }
}
