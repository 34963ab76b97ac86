//! Source ranges, authentication and limits.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kelson_model::discovery::Change;
use kelson_model::route::TlsUpdate;
use kelson_model::route_access::PasswordUpdate;
use kelson_trust::Htpasswd;
use serde_json::{Value, json};

use crate::support::{
    GET, OK, Proxy, accept, assert_has, echo, listen, name, route, service, soon, to_web, until,
    with_rules, write,
};

/// From `htpasswd` with the flag in each user's name; the last from `openssl passwd -1`.
const USERS: &str = "um:$apr1$h4stB7R1$fDY2nTZU.ZAiA6aasHyc2.
uB:$2y$05$4cRKVVuJiky1wR1/IIg2Sey2ORiVYUEgcVqKBOyeLGAIhUu7K912m
us:{SHA}eAxdrpi7bZcp+ILvQwR5/PVqcqk=
u2:$5$RnD/.xM2NU03rHcy$TAaWiIhl5GM5KhbXJZ.brsO/vW.DTlPHAPYXRX7eUQ2
u5:$6$rMuav16k/JmaoVTB$tfiQFAD5YAGt3USf45D.81AxHmszx8/o/.RwixVLrq9rjql54TQVYLL6zL7vgl8G2zjUYOtYnFW9jPW2cGk.u.
u1:$1$ABlANT1f$Tfzr0Gz.3CdC6PKmozOgv0
";
const PASSWORD: &str = "open:sesame, a long one";

/// Trusts loopback, so that `X-Forwarded-For` sets the client.
async fn serving(spec: Value) -> Proxy {
    Proxy::start(
        [service("web", &[echo("web").await]), with_rules(spec)],
        |it| {
            it.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
        },
    )
}

#[tokio::test]
async fn a_protected_rule_covers_every_spelling_of_its_requests() {
    let office = json!({"sourceRanges": ["192.0.2.0/24"]});
    let proxy = serving(json!({"rules": [
        {"path": "/"},
        {"path": "/a/admin", "access": office},
        {"path": "/a/admin/logo"},
        {"path": "/stats", "pathType": "exact", "methods": ["GET"], "access": office},
    ]}))
    .await;
    for path in r"/a/admin //a//admin/x /a/%61dmin /a%2Fadmin /a/%2561dmin /A/Admin /a\admin /a;x/admin;y /a;x%2fy/admin /a/.;/admin /a/admin%00 /a/admin%20 /stats/".split(' ') {
        let line = format!("GET {path}");
        proxy.check(&[(&line, "", "403 For"), (&line, "X-Forwarded-For: 192.0.2.1\n", "200 OK")]).await;
    }
    proxy
        .check(&[
            ("HEAD /stats", "", "403 For"),
            ("get /stats", "", "403 For"),
            ("GET /a/admin/logo/%252e%252e/x", "", "400 Bad"),
            ("GET /a/admin/logo/..%3b/x", "", "400 Bad"),
            ("GET /a/admin/logo", "", "200 OK"),
            ("GET /a/admins//b%2Fc", "", "web /a/admins//b%2Fc "),
        ])
        .await;
}

#[tokio::test]
async fn source_ranges_apply_to_the_last_untrusted_hop_and_are_inherited() {
    let spec = json!({
        "access": {"sourceRanges": ["192.0.2.0/24"], "denySourceRanges": ["192.0.2.9"]},
        "rules": [
            {"path": "/", "access": {"maxBodySize": "1Mi"}},
            {"path": "/open", "access": {"inherit": false}},
        ],
    });
    let proxy = serving(spec.clone()).await;
    for (hops, expected) in [
        ("10.0.0.1, 192.0.2.1:5, 127.0.0.2", "200 OK"),
        ("::ffff:192.0.2.1", "200 OK"),
        ("192.0.2.1, 10.0.0.1", "403 For"),
        ("192.0.2.1, unknown", "403 For"),
        ("192.0.2.9", "403 For"),
    ] {
        let header = format!("X-Forwarded-For: {hops}\n");
        proxy
            .check(&[
                ("GET /", &header, expected),
                ("GET /open", &header, "200 OK"),
            ])
            .await;
    }
    let direct = Proxy::start([with_rules(spec)], |_| {});
    direct
        .check(&[("GET /", "X-Forwarded-For: 192.0.2.1\n", "403 For")])
        .await;
}

#[tokio::test]
async fn basic_authentication_accepts_each_hash_and_survives_a_restart() {
    let (directory, backend) = (tempfile::tempdir().unwrap(), echo("web").await);
    let start = || {
        let rule = to_web(json!({"access": {"basicAuth": {"secretRef": "staff"}}}));
        Proxy::start([service("web", &[backend]), rule], |it| {
            it.state_dir = directory.path().to_owned()
        })
    };
    let put = |file: &str| {
        Change::Passwords(PasswordUpdate::Put(
            (name("web"), "staff".to_owned()),
            file.to_owned(),
        ))
    };
    let login = |user: &str, password: &str| {
        format!(
            "Authorization: Basic {}\n",
            STANDARD.encode(format!("{user}:{password}"))
        )
    };
    let first = start();
    assert_has(&first.get().await, "503 Service");
    first
        .ingress
        .apply(&put(&format!("# staff\n\n{USERS}").replace('\n', "\r\n")));
    let proxy = start();
    assert_has(&proxy.get().await, "www-authenticate: Basic realm=");
    for user in USERS.lines().filter_map(|it| it.split(':').next()) {
        proxy
            .check(&[
                (
                    "GET /",
                    &login(user, PASSWORD),
                    &format!("'x-forwarded-user': '{user}'"),
                ),
                ("GET /", &login(user, "open"), "401 Un"),
            ])
            .await;
    }
    proxy
        .check(&[("GET /", &login("nobody", PASSWORD), "401 Un")])
        .await;
    proxy.ingress.apply(&put(""));
    proxy
        .check(&[("GET /", &login("um", PASSWORD), "401 Un")])
        .await;
    for invalid in ["ann:plain", "ann", &USERS.replace("$05$", "$31$")] {
        assert!(Htpasswd::parse(invalid.as_bytes()).is_err(), "{invalid}");
    }
}

#[tokio::test]
async fn forward_authentication_allows_denies_and_fails_closed() {
    let (listener, address) = listen().await;
    for mut auth in [
        json!({"service": "sso", "port": "http", "path": "/check"}),
        json!({"url": "http://sso.shop.kelson.internal/check"}),
        json!({"url": format!("http://{address}/check")}),
    ] {
        (auth["copyHeaders"], auth["signIn"]) = (json!(["X-User"]), json!("/in"));
        let proxy = serving(
            json!({"rules": [{"path": "/"}, {"path": "/a", "access": {"forwardAuth": auth}}]}),
        )
        .await;
        proxy.catalog.apply(service("sso", &[address]));
        let rest = "X-User: forged\nX_User: forged\nCookie: id=1\nContent-Length: 5\n\norder";
        assert!(
            !proxy
                .request("POST /", "a.test", rest)
                .await
                .contains("forged")
        );
        for (answer, expected) in [
            ("200 OK\nX-User: ann", "'x-user': 'ann'"),
            ("200 OK", "b'order'"),
            ("200 OK\nSet-Cookie: id=2", "set-cookie: id=2"),
            ("401 No", "location: /in?rd=http%3A%2F%2Fa%2Etest%2Fa%3Fq"),
            ("302 Go\nLocation: /sso", "location: /sso"),
            ("403 No", "\r\n\r\npage"),
            ("500 Bad", "503 Service"),
        ] {
            let server = async {
                let mut stream = soon(listener.accept()).await.unwrap().0;
                let asked = until(&mut stream, "\r\n\r\n").await.to_lowercase();
                for part in [
                    "get /check ",
                    "cookie: id=1",
                    "-method: post",
                    "-url: http://a.test/a?q",
                ] {
                    assert_has(&asked, part);
                }
                write(
                    &mut stream,
                    &format!("HTTP/1.1 {answer}\nConnection: close\n\npage"),
                )
                .await;
            };
            let (response, ()) = tokio::join!(proxy.request("POST /a?q", "a.test", rest), server);
            assert!(
                response.contains(expected) && !response.contains("forged"),
                "{response}"
            );
        }
    }
}

#[tokio::test]
async fn a_rate_limit_is_per_client_and_outlasts_changes_of_other_routes() {
    let access = json!({"rateLimit": {"requests": 2, "per": "1h"}});
    let proxy = serving(json!({"access": access, "rules": [{"path": "/"}, {"path": "/a"}]})).await;
    proxy
        .check(&[
            ("GET /", "", "200 OK"),
            ("GET /a", "", "200 OK"),
            ("GET /", "", "429 Too"),
        ])
        .await;
    proxy
        .catalog
        .apply(route("other", json!({"hosts": ["b.test"], "rules": []})));
    proxy.ingress.flush().await;
    proxy
        .check(&[
            ("GET /", "", "retry-after: 1"),
            ("GET /", "X-Forwarded-For: 192.0.2.1\n", "200 OK"),
        ])
        .await;
}

#[tokio::test]
async fn concurrent_requests_are_limited_until_one_ends() {
    let (listener, address) = listen().await;
    let proxy = Proxy::start(
        [
            service("web", &[address]),
            to_web(json!({"access": {"maxConcurrent": 1}})),
        ],
        |_| {},
    );
    let (mut client, mut backend) = (proxy.send(GET).await, accept(&listener).await);
    assert_has(&proxy.get().await, "429 Too");
    write(&mut backend, OK).await;
    until(&mut client, "done").await;
    write(&mut client, GET).await;
    until(&mut backend, "GET /").await;
}

#[tokio::test]
async fn the_body_limit_covers_declared_and_chunked_bodies() {
    let proxy = serving(json!({"access": {"maxBodySize": "1Ki"}, "rules": [{"path": "/"}]})).await;
    for (size, expected) in [(1024, "200 OK"), (1025, " 413 "), (8 << 20, " 413 ")] {
        let body = "x".repeat(size);
        for rest in [
            format!("Content-Length: {size}\n\n{body}"),
            format!("Transfer-Encoding: chunked\n\n{size:x}\n{body}\n0\n\n"),
        ] {
            assert_has(&proxy.request("PUT /", "a.test", &rest).await, expected);
        }
    }
}

#[tokio::test]
async fn a_route_with_tls_asks_for_no_password_over_http() {
    for allows_http in [false, true] {
        let rules = with_rules(json!({
            "tls": {"secretRef": "missing", "allowHttp": allows_http},
            "rules": [
                {"path": "/"},
                {"path": "/staff", "access": {"basicAuth": {"secretRef": "staff"}}},
            ],
        }));
        let proxy = Proxy::start([service("web", &[echo("web").await]), rules], |_| {});
        // As on a live Route that has gained `tls`, and has no certificate yet.
        proxy
            .ingress
            .apply(&Change::Tls(TlsUpdate::Secured([].into())));
        proxy
            .check(&[
                ("GET /", "", "200 OK"),
                ("GET /staff", "", "location: https://a.test/staff"),
            ])
            .await;
    }
}
