//! `run.dependencies` in both drivers, with a package that the test builds.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::fs;

use kelson_model::id::Digest;
use kelson_model::task::TaskState;
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use rustix::process::geteuid;
use serde_json::{Value, json};

use crate::support::host::{Host, block_on, sh};
use crate::support::{wait_gone, wait_number};

/// Stands in for APT. It blocks while `shared/hold` exists.
const APT_GET: &str = r#"#!/bin/sh
top=$(dirname "$0")/..
echo $$ >> $top/shared/runs
if [ -e $top/shared/hold ]; then echo Waiting for headers; exec sleep 600; fi
cp $top/tool_1_all.deb .
"#;

/// Starts an agent whose APT offers one package, and returns that package's lockfile.
async fn start(image: Option<&str>, user: Option<u32>) -> Option<(Host, String)> {
    if !geteuid().is_root() || !std::path::Path::new("/usr/bin/dpkg-deb").exists() {
        kelson_testkit::skip("needs root and dpkg-deb");
        return None;
    }
    let mut host = Host::start(image, user).await;
    let top = host.path("");
    fs::write(host.path("apt-get"), APT_GET).unwrap();
    sh(&format!(
        "cd {top:?}; umask 022; mkdir -p bin tool/DEBIAN tool/bin; install apt-get bin
        printf 'Package: tool\\nVersion: 1\\nArchitecture: all\\nMaintainer: a\\nDescription: a\\n' > tool/DEBIAN/control
        printf '#!/bin/sh\\necho works\\n' > tool/bin/tool; chmod 700 tool/bin/tool
        dpkg-deb --build tool tool_1_all.deb"
    ));
    host.kill_agent();
    host.path_variable = Some(match user {
        Some(_) => format!("{}/bin:/usr/bin:/bin", top.display()),
        None => format!("{}/bin:{}", top.display(), std::env::var("PATH").unwrap()),
    });
    host.start_agent().await;
    let digest = Digest::of(&fs::read(host.path("tool_1_all.deb")).unwrap());
    Some((host, format!("all tool=1 {}\n", digest.hex())))
}

fn template(host: &Host, lockfile: &str, script: &str) -> Value {
    let mut template = host.script(script);
    let digest = host.kernel.put_blob(lockfile.as_bytes());
    template["run"]["files"] = json!([{"path": "lock", "source": "lock", "digest": digest}]);
    template["run"]["dependencies"] =
        json!([{"client": "debian", "lockfile": "./lock", "path": "opt/tool"}]);
    template
}

#[test]
fn one_installation_serves_every_user_sandbox_and_init_step() {
    block_on(async {
        for agent in [None, Some(4321)] {
            let Some((mut host, lockfile)) = start(None, agent).await else {
                return;
            };
            let attached = format!("{:?}", host.kernel.seen().attaches.last());
            assert!(
                attached.contains("capability.template-v3.debian"),
                "{attached}"
            );
            let plain = template(&host, &lockfile, "opt/tool/bin/tool");
            let mut with_step = plain.clone();
            with_step["init"] = json!([{"name": "first", "run": plain["run"]}]);
            let mut all = vec![(plain, "works\n"), (with_step, "works\nworks\n")];
            let confined = template(
                &host,
                &lockfile,
                "opt/tool/bin/tool && ! touch opt/tool/new",
            );
            let other_user = agent.is_none().then_some(("user", "1234"));
            for (field, value) in other_user.into_iter().chain([("sandbox", "isolated")]) {
                let mut confined = confined.clone();
                confined["run"][field] = value.into();
                all.push((confined, "works\n"));
            }
            let tasks = Vec::from_iter(all.iter().map(|(it, output)| (host.run(it), output)));
            for (task, output) in tasks {
                assert_eq!(host.output(task).await, *output);
            }
            assert_eq!(host.read("shared/runs").lines().count(), 1);
        }
    });
}

#[test]
fn the_status_shows_progress_and_errors_and_a_stop_kills_the_client() {
    block_on(async {
        let Some((mut host, lockfile)) = start(None, None).await else {
            return;
        };
        host.release("hold");
        let task = host.run(&template(&host, &lockfile, "true"));
        let label = "the debian dependency \"opt/tool\"";
        host.waiting(task, &format!("installing {label}: Waiting for headers"))
            .await;
        let client = wait_number(&host.path("shared/runs")).await;
        host.kernel.stop(task);
        wait_gone(client).await;
        fs::remove_file(host.path("shared/hold")).unwrap();

        let wrong = format!("all tool=1 {}", "0".repeat(64));
        for (lockfile, reason) in [
            (&*wrong, "checksum mismatch for tool=1"),
            ("tool", "line 1 of"),
        ] {
            let task = host.run(&template(&host, lockfile, "true"));
            let status = host.kernel.wait_over(task).await;
            assert_eq!(status.state, TaskState::Failed);
            let reported = status.exit.unwrap().reason;
            assert!(
                reported.contains(&format!("cannot install {label}: {reason}")),
                "{reported}"
            );
        }
    });
}

#[test]
fn a_container_gets_a_read_only_mount() {
    if !containers::enter() {
        return;
    }
    let registry = Registry::start().unwrap();
    let image = ImageBuilder::busybox().unwrap().push(&registry, "shell:1");
    block_on(async {
        let Some((mut host, lockfile)) = start(Some(&image.unwrap().reference), None).await else {
            return;
        };
        let script = "opt/tool/bin/tool && ! touch opt/tool/new";
        let task = host.run(&template(&host, &lockfile, script));
        assert_eq!(host.output(task).await, "works\n");
    });
}
