//! Imported applications run, and their parts reach each other by their old names.

use anyhow::{Result, ensure};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::{Cli, Dev, Look, TestRepo, programs, wait_for};

use crate::cluster::DEADLINE;

const COMPOSE: &str = r#"services:
  Page_Store:
    image: IMAGE
    command: httpd -f -p 8080 -h /www
    stop_signal: SIGKILL
    volumes: ["./site:/www:ro"]
  client:
    image: IMAGE
    stop_signal: SIGKILL
    depends_on: [Page_Store]
    environment: {STORE: "http://Page_Store:8080/", DB_PASSWORD: "${PASSWORD}"}
    command: sh -c 'until wget -qO- $$STORE; do sleep 1; done; echo "letters $${#DB_PASSWORD}"; sleep 999'
"#;

const GROUP: &str = r#"{"id": "/shop", "apps": [
  {"id": "store", "cpus": 0.1, "cmd": "echo stocked > index.html; exec busybox httpd -f -p $HOST:$PORT0",
   "portDefinitions": [{"port": 0, "labels": {"VIP_0": "/stock:80"}}], "healthChecks": [{"path": "/"}]},
  {"id": "client", "cpus": 0.1, "dependencies": ["store"],
   "cmd": "until busybox wget -qO- http://stock.marathon.l4lb.thisdcos.directory/; do sleep 1; done; exec sleep 999"}
]}"#;

fn offline(repo: &TestRepo) -> Result<Cli> {
    Ok(Cli::new(programs::kelson()?, None, repo.path()))
}

fn await_log(dev: &Dev, namespace: &str, expected: &str) -> Result<()> {
    wait_for(expected, DEADLINE, || {
        let log = dev.run(&["logs", "client", "-n", namespace])?;
        Ok(if log.stdout.contains(expected) {
            Look::Found(())
        } else {
            Look::NotYet(log.stdout + &log.stderr)
        })
    })
}

#[test]
fn a_compose_application_and_a_marathon_group_serve_requests() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (registry, repo) = (Registry::start()?, TestRepo::init()?);
    let image = ImageBuilder::busybox()?.push(&registry, "busybox:1")?;
    repo.commit_file("kelson/README.md", "", "begin")?;
    let dev = Dev::builder().repo(repo.path()).start()?;
    repo.write(
        "secrets/recipients",
        dev.ok(&["secret", "keys", "--public"])?,
    )?;
    repo.write(
        "old/compose.yaml",
        COMPOSE.replace("IMAGE", &image.reference),
    )?;
    repo.write("old/.env", "PASSWORD=hunter2")?;
    repo.write("old/site/index.html", "welcome\n")?;
    repo.write("old/site/data.yaml", "not: a manifest\n")?;
    repo.write("old/group.json", GROUP)?;
    let report = offline(&repo)?.ok(&["import", "old", "old/group.json", "--out", "kelson/new"])?;
    ensure!(!report.contains("hunter2"), "{report}");
    repo.commit("import")?;
    await_log(&dev, "default", "welcome\nletters 7")?;
    await_log(&dev, "shop", "stocked")
}

const SEGMENTED: &str = r#"x-box: &box {image: IMAGE, stop_signal: SIGKILL}
networks: {back: {internal: true}}
services:
  db: {<<: *box, command: "sh -c 'httpd -f -h / -p $$(grep db$$ /etc/hosts | cut -f1):80'", networks: [back]}
  api:
    <<: *box
    command: sh -c 'until wget -qO /seen http://db/etc/hostname; do sleep 0.1; done; httpd -f -h /'
    networks: {back: , default: {aliases: [api.example.test]}}
    healthcheck: {test: 'wget -qO- http://localhost/seen && wget -qO- http://localhost:81/etc/hosts'}
  helper: {<<: *box, command: httpd -f -p 81 -h /, network_mode: 'service:api'}
  client:
    <<: *box
    depends_on: {api: {condition: service_healthy}}
    command: sh -c 'wget -qO- http://api.example.test./seen; timeout 5 wget -q http://db/etc/hosts 2>/dev/null || echo denied'
"#;

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_keeps_compose_networks_without_root() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (registry, repo) = (Registry::start()?, TestRepo::init()?);
    let image = ImageBuilder::busybox()?.push(&registry, "busybox:1")?;
    repo.write("compose.yaml", SEGMENTED.replace("IMAGE", &image.reference))?;
    offline(&repo)?.ok(&["import", ".", "--out", "kelson"])?;
    repo.commit("import")?;
    let program = containers::unprivileged_dev(true)?;
    let dev = Dev::builder().program(program).repo(repo.path()).start()?;
    if dev
        .run(&["wait", "--revision", "HEAD", "--timeout", "2m"])?
        .code
        != Some(0)
    {
        anyhow::bail!(
            "{}{}{}",
            dev.run(&["status"])?,
            dev.run(&["tasks"])?,
            dev.run(&["logs", "api"])?
        );
    }
    let warning = "memory and cpu limits are not enforced";
    assert!(dev.log_output().contains(warning), "{}", dev.tail());
    await_log(&dev, "default", "db-0\ndenied")
}

const SET_UP: &str = r#"x-box: &box {image: IMAGE, stop_signal: SIGKILL, volumes: ['./app.ini:/app.ini']}
services:
  client:
    <<: *box
    pids_limit: 40
    command: sleep 999
  setup: {<<: *box, command: sh -c 'echo ran >>/app.ini', network_mode: 'service:client'}
"#;

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_lets_a_one_shot_sidecar_edit_a_secret_file() -> Result<()> {
    if !containers::enter() {
        return Ok(());
    }
    let (registry, repo) = (Registry::start()?, TestRepo::init()?);
    let image = ImageBuilder::busybox()?.push(&registry, "busybox:1")?;
    repo.commit_file("kelson/README.md", "", "begin")?;
    let dev = Dev::builder().repo(repo.path()).start()?;
    repo.write(
        "secrets/recipients",
        dev.ok(&["secret", "keys", "--public"])?,
    )?;
    repo.write("compose.yaml", SET_UP.replace("IMAGE", &image.reference))?;
    repo.write("app.ini", "password=hunter2\n")?;
    offline(&repo)?.ok(&["import", ".", "--out", "kelson"])?;
    assert!(repo.read("kelson/client.yaml")?.contains("secretRef"));
    repo.commit("import")?;
    dev.ok(&["wait", "--revision", "HEAD"])?;
    let shell = |script| dev.ok(&["exec", "client.0", "--", "sh", "-c", script]);
    assert_eq!(shell("cat /app.ini")?, "password=hunter2\nran\n");
    assert_eq!(
        shell("cd /sys/fs/cgroup; cat pids.max || cat pids/pids.max")?,
        "40\n"
    );
    Ok(())
}

#[test]
fn without_a_key_the_manifests_are_valid_and_edits_are_not_overwritten() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write(
        "compose.yaml",
        "services: {db: {image: postgres, environment: [POSTGRES_PASSWORD=hunter2]}}",
    )?;
    let (cli, import) = (offline(&repo)?, ["import", ".", "--out", "kelson"]);
    let report = cli.json(&import)?;
    assert_eq!(
        report["missingSecrets"][0]["command"],
        "kelson secret encrypt db-postgres-password -n default"
    );
    assert!(!repo.read("kelson/db.yaml")?.contains("hunter2"));
    cli.ok(&["validate"])?;
    repo.write("kelson/db.yaml", "edited")?;
    assert_eq!(cli.run(&import)?.code, Some(2));
    assert_eq!(repo.read("kelson/db.yaml")?, "edited");
    cli.ok(&[&import[..], &["--force"]].concat())?;
    cli.ok(&["validate"]).map(drop)
}

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {containers: [{image: postgres, env: [{name: PASSWORD, value: hunter2}]}]}}";

#[test]
fn a_repeated_import_ignores_its_output_and_never_overwrites_its_input() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write("db.yaml", POD)?;
    let cli = offline(&repo)?;
    for _ in 0..2 {
        cli.ok(&["import", ".", "--out", "kelson"])?;
    }
    let refused = cli.run(&["import", "db.yaml", "--out", ".", "--force"])?;
    assert_eq!(refused.code, Some(2));
    assert_eq!(repo.read("db.yaml")?, POD);
    Ok(())
}

#[test]
fn existing_secrets_are_replaced_only_by_name() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.commit_file("kelson/README.md", "", "begin")?;
    repo.write("db.yaml", POD)?;
    let dev = Dev::builder().repo(repo.path()).start()?;
    let key = dev.ok(&["secret", "keys", "--public"])?;
    repo.write("secrets/recipients", key)?;
    let (cli, import) = (offline(&repo)?, ["import", "db.yaml", "--out", "kelson"]);
    let (marker, encrypted) = (
        "secrets/default/db-password.members",
        "secrets/default/db-password.age",
    );
    let external = kelson_trust::on_members("earlier");
    repo.write(marker, &external)?;
    cli.ok(&import)?;
    assert_eq!(repo.read(marker)?, external);

    cli.ok(&[&import[..], &["--replace-secret", "db-password"]].concat())?;
    assert!(!repo.path().join(marker).exists());
    let ciphertext = repo.read(encrypted)?;
    let forced = cli.ok(&[&import[..], &["--force"]].concat())?;
    assert!(forced.contains("db-password.age: kept"));
    let elsewhere = cli.run(&["import", "db.yaml", "--out", "other"])?;
    assert_eq!(elsewhere.code, Some(2));
    assert_eq!(repo.read(encrypted)?, ciphertext);
    Ok(())
}

/// Imports the first of these files, and returns the report and every file that was written.
fn imported(files: &[(&str, &str)]) -> Result<String> {
    let repo = TestRepo::init()?;
    for (name, text) in files {
        repo.write(name, *text)?;
    }
    let input = files.first().map_or(".", |it| it.0);
    let report = offline(&repo)?.json(&["import", input, "--out", "kelson"])?;
    let mut all = report.to_string();
    for file in report["files"].as_array().into_iter().flatten() {
        all += &repo.read(file.as_str().unwrap_or_default())?;
    }
    Ok(all)
}

/// A Compose file with one service for each set of fields.
fn services(fields: &[&str]) -> String {
    let mut text = "services:\n".to_owned();
    for (index, fields) in fields.iter().enumerate() {
        text += &format!("  s{index}: {{image: app, {fields}}}\n");
    }
    text
}

fn expect(files: &[(&str, &str)], present: &[&str], absent: &[&str]) -> Result<()> {
    let all = imported(files)?;
    for it in present {
        ensure!(all.contains(it), "{it} is missing from\n{all}");
    }
    for it in absent {
        ensure!(!all.contains(it), "{it} is in\n{all}");
    }
    Ok(())
}

#[test]
fn every_kind_of_mount_and_setting_is_valid() -> Result<()> {
    let compose = services(&[
        "volumes: ['data:/a', 'data:/b:ro', /c, './rows:/d', './rows/one:/d/e:ro', '/srv/f:/f'], tmpfs: '/g:mode=700'",
        "scale: 3, volumes: ['data:/a', /b], networks: [back], extra_hosts: ['a:host-gateway']",
        "ports: ['81:80', '82:80'], hostname: a.example.com, shm_size: 1g, ulimits: {memlock: -1}, cpus: 1",
        "network_mode: 'service:s2', cap_add: [NET_ADMIN], devices: [/dev/fuse], read_only: true",
        "post_start: [{command: a}, {command: b}], pre_stop: [{command: a --password=hunter2}]",
        "network_mode: host, depends_on: {s0: {condition: service_completed_successfully}}",
        "deploy: {mode: global}, volumes: ['data:/a'], sysctls: [net.core.somaxconn=9]",
    ]);
    expect(
        &[("in.yaml", &compose), ("rows/one", "1")],
        &["s6.yaml"],
        &["hunter2"],
    )?;
    let app = "{id: a, container: {docker: {image: app}, volumes: [{containerPath: v, persistent: {size: 10}}, {hostPath: v, containerPath: /a}, {hostPath: v, containerPath: /b}]}}";
    expect(
        &[("in.yaml", app)],
        &["{volume: v, path: /b, copyImage: false}"],
        &[],
    )?;
    let pod = "{id: a, volumes: [{name: v}], containers: [{name: a, image: {id: app}, volumeMounts: [{name: v, mountPath: /a}, {name: v, mountPath: /b}]}]}";
    expect(&[("in.yaml", pod)], &["{scratch: v, path: /b}"], &[])
}

#[test]
fn a_substituted_password_is_a_secret_at_any_length() -> Result<()> {
    let compose = services(&[
        "environment: ['DB_LOGIN=${DB_PASSWORD}', 'OTHER=${LOGIN}']",
        "entrypoint: [app, 'root/${ROOT_PASSWORD}', '${UNSET_PASSWORD:-hunter2}']",
        "healthcheck: {test: 'check ${DB_PASSWORD}'}",
        "build: {args: {GITHUB_PAT: hunter2, WHO: '${DB_PASSWORD}'}}",
        "configs: [settings]",
        "environment: {POSTGRES_PASSWORD: '${PG_PASSWORD}', POSTGRES_USER: postgres}",
    ]) + "configs: {settings: {content: 'login root ${DB_PASSWORD}'}}";
    let dotenv = "DB_PASSWORD=s3cret\nROOT_PASSWORD=correcthorse\nLOGIN=root/${DB_PASSWORD}\nPG_PASSWORD=postgres";
    expect(
        &[("in.yaml", &compose), (".env", dotenv)],
        &["POSTGRES_USER: postgres"],
        &["s3cret", "correcthorse", "hunter2"],
    )?;
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {containers: [{image: app, command: [app, '$(DB_PASSWORD)'], env: [{name: DB_PASSWORD, value: s3cret}, {name: LOGIN, value: 'root/$(DB_PASSWORD)'}]}]}}";
    expect(&[("in.yaml", pod)], &[], &["s3cret"])
}

#[test]
fn every_copy_of_a_detected_password_is_removed() -> Result<()> {
    let compose = services(&[
        "healthcheck: {test: 'mysqladmin ping -proot -u root'}",
        "entrypoint: [mysql, '-pab&cd']",
        "environment: {REDIS_LOGIN: Hunter22x}",
        "entrypoint: [redis-server, --requirepass, Hunter22x]",
        "environment: {DATABASE_URL: 'pg://u:Hunter33x@db'}",
        "entrypoint: [app, Hunter33x]",
    ]);
    expect(&[("in.yaml", &compose)], &[], &["-proot", "&cd", "Hunter"])
}

#[test]
fn a_check_path_with_a_token_is_not_written() -> Result<()> {
    let app = "{id: a, cmd: a, healthChecks: [{path: '/health?token=hunter2'}]}";
    expect(&[("in.yaml", app)], &["may hold a secret"], &["hunter2"])
}

#[test]
fn common_forms_of_passwords_are_detected() -> Result<()> {
    let variables = [
        "A: 'pg://u:ab/hunter2@db'",
        "A: 'pg://u:$$hunter2@db'",
        "A: 'root:hunter2@db:3306/x'",
        "A: 'u:hunter2@unix(/s)/x'",
        "A: 'jdbc:oracle:thin:u/hunter2@db'",
        "A: 'UID=sa;PWD=hunter2'",
        "A: 'https://example.org/?a=1&sig=hunter2'",
        "DB_PASS2: hunter2",
        "TOKEN_GITHUB: hunter2",
        "API_KEY_PROD: hunter2",
        "ROOTPW: hunter2",
        "TS_AUTHKEY: hunter2",
        "jwtKey: hunter2",
        "REDIS_AUTH: hunter2",
        "A: hunter2Zq81LmX04bTr7Kw",
    ];
    let commands = [
        "app -password hunter2",
        "app --auth hunter2",
        "mongosh -p hunter2",
        "sqlcmd -U sa -P hunter2",
        "curl --user u:hunter2",
        "curl -uu:hunter2",
    ];
    let files = [
        ("a.json", r#"{"password": "hunter2(1)"}"#),
        ("b.conf", "password\t= hunter2"),
        ("c.conf", "port 1\nrootpw hunter2\n"),
        ("d.php", "define('DB_PASSWORD', 'hunter2');"),
        ("e.xml", r#"<a name="password" value="hunter2"/>"#),
        ("f.keytab", "hunter2"),
        ("g.json", r#"{"auths": {"r": {"auth": "hunter2"}}}"#),
    ];
    let mut fields = Vec::from(variables.map(|it| format!("environment: {{{it}}}")));
    fields.extend(commands.map(|it| format!("entrypoint: '{it}'")));
    fields.extend(files.map(|it| format!("volumes: ['./{0}:/etc/{0}:ro']", it.0)));
    // Distinct contents keep a file from being recognized as a copy of another secret.
    let compose =
        services(&Vec::from_iter(fields.iter().map(String::as_str))).replace("hunter2", "hunter3");
    let mut all = vec![("in.yaml", compose.as_str())];
    all.extend(files);
    expect(&all, &[], &["hunter"])
}

#[test]
fn ordinary_values_are_not_secrets() -> Result<()> {
    let compose = services(&[
        "entrypoint: 'ssh -p 22 host'",
        "entrypoint: [sh, -c, 'mkdir -p x && mongod --auth']",
        "environment: {A: 'app:1@sha256:ab', B: 'http://host:80/@user', C: 'mailto:a@example.org'}",
        "environment: {MAX_TOKENS: '5', TOKEN_TTL: '5', PUBLIC_KEY: a, PWD: /a, DB_AUTH: md5}",
        "environment: {A: 'jdbc:oracle:thin:@db', B: my-release-postgresql-0}",
    ]);
    expect(&[("in.yaml", &compose)], &[], &["secretRef"])
}

#[test]
fn the_report_suggests_recipients_only_for_values_that_it_could_encrypt() -> Result<()> {
    let repo = TestRepo::init()?;
    repo.write("db.yaml", POD)?;
    repo.write(
        "app.yaml",
        "{id: a, cmd: a, env: {A: {secret: s}}, secrets: {s: {source: login}}}",
    )?;
    let cli = offline(&repo)?;
    let report = cli.ok(&["import", "app.yaml", "--out", "kelson"])?;
    ensure!(!report.contains("recipients"), "{report}");
    let report = cli.ok(&["import", "db.yaml", "--out", "kelson"])?;
    ensure!(report.contains(">> secrets/recipients"), "{report}");
    Ok(())
}
