//! `kelson package` on tiny packages, whose tasks print their options and sleep.

mod authoring;
mod capacity;
mod derived_secrets;
pub(crate) mod drill;
mod git_catalog;
mod immutable;

use std::os::unix::fs::PermissionsExt as _;

use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::{Cli, Dev, Look, Outcome, PortRange, TestRepo};
use kelson_trust::AgeKey;
use serde_json::{Value, json};

use crate::cluster::DEADLINE;

const SPEC: &str = "apiVersion: kelson/v1
kind: Package
metadata: {name: NAME}
spec:
  version: 1.0.0
  description: A package for tests.
  options:
    text: {type: string, description: What it prints.}
    cpus: {type: cpus, description: CPU share.}
";

const SERVICE: &str = r#"apiVersion: kelson/v1
kind: Service
metadata:
  name: $(vars.name)
  lifecycle: {prune: confirm}
spec:
  run:
    command: sh
    args: [-c, 'echo "$$TEXT" | tee -a data/seen; exec sleep 600']
    env: {TEXT: $(vars.text)}
  resources: {cpus: $(vars.cpus), memory: 16Mi}
  ports: [{name: web, servicePort: 80}]
  readiness: none
  volumes: [{name: data, size: 1Mi, path: data}]
  stop: {signal: SIGKILL, drain: 0s}
  update: {minHealthyTime: 100ms}
"#;

const DEV: &str = "apiVersion: kelson/v1
kind: Overlay
metadata: {name: dev}
spec:
  bases: [../base]
  vars: {name: NAME, text: hello, cpus: 0.01}
";

const PRODUCTION: &str = "apiVersion: kelson/v1
kind: Overlay
metadata: {name: production}
spec: {bases: [dev.yaml]}
";

/// A repository of the user, and a catalog in another one.
struct Fixture {
    repo: TestRepo,
    catalog: TestRepo,
    /// Nothing listens on these.
    ports: PortRange,
}

impl Fixture {
    /// The catalog has `db`, with a password, and `app`, which depends on it.
    fn new() -> Self {
        let fixture = Self {
            repo: TestRepo::init().unwrap(),
            catalog: TestRepo::init().unwrap(),
            ports: PortRange::take().unwrap(),
        };
        for name in ["tiny", "db", "app"] {
            let files = [
                ("package.yaml", SPEC),
                ("base/service.yaml", SERVICE),
                ("profiles/dev.yaml", DEV),
                ("profiles/production.yaml", PRODUCTION),
                ("README.md", "# NAME\n"),
            ];
            for (path, text) in files {
                fixture
                    .catalog
                    .write(&format!("{name}/{path}"), text.replace("NAME", name))
                    .unwrap();
            }
        }
        let connect = "  secrets: {password: {generate: password}}
  connect:
    - {label: Web, workload: Service/$(vars.name), port: web}
    - {label: Password, secret: password}
  options:";
        let depends = "  dependencies: [{package: db, option: db}]
  options:
    db: {type: string, description: Its database.}";
        for (file, from, to) in [
            ("db/package.yaml", "  options:", connect),
            (
                "db/base/service.yaml",
                "env: {",
                "env: {PASSWORD: {secretRef: $(vars.name)-password}, ",
            ),
            ("app/package.yaml", "  options:", depends),
            ("app/profiles/dev.yaml", "vars: {", "vars: {db: db, "),
            (
                "app/base/service.yaml",
                "prune: confirm",
                "prune: confirm, dependsOn: [{kind: Service, name: $(vars.db)}]",
            ),
        ] {
            fixture.catalog.edit(file, from, to).unwrap();
        }
        fixture
    }

    fn dev(&self, arguments: &[&str]) -> Dev {
        Dev::builder()
            .repo(self.repo.path())
            .args(arguments.iter().copied())
            .start()
            .unwrap()
    }

    fn offline(&self) -> Cli {
        let address = format!("127.0.0.1:{}", self.ports.nth(0));
        Cli::new(
            env!("CARGO_BIN_EXE_kelson"),
            Some(address),
            self.repo.path(),
        )
    }

    /// Runs `kelson package`; `@` stands for the catalog's directory.
    fn run(&self, cli: &Cli, line: &str) -> Outcome {
        let line = format!("package {line}").replace('@', self.catalog.path().to_str().unwrap());
        cli.run(&Vec::from_iter(line.split(' '))).unwrap()
    }

    #[track_caller]
    fn ok(&self, cli: &Cli, line: &str) -> Outcome {
        let outcome = self.run(cli, line);
        assert_eq!(outcome.code, Some(0), "{line}: {outcome}");
        outcome
    }

    #[track_caller]
    fn json(&self, cli: &Cli, line: &str) -> Value {
        self.ok(cli, &format!("{line} -o json")).json().unwrap()
    }

    /// Asserts the exit code and the message, and that neither a file nor a commit was written.
    #[track_caller]
    fn refused(&self, cli: &Cli, line: &str, code: i32, message: &str) {
        let state = || {
            (
                self.status(),
                self.repo.head().ok(),
                self.repo.git(&["diff"]).unwrap(),
            )
        };
        let (before, outcome) = (state(), self.run(cli, line));
        assert!(
            outcome.code == Some(code) && outcome.stderr.contains(message),
            "{line}: {outcome}"
        );
        assert_eq!(state(), before, "{line}");
    }

    fn status(&self) -> String {
        self.repo.git(&["status", "--porcelain", "-uall"]).unwrap()
    }
}

fn job(name: &str) -> String {
    format!(
        "apiVersion: kelson/v1\nkind: Job\nmetadata: {{name: {name}}}\nspec: {{run: {{command: \"true\"}}}}\n"
    )
}

fn idle(name: &str) -> String {
    job(name)
        .replace("Job", "Service")
        .replace("{run:", "{instances: 0, run:")
}

#[test]
fn two_instances_keep_their_options_secrets_and_data_through_upgrade_and_uninstall() {
    let it = Fixture::new();
    let dev = it.dev(&[]);
    let output = it.ok(&dev, "install @/db --set text=1.10 --wait").stdout;
    for wanted in [
        "profile dev",
        "db.default.kelson.internal:80 (outside the cluster: 127.0.0.1:",
        "kelson secret show db-password",
    ] {
        assert!(output.contains(wanted), "{output}");
    }
    let second = it.json(&dev, "install db --catalog @ --name other -n shop --wait");
    assert_eq!(
        second["connect"][1]["value"],
        "kelson secret show other-password -n shop"
    );
    let password = || dev.ok(&["secret", "show", "db-password"]).unwrap();
    let first = password();
    assert_eq!(
        dev.ok(&["exec", "db", "--", "printenv", "PASSWORD"])
            .unwrap()
            .trim(),
        first
    );
    assert_ne!(
        dev.ok(&["secret", "show", "other-password", "-n", "shop"])
            .unwrap(),
        first
    );
    assert!(!output.contains(&first));

    let overlay = "kelson/packages/db.yaml";
    let patch = "  # Ours.\n  patches: [{target: {}, merge: {metadata: {labels: {team: data}}}}]\n";
    let ours = it.repo.read(overlay).unwrap() + patch;
    it.repo.write(overlay, &ours).unwrap();
    it.catalog
        .edit("db/package.yaml", "1.0.0", "1.1.0")
        .unwrap();
    it.catalog
        .edit("db/base/service.yaml", "echo \"", "echo \"new ")
        .unwrap();
    it.refused(&dev, "upgrade db", 5, "or pass --no-commit");
    it.ok(&dev, "upgrade db --no-commit");
    it.repo.commit("upgrade and patch").unwrap();
    it.ok(&dev, "upgrade db --wait");
    assert_eq!(
        (it.repo.read(overlay).unwrap(), it.status()),
        (ours, String::new())
    );
    assert_eq!(
        dev.json(&["get", "db"]).unwrap()["metadata"]["labels"]["team"],
        "data"
    );
    let installed = it.json(&dev, "list")["installed"].clone();
    assert_eq!(
        [&installed[0]["version"], &installed[1]["version"]],
        ["1.1.0", "1.0.0"]
    );
    assert_eq!(installed[0]["set"], json!({"text": "1.10"}));
    assert!(
        it.ok(&dev, "upgrade db")
            .stdout
            .contains("db is up to date")
    );

    let output = it.ok(&dev, "uninstall db").stderr;
    let confirm = output
        .split('`')
        .find(|it| it.starts_with("kelson confirm"))
        .unwrap();
    assert_eq!(
        dev.run(&["wait", "db", "--for", "gone", "--revision", "HEAD"])
            .unwrap()
            .code,
        Some(5)
    );
    dev.ok(&Vec::from_iter(confirm.split(' ').skip(1))).unwrap();
    dev.ok(&["wait", "db", "--for", "gone"]).unwrap();
    let secret = "secrets/default/db-password.age";
    it.repo.git(&["rm", "--quiet", secret]).unwrap();
    it.repo.commit("forget the password").unwrap();
    it.refused(&dev, "install @/db", 5, "volumes from an earlier install");
    it.refused(
        &dev,
        "install @/db --dry-run --anyway",
        0,
        "earlier install",
    );
    let accepts = "  acceptsNewSecrets: [dev]\n  options:";
    it.catalog
        .edit("db/package.yaml", "  options:", accepts)
        .unwrap();
    it.ok(&dev, "install @/db --dry-run");
    it.catalog
        .edit("db/package.yaml", accepts, "  options:")
        .unwrap();
    it.repo.git(&["checkout", "HEAD~", "--", secret]).unwrap();
    it.repo.commit("restore the password").unwrap();
    let output = it.ok(&dev, "install @/db --wait").stderr;
    assert!(!output.contains("earlier install"), "{output}");
    assert_eq!(password(), first);
    // Without a readiness check, the task is healthy before its shell has written.
    let read = "until grep -q hello data/seen; do sleep 0.1; done; cat data/seen";
    let seen = dev.ok(&["exec", "db", "--", "sh", "-c", read]).unwrap();
    assert_eq!(seen, "1.10\nnew 1.10\nnew hello\n");
}

#[test]
fn a_dependency_is_installed_starts_first_and_cannot_be_uninstalled() {
    let it = Fixture::new();
    let gate = it.catalog.path().join("gate");
    let readiness = format!(
        "readiness: {{command: {{command: test, args: [-e, {}]}}}}",
        gate.display()
    );
    it.catalog
        .edit("db/base/service.yaml", "readiness: none", &readiness)
        .unwrap();
    it.repo
        .commit_file("deploy/job.yaml", job("job"), "first")
        .unwrap();
    let dev = it.dev(&["--path", "deploy"]);
    let answer = it.json(&dev, "install @/app --set db.text=from-app");
    assert_eq!(answer["instances"][0]["overlay"], "deploy/packages/db.yaml");
    dev.wait_for("db runs", DEADLINE, |cli| {
        let output = cli.run(&["logs", "db"])?.stdout;
        Ok(if output.contains("from-app") {
            Look::Found(())
        } else {
            Look::NotYet(output)
        })
    })
    .unwrap();
    assert_eq!(dev.running("Service/app").unwrap().len(), 0);
    it.refused(
        &dev,
        "upgrade app --wait --timeout 1s",
        4,
        "not healthy within",
    );
    std::fs::write(gate, "").unwrap();
    it.ok(&dev, "upgrade app --wait");
    it.refused(&dev, "uninstall db", 5, "it is a dependency of app");
    assert!(
        it.ok(&dev, "uninstall app")
            .stderr
            .contains("the dependency db stays installed")
    );
    it.ok(&dev, "uninstall db");
}

#[test]
fn what_the_cluster_cannot_run_is_refused_before_anything_is_written() {
    let it = Fixture::new();
    let quota = "apiVersion: kelson/v1\nkind: Namespace\nmetadata: {name: shop}\nspec: {limit: {cpus: 0.5}}\n";
    it.repo.write("kelson/shop.yaml", quota).unwrap();
    let revision = it
        .repo
        .commit_file("kelson/web.yaml", idle("web"), "first")
        .unwrap();
    let dev = it.dev(&["--agent-cpus", "2"]);
    dev.settle(&revision).unwrap();
    it.refused(
        &dev,
        "install @/tiny --set txet=a",
        2,
        "did you mean \"text\"?",
    );
    it.refused(
        &dev,
        "install @/tiny --set cpus=many",
        2,
        "\"many\" is not a number of cpus",
    );
    it.refused(
        &dev,
        "install tiyn --catalog @",
        5,
        "did you mean \"tiny\"?",
    );
    it.refused(
        &dev,
        "install @/tiny --profile staging",
        2,
        "choose from: dev, production",
    );
    it.refused(&dev, "install @/tiny --set cpus=3", 5, "NoRoom");
    it.refused(
        &dev,
        "install @/tiny --set cpus=1 -n shop",
        5,
        "its quota of 0.5 cpus",
    );
    it.refused(&dev, "install @/tiny --name web", 5, "is taken");
    it.refused(&dev, "install @/tiny --dry-run", 0, "");
    assert!(
        it.ok(&dev, "install @/db --dry-run")
            .stdout
            .contains("+ start default/db.0")
    );
    let is_arm = cfg!(target_arch = "aarch64");
    let foreign = if is_arm { "linux-64" } else { "linux-aarch64" };
    let lockfile = format!("{foreign} openjdk=21=0 0\n");
    it.catalog.write("db/base/java.lock", lockfile).unwrap();
    it.refused(&dev, "install @/db", 5, "no agent has that architecture");
    let requires = "  requires: [{attribute: tape, fix: buy a tape drive}]\n  options:";
    it.catalog
        .edit("tiny/package.yaml", "  options:", requires)
        .unwrap();
    it.refused(&dev, "install @/tiny", 5, "buy a tape drive");

    it.ok(&dev, "install @/tiny --anyway");
    it.refused(&dev, "install @/tiny", 5, "is already installed");
    it.refused(&dev, "upgrade tiny -n shop", 5, "is in namespace default");
    it.refused(&dev, "uninstall tiyn", 5, "did you mean \"tiny\"?");
    it.repo
        .commit_edit(
            "kelson/packages/tiny/base/service.yaml",
            "16Mi",
            "32Mi",
            "edit",
        )
        .unwrap();
    it.refused(
        &dev,
        "upgrade tiny --anyway",
        5,
        "edited locally: kelson/packages/tiny/base/service.yaml",
    );
    it.ok(&dev, "upgrade tiny --anyway --discard-edits");
}

#[test]
fn without_a_cluster_only_its_own_files_are_committed_beside_the_manifests() {
    let it = Fixture::new();
    let (cli, repo) = (it.offline(), &it.repo);
    repo.write(".gitignore", "*.json\n").unwrap();
    repo.commit_file("job.yaml", job("job"), "first").unwrap();
    repo.write("staged.yaml", job("staged")).unwrap();
    repo.git(&["add", "staged.yaml"]).unwrap();
    repo.write("job.yaml", "not: [valid").unwrap();
    let before = it.status();

    it.refused(&cli, "install @/tiny", 3, "--profile production");
    it.refused(&cli, "install @/db --profile dev", 2, "start `kelson dev`");
    it.refused(&cli, "install @/db --profile dev --dry-run", 0, "");
    it.refused(&cli, "install @/tiny --profile dev --wait", 3, "");
    let hook = repo.path().join(".git/hooks/pre-commit");
    repo.write(
        ".git/hooks/pre-commit",
        "#!/bin/sh\necho not today >&2; exit 1\n",
    )
    .unwrap();
    std::fs::set_permissions(&hook, std::fs::Permissions::from_mode(0o755)).unwrap();
    it.refused(&cli, "install @/tiny --profile dev", 2, "not today");
    std::fs::remove_file(hook).unwrap();

    let answer = it.json(&cli, "install @/tiny --profile dev");
    assert_eq!(
        answer["skippedChecks"],
        json!(["prerequisites", "names", "capacity", "quota"])
    );
    assert_eq!(
        (answer["commit"].as_str(), it.status()),
        (repo.head().ok().as_deref(), before)
    );
    let committed = repo.git(&["show", "--name-only", "--format="]).unwrap();
    assert_eq!(json!(Vec::from_iter(committed.lines())), answer["written"]);
    assert!(
        committed.contains("packages/tiny/installed.json") && !repo.path().join("kelson").exists()
    );
    assert_eq!(
        cli.json(&["validate", "--ref", "HEAD"]).unwrap()["objects"],
        2
    );

    let head = repo.head().unwrap();
    assert!(
        it.ok(
            &cli,
            "install @/tiny --profile dev --name draft --no-commit"
        )
        .stderr
        .contains("git add -f")
    );
    assert!(repo.head().unwrap() == head && it.status().contains("?? packages/draft.yaml"));
    repo.git(&["rm", "-qf", "staged.yaml"]).unwrap();
    let prod = "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {name: prod}\nspec: {bases: [packages/tiny.yaml]}\n";
    repo.write("job.yaml", job("job")).unwrap();
    repo.commit_file("prod.yaml", prod, "an environment")
        .unwrap();
    it.refused(&cli, "uninstall tiny", 1, "prod.yaml");
}

#[test]
fn uninstall_deletes_an_uncommitted_overlay_only_on_request() {
    let it = Fixture::new();
    let (cli, repo) = (it.offline(), &it.repo);
    it.ok(&cli, "install @/tiny --profile dev");
    it.ok(
        &cli,
        "install @/tiny --profile dev --name draft --no-commit",
    );
    it.refused(
        &cli,
        "uninstall draft",
        5,
        "uncommitted changes in kelson/packages/draft.yaml",
    );
    it.ok(&cli, "uninstall draft --discard-edits");

    let overlay = "kelson/packages/tiny.yaml";
    let original = repo.read(overlay).unwrap();
    repo.write(overlay, format!("{original}# Ours.\n")).unwrap();
    for line in ["uninstall tiny", "uninstall tiny --no-commit"] {
        it.refused(&cli, line, 5, "--discard-edits");
    }
    repo.git(&["add", overlay]).unwrap();
    repo.write(overlay, &original).unwrap();
    it.refused(&cli, "uninstall tiny", 5, "--discard-edits");

    // Converted line endings are not an edit.
    repo.git(&["config", "core.autocrlf", "true"]).unwrap();
    std::fs::remove_file(repo.path().join(overlay)).unwrap();
    repo.git(&[
        "-c",
        "core.autocrlf=true",
        "checkout",
        "HEAD",
        "--",
        overlay,
    ])
    .unwrap();
    assert!(repo.read(overlay).unwrap().contains("\r\n"));
    it.ok(&cli, "uninstall tiny");
    assert_eq!(it.status(), "");
}

#[test]
fn an_edited_or_deleted_secret_is_neither_committed_nor_replaced() {
    let it = Fixture::new();
    let (cli, repo) = (it.offline(), &it.repo);
    let (recipients, secret) = ("secrets/recipients", "secrets/default/db-password.age");
    repo.commit_file(recipients, AgeKey::generate().public(), "first")
        .unwrap();
    it.ok(&cli, "install @/db --profile dev");

    repo.write(secret, "edited").unwrap();
    let edited = format!("uncommitted changes in {secret}");
    it.refused(&cli, "upgrade db --set text=new", 5, &edited);
    it.refused(&cli, "upgrade db --discard-edits", 5, &edited);

    std::fs::remove_file(repo.path().join(secret)).unwrap();
    let deleted = format!("{secret} is committed, but missing");
    it.refused(&cli, "upgrade db", 5, &deleted);
    it.refused(&cli, "upgrade db --no-commit", 5, &deleted);
    it.ok(&cli, "uninstall db");
    it.refused(&cli, "install @/db --profile dev", 5, &deleted);

    std::fs::remove_file(repo.path().join(recipients)).unwrap();
    let deleted = format!("{recipients} is committed, but missing");
    it.refused(&cli, "install @/db --profile dev --name other", 5, &deleted);
}

#[test]
fn only_the_users_overlay_can_name_a_file_outside_the_package() {
    let it = Fixture::new();
    let (cli, repo) = (it.offline(), &it.repo);
    repo.commit_file("private.txt", "private", "first").unwrap();
    it.ok(&cli, "install @/tiny --profile dev");
    let overlay = "kelson/packages/tiny.yaml";
    let patch = "  patches: [{target: {}, merge: {spec: {run: {files: [{path: a, source: private.txt}]}}}}]\n";
    let patched = repo.read(overlay).unwrap() + patch;
    repo.commit_file(overlay, patched, "patch").unwrap();
    it.ok(&cli, "upgrade tiny --set text=new");

    for source in ["private.txt", "../../../../private.txt"] {
        let files = format!("    files: [{{path: b, source: {source}}}]\n    env:");
        let service = SERVICE.replace("    env:", &files);
        it.catalog.write("tiny/base/service.yaml", service).unwrap();
        for line in ["install @/tiny --profile dev --name other", "upgrade tiny"] {
            it.refused(&cli, line, 1, "outside its folder");
        }
    }
}

#[test]
fn a_new_package_is_no_plain_manifest_and_installs_from_its_folder() {
    let it = Fixture::new();
    let cli = it.offline();
    it.repo
        .commit_file("job.yaml", job("job"), "first")
        .unwrap();
    it.ok(&cli, "new queue");
    it.repo.commit("a package").unwrap();
    assert_eq!(cli.json(&["validate"]).unwrap()["objects"], 1);
    it.ok(&cli, "install ./queue --profile dev");
    assert_eq!(cli.json(&["validate"]).unwrap()["objects"], 2);
}

#[test]
fn for_a_remote_source_it_installs_into_that_directory_and_waits_for_the_push() {
    let it = Fixture::new();
    let remote = tempfile::tempdir().unwrap();
    let url = remote.path().to_str().unwrap();
    it.repo
        .commit_file("deploy/job.yaml", job("job"), "first")
        .unwrap();
    it.repo.git(&["clone", "-q", "--bare", ".", url]).unwrap();
    let own = TestRepo::init().unwrap();
    let revision = own
        .commit_file("kelson/taken.yaml", idle("taken"), "first")
        .unwrap();
    let dev = Dev::builder().repo(own.path()).start().unwrap();
    dev.settle(&revision).unwrap();
    let git = "{git: {path: deploy, interval: 200ms}}";
    dev.ok(&[
        "source", "add", "shop", url, "--branch", "main", "--spec", git,
    ])
    .unwrap();
    dev.ok(&["wait", "job", "--source", "shop"]).unwrap();

    let cli = Cli::new(
        env!("CARGO_BIN_EXE_kelson"),
        Some(dev.address().to_owned()),
        it.repo.path(),
    );
    it.refused(
        &cli,
        "install @/tiny --name taken",
        5,
        "the name of Service default/taken is taken",
    );
    let pending = it.run(&cli, "install @/tiny --wait --timeout 1s");
    assert!(
        pending.code == Some(4) && pending.stderr.contains("run `git push`"),
        "{pending}"
    );
    assert!(
        pending.stdout.contains("deploy/packages/tiny.yaml"),
        "{pending}"
    );
    it.repo.git(&["push", "-q", url, "main"]).unwrap();
    assert!(
        it.ok(&cli, "upgrade tiny --wait")
            .stdout
            .contains("tiny is healthy")
    );
}

#[test]
fn the_image_option_runs_a_container_in_place_of_the_distribution() {
    if !containers::enter() {
        return;
    }
    let it = Fixture::new();
    let registry = Registry::start().unwrap();
    let image = ImageBuilder::busybox()
        .unwrap()
        .file("/marker", "image\n", 0o644)
        .unwrap();
    let image = image.push(&registry, "tiny:1").unwrap().reference;
    let run = "    files: [{path: a.lock, content: \"\"}]\n    dependencies: [{client: pip, lockfile: a.lock, path: dist}]\n    env:";
    it.catalog
        .edit("tiny/base/service.yaml", "    env:", run)
        .unwrap();
    let dev = it.dev(&[]);
    it.ok(&dev, &format!("install @/tiny --set image={image} --wait"));
    let read = dev.ok(&["exec", "tiny", "--", "cat", "/marker", "/kelson/data/seen"]);
    assert_eq!(read.unwrap(), "image\nhello\n");
    let answer = it.json(&dev, "upgrade tiny --unset image --no-commit --anyway");
    assert_eq!(
        answer["deleted"],
        json!(["kelson/packages/tiny/image.yaml"])
    );
    assert!(
        dev.ok(&["render", "--overlay", "tiny"])
            .unwrap()
            .contains("dependencies:")
    );
}
