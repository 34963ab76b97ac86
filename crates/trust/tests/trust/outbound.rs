//! The client for outside services, and ACME over it.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kelson_model::pool::AcmeIssuer;
use kelson_trust::{
    AcmeAccount, ExternalTls, Proxies, Redactor, ServerCertificate, outbound_client, parse_headers,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// Answers one request, and returns its first line and its body.
async fn serve(listener: &TcpListener, status: u16, answer: Value) -> (String, Value) {
    let accepted = timeout(Duration::from_secs(30), listener.accept()).await;
    let (mut stream, mut head) = (BufReader::new(accepted.unwrap().unwrap().0), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
    }
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let answer = answer.to_string();
    let response = format!(
        "HTTP/1.1 {status} X\r\nreplay-nonce: a\r\nlocation: /a\r\ncontent-length: {}\r\n\r\n{answer}",
        answer.len()
    );
    stream.write_all(response.as_bytes()).await.unwrap();
    let line = head.lines().next().unwrap().to_owned();
    (line, serde_json::from_slice(&body).unwrap_or_default())
}

#[tokio::test]
async fn an_address_that_drops_packets_leaves_time_for_the_next() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (full, mut waiting) = (socket.listen(1).unwrap(), Vec::new());
    let dead = full.local_addr().unwrap();
    while let Ok(stream) = timeout(Duration::from_millis(200), TcpStream::connect(dead)).await {
        waiting.push(stream);
    }
    let live = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tls = ExternalTls::with_roots([]).unwrap();
    let client = outbound_client(&tls, &Proxies::default(), Duration::from_secs(4))
        .resolve_to_addrs("a.test", &[dead, live.local_addr().unwrap()])
        .build();
    let request = client.unwrap().get("http://a.test/").send();
    let (response, _) = tokio::join!(request, serve(&live, 200, json!({})));
    assert_eq!(response.unwrap().status(), 200);
}

#[test]
fn an_explanation_is_one_short_line_without_the_secrets_of_the_request() {
    let mut redactor = Redactor::default();
    // The user `u` with the password `p/w`.
    redactor.add_headers(&parse_headers("Authorization: Basic dTpwL3c=").unwrap());
    for (body, expected) in [
        (
            r#"{"errors": [{"message": "no p\/w, p%2Fw or dTpwL3c="}]}"#,
            ": no …, … or …",
        ),
        (
            r#"{"error": "bad_grant", "error_description": "too old"}"#,
            ": too old: bad_grant",
        ),
        (r#"{"message": {"name": ["is taken"]}}"#, ": is taken"),
        ("<html><title>400 Use HTTPS</title>p/w", ": 400 Use HTTPS"),
        (
            "<Error><Message>Denied</Message><Key>a</Key></Error>",
            ": Denied",
        ),
        ("\nno org\u{1b} id\nsecond", ": no org  id"),
        ("{}", ""),
    ] {
        assert_eq!(redactor.explain(body.as_bytes()), expected);
    }
    let long = redactor.quote(&format!("{}p/w and more", "x".repeat(198)));
    assert_eq!(long, format!(": {}", "x".repeat(198)));
}

#[test]
fn headers_are_lines_or_the_value_of_the_opentelemetry_variable() {
    let text = "Authorization=Basic%20YQ==,x-a=b:c\nx-b: 1%20,x=2\nx-c=1,2";
    let headers = parse_headers(text).unwrap();
    let values = ["authorization", "x-a", "x-b", "x-c"].map(|it| headers[it].to_str().unwrap());
    assert_eq!(values, ["Basic YQ==", "b:c", "1%20,x=2", "1,2"]);
    parse_headers("a=b%0d%0ac").unwrap_err();
}

#[tokio::test]
async fn a_renewal_asks_for_its_window_and_names_what_it_replaces_if_the_ca_lets_it() {
    let ca = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = |path: &str| format!("http://{}/{path}", ca.local_addr().unwrap());
    let issuer = AcmeIssuer {
        directory: url("directory"),
        ..AcmeIssuer::default()
    };
    let directory = json!({
        "newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order"),
        "renewalInfo": url("renewal"), "meta": {"profiles": {"short": ""}},
    });
    let registration = async {
        for answer in [directory, json!({}), json!({})] {
            serve(&ca, 200, answer).await;
        }
    };
    let account = tokio::join!(AcmeAccount::register(&issuer), registration)
        .0
        .unwrap()
        .0;
    let (mut params, key) = (
        rcgen::CertificateParams::default(),
        rcgen::KeyPair::generate().unwrap(),
    );
    params.use_authority_key_identifier_extension = true;
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    let old = ServerCertificate::from_pem(pem.as_bytes()).unwrap();

    let window = json!({"suggestedWindow": {"start": "1970-01-01T00:00:01Z", "end": "1970-01-01T00:00:02Z"}});
    let (window, (line, _)) = tokio::join!(account.renewal_window(&old), serve(&ca, 200, window));
    let window = window.unwrap().unwrap();
    assert_eq!((window.start.0, window.end.0), (1000, 2000));

    let reject = async |status: u16, answer: Value| {
        serve(&ca, 200, json!({})).await;
        let signed = serve(&ca, status, answer).await.1;
        let payload = BASE64_URL_SAFE_NO_PAD.decode(signed["payload"].as_str().unwrap());
        serde_json::from_slice::<Value>(&payload.unwrap()).unwrap()
    };
    let orders = async {
        let replaced = json!({"type": "urn:ietf:params:acme:error:alreadyReplaced"});
        [
            reject(409, replaced).await,
            reject(502, json!("maintenance")).await,
        ]
    };
    let hosts = ["a.test".to_owned()];
    let (result, [first, second]) =
        tokio::join!(account.order(&hosts, Some("short"), Some(&old)), orders);
    assert_eq!(
        line,
        format!(
            "GET /renewal/{} HTTP/1.1",
            first["replaces"].as_str().unwrap()
        )
    );
    assert_eq!(
        (&second["replaces"], &second["profile"]),
        (&Value::Null, &json!("short"))
    );
    assert!(
        result
            .unwrap_err()
            .to_string()
            .ends_with("502 Bad Gateway: maintenance")
    );
}
