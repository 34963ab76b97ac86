//! `compose`: from a Compose file to the first response, beside `podman-compose up`.
//!
//! The response passes through all three services. Both sides have the image cached, and Kelson
//! its compiled schedulers; each run starts a new cluster.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, ImageBuilder, Registry};
use kelson_testkit::debian::run;
use kelson_testkit::processes::Signal;
use kelson_testkit::{Cli, Dev, command, http, programs};

use crate::{Measure, Options, Report, Series};

const DEADLINE: Duration = Duration::from_secs(120);
const PAGE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
if [ "$NEXT" ]; then wget -qO- "http://$NEXT/cgi-bin/page"; else printf stored; fi
"#;
const PROJECT: &str = "services:
  db: {image: IMAGE, volumes: ['data:/data']}
  api: {image: IMAGE, environment: {NEXT: db}, depends_on: [db]}
  web: {image: IMAGE, environment: {NEXT: api}, depends_on: [api], ports: ['8080:80']}
volumes: {data: {}}
";
/// Keeps podman's state inside the benchmark's mount namespace, on the same disk as Kelson's.
const PRIVATE_STATE: &str = "mount -t tmpfs none /run; mount -t tmpfs none /dev/shm
    mkdir -p storage /var/lib/containers; mount --bind storage /var/lib/containers
    cp -a /etc/containers settings; mount --bind settings /etc/containers";

/// podman's default limits exceed what some hosts allow. The runtime is the same as Kelson's.
const SETTINGS: &str = "[containers]
http_proxy = false
default_ulimits = ['nofile=1024:1024', 'nproc=1024:1024']
[engine]
runtime = 'runc'";

pub(super) fn main() -> Result<()> {
    let (options, [runs]) = Options::with_sizes([("runs", 7, 2)])?;
    containers::tool("podman-compose")
        .ok()
        .context("install podman, podman-compose, netavark and aardvark-dns")?;
    containers::isolate_process()?;
    let (registry, folder) = (Registry::start()?, tempfile::tempdir()?);
    let folder = folder.path();
    let image = ImageBuilder::busybox()?
        .file("/cgi-bin/page", PAGE, 0o755)?
        .cmd(&["httpd", "-f"])
        .stop_signal("SIGKILL")
        .push(&registry, "tier:1")?
        .reference;
    fs::write(
        folder.join("compose.yaml"),
        PROJECT.replace("IMAGE", &image),
    )?;
    run(command("sh")
        .args(["-ec", PRIVATE_STATE])
        .current_dir(folder))?;
    fs::write(folder.join("settings/containers.conf"), SETTINGS)?;
    run(command("podman").args(["pull", "--tls-verify=false", &image]))?;
    fs::create_dir(folder.join("images"))?;

    let [mut ours, mut theirs] = <[Series; 2]>::default();
    // The first round fills the caches.
    for round in 0..=runs {
        let times = (with_kelson(folder)?, with_podman(folder)?);
        if round > 0 {
            ours.push(times.0);
            theirs.push(times.1);
        }
    }
    let what = format!("three dependent services and a volume; {runs} alternating runs");
    let mut report = Report::new("compose", what, options);
    let theirs = Measure::of("podman-compose up to the first response", &theirs);
    let ours = Measure::of("init --from to the first response", &ours).against(&theirs);
    report.measures.push(ours.ratio_at_most(0.5));
    report.reference.push(theirs);
    report.publish_times()
}

fn with_kelson(folder: &Path) -> Result<Duration> {
    let (data, repo) = (folder.join("data"), folder.join("deploy"));
    let (kept, cache) = (folder.join("images"), data.join("agent/images"));
    fs::create_dir_all(data.join("agent"))?;
    fs::rename(&kept, &cache)?;
    let (mut dev, time) = first_response(|| {
        Cli::new(programs::kelson()?, None, folder).ok(&[
            "init",
            "deploy",
            "--from",
            "compose.yaml",
        ])?;
        Dev::builder().repo(&repo).data_dir(&data).start()
    })?;
    dev.stop(Signal::INT, DEADLINE)?;
    fs::rename(cache, kept)?;
    drop(dev);
    [data, repo].iter().try_for_each(fs::remove_dir_all)?;
    Ok(time)
}

fn with_podman(folder: &Path) -> Result<Duration> {
    let compose = |arguments: &[&str]| {
        run(command("podman-compose")
            .args(["-p", "shop"])
            .args(arguments)
            .current_dir(folder))
    };
    let measured = first_response(|| compose(&["up", "-d"]));
    compose(&["down", "-v"])?;
    run(command("podman").args(["network", "prune", "-f"]))?;
    Ok(measured?.1)
}

/// Polls the application while `start` runs.
fn first_response<T>(start: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
    let since = Instant::now();
    let client = std::thread::spawn(move || {
        let get = || {
            http::get(
                "http://127.0.0.1:8080/cgi-bin/page",
                Duration::from_millis(200),
            )
        };
        while !get().is_ok_and(|it| it.body == "stored") {
            ensure!(
                since.elapsed() < DEADLINE,
                "the application does not answer"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(since.elapsed())
    });
    let started = start()?;
    Ok((started, client.join().ok().context("the client panicked")??))
}
