//! The shipping part of `telemetry`: a real agent and rsyslog send the same task logs to a receiver
//! that only counts lines. A run lasts from the first line that arrives to the last.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::{Look, Members, Rsyslog, TestRepo, wait_for};

use crate::{Measure, Options, Report, Series};

const TASKS: usize = 8;
const LINE_BYTES: usize = 100;
/// Ends each line. No part of syslog's framing contains its first byte.
const MARKER: &str = "~end-of-line";
const DEADLINE: Duration = Duration::from_secs(120);
const TARGET: f64 = 0.8;

type Counts = Sender<(usize, Instant)>;

pub(crate) fn measure(options: Options, report: &mut Report) -> Result<()> {
    // Each log stays within one file, which both contenders read.
    let (per_task, runs) = options.pick((100_000, 5), (5000, 1));
    let (members, _repo) = cluster_with_logs(options, per_task)?;
    let (cli, lines, tasks) = (
        members.cli(),
        per_task * TASKS,
        members.agent_dir(0)?.join("tasks"),
    );
    let [mut syslog, mut otlp, mut reference] = <[Series; 3]>::default();
    for run in 0..runs {
        for (scheme, series) in [("syslog+tcp", &mut syslog), ("http", &mut otlp)] {
            // A new sink starts with all that running tasks have retained.
            let name = format!("{}-{run}", scheme.replace('+', "-"));
            let serve = if scheme == "http" {
                count_otlp
            } else {
                count_syslog
            };
            series.push(receive(lines, serve, |port| {
                cli.ok(&[
                    "config",
                    "set",
                    "log-sink",
                    &name,
                    "include=tasks",
                    &format!("url={scheme}://127.0.0.1:{port}"),
                ])
                .map(drop)
            })?);
            cli.ok(&["config", "delete", "log-sink", &name])?;
        }
        let mut rsyslog = Rsyslog::find()?.context("rsyslog is missing")?;
        reference.push(receive(lines, count_syslog, |port| {
            rsyslog.run(&forwarding(rsyslog.folder(), &tasks, port))
        })?);
    }
    let summarize = |name: &str, times: &Series| {
        let rates = times.values().iter().map(|ms| lines as f64 * 1000.0 / ms);
        Measure::of_unit(name, "lines/s", &rates.collect())
    };
    let baseline = summarize("rsyslog, imfile to omfwd", &reference);
    let ratios = syslog
        .values()
        .iter()
        .zip(reference.values())
        .map(|(own, theirs)| own / theirs);
    report.measures.extend([
        summarize("log shipping, syslog", &syslog).against(&baseline),
        summarize("log shipping, OTLP", &otlp).against(&baseline),
        Measure::of_unit(
            "syslog shipping time relative to rsyslog",
            "x",
            &ratios.collect(),
        )
        .p50_at_most(1.0 / TARGET),
    ]);
    report.reference.push(baseline);
    report.note(format!("Shipping: {runs} alternating runs of {lines} lines of {LINE_BYTES} bytes from {TASKS} tasks, over loopback. rsyslog sends the same RFC 5424 fields, with a queue of 100,000 and batches of 4,096."));
    Ok(())
}

fn cluster_with_logs(options: Options, lines: usize) -> Result<(Members, TestRepo)> {
    let width = LINE_BYTES - MARKER.len() - 1;
    let manifest = format!(
        "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: web}}\nspec:\n  \
         instances: {TASKS}\n  resources: {{cpus: 0.1, memory: 32Mi}}\n  \
         run: {{command: sh, args: [-c, 'seq -f %0{width}.0f{MARKER} {lines}; exec sleep 600']}}\n"
    );
    let repo = TestRepo::init()?;
    repo.commit_file("web.yaml", manifest, "deploy")?;
    let mut members =
        Members::following_in(tempfile::tempdir_in(options.scratch()?)?, repo.path(), 1)?;
    members.join_agent(&["--dns-upstream", "none"])?;
    wait_for("the tasks have written their logs", DEADLINE, || {
        let tasks = fs::read_dir(members.agent_dir(0)?.join("tasks"))
            .into_iter()
            .flatten()
            .flatten();
        let logs = tasks.flat_map(|it| fs::metadata(it.path().join("logs/stdout.log")));
        Ok(
            match logs
                .filter(|it| it.len() == (lines * LINE_BYTES) as u64)
                .count()
            {
                TASKS => Look::Found(()),
                done => Look::NotYet(format!("{done} tasks")),
            },
        )
    })?;
    Ok((members, repo))
}

/// The labels are constants, which spares rsyslog any parsing of paths.
fn forwarding(state: &Path, tasks: &Path, port: u16) -> String {
    let labels = r#"generation=\"1\" instance=\"web.0\" kind=\"Service\" namespace=\"default\" stream=\"stdout\" task=\"tsk_1\" type=\"tasks\" workload=\"web\""#;
    format!(
        r#"global(workDirectory="{}")
        main_queue(queue.type="FixedArray" queue.size="100000" queue.dequeueBatchSize="4096")
        module(load="imfile")
        template(name="labelled" type="string"
            string="<14>1 %timestamp:::date-rfc3339% node web 1 stdout [kelson@32473 {labels}] %msg%")
        input(type="imfile" file="{}/*/logs/stdout.log" tag="web")
        if $inputname == "imfile" then action(type="omfwd" target="127.0.0.1" port="{port}"
            protocol="tcp" template="labelled")"#,
        state.display(),
        tasks.display()
    )
}

/// Starts a sender, and times the arrival of its lines.
fn receive(
    lines: usize,
    serve: fn(&TcpStream, &Counts) -> io::Result<()>,
    start: impl FnOnce(u16) -> Result<()>,
) -> Result<Duration> {
    let (listener, (counts, arrivals)) = (TcpListener::bind("127.0.0.1:0")?, mpsc::channel());
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let counts = counts.clone();
            thread::spawn(move || serve(&stream, &counts));
        }
    });
    start(port)?;
    let (mut total, first) = arrivals.recv_timeout(DEADLINE)?;
    let mut last = first;
    while total < lines {
        let (count, at) = arrivals
            .recv_timeout(DEADLINE)
            .with_context(|| format!("only {total} lines arrived"))?;
        (total, last) = (total + count, at);
    }
    ensure!(total == lines, "{total} lines arrived instead of {lines}");
    Ok(last - first)
}

fn count_syslog(stream: &TcpStream, counts: &Counts) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(256 << 10, stream);
    while let data @ [_, ..] = reader.fill_buf()? {
        let _ = counts.send((memchr::memchr_iter(b'~', data).count(), Instant::now()));
        let length = data.len();
        reader.consume(length);
    }
    Ok(())
}

fn count_otlp(mut stream: &TcpStream, counts: &Counts) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = reader
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|it| !it.is_empty());
        let length = head
            .filter_map(|it| it.strip_prefix("content-length: ")?.parse().ok())
            .last();
        let mut body = vec![0; length.ok_or(io::ErrorKind::UnexpectedEof)?];
        reader.read_exact(&mut body)?;
        let _ = counts.send((
            memchr::memmem::find_iter(&body, MARKER).count(),
            Instant::now(),
        ));
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    }
}
