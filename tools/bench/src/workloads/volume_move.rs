//! `volume-move`: how long a move stops a task that keeps overwriting its files.
//!
//! The volume moves back and forth between two agents on this machine. The pause is the time from
//! the last write of one task to the first write of the next. The disk needs twice the size.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{LocalNodes, command, debian};
use serde_json::{Value, json};

use crate::{Measure, Options, Report, Series};

/// Overwrites random pages of random files, and logs its process ID and the time of each write.
const WRITER: &str = "import os, random, sys, time
log = open(sys.argv[1], 'a', buffering=1)
while not os.path.isdir('data/files'): time.sleep(0.1)
names = ['data/files/' + it for it in os.listdir('data/files')]
while True:
    file = os.open(random.choice(names), os.O_WRONLY)
    os.pwrite(file, os.urandom(4096), random.randrange(os.fstat(file).st_size) // 4096 * 4096)
    os.close(file)
    log.write('%d %f\\n' % (os.getpid(), time.monotonic()))
    time.sleep(1 / int(sys.argv[2]))
";

pub(super) fn main() -> Result<()> {
    let sizes = [
        ("mebibytes", 5120, 64),
        ("files", 1, 1),
        ("writes", 200, 200),
        ("runs", 3, 1),
    ];
    let (options, [mebibytes, files, writes, runs]) = Options::with_sizes(sizes)?;
    ensure!(
        mebibytes.min(files).min(writes).min(runs) > 0,
        "every size must be at least 1"
    );
    let mut nodes = LocalNodes::start(&options.scratch()?, &["one"])?;
    let log = nodes.path("writes");
    let spec = json!({
        "run": {"command": "python3", "args": ["-S", "-c", WRITER, log, writes.to_string()]},
        "resources": {"cpus": 1, "memory": "1Gi"},
        "update": {"minHealthyTime": "100ms"},
        "volumes": [{"name": "data", "path": "data", "size": format!("{}Mi", mebibytes + 64)}],
    });
    let manifest = json!({"apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": "db"}, "spec": spec});
    nodes
        .repo
        .commit_file("kelson/db.yaml", manifest.to_string(), "db")?;
    nodes.ok(&["wait", "db", "--revision", "HEAD"])?;
    nodes.add_agent("two", &[], &[])?;
    let bytes = mebibytes << 20;
    let fill = format!(
        "mkdir new; head -c {bytes} /dev/urandom | split -a 6 -b {} - new/; sync -f .; mv new files",
        bytes.div_ceil(files)
    );
    debian::run(
        command("sh")
            .args(["-ec", &fill])
            .current_dir(nodes.path("one/volumes/vol_1/data")),
    )?;
    nodes.until("the task writes", || Ok(log.metadata()?.len() > 0))?;

    let [mut copy, mut switch, mut pause] = <[Series; 3]>::default();
    for (run, from) in (0..runs).zip(["one", "two"].into_iter().cycle()) {
        let output = nodes
            .command(&["volumes", "move", "db", "--wait", "-o", "json"])
            .output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let moved: Value = serde_json::from_slice(&output.stdout)?;
        for (series, field) in [(&mut copy, "copyMillis"), (&mut switch, "switchMillis")] {
            let millis = moved
                .pointer(&format!("/items/0/{field}"))
                .and_then(Value::as_u64);
            series.push(Duration::from_millis(millis.context(field)?));
        }
        nodes.until("the next task writes", || {
            Ok(pauses(&fs::read_to_string(&log)?).len() > run)
        })?;
        nodes.until("the old copy is deleted", || {
            Ok(fs::read_dir(nodes.path(from).join("volumes"))?.count() == 0)
        })?;
    }
    pauses(&fs::read_to_string(&log)?)
        .into_iter()
        .for_each(|it| pause.push(it));
    let what = format!(
        "{runs} moves of {mebibytes} MiB in {files} files, under at most {writes} random writes of 4 KiB per second"
    );
    let mut report = Report::new("volume-move", what, options);
    let copy = Measure::of("copy, while the task runs", &copy);
    report.measures.extend([
        Measure::of("write pause", &pause)
            .against(&copy)
            .ratio_at_most(0.1),
        Measure::of("stop and final difference", &switch).against(&copy),
    ]);
    report.reference.push(copy);
    report.publish_times()
}

/// The gaps between the writes of consecutive processes.
fn pauses(log: &str) -> Vec<Duration> {
    let writes = || {
        log.lines()
            .filter_map(|it| it.split_once(' '))
            .filter_map(|(pid, at)| Some((pid, at.parse::<f64>().ok()?)))
    };
    let changes = writes()
        .zip(writes().skip(1))
        .filter(|(last, next)| last.0 != next.0);
    changes
        .filter_map(|(last, next)| Duration::try_from_secs_f64(next.1 - last.1).ok())
        .collect()
}
