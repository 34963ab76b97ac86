//! `backup`: `kelson backup create --wait` beside plain `restic backup` of the same files.
//!
//! Each run writes all data to a new, initialized repository on the same disk. Kelson's time
//! includes its verification. Its memory is the largest restic process plus the growth of the
//! agent. The disk needs twice the size.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Dev, TestRepo, command};

use crate::{Measure, Options, Report, Series};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const MANIFESTS: &str = "apiVersion: kelson/v1
kind: Service
metadata: {name: db}
spec:
  run: {command: sleep, args: ['86400']}
  update: {minHealthyTime: 100ms}
  volumes: [{name: data, size: SIZE, path: data, backup: {store: bench, schedule: manual}}]
---
apiVersion: kelson/v1
kind: BackupStore
metadata: {name: bench}
spec: {url: 'file://FOLDER/store', password: {secretRef: key}}
";

pub(super) fn main() -> Result<()> {
    let sizes = [("mebibytes", 1024, 32), ("files", 256, 8), ("runs", 3, 1)];
    let (options, [mebibytes, files, runs]) = Options::with_sizes(sizes)?;
    ensure!(
        mebibytes.min(files).min(runs) > 0,
        "every size must be at least 1"
    );
    let folder = tempfile::tempdir_in(options.scratch()?)?;
    let root = folder.path();
    let (dev, _repo) = start(root, mebibytes)?;
    let agent = dev.agent().context("the agent is not running")?.pid;
    let create = || dev.command(&["backup", "create", "db", "--wait"]);
    let shell = |script: &str| {
        let mut shell = command("sh");
        shell
            .current_dir(root)
            .env("RESTIC_PASSWORD_FILE", root.join("key"))
            .args(["-ec", script]);
        shell
            .env("RESTIC_CACHE_DIR", root.join("cache"))
            .env("TMPDIR", root);
        shell
    };
    let run = |script: &str| measure(shell(script), None);
    // Retention follows each backup, and must not run beside the next measurement.
    let until_idle = || {
        let mut idle = Instant::now();
        while idle.elapsed() < Duration::from_secs(2) {
            std::thread::sleep(SAMPLE_INTERVAL);
            idle = if restic_peak(agent) > 0.0 {
                Instant::now()
            } else {
                idle
            };
        }
    };
    measure(create(), None)?;
    until_idle();
    let (data, bytes) = ("data/agent/volumes/vol_1/data", mebibytes << 20);
    run(&format!(
        "mv store/default empty; head -c {bytes} /dev/urandom | split -a 6 -b {} - {data}/",
        bytes.div_ceil(files)
    ))?;

    let [
        mut ours,
        mut theirs,
        mut unchanged,
        mut our_memory,
        mut their_memory,
    ] = <[Series; 5]>::default();
    let reset = "rm -rf store/default cache data/agent/backups; cp -a empty store/default; sync";
    for _ in 0..runs {
        run(reset)?;
        let (took, peak) = run(&format!("restic -r store/default backup {data}; true"))?;
        theirs.push(took);
        their_memory.push_value(peak);
        run(reset)?;
        let (took, peak) = measure(create(), Some(agent))?;
        ours.push(took);
        our_memory.push_value(peak);
        until_idle();
        unchanged.push(measure(create(), Some(agent))?.0);
        until_idle();
    }
    let what =
        format!("{runs} alternating backups of {mebibytes} MiB of random data in {files} files");
    let mut report = Report::new("backup", what, options);
    report.note(String::from_utf8(shell("restic version").output()?.stdout)?.trim());
    let reference = Measure::of("restic backup", &theirs);
    report.measures.extend([
        Measure::of("kelson backup create", &ours)
            .against(&reference)
            .ratio_at_most(1.15),
        Measure::of("kelson backup create, unchanged files", &unchanged),
        Measure::of_unit("peak memory", "MiB", &our_memory).p99_at_most(300.0),
    ]);
    report.reference.extend([
        reference,
        Measure::of_unit("restic's peak memory", "MiB", &their_memory),
    ]);
    report.publish_times()
}

fn start(root: &Path, mebibytes: usize) -> Result<(Dev, TestRepo)> {
    let repo = TestRepo::init_at(root.join("repo"))?;
    repo.commit_file("kelson/README.md", "", "first")?;
    let dev = Dev::builder()
        .repo(repo.path())
        .data_dir(root.join("data"))
        .start()?;
    fs::write(root.join("key"), "benchmark")?;
    let mut encrypt = dev.command(&["secret", "encrypt", "key"]);
    ensure!(
        encrypt
            .stdin(fs::File::open(root.join("key"))?)
            .status()?
            .success(),
        "cannot encrypt the password"
    );
    let manifests = MANIFESTS
        .replace("SIZE", &format!("{}Mi", mebibytes + 64))
        .replace("FOLDER", &root.to_string_lossy());
    dev.settle(&repo.commit_file("kelson/db.yaml", manifests, "db")?)?;
    Ok((dev, repo))
}

/// Runs a command. Returns its time, and the peak MiB of restic under it or under `agent`.
fn measure(mut command: Command, agent: Option<u32>) -> Result<(Duration, f64)> {
    let resident = || {
        agent
            .and_then(|it| memory(&it.to_string(), "VmRSS:"))
            .unwrap_or(0.0)
    };
    let (before, begun, mut peak) = (resident(), Instant::now(), 0.0_f64);
    let mut child = command.stdout(Stdio::null()).spawn()?;
    loop {
        for _ in 0..20 {
            if let Some(status) = child.try_wait()? {
                ensure!(status.success(), "{command:?}: {status}");
                return Ok((begun.elapsed(), peak));
            }
            std::thread::sleep(SAMPLE_INTERVAL / 20);
        }
        peak = peak.max(restic_peak(agent.unwrap_or(child.id())) + (resident() - before).max(0.0));
    }
}

/// The sum of the peak MiB of the restic processes that are children of `parent`.
fn restic_peak(parent: u32) -> f64 {
    let peak = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let (pid, rest) = stat.split_once(" (restic) ")?;
        (rest.split(' ').nth(1)?.parse() == Ok(parent)).then(|| memory(pid, "VmHWM:"))?
    };
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(peak)
        .sum()
}

fn memory(pid: &str, field: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kibibytes = status
        .lines()
        .find_map(|it| it.strip_prefix(field))?
        .split_whitespace()
        .next()?;
    Some(kibibytes.parse::<f64>().ok()? / 1024.0)
}
