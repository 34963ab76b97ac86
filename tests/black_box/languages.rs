//! A framework in each language, from an empty folder to a cluster: what `kelson framework new`
//! writes, the examples, and the probes in `tests/languages`.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use kelson_sdk::harness::Harness;
use kelson_testkit::processes::{self, Signal};
use kelson_testkit::programs;
use kelson_testkit::{Cli, Dev, compiled, status};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::DEADLINE;

const COMMIT: &str =
    "git add -A && git -c user.name=Ada -c user.email=ada@example.org commit -qm next";

/// An author's machine.
struct Desk {
    home: TempDir,
    path: OsString,
    /// Where commands are run.
    folder: PathBuf,
}

impl Desk {
    /// One with the tools of a language; nothing, and why, where they could not be had.
    fn of(language: &str) -> Option<Self> {
        if language == "java" && Command::new("mvn").arg("--version").output().is_err() {
            kelson_testkit::skip("Maven is not installed");
            return None;
        }
        let path = programs::path_for(language).unwrap()?;
        let home = tempfile::tempdir().unwrap();
        compiled::share_as_cache(home.path()).unwrap();
        Some(Self {
            folder: home.path().to_owned(),
            path,
            home,
        })
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Cli::new(program, None, &self.folder).command(arguments);
        command
            .env("PATH", &self.path)
            .env("XDG_CACHE_HOME", self.home.path())
            .env("GOCACHE", target().join("tmp/go"))
            .env("GOFLAGS", "-trimpath -gcflags=all=-dwarf=false")
            .env("ZIG_GLOBAL_CACHE_DIR", target().join("tmp/zig"))
            .env("ROOT", programs::workspace().unwrap());
        command
    }

    /// Runs a line as a shell would; gives its exit code and all that it has printed.
    fn attempt(&self, line: &str) -> (Option<i32>, String) {
        let both = format!("exec 2>&1\n{line}");
        let output = self.command("bash", &["-ec", &both]).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        (output.status.code(), printed.into_owned())
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let (code, printed) = self.attempt(line);
        assert_eq!(code, Some(0), "$ {line}\n{printed}");
        printed
    }

    /// Goes into a project. One in Rust finds built what the built-in schedulers stand on.
    fn enter(&mut self, name: &str) {
        self.folder = self.home.path().join(name);
        if self.folder.join("Cargo.toml").is_file() {
            let guests = target().join("guests").display().to_string();
            self.run(&format!(
                "cp $ROOT/Cargo.lock . && mkdir -p .kelson && ln -s '{guests}' .kelson/build"
            ));
            // Its SDK is as old as the program that carries it, and so is built once for all.
            self.run(
                "(cd .. && kelson framework new --lang rust other)
                 cp -r ../other/.kelson/sdk .kelson
                 find .kelson/sdk -exec touch -r $(command -v kelson) {} +",
            );
        }
    }

    /// Goes into a copy of a project of this repository.
    fn copy(&mut self, project: &str) {
        self.folder = self.home.path().to_owned();
        self.run(&format!(
            "cp -r $ROOT/{project} copy && rm -rf copy/.kelson copy/frameworks"
        ));
        self.enter("copy");
    }

    /// Plays the suite of the scheduler API, with one command: a large component takes long to
    /// load.
    fn play_the_suite(&self, component: &str) {
        let scenarios = crate::scheduler_api::scenarios();
        let words = ["framework", "test", "-o", "json", "--component", component];
        let mut command = self.command("kelson", &words);
        command.args(scenarios.iter().map(|(file, _)| file));
        let output = command.output().unwrap();
        let told: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let verdicts = told["items"].as_array().cloned().unwrap_or_default();
        let talk = String::from_utf8_lossy(&output.stderr);
        assert_eq!(verdicts.len(), scenarios.len(), "{talk}");
        for ((file, text), verdict) in scenarios.iter().zip(&verdicts) {
            let failure = verdict["failure"].as_str().unwrap_or_default();
            let failure = failure.replace("\n  ", " ");
            let meant: Vec<&str> = text
                .lines()
                .filter_map(|line| line.strip_prefix("# Fails with: "))
                .collect();
            let is_as_meant = verdict["passed"] == meant.is_empty()
                && meant.iter().all(|words| failure.contains(words));
            assert!(is_as_meant, "{file:?}: `{failure:.3000}`, not {meant:?}");
        }
    }

    /// Has the project's own test runner play its scenarios, with which its component must agree.
    fn test_natively(&self) {
        let toolchain = std::fs::read(self.folder.join(".kelson/sdk/toolchain.json")).unwrap();
        let toolchain: Value = serde_json::from_slice(&toolchain).unwrap();
        if let Some(tests) = toolchain["tests"].as_str() {
            self.run(&format!(
                "KELSON_COMPONENT=$(echo $PWD/frameworks/*.wasm) {tests}"
            ));
        }
    }
}

fn target() -> PathBuf {
    let programs = programs::folder().unwrap();
    programs.parent().map(Path::to_owned).unwrap()
}

/// Projects in Rust are built in the same place, under the same name: by whoever holds this.
fn lock_builds_in_rust() -> File {
    let lock = File::create(target().join("projects.lock")).unwrap();
    lock.lock().unwrap();
    lock
}

/// The component of a project of this repository, once it is certified.
pub(crate) fn certified_in_rust(project: &str) -> Vec<u8> {
    let (_lock, mut desk) = (lock_builds_in_rust(), Desk::of("rust").unwrap());
    desk.copy(project);
    desk.run("kelson framework certify --level production && cp frameworks/*.wasm built");
    std::fs::read(desk.folder.join("built")).unwrap()
}

/// All that the page of a language has people type, but for what brings the tools.
fn commands_of_page(language: &str) -> String {
    let page = match language {
        "js" | "ts" => "javascript",
        "rust" => "../guides/write-a-framework",
        other => other,
    };
    let page = programs::workspace()
        .unwrap()
        .join(format!("docs/schedulers/{page}.md"));
    let page = std::fs::read_to_string(page).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
    let installs = |line: &str| line.starts_with("pip install") || line.starts_with("npm install");
    let installed = std::fs::read_to_string(target().join("test-packages/pypi/unpacked"));
    for packages in lines
        .clone()
        .filter_map(|it| it.strip_prefix("pip install "))
    {
        let is_installed = |it| installed.as_ref().unwrap().contains(it);
        assert!(packages.split(' ').all(is_installed), "{packages}");
    }
    let lines: Vec<&str> = lines.filter(|line| !installs(line)).collect();
    lines
        .join("\n")
        .replace("--lang ts", &format!("--lang {language}"))
}

/// By the page of its language, a new project is tested natively and certified. It does as those of
/// all other languages do, and runs under git.
fn from_an_empty_folder(language: &str) -> Option<Desk> {
    let mut desk = Desk::of(language)?;
    let commands = commands_of_page(language);
    let (before, within) = commands.split_once("\ncd my-kind\n").unwrap();
    desk.run(before);
    desk.enter("my-kind");
    desk.run("git config user.name Ada && git config user.email ada@example.org");
    assert!(within.contains("certify") && within.contains("--level production"));
    println!("{}", desk.run(within));
    desk.run(
        "kelson framework test --component frameworks/my-kind.wasm \
         $ROOT/tests/languages/scenarios/*.yaml",
    );
    let dev = Dev::builder().repo(&desk.folder).start().unwrap();
    let is_healthy = |now: &Value| {
        let first = status::object(now, "MyKind/first");
        first.is_some_and(|it| it["health"] == "Healthy" && it["tasks"]["running"] == 2)
    };
    dev.wait_until("two tasks run", DEADLINE, is_healthy)
        .unwrap();
    let top = dev.cli().json(&["framework", "top"]).unwrap();
    let seat = &top["items"][0];
    assert_eq!(
        (&seat["seat"], &seat["void"]),
        (&json!("my-kind@default"), &json!(0))
    );
    assert_eq!(seat["refusals"], 0, "{top}");
    for figure in ["turns", "fuel", "micros", "memory", "restores"] {
        assert!(seat[figure].as_u64() > Some(0), "{top}");
    }
    Some(desk)
}

fn certify_example(language: &str, example: &str) {
    if let Some(mut desk) = Desk::of(language) {
        desk.copy(&format!("examples/schedulers/{example}"));
        println!(
            "{}",
            desk.run("kelson framework certify --level production")
        );
        if language != "rust" {
            desk.test_natively();
        }
    }
}

/// Plays its own scenarios, and the suite of all. `checks`: the SDK's own tests and lints.
fn probe(language: &str, checks: &str) {
    if let Some(mut desk) = Desk::of(language) {
        desk.copy(&format!("tests/languages/{language}"));
        desk.run("kelson framework test");
        desk.play_the_suite("frameworks/probe.wasm");
        desk.run(checks);
    }
}

#[test]
fn rust_goes_from_an_empty_folder_to_a_cluster_and_its_example_is_certified() {
    let _lock = lock_builds_in_rust();
    let desk = from_an_empty_folder("rust").unwrap();
    let inspected = desk.run("kelson framework inspect frameworks/my-kind.wasm");
    let digest = desk.run("sha256sum frameworks/my-kind.wasm | cut -c-64");
    for line in [
        "kind       MyKind: count",
        &format!("digest     sha256:{digest}size  "),
        "limits     memory 64Mi, operations 10000",
        "imports    kelson:scheduler/outcome@0.1.2",
    ] {
        assert!(inspected.contains(line), "{line}: {inspected}");
    }
    let inspected = desk.run("kelson framework inspect -o json frameworks/my-kind.wasm");
    assert!(inspected.contains(r#""properties""#), "{inspected}");
    let (code, said) = desk.attempt(
        "sed -i s/m2/m1/ scenarios/restart.out
         kelson framework test --component frameworks/my-kind.wasm",
    );
    assert_eq!(code, Some(1), "{said}");
    assert!(
        said.contains("restart.out: line 4 of the transcript"),
        "{said}"
    );
    certify_example("rust", "farm");
}

#[test]
fn a_scheduler_in_rust_is_played_natively_and_its_component_must_agree() {
    let desk = Desk::of("rust").unwrap();
    let with = |package: &str| {
        let file = desk.folder.join(package);
        std::fs::write(&file, crate::frameworks::component(package)).unwrap();
        let mut kelson = desk.command("kelson", &[]);
        kelson.env("KELSON_COMPONENT", file);
        Harness::start_with(kelson).unwrap()
    };
    let scenario = |running: u32| {
        json!({"steps": [
            {"agents": {}},
            {"apply": {"kind": "Flock", "name": "tits", "spec": {"birds": 2}}},
            {"invalid": {"kind": "Flock", "spec": {"run": {"command": "ostrich"}}, "says": "fly"}},
            {"call": {"verb": "feed", "arguments": {"seeds": 3}, "answer": {"seeds": 3}}},
            {"expect": {"workload": "tits", "running": running}},
        ]})
    };
    let play =
        |harness: &Harness, running| harness.play::<kelson_test_birds::Birds>(&scenario(running));
    let harness = with("kelson-test-birds");
    assert!(play(&harness, 2).unwrap().contains("tits.1 starts on m1"));
    let failure = play(&harness, 3).unwrap_err();
    assert_eq!(
        failure,
        "the scenario/steps/4: of tits, `running` is 2, not 3"
    );
    let failure = play(&with("kelson-test-songbirds"), 2).unwrap_err();
    assert!(failure.contains("behaves differently"), "{failure}");
}

#[test]
fn a_tool_that_is_missing_is_named_with_the_command_that_brings_it() {
    let desk = Desk::of("rust").unwrap();
    let (code, said) = desk.attempt(
        "kelson framework new --lang python lamps && cd lamps
         PATH=$(dirname $(command -v kelson)) kelson framework build",
    );
    assert_eq!(code, Some(2), "{said}");
    let told = "componentize-py is missing: pip install componentize-py==";
    assert!(said.contains(told), "{said}");
}

#[test]
fn python_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("python");
}

#[test]
fn javascript_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("js");
}

#[test]
fn typescript_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("ts");
}

#[test]
fn go_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("go");
}

#[test]
fn c_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("c");
}

#[test]
fn java_goes_from_an_empty_folder_to_a_cluster() {
    from_an_empty_folder("java");
}

#[test]
fn the_example_in_java_is_certified() {
    certify_example("java", "sweep");
}

#[test]
fn the_example_in_python_is_certified() {
    certify_example("python", "cron");
}

#[test]
fn the_example_in_typescript_is_certified() {
    certify_example("ts", "night-shift");
}

#[test]
fn the_example_in_go_is_certified() {
    certify_example("go", "gang");
}

#[test]
fn the_example_in_c_is_certified() {
    certify_example("c", "sentinel");
}

#[test]
fn the_probe_in_rust_calls_all_of_the_scheduler_api() {
    let desk = Desk::of("rust").unwrap();
    let component = crate::frameworks::component("kelson-test-probe");
    std::fs::write(desk.folder.join("probe.wasm"), component).unwrap();
    desk.play_the_suite("probe.wasm");
}

#[test]
fn the_probe_in_python_calls_all_of_the_scheduler_api() {
    probe(
        "python",
        "pytest && mypy && mypy --strict .kelson/sdk/kelson",
    );
}

#[test]
fn the_probe_in_javascript_calls_all_of_the_scheduler_api() {
    probe(
        "js",
        "types=$(dirname $(command -v tsc))/../@types
         npm test && tsc --typeRoots $types && tsc --typeRoots $types -p .kelson/sdk",
    );
}

#[test]
fn the_probe_in_go_calls_all_of_the_scheduler_api() {
    probe(
        "go",
        "go test ./... && go vet ./... && cd .kelson/sdk && go vet ./...",
    );
}

#[test]
fn the_probe_in_c_calls_all_of_the_scheduler_api() {
    // Its build has `-Werror`, for the SDK too.
    probe("c", "sh native/test.sh");
}

#[test]
fn the_probe_in_java_passes_the_conformance_suite() {
    probe("java", "mvn --batch-mode --quiet test");
}

#[test]
fn what_is_saved_stands_in_for_the_commit_and_a_manifest_may_want_a_signed_certificate() {
    let Some(mut desk) = Desk::of("c") else {
        return;
    };
    desk.run("kelson framework new --lang c my-kind");
    desk.enter("my-kind");
    desk.run(&format!("kelson framework build && {COMMIT}"));
    let dev = Dev::builder().repo(&desk.folder).start().unwrap();
    let is = |field: &str, value: &str| {
        let has = |now: &Value| {
            status::object(now, "Framework/my-kind").is_some_and(|it| it[field] == value)
        };
        dev.wait_until(value, DEADLINE, has).unwrap();
    };
    let runs = |version: &str| {
        let has = |_: &Value| {
            let all = dev.cli().json(&["frameworks"]).unwrap_or_default();
            let mut all = all["items"].as_array().into_iter().flatten();
            all.any(|it| it["name"] == "my-kind" && it["version"] == version)
        };
        dev.wait_until(version, DEADLINE, has).unwrap();
    };
    is("health", "Healthy");
    let mut developing = desk.command("kelson", &["--addr", dev.address(), "framework", "dev"]);
    let mut developing = developing.spawn().unwrap();
    desk.run("sed -i 's/0.1.0/0.2.0/' $(git ls-files '*.c')");
    runs("0.2.0");
    is("sync", "OutOfSync");
    assert!(processes::signal(developing.id(), Signal::INT));
    assert!(developing.wait().unwrap().success());
    runs("0.1.0");
    is("sync", "Synced");
    // The certificate is of a lower level than is wanted, and then of that.
    desk.run(
        "cat >> kelson/framework.yaml <<END
  certified:
    level: beta
    signers: [\"$(kelson framework signer ../key)\"]
    path: frameworks/my-kind.certificate.json
END
         kelson framework certify --level alpha --sign ../key
         git show HEAD:frameworks/my-kind.wasm > ../before.wasm",
    );
    let upgrade = "kelson framework certify --component frameworks/my-kind.wasm --only upgrade";
    desk.run(&format!("{upgrade} --previous ../before.wasm"));
    assert_eq!(desk.attempt(upgrade).0, Some(1), "it is not checked");
    let (code, said) = desk.attempt("kelson validate");
    assert!(
        code == Some(1) && said.contains("awards alpha, but beta is required"),
        "{said}"
    );
    desk.run(COMMIT);
    is("reason", "NotCertified");
    runs("0.1.0");
    desk.run(&format!(
        "kelson framework certify --level beta --sign ../key && cp frameworks/*.json ../first
         kelson framework certify --level beta --sign ../key && cmp frameworks/*.json ../first
         {COMMIT}"
    ));
    runs("0.2.0");
}

#[test]
fn an_upgrade_migrates_what_is_kept_and_going_back_undoes_that() {
    let Some(mut desk) = Desk::of("c") else {
        return;
    };
    desk.run("kelson framework new --lang c my-kind");
    desk.enter("my-kind");
    let release = |form: u32| {
        desk.run(&format!(
            "(echo '#define FORM {form}'; cat $ROOT/tests/black_box/migrating.c) > scheduler.c
             kelson framework build && {COMMIT}"
        ));
    };
    release(0);
    // Only `build` replaces a component.
    let said = desk.run(
        "sed -i 's/FORM 0/FORM 1/' scheduler.c && echo 'steps: [agents: {}]' > ../empty.yaml
         kelson framework test ../empty.yaml && git diff --exit-code frameworks",
    );
    assert!(said.contains("built .kelson/build/my-kind.wasm"), "{said}");
    let dev = Dev::builder().repo(&desk.folder).start().unwrap();
    let says = |words: &str| {
        let has = |now: &Value| {
            status::object(now, "MyKind/first").is_some_and(|it| it["message"] == words)
        };
        dev.wait_until(words, DEADLINE, has).unwrap();
    };
    says("has 3 seeds");
    release(1);
    says("has 30 seeds");
    desk.run(&format!(
        "sed -i 's/count: 2/count: 13/' kelson/first.yaml && {COMMIT}"
    ));
    says("has 3 seeds");
}

#[test]
fn every_sdk_opts_in_to_restarts_in_place() {
    let _lock = lock_builds_in_rust();
    for (language, edit) in [
        (
            "rust",
            "'/^impl Spec/a const RESTARTS_IN_PLACE: bool = true;' src/lib.rs",
        ),
        (
            "c",
            "'s/.tend = tend/&, .restarts_in_place = true/' scheduler.c",
        ),
        ("go", "'s/Doc:/RestartsInPlace: true, &/' scheduler.go"),
        (
            "js",
            "'s/^  description:/restartsInPlace: true, &/' scheduler.js",
        ),
        (
            "python",
            "'s/COUNT =/RESTARTS_IN_PLACE = True; &/' scheduler.py",
        ),
        (
            "java",
            "'s/::read)/&.restartsInPlace(\"MyKind\")/' src/main/java/*/*",
        ),
    ] {
        if let Some(mut desk) = Desk::of(language) {
            desk.run(&format!("kelson framework new --lang {language} my-kind"));
            desk.enter("my-kind");
            desk.run(&format!("sed -i {edit}"));
            desk.run("kelson framework test $ROOT/tests/languages/{restarts,scenarios/*}.yaml");
        }
    }
}
