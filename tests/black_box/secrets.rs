//! Secrets on several nodes: which tasks get a value, and that nothing else has it.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use kelson_model::code::Code;
use kelson_model::secret::key_id;
use kelson_testkit::processes::variable;
use kelson_testkit::status::{errors, is_settled};
use kelson_testkit::{Cli, Look, Members, PortRange, TestRepo, programs, wait_for};
use kelson_trust::{AgeKey, Keyring};
use serde_json::Value;

use crate::cluster::{DEADLINE, file, pid};

/// Every value here begins so.
const CANARY: &str = "canary-7f3a";
/// How git sends a token that begins so: `git:` and that, in base64.
const SENT: &str = "Z2l0OmNhbmFyeS03ZjNh";

/// The check needs a secret too, and notes each time that it has had it.
const WEB: &str = r#"apiVersion: kelson/v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  run:
    command: sleep
    args: ["86400"]
    env: {PASSWORD: {secretRef: db}, TOKEN: {secretRef: vault}}
    files:
      - {path: tls/key, secretRef: tls}
      - {path: web.conf, content: "password=${PASSWORD};", template: true}
  health:
    command: {command: sh, args: [-c, 'test -n "$$PASSWORD" && test -s tls/key && echo >> checks']}
    interval: 200ms
    timeout: 60s
  resources: {cpus: 0.1, memory: 64Mi}
  update: {minHealthyTime: 100ms}
"#;

struct Shop {
    repo: TestRepo,
    members: Members,
}

impl Shop {
    /// The CLI in the repository, with these credentials.
    fn cli_of(&self, credentials: PathBuf) -> Cli {
        let address = Some(self.members.addresses());
        Cli::new(programs::kelson().unwrap(), address, self.repo.path())
            .with_credentials(credentials)
    }

    fn cli(&self) -> Cli {
        self.cli_of(self.members.credentials())
    }

    fn ok(&self, line: &str) -> String {
        self.cli().ok(&words(line)).unwrap()
    }

    fn encrypt(&self, name: &str, value: &[u8]) {
        let mut command = self
            .cli()
            .command(&["secret", "encrypt", name, "-n", "shop"]);
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(value).unwrap();
        assert!(child.wait().unwrap().success());
    }

    /// Gives a member a program for the secret `vault`, which keeps its value in no one piece.
    fn hold(&self, member: usize) {
        let folder = self.members.data_dir(member).unwrap().join("secrets/shop");
        let (head, tail) = CANARY.split_at(3);
        let script = format!("#!/bin/sh\nprintf '%s%s-%s\\n' {head} {tail} $KELSON_SECRET\n");
        fs::create_dir_all(&folder).unwrap();
        let program = folder.join("vault.command");
        fs::write(&program, script).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        fs::set_permissions(program, mode).unwrap();
    }

    fn until(&self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        let look = || {
            Ok(match self.cli().status() {
                Ok(status) if is_so(&status) => Look::Found(status),
                other => Look::NotYet(format!("{other:?} {:?}", self.cli().tasks())),
            })
        };
        wait_for(what, DEADLINE, look).unwrap()
    }

    /// Commits, and returns the process of the only task that runs then.
    fn release(&self, message: &str) -> u32 {
        let commit = self.repo.commit(message).unwrap();
        self.until(message, |status| is_settled(status, &commit));
        self.running()
    }

    fn running(&self) -> u32 {
        let look = || {
            Ok(match self.cli().running("Service/web")?.as_slice() {
                [task] => Look::Found(pid(task)),
                other => Look::NotYet(format!("{other:?}")),
            })
        };
        wait_for("one task runs", DEADLINE, look).unwrap()
    }

    fn keys(&self) -> Vec<String> {
        let keys = self.cli().json(&["secret", "keys"]).unwrap();
        let items = keys["items"].as_array().unwrap().iter();
        items
            .map(|it| it["key"].as_str().unwrap().to_owned())
            .collect()
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn file_of(pid: u32, path: &str) -> Vec<u8> {
    fs::read(format!("/proc/{pid}/cwd/{path}")).unwrap()
}

/// The files below a folder that contain a string; links are not followed.
fn holding(folder: &Path, text: &str) -> String {
    let mut grep = std::process::Command::new("grep");
    let found = grep
        .args(["-rlaF", "-D", "skip", text])
        .arg(folder)
        .output();
    String::from_utf8(found.unwrap().stdout).unwrap()
}

#[test]
fn a_value_reaches_its_task_through_every_change_of_keys_and_members_and_nothing_else_has_it() {
    let (repo, ports) = (TestRepo::init().unwrap(), PortRange::take().unwrap());
    let members = Members::following(repo.path(), 1).unwrap();
    let mut shop = Shop { repo, members };
    shop.members.join_agent(&[]).unwrap();
    let tls = [b"\0\xff", CANARY.as_bytes(), b"\n"].concat();
    shop.encrypt("db", format!("{CANARY}-one\n").as_bytes());
    shop.encrypt("tls", &tls);
    shop.ok("secret encrypt vault -n shop --on-members");
    shop.hold(0);
    shop.repo.write(&file("web"), WEB).unwrap();
    let mut output = shop.ok("plan");
    let first = shop.release("web");
    assert_eq!(variable(first, "PASSWORD"), Some(format!("{CANARY}-one")));
    assert_eq!(variable(first, "TOKEN"), Some(format!("{CANARY}-vault")));
    assert_eq!(file_of(first, "tls/key"), tls);
    assert_eq!(
        file_of(first, "web.conf"),
        format!("password={CANARY}-one;").as_bytes()
    );

    // A new agent checks the task as the one before did, with no kernel to ask.
    shop.members.kill(0).unwrap();
    shop.members.kill_agent(0).unwrap();
    let checks = file_of(first, "checks").len();
    shop.members.run_agent(0).unwrap();
    wait_for("it is checked", DEADLINE, || {
        Ok(match file_of(first, "checks").len() {
            now if now > checks + 1 => Look::Found(()),
            now => Look::NotYet(now.to_string()),
        })
    })
    .unwrap();
    // Its keys were sealed by default, and move to a named seal.
    let data = shop.members.data_dir(0).unwrap();
    assert!(data.join("secret-keys").exists());
    assert_eq!(holding(data, "AGE-SECRET-KEY"), "");
    let seal = tempfile::NamedTempFile::new().unwrap();
    fs::write(&seal, "0123456789abcdef".repeat(2)).unwrap();
    let sealed = ["--seal", seal.path().to_str().unwrap()];
    shop.members.run_with(0, &sealed).unwrap();
    shop.members.wait_listening(0).unwrap();
    shop.members.settle().unwrap();
    assert_eq!(
        holding(shop.members.data_dir(0).unwrap(), "AGE-SECRET-KEY"),
        ""
    );

    // A copy of the file is worth nothing in another namespace, and nothing is started for it.
    for name in ["db.age", "tls.age"] {
        let copy = shop.repo.read(&format!("secrets/shop/{name}")).unwrap();
        shop.repo
            .write(&format!("secrets/blog/{name}"), copy)
            .unwrap();
    }
    let thief = WEB.replace("shop", "blog").replace("vault", "db");
    shop.repo
        .commit_file(&file("thief"), thief, "steal")
        .unwrap();
    let status = shop.until("it is refused", |status| !errors(status).is_empty());
    assert_eq!(errors(&status)[0]["code"], Code::BadSecret.id(), "{status}");
    assert!(status.to_string().contains("another namespace"), "{status}");
    output += &status.to_string();
    assert_eq!(shop.running(), first);
    // Nor is it shown to the administrator of that one, under either name.
    let token = shop.members.token(&words("--role admin -n blog")).unwrap();
    let home = tempfile::tempdir().unwrap();
    let own = home.path().join("blog");
    let login = ["login", shop.members.address(0).unwrap(), "--token", &token];
    shop.cli_of(own.clone()).ok(&login).unwrap();
    for (namespace, code) in [("shop", Code::Denied), ("blog", Code::SecretRefused)] {
        let edit = ["secret", "edit", "db", "-n", namespace];
        let refused = shop.cli_of(own.clone()).run(&edit).unwrap();
        assert!(refused.stderr.contains(code.id()), "{refused}");
    }
    shop.repo.remove(&file("thief")).unwrap();
    fs::remove_dir_all(shop.repo.path().join("secrets/blog")).unwrap();

    // The member that created the key is removed permanently.
    let second = shop.members.join().unwrap();
    shop.hold(second);
    shop.members.settle().unwrap();

    shop.members.lead(second).unwrap();
    shop.ok("members remove mbr_1");
    shop.members.wait_ended(0).unwrap();
    shop.ok("framework record service -n shop");
    let mut edit = shop.cli().command(&words("secret edit db -n shop"));
    let edited = edit.env("VISUAL", "sed -i s/one/two/").status();
    assert!(edited.unwrap().success());
    let next = shop.release("another password");
    assert_eq!(variable(next, "PASSWORD"), Some(format!("{CANARY}-two")));

    // A key goes only once nothing needs it.
    let old = shop.keys().remove(0);
    let list = shop.repo.read("secrets/recipients").unwrap();
    let unused = "team/secrets/prod/recipients";
    shop.repo.write(unused, &list).unwrap();
    shop.ok("secret rotate --new-key");
    assert_ne!(shop.repo.read(unused).unwrap(), list);
    let drop = ["secret", "drop-key", &old];
    let refused = shop.cli().run(&drop).unwrap();
    assert!(refused.stderr.contains("shop/db is in use"), "{refused}");
    let last = shop.release("a new key");
    assert_ne!(last, next);
    wait_for("the key is dropped", DEADLINE, || {
        let outcome = shop.cli().run(&drop)?;
        Ok(match outcome.code {
            Some(0) => Look::Found(()),
            _ => Look::NotYet(outcome.to_string()),
        })
    })
    .unwrap();
    assert_eq!(file_of(last, "tls/key"), tls);

    // The turns of both rollouts are searched with all the rest.
    let turns = shop.members.data_dir(0).unwrap().with_file_name("turns");
    let replay = "framework replay service -n shop -o wide --save";
    output += &shop.ok(&format!("{replay} {}", turns.display()));
    output +=
        &a_source_uses_its_token_and_the_secret_of_its_webhooks(&mut shop, second, ports.nth(0));

    let audit = shop.ok("audit -o json");
    for deed in ["showSecret", "makeSecretKey", "dropSecretKey"] {
        assert!(audit.contains(deed), "{deed}: {audit}");
    }
    for line in [
        "get web",
        "describe web",
        "events",
        "why web",
        "tasks",
        "history",
        "source",
        "why Source/far",
        "plan",
    ] {
        output += &shop
            .cli()
            .run(&words(&format!("{line} -n shop -o json")))
            .unwrap()
            .to_string();
    }
    output += &audit;
    assert!(!output.contains(CANARY) && !output.contains(SENT));
    let all = shop.members.data_dir(0).unwrap().parent().unwrap();
    let saved = all.join("saved");
    shop.ok(&format!("snapshot save {} --without-keys", saved.display()));
    assert_eq!(holding(&saved, "AGE-SECRET-KEY"), "");
    assert_eq!(
        holding(shop.members.agent_dir(0).unwrap(), "AGE-SECRET-KEY"),
        ""
    );
    assert_eq!(
        holding(all, CANARY) + &holding(all, SENT) + &holding(shop.repo.path(), CANARY),
        ""
    );
    // The same search finds what is no secret, in the log, at the agent and in the turns.
    let found = holding(all, "password=${PASSWORD}");
    assert!(
        found.contains("raft") && found.contains("spec.json") && found.contains("/turns\n"),
        "{found}"
    );

    no_signal_leaves_a_value_behind(&shop);
    no_value_is_encrypted_for_a_dropped_key(&shop, &list);
    a_tenant_gets_no_value_by_a_rotation_and_holds_none_up(&shop);
}

/// Its forge refuses the token, so that there is an error to report. Returns the reports.
fn a_source_uses_its_token_and_the_secret_of_its_webhooks(
    shop: &mut Shop,
    member: usize,
    port: u16,
) -> String {
    let forge = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/far.git", forge.local_addr().unwrap());
    let (heard, heads) = std::sync::mpsc::channel::<String>();
    std::thread::spawn(move || {
        for mut stream in forge.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if heard.send(head).is_err() {
                return;
            }
            let answer = "HTTP/1.1 401 No\r\nWWW-Authenticate: Basic realm=\"x\"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            let _is_heard = stream.write_all(answer.as_bytes());
        }
    });
    let secret = format!("{CANARY}-of-the-hook");
    shop.encrypt("hook", secret.as_bytes());
    shop.encrypt("deploy", format!("{CANARY}-deploy").as_bytes());
    let hooks = format!("127.0.0.1:{port}");
    shop.members.kill(member).unwrap();
    shop.members
        .run_with(member, &["--webhooks", hooks.as_str()])
        .unwrap();
    shop.members.wait_listening(member).unwrap();
    let far = format!(
        "apiVersion: kelson/v1
kind: Source
metadata: {{name: far, namespace: shop}}
spec:
  git:
    url: {url}
    auth: {{secretRef: deploy}}
    webhookSecret: {{secretRef: hook}}
"
    );
    shop.repo.write(&file("far"), far).unwrap();
    shop.repo.commit("follow far").unwrap();
    let status = shop.until("the token is refused", |status| {
        let mut sources = status["sources"].as_array().into_iter().flatten();
        sources.any(|it| it["held"]["reason"] == "BadCredentials")
    });
    assert!(heads.try_iter().any(|head| head.contains(SENT)), "{status}");
    for (token, code) in [(format!("{CANARY}-mistaken"), " 403 "), (secret, " 202 ")] {
        let mut stream = TcpStream::connect(&hooks).unwrap();
        let request = format!(
            "POST /hooks/Source/shop/far HTTP/1.1\r\nHost: h\r\nX-Gitlab-Token: {token}\r\nContent-Length: 2\r\n\r\n{{}}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let answer = std::io::read_to_string(stream).unwrap();
        assert!(
            answer.contains(code) && !answer.contains(CANARY),
            "{answer}"
        );
    }
    status.to_string()
}

fn no_signal_leaves_a_value_behind(shop: &Shop) {
    for signal in ["HUP", "INT", "QUIT", "TERM"] {
        let mut edit = shop.cli().command(&words("secret edit db -n shop"));
        let editor = format!("kill -{signal} $PPID; echo");
        let output = edit.env("VISUAL", editor).output().unwrap();
        let path = String::from_utf8(output.stdout).unwrap();
        assert!(path.starts_with("/dev/shm/"), "{signal}: {path}");
        assert!(!Path::new(path.trim()).exists(), "{signal}");
    }
}

/// `dropped` is a list with such a key.
fn no_value_is_encrypted_for_a_dropped_key(shop: &Shop, dropped: &str) {
    let newest = shop.repo.read("secrets/recipients").unwrap();
    let (own, mut ring) = (AgeKey::generate(), Keyring::default());
    ring.add(own.clone());
    let identity = tempfile::NamedTempFile::new().unwrap();
    fs::write(&identity, ring.to_text().expose().replace(' ', "\n")).unwrap();
    let list = |of_cluster: &str| format!("{of_cluster}{}\n", own.public());
    shop.repo
        .write("secrets/recipients", list(&newest))
        .unwrap();
    shop.encrypt("db", b"value");
    shop.repo
        .write("secrets/recipients", list(dropped))
        .unwrap();
    let refused = shop.cli().run(&words("secret encrypt db -n shop")).unwrap();
    assert!(refused.stderr.contains("was dropped"), "{refused}");

    let mut edit = shop.cli().command(&words("secret edit db -n shop"));
    let refused = edit.env("VISUAL", "echo").output().unwrap();
    let output = String::from_utf8(refused.stderr).unwrap();
    assert!(output.contains("was dropped"), "{output}");
    assert!(refused.stdout.is_empty(), "the editor has run");

    let identity = identity.path().display();
    shop.ok(&format!("secret rotate db -n shop --identity {identity}"));
    assert_eq!(shop.repo.read("secrets/recipients").unwrap(), list(&newest));
    shop.repo.write("secrets/recipients", newest).unwrap();
}

fn a_tenant_gets_no_value_by_a_rotation_and_holds_none_up(shop: &Shop) {
    let read = |file: &str| shop.repo.read(file).unwrap();
    let write = |file: &str, text: &str| shop.repo.write(file, text).unwrap();
    let run = |line: &str| shop.cli().run(&words(line)).unwrap();
    let (own, tenant) = (AgeKey::generate().public(), AgeKey::generate().public());
    let (list, db) = (read("secrets/recipients"), read("secrets/shop/db.age"));
    write("secrets/recipients", &format!("{list}{own}\n"));
    write("team/secrets/recipients", &tenant);
    write("bad/secrets/recipients", "no key\n");
    let copies = ["team/secrets/shop/db.age", "bad/secrets/shop/db.age"];
    for copy in copies {
        write(copy, &db);
    }
    let (own, keys) = (key_id(&own), shop.keys().len());

    for line in ["secret rotate --new-key", "secret edit db -n shop"] {
        let asked = run(line);
        assert_eq!(asked.code, Some(5), "{asked}");
        assert!(asked.stderr.contains(&format!("--also {own}")), "{asked}");
    }
    assert_eq!(shop.keys().len(), keys);

    let done = run(&format!("secret rotate --new-key --also {own}"));
    assert_eq!(done.code, Some(5), "{done}");
    for output in [
        format!("also encrypts shop/db for the key {own}"),
        format!("would encrypt shop/db for the key {}", key_id(&tenant)),
        "bad/secrets/recipients:1".to_owned(),
    ] {
        assert!(done.stderr.contains(&output), "{output}: {done}");
    }
    assert!(done.stdout.contains("secrets/recipients\n"), "{done}");
    assert_eq!(shop.keys().len(), keys + 1);
    assert_ne!(read("secrets/shop/db.age"), db);
    for copy in copies {
        assert_eq!(read(copy), db);
    }

    // A list by which nothing goes that was named stays as it is.
    write("secrets/blog/recipients", &list);
    let done = run(&format!("secret rotate tls -n shop --also {own}"));
    assert_eq!(done.stdout, "secrets/shop/tls.age\n", "{done}");
    assert_eq!(read("secrets/blog/recipients"), list);
}

#[test]
fn no_file_of_a_secret_is_overlooked_and_no_private_key_is_taken_for_a_recipient() {
    let repo = TestRepo::init().unwrap();
    let own = AgeKey::generate();
    for folder in ["secrets", "team/secrets"] {
        repo.write(&format!("{folder}/recipients"), own.public())
            .unwrap();
    }
    let encrypt = |folder: &str| {
        let cli = Cli::new(programs::kelson().unwrap(), None, repo.path().join(folder));
        let mut command = cli.command(&words("secret encrypt db"));
        let piped = command.stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"value").unwrap();
        String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap()
    };
    assert!(!encrypt("team").contains("is unchanged"));
    let output = encrypt("");
    assert!(
        output.contains("team/secrets/default/db.age is unchanged"),
        "{output}"
    );
    let keys = format!("# ours\n{}\n", own.public());
    repo.write("team/secrets/recipients", keys + "AGE-SECRET-KEY-PQ-1\n")
        .unwrap();
    let output = encrypt("team");
    assert!(
        output.contains("recipients:3: this is a private key"),
        "{output}"
    );
}
