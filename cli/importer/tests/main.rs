//! Conversions, compared with golden files. `UPDATE_GOLDEN=1` rewrites those.
#![cfg(test)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod compose;
mod compose_config;
mod databases;
mod kubernetes;

use std::fmt::Write as _;
use std::fs;

use kelson_importer::{Conversion, Level, Options, convert};

fn show(conversion: &Conversion) -> String {
    let mut text = String::new();
    for it in &conversion.files {
        writeln!(
            text,
            "== {}\n{}",
            it.path,
            String::from_utf8_lossy(&it.bytes)
        )
        .unwrap();
    }
    for it in &conversion.secrets {
        writeln!(text, "{it:?} from {}", it.origin).unwrap();
    }
    for it in &conversion.findings {
        let line = format!(
            "{:?} {}:{} [{}] {}",
            it.level, it.file, it.line, it.field, it.message
        );
        writeln!(text, "{}", line.trim_end()).unwrap();
    }
    text
}

fn from_stdin(bytes: impl Into<Vec<u8>>) -> Conversion {
    convert(&Options {
        paths: vec!["-".into()],
        stdin: bytes.into(),
        ..Options::default()
    })
}

/// Converts the directory `project` among these files.
fn from_files(files: &[(&str, &str)], links: &[(&str, &str)]) -> Conversion {
    let top = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = top.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    for (name, target) in links {
        std::os::unix::fs::symlink(target, top.path().join(name)).unwrap();
    }
    convert(&Options {
        paths: vec![top.path().join("project")],
        secrets: Some(top.path().join("secrets")),
        output: top.path().canonicalize().unwrap().join("project/out"),
        ..Options::default()
    })
}

#[track_caller]
fn assert_shows(conversion: &Conversion, present: &[&str], absent: &[&str]) {
    let text = show(conversion);
    for it in present {
        assert!(text.contains(it), "{it} is missing from\n{text}");
    }
    for it in absent {
        assert!(!text.contains(it), "{it} is in\n{text}");
    }
}

#[test]
fn a_job_that_starts_no_pod_is_suspended() {
    let pod = "template: {spec: {containers: [{name: a, image: x}]}}";
    let job = |field: &str| {
        from_stdin(format!(
            "{{apiVersion: batch/v1, kind: Job, metadata: {{name: a}}, spec: {{{field}, {pod}}}}}"
        ))
    };
    assert_shows(&job("parallelism: 0"), &["suspend: true"], &[]);
    assert_shows(&job("completions: 0"), &["suspend: true"], &[]);
    assert_shows(&job("parallelism: 1"), &["kind: Job"], &["suspend"]);
}

#[test]
fn earlier_output_is_not_copied() {
    let files = [
        (
            "project/compose.yaml",
            "services: {a: {image: x, volumes: ['.:/app']}}",
        ),
        ("project/out/a.yaml", "earlier output"),
    ];
    assert_shows(
        &from_files(&files, &[]),
        &["== a.yaml"],
        &["earlier output"],
    );
}

#[test]
fn an_interpolated_password_is_a_secret_wherever_it_lands() {
    let compose = "services: {a: {build: {args: ['LOGIN=${ROOT_PASSWORD}']}, entrypoint: [a, '', 'root/${ROOT_PASSWORD}', '${MODE}']}}";
    let files = [
        ("project/compose.yaml", compose),
        ("project/.env", "ROOT_PASSWORD=hunter2222"),
    ];
    assert_shows(
        &from_files(&files, &[]),
        &["root/${SECRET_1}", "secretArgs: true", "MODE is not set"],
        &["hunter2"],
    );
}

#[test]
fn compose_ports_keep_their_scope_and_share_a_number() {
    let compose = "services: {dns: {image: x, expose: [53], ports: ['53:53', '53:53/udp', '127.0.0.1:81:80']}}";
    let expected = [
        "port: 53}",
        "port: 53, protocol: udp}",
        "port: 81, publish: loopback}",
    ];
    assert_shows(&from_stdin(compose), &expected, &["Unconverted"]);
}

#[test]
fn marathon_variables_follow_the_network_mode() {
    for (mode, port) in [
        ("container", "${PORT_TCP_81}"),
        ("container/bridge", "${KELSON_HOST_PORT_TCP_81}"),
    ] {
        let app = "{id: a, cmd: 'a $HOST $PORT0', networks: [{mode: MODE}], container: {docker: {image: x}, portMappings: [{containerPort: 81}]}}";
        assert_shows(
            &from_stdin(app.replace("MODE", mode)),
            &[port, "${KELSON_HOST_ADDRESS}"],
            &[],
        );
    }
}

#[test]
fn an_endpoint_variable_holds_the_container_port() {
    let pod = "{id: a, networks: [{mode: container}], containers: [{name: a, image: {id: x}, endpoints: [{name: web, containerPort: 80}]}]}";
    assert_shows(
        &from_stdin(pod),
        &["ENDPOINT_WEB: {template: \"${PORT_WEB}\"}"],
        &[],
    );
}

#[test]
fn json_may_escape_surrogate_pairs() {
    let app = r#"{"id": "a", "cmd": "echo \ud83d\ude00 \u00e9 \\ud83d"}"#;
    assert_shows(&from_stdin(app), &[r"echo 😀 é \ud83d"], &[]);
}

#[test]
fn chronos_jobs_run_when_they_did() {
    let zoned = "{name: a, command: a, schedule: 'R/2026-01-01T03:00:00-04:00/PT24H', scheduleTimeZone: PST}";
    assert_shows(
        &from_stdin(zoned),
        &["R/2026-01-01T03:00:00/PT24H", "America/Los_Angeles"],
        &["suspend"],
    );
    assert_shows(
        &from_stdin("{name: a, command: a}"),
        &["suspend: true"],
        &[],
    );
}

#[test]
fn each_format_converts_to_its_golden_file() {
    for format in ["compose", "kubernetes", "marathon", "chronos"] {
        let paths = vec![format!("tests/golden/{format}").into()];
        let actual = show(&convert(&Options {
            paths,
            ..Options::default()
        }));
        let golden = format!("tests/golden/{format}.txt");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&golden, &actual).unwrap();
        }
        assert!(!actual.contains("hunter2"), "{actual}");
        assert_eq!(actual, fs::read_to_string(golden).unwrap());
    }
}

#[test]
fn encodings_and_line_endings_do_not_matter() {
    let text = include_str!("golden/kubernetes/app.yaml");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    for variant in [windows.into_bytes(), utf16] {
        assert_eq!(show(&from_stdin(variant)), show(&from_stdin(text)));
    }
}

#[test]
fn passwords_in_commands_and_variables_become_secrets() {
    for fields in [
        "entrypoint: [app, --password, hunter2]",
        "entrypoint: 'mysql -uroot -phunter2'",
        "environment: {DSN: 'Server=db;Password=hunter2;'}",
        "environment: {URL: 'amqp://app:hunter2@queue'}",
        "healthcheck: {test: 'redis-cli -a hunter2 ping'}",
        "environment: {NEO4J_AUTH: neo4j/hunter2}",
        "environment: {DSN: 'https://hunter2hunter2hunter2@errors.example/1'}",
        "environment: {CHAT_WEBHOOK_URL: 'https://chat.example/hunter2'}",
        "environment: {SQL: \"CREATE USER a IDENTIFIED BY 'hunter2'\"}",
        "environment: {XML: '<password>hunter2</password>'}",
    ] {
        let conversion = from_stdin(format!("services: {{app: {{image: app, {fields}}}}}"));
        assert_eq!(conversion.secrets.len(), 1, "{fields}");
        assert!(!show(&conversion).contains("hunter2"), "{fields}");
    }
}

#[test]
fn bad_input_is_refused_with_a_reason() {
    let level = |it| format!("a{}: &a{0} [*a{it}, *a{it}, *a{it}]\n", it + 1);
    let aliases = format!("a0: &a0 x\n{}", String::from_iter((0..30).map(level)));
    for (input, reason) in [
        (aliases.as_str(), "more than 500000 values"),
        (&"[".repeat(100), "levels deep"),
        (&"#".repeat(9 << 20), "8 MiB"),
        ("services: {a: {extends: a}}", "extends itself"),
        ("services: {a: {image: '${TAG:?}'}}", "TAG is required"),
        ("services: {a_b: {image: x}, a-b: {image: x}}", "also used"),
        ("unrelated: true", "--from"),
    ] {
        let conversion = from_stdin(input);
        assert!(conversion.files.is_empty());
        assert!(
            conversion
                .findings
                .iter()
                .all(|it| it.level == Level::Error)
        );
        assert!(show(&conversion).contains(reason), "{}", show(&conversion));
    }
}

/// Converts a workload with one Ingress for each path and its annotations.
fn from_ingresses(ingresses: &[(&str, &str)]) -> Conversion {
    let mut text = "apiVersion: v1
kind: Pod
metadata: {name: web, labels: {a: b}}
spec: {containers: [{name: web, image: x}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {a: b}, ports: [{name: http, port: 80}]}
"
    .to_owned();
    for (path, annotations) in ingresses {
        let annotations = annotations.replace('~', "nginx.ingress.kubernetes.io/");
        let backend = "{service: {name: web, port: {number: 80}}}";
        writeln!(text, "---\napiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: web, annotations: {{{annotations}}}}}\n\
            spec: {{rules: [{{host: a.test, http: {{paths: [{{path: '{path}', backend: {backend}}}]}}}}]}}").unwrap();
    }
    from_stdin(text)
}

#[test]
fn ingress_nginx_annotations_become_fields_of_their_rules() {
    for (annotations, expected) in [
        (
            "~whitelist-source-range: '10.0.0.0/8, 192.0.2.1'",
            r#"sourceRanges: ["10.0.0.0/8", "192.0.2.1"]"#,
        ),
        (
            "~auth-type: basic, ~auth-secret: staff",
            "basicAuth: {secretRef: staff}",
        ),
        (
            "~auth-url: 'http://web.default.svc.cluster.local/check'",
            "{service: web, port: http, path: /check}",
        ),
        (
            "~auth-url: 'https://sso.test/a', ~auth-signin: 'https://$host/in?rd=$request_uri'",
            "signIn: /in",
        ),
        (
            "~limit-rpm: 10, ~proxy-body-size: 8m",
            "{requests: 10, per: 1m, burst: 50}, maxBodySize: 8Mi",
        ),
        ("~rewrite-target: /v2/$2", "rewrite: {prefix: /v2/}"),
        ("~affinity: cookie", "sticky: {cookie: INGRESSCOOKIE}"),
        (
            "~backend-protocol: HTTPS",
            "backendTls: {insecureSkipVerify: true}",
        ),
        (
            "~permanent-redirect: 'https://b.test$request_uri'",
            "{scheme: https, host: b.test, status: 301}",
        ),
        (
            "kubernetes.io/ingress.class: nginx-internal",
            "ingressPool: nginx-internal",
        ),
    ] {
        let conversion = from_ingresses(&[("/api(/|$)(.*)", annotations)]);
        assert_shows(
            &conversion,
            &["path: /api", expected],
            &["denySourceRanges", "annotations"],
        );
    }
}

#[test]
fn a_protected_ingress_never_becomes_an_open_route() {
    let office = "~whitelist-source-range: 10.0.0.0/8";
    for protected in [
        ("/admin", "~auth-type: digest, ~auth-secret: staff"),
        ("/admin", "~auth-type: basic"),
        ("/admin", "~auth-url: 'https://sso.test/$request_uri'"),
        ("/admin", "~auth-tls-secret: ca"),
        ("/admin", "~whitelist-source-range: office"),
        ("/admin", "~configuration-snippet: 'deny all;'"),
        ("/", "traefik.ingress.kubernetes.io/router.middlewares: sso"),
        ("/admin/[a-z]+", office),
    ] {
        let conversion = from_ingresses(&[("/", ""), protected]);
        assert_shows(
            &conversion,
            &[r#"denySourceRanges: ["0.0.0.0/0", "::/0"]"#, "all clients"],
            &[],
        );
    }
    assert_shows(
        &from_ingresses(&[("/", ""), ("/admin", office)]),
        &["such as /admin.php"],
        &["publish: node"],
    );
    let canary = "~canary: true, ~canary-by-header: X-Beta, ~canary-weight: 5";
    let conversion = from_ingresses(&[("/", canary), ("/", office)]);
    assert_shows(&conversion, &["X-Beta: always", "weight: 95"], &[]);
    assert_eq!(show(&conversion).matches("sourceRanges").count(), 2);
}

#[test]
fn an_open_rule_does_not_serve_what_another_ingress_protects() {
    let office = "~whitelist-source-range: 10.0.0.0/8";
    for (other, is_pending) in [
        (("/", ""), true),
        (("/", office), false),
        (("/ad", ""), false),
    ] {
        let conversion = from_ingresses(&[other, ("/admin", office)]);
        assert_eq!(
            show(&conversion).contains("route.yaml.pending"),
            is_pending,
            "{other:?}"
        );
    }
    for (annotation, field, rules) in [
        ("~auth-tls-secret: ca", "denySourceRanges:", 4),
        ("~server-snippet: 'deny all;'", "denySourceRanges:", 4),
        (office, "sourceRanges:", 2),
    ] {
        let text = show(&from_ingresses(&[
            ("/", "~server-alias: b.test"),
            ("/x/", annotation),
        ]));
        assert_eq!(text.matches(field).count(), rules, "{text}");
    }
}
