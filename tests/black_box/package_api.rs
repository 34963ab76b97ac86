//! The `/v1/packages` routes. Each install asks for more CPU than any agent has, so that no task
//! starts and nothing is downloaded.

use std::process::Command;

use kelson_model::code::Code;
use kelson_testkit::{Cli, Look, TestRepo, wait_for};
use serde_json::{Value, json};

use crate::bootstrap::{Member, init_cluster};
use crate::cluster::{Cluster, DEADLINE, text};

struct Api {
    origin: String,
    token: String,
}

impl Api {
    /// Uses curl, because the test kit's client cannot send a token.
    #[track_caller]
    fn call(&self, path: &str, body: Option<&Value>, status: u16) -> Value {
        let output = Command::new("curl")
            .args([
                "-qsSk",
                "--noproxy",
                "*",
                "-m",
                "120",
                "-w",
                "\n%{http_code}",
            ])
            .args(["-H", &format!("Authorization: Bearer {}", self.token)])
            .args(body.iter().flat_map(|it| ["-d".to_owned(), it.to_string()]))
            .arg(format!("{}/v1/packages{path}", self.origin))
            .output()
            .unwrap();
        let response = String::from_utf8_lossy(&output.stdout);
        let (json, code) = response.rsplit_once('\n').unwrap();
        assert_eq!(code, status.to_string(), "{path}: {output:?}");
        serde_json::from_str(json).unwrap()
    }
}

fn request(anyway: bool) -> Value {
    json!({
        "source": "dev", "package": "valkey", "name": "cache", "set": {"cpus": "900"},
        "anyway": anyway,
    })
}

fn column<'a>(rows: &'a Value, pointer: &str) -> Vec<&'a str> {
    let rows = rows.as_array().unwrap();
    rows.iter().map(|row| text(row, pointer)).collect()
}

#[test]
fn dev_refuses_before_it_writes_and_commits_only_the_files_of_the_install() {
    let Cluster { repo, dev } = &Cluster::empty();
    let api = Api {
        origin: dev.address().to_owned(),
        token: String::new(),
    };
    let has_source = |status: &Value| status["sources"][0]["name"] == "dev";
    dev.wait_until("the source", DEADLINE, has_source).unwrap();
    assert!(column(&api.call("", None, 200)["items"], "/name").contains(&"valkey"));
    repo.write("notes.txt", "staged").unwrap();
    repo.git(&["add", "notes.txt"]).unwrap();
    let status = || repo.git(&["status", "--porcelain"]).unwrap();
    let before = status();

    let mut misspelt = request(true);
    misspelt["set"] = json!({"memory": "1Mi", "replikas": "2"});
    let errors = &api.call("/install", Some(&misspelt), 422)["errors"];
    assert_eq!(column(errors, "/field"), ["set.memory", "set.replikas"]);
    assert_eq!(errors[1]["hint"], "did you mean \"replicas\"?");
    let refused = api.call("/install", Some(&request(false)), 422);
    assert!(text(&refused, "/problems/0").contains("cache"), "{refused}");
    assert_eq!(refused["plan"]["changes"][0]["object"]["name"], "cache");
    assert_eq!(status(), before);

    let installed = api.call("/install", Some(&request(true)), 200);
    let commit = repo.head().unwrap();
    assert_eq!(installed["commit"], commit);
    let files = repo.git(&["ls-tree", "-r", "--name-only", "HEAD"]).unwrap();
    assert_eq!(
        Vec::from_iter(files.lines()),
        column(&installed["files"], "")
    );
    assert!(files.contains("secrets/default/cache-password.age"));
    assert_eq!(status(), before);

    let instance = dev.wait_for("the instance's objects", DEADLINE, |_| {
        let instance = api.call("/instances?source=dev", None, 200)["items"][0].clone();
        Ok(match instance["objects"] == json!([]) {
            true => Look::NotYet(instance.to_string()),
            false => Look::Found(instance),
        })
    });
    let instance = instance.unwrap();
    assert_eq!(instance["profile"], "dev");
    assert_eq!(
        instance["connect"][1]["value"],
        "kelson secret show cache-password"
    );
    assert!(dev.ok(&["audit"]).unwrap().contains(&commit[..7]));
    let password = dev.ok(&["secret", "show", "cache-password"]).unwrap();
    assert!(!format!("{installed}{instance}").contains(password.trim()));
    let again = api.call("/plan", Some(&request(true)), 200);
    assert_eq!(column(&again["errors"], "/field"), ["name"]);
}

#[test]
fn another_cluster_gives_an_operator_a_valid_patch_and_a_reader_only_the_plan() {
    let (folder, repo) = (tempfile::tempdir().unwrap(), TestRepo::init().unwrap());
    let base = repo.commit_file("deploy/.keep", "", "Start").unwrap();
    let cli = Cli::new(env!("CARGO_BIN_EXE_kelson"), None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let flags = ["--repo", repo.path().to_str().unwrap(), "--path", "deploy"];
    let member = Member::run_with(&cli, &data_dir, &flags);
    let admin = Cli::new(
        env!("CARGO_BIN_EXE_kelson"),
        Some(member.address.clone()),
        repo.path(),
    )
    .with_credentials(data_dir.join("admin.credentials"));
    let [reader, operator] = ["reader", "operator"].map(|role| {
        let token = admin.ok(&["token", "create", "--name", role, "--role", role]);
        Api {
            token: token.unwrap().trim().to_owned(),
            origin: format!("https://{}", member.address),
        }
    });
    let synced = wait_for("the source's first sync", DEADLINE, || {
        let status = admin.status()?.to_string();
        Ok(match status.contains(&base) {
            true => Look::Found(()),
            false => Look::NotYet(status),
        })
    });
    synced.unwrap();

    let denied = reader.call("/install", Some(&request(true)), 403);
    assert_eq!(denied["error"]["code"], Code::Denied.id());
    let planned = reader.call("/plan", Some(&request(true)), 200);
    assert_eq!(planned["delivery"], "patch");
    assert!(planned["patch"].is_null() && planned["plan"].is_object());

    let installed = operator.call("/install", Some(&request(true)), 200);
    assert_eq!(repo.git(&["status", "--porcelain"]).unwrap().trim(), "");
    assert_eq!(repo.head().unwrap(), base);
    let (patch, file) = (
        text(&installed, "/patch"),
        folder.path().join("cache.patch"),
    );
    std::fs::write(&file, patch).unwrap();
    repo.git(&["apply", "--check", file.to_str().unwrap()])
        .unwrap();
    repo.git(&["am", file.to_str().unwrap()]).unwrap();
    let log = repo.git(&["log", "-1", "--format=%an: %s"]).unwrap();
    assert!(log.starts_with("operator: Install valkey"), "{log}");
    let overlay = repo.read("deploy/packages/cache.yaml").unwrap();
    assert!(overlay.contains("profiles/production.yaml"), "{overlay}");
    admin.ok(&["validate", "--path", "deploy"]).unwrap();
    let password = admin.ok(&["secret", "show", "cache-password"]).unwrap();
    assert!(!patch.contains(password.trim()));
}
