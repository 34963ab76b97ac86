//! What the keys of a Compose file become.

use kelson_importer::{Conversion, Options, convert};

use super::{assert_shows, from_files, from_stdin, show};

fn service(fields: &str) -> Conversion {
    from_stdin(format!("services: {{a: {{image: x, {fields}}}}}"))
}

fn only(mut conversion: Conversion, path: &str) -> Conversion {
    conversion.files.retain(|it| it.path == path);
    assert_eq!(conversion.files.len(), 1, "{}", show(&conversion));
    conversion
}

#[test]
fn keys_become_their_fields() {
    for (fields, expected) in [
        ("restart: no, command: seed", "retries: 0"),
        ("", "limits: none"),
        ("pids_limit: 100", "limits: {memory: none, pids: 100}"),
        ("", "policy: onFailure"),
        ("", "readiness: {image: true}"),
        ("cpus: 2", "limits: {cpus: 2, memory: none}"),
        ("mem_limit: 32m", "resources: {cpus: 0.05, memory: 32Mi}"),
        ("cap_add: [cap_net_admin]", "NET_ADMIN in security.grants"),
        (
            "security_opt: ['no-new-privileges:true']",
            "noNewPrivileges: true",
        ),
        ("environment: {a.b: 1.10}", r#"a.b: "1.1""#),
        ("hostname: git.example.com", "aliases: [git.example.com]"),
        ("tmpfs: '/run:size=8m'", "{tmpfs: {size: 8Mi}, path: /run}"),
        (
            "pre_stop: [{command: drain now}]",
            "preStop: {command: drain, args: [now]}",
        ),
        ("ports: ['81:80', '82:80']", "containerPort: 80, port: 82"),
        ("ports: ['80']", "containerPort: 80}"),
        ("network_mode: none", "allowTo: [], allowFrom: []"),
        (
            "command: --admin-password=admin",
            "--admin-password=${SECRET_1}",
        ),
        (
            "privileged: true",
            "Action <stdin>:1 [] a runs without `privileged`",
        ),
    ] {
        assert_shows(&service(fields), &[expected], &["Unconverted", ".pending"]);
    }
}

#[test]
fn only_the_members_of_a_cluster_get_traffic_before_they_are_ready() {
    let pair = |image: &str, peer: &str| {
        from_stdin(format!(
            "services: {{a: {{image: x, command: 'join b:1'}}, b: {{image: {image}, environment: {{PEER: '{peer}:1'}}}}}}"
        ))
    };
    assert_shows(&pair("x", "a"), &["publishNotReady", "form a cluster"], &[]);
    assert_shows(&pair("y", "a"), &[], &["publishNotReady"]);
    assert_shows(&pair("x", "data"), &[], &["publishNotReady"]);
    let checked = service("scale: 2, healthcheck: {test: 'curl http://a/up'}");
    assert_shows(&checked, &["address: self"], &["publishNotReady"]);
}

#[test]
fn a_global_service_can_pause_instead_of_rolling_back() {
    let daemon = service("deploy: {mode: global, update_config: {failure_action: pause}}");
    assert_shows(&daemon, &["onFailure: pause"], &["Unconverted"]);
}

#[test]
fn a_service_that_would_be_less_safe_waits_with_its_dependents_until_it_is_accepted() {
    for fields in [
        "ports: ['192.0.2.1:80:80']",
        "volumes: ['remote:/a']",
        "volumes: ['./missing.conf:/a.conf']",
        "network_mode: 'container:vpn'",
        "runtime: runsc",
        "security_opt: ['seccomp=strict.json']",
    ] {
        let text = format!(
            "services: {{a: {{image: x, {fields}}}, b: {{image: x, depends_on: [a]}}, c: {{image: x}}}}\nvolumes: {{remote: {{driver_opts: {{type: nfs}}}}}}"
        );
        let mut options = Options {
            paths: vec!["-".into()],
            stdin: text.into(),
            ..Options::default()
        };
        assert_shows(
            &convert(&options),
            &["a.yaml.pending", "b.yaml.pending", "c.yaml\n", "--accept a"],
            &[],
        );
        options.accepted.push("a".to_owned());
        assert_shows(&convert(&options), &["a.yaml\n"], &[".pending"]);
    }
}

#[test]
fn writable_paths_are_shared_volumes_and_a_database_stays_out_of_git() {
    let compose = "services:
  web: {image: x, volumes: ['./media:/srv/media', './conf:/etc/web:ro', '../shared:/etc/shared:ro']}
  cdn: {image: x, volumes: ['./media/public:/www:ro']}
  db: {image: x, volumes: ['./pg:/var/lib/postgresql/data']}
  linked: {image: x, volumes: ['./links:/links:ro']}";
    let files = [
        ("project/compose.yaml", compose),
        ("project/media/public/site.css", "a"),
        ("project/conf/web.conf", "a"),
        ("project/media/thumbs/.gitignore", "*"),
        ("project/links/a", "a"),
        ("project/pg/table", "customer rows"),
        ("shared/more.conf", "b"),
    ];
    let conversion = from_files(&files, &[("project/links/more", "../../shared")]);
    assert_eq!(conversion.pending, ["db", "linked"]);
    let expected = [
        "{sharedVolume: files-media, path: /srv/media, copyImage: false}",
        "source: files/_project/media, seed: true}",
        "{sharedVolume: files-media, subPath: public, path: /www, readOnly: true, copyImage: false}",
        "source: files/_project/conf}",
        "source: files/_project/media/public, seed: true}",
        "media/thumbs/.gitkeep",
        "# Compose project: project",
        "outside the project",
    ];
    assert_shows(&conversion, &expected, &["customer rows"]);
}

#[test]
fn services_reach_only_those_on_their_networks() {
    let compose = "networks: {back: {internal: true}}
services:
  proxy: {image: x, ports: ['8080:80']}
  api: {image: x, networks: [default, back]}
  db: {image: x, networks: [back], ports: ['5432:5432']}
  exporter: {image: x, network_mode: 'service:db'}";
    let of = |path| only(from_stdin(compose), path);
    let expected = [
        "allowTo: [{workload: Service/api}]",
        "allowFrom: [{workload: Service/api}]",
        "containerPort: 5432}",
        "name: exporter",
        "restartPolicy: onFailure",
    ];
    assert_shows(&of("db.yaml"), &expected, &[]);
    assert_shows(
        &of("proxy.yaml"),
        &["ports: [http]"],
        &["allowTo", "Service/db"],
    );
    assert_shows(&of("api.yaml"), &[], &["allowTo", "allowFrom"]);
}

#[test]
fn a_url_shares_the_secret_of_its_server() {
    let conversion = from_stdin(
        "services:
  app: {image: x, environment: {URL: 'postgres://postgres:postgres@main_db/a'}}
  main_db: {image: x, environment: {PASSWORD: postgres}}",
    );
    assert_shows(
        &conversion,
        &["postgres://postgres:${SECRET_1:url}@main_db/a"],
        &[],
    );
    assert_eq!(conversion.secrets.len(), 1);
}

#[test]
fn only_a_url_makes_a_lock_file_secret() {
    let compose = (
        "project/compose.yaml",
        "services: {a: {image: x, volumes: ['.:/app:ro']}}",
    );
    for (line, count) in [
        ("jsonwebtoken: 8.5.1", 0),
        ("resolved https://a:hunter2@npm.example", 1),
    ] {
        assert_eq!(
            from_files(&[compose, ("project/yarn.lock", line)], &[])
                .secrets
                .len(),
            count
        );
    }
}

#[test]
fn a_new_user_of_a_password_gets_the_stored_secret() {
    let compose = "services:
  added: {image: x, environment: {PASSWORD: changed}}
  db: {image: x, environment: {PASSWORD: changed}}
  web: {image: x, environment: {URL: 'pg://u:changed@db'}}";
    let files = [
        ("project/compose.yaml", compose),
        ("secrets/default/db-password.age", ""),
    ];
    let conversion = from_files(&files, &[]);
    assert_eq!(
        show(&conversion).matches("secretRef: db-password").count(),
        3
    );
    assert_eq!(conversion.secrets.len(), 1);
}

#[test]
fn data_waits_for_a_decision_and_a_writable_secret_is_a_seed() {
    let top = tempfile::tempdir().unwrap();
    std::fs::create_dir(top.path().join("up")).unwrap();
    for (name, text) in [
        (
            "compose.yaml",
            "services: {a: {image: x, volumes: ['./up:/up']}, b: {image: x, volumes: ['./b.ini:/b.ini']}}",
        ),
        ("up/letter.txt", "private"),
        ("b.ini", "password=hunter2"),
    ] {
        std::fs::write(top.path().join(name), text).unwrap();
    }
    let mut options = Options {
        paths: vec![top.path().into()],
        ..Options::default()
    };
    assert_shows(
        &convert(&options),
        &[
            "a.yaml.pending",
            "secretRef: files-b-ini, seed: true",
            "--host-path ./up",
        ],
        &["private"],
    );
    options.copied.push("up".to_owned());
    assert_shows(&convert(&options), &["a.yaml\n", "private"], &[]);
    options.host_paths.push(".".to_owned());
    assert_shows(&convert(&options), &["hostPath"], &["private", ".pending"]);
}

#[test]
fn one_variable_is_one_secret() {
    let conversion = from_stdin(
        "services:
  a: {image: x, environment: ['A_PASSWORD=${PG_PASS:-same}', 'ADMIN_PASSWORD=same']}
  b: {image: x, environment: {B_PASSWORD: '${PG_PASS:-same}'}}",
    );
    assert_eq!(conversion.secrets.len(), 2);
}

#[test]
fn lists_and_quoted_strings_may_continue_at_any_indentation() {
    let compose =
        "services:\n  a:\n    image: x\n    command: [\n    serve,\n    'it''s\n  long'\n    ]\n";
    assert_shows(&from_stdin(compose), &[r#"[serve, "it's long"]"#], &[]);
}

#[test]
fn an_override_file_can_remove_one_variable() {
    let compose = "services: {a: {image: x, environment: [KEPT=a, GONE=b]}}\n---\nservices: {a: {environment: {GONE: !reset null}}}";
    assert_shows(&from_stdin(compose), &["KEPT"], &["GONE"]);
}

#[test]
fn variables_come_from_the_files_that_compose_reads() {
    let files = [
        ("project/.env", "COMPOSE_FILE=live.yaml"),
        ("project/live.yaml", "name: shop\ninclude: [part/a.yaml]"),
        (
            "project/part/a.yaml",
            "services: {a: {image: '${COMPOSE_PROJECT_NAME}/$NAME', env_file: [one, two]}}",
        ),
        ("project/part/.env", "NAME=web"),
        ("project/part/one", "A=first"),
        ("project/part/two", "B=$A"),
    ];
    assert_shows(
        &from_files(&files, &[]),
        &["image: shop/web", "B: first"],
        &[],
    );
}
