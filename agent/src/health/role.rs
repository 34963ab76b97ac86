//! Runs a role check, which may exit after one line or keep printing them.

use std::time::Duration;

use kelson_agent_core::{Probe, ProbeKind, ProbeTiming};
use kelson_model::id::TaskId;
use kelson_model::roles::RoleReport;
use kelson_shim::ExecPurpose;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::command::{append, check_exit, explain, streams};
use crate::driver::{Exec, TaskAccess};
use crate::layout::Layout;

/// A report, or why the check has failed too often.
pub(crate) type RoleResult = Result<RoleReport, String>;

/// Bounds the CPU time that a check can cost the agent by printing without a pause.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// The shortest time before one error replaces another, since each change becomes a log entry.
const ERROR_INTERVAL: Duration = Duration::from_secs(30);

/// Checks a task until it is dropped.
pub(crate) async fn check_role(
    layout: &Layout,
    task: TaskId,
    probe: &Probe,
    results: watch::Sender<Option<RoleResult>>,
) {
    let ProbeKind::Command { program, arguments } = &probe.kind else {
        return;
    };
    let mut published = Instant::now();
    let mut publish = |new: RoleResult| {
        let is_due =
            |old: &RoleResult| old.is_ok() || new.is_ok() || published.elapsed() >= ERROR_INTERVAL;
        if results
            .borrow()
            .as_ref()
            .is_none_or(|old| *old != new && is_due(old))
        {
            results.send_replace(Some(new));
            published = Instant::now();
        }
    };
    let mut failures = 0u32;
    loop {
        let report = |it| {
            failures = 0;
            publish(Ok(it));
        };
        let result = match TaskAccess::open(layout, task) {
            Ok(access) => run(access, program, arguments, probe.timing, report).await,
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            failures = failures.saturating_add(1);
            if failures >= probe.timing.failures {
                publish(Err(error));
            }
        }
        sleep(Duration::from_millis(probe.timing.interval.0)).await;
    }
}

/// Splits output into reports, and the other lines, which explain a failure.
#[derive(Default)]
struct Output {
    line: Vec<u8>,
    rest: Vec<u8>,
    has_report: bool,
}

impl Output {
    /// Returns the last report that these bytes complete.
    fn push(&mut self, bytes: &[u8]) -> Option<RoleReport> {
        let mut last = None;
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            append(&mut self.line, part, part.len());
            if part.ends_with(b"\n") {
                match RoleReport::parse(&String::from_utf8_lossy(&self.line)) {
                    Some(report) => (last, self.has_report) = (Some(report), true),
                    None => append(&mut self.rest, &self.line, self.line.len()),
                }
                self.line.clear();
            }
        }
        last
    }
}

async fn run(
    task: TaskAccess,
    program: &str,
    arguments: &[String],
    timing: ProbeTiming,
    mut report: impl FnMut(RoleReport),
) -> Result<(), String> {
    let (mut reader, stdio) =
        streams().map_err(|error| format!("'{program}' could not be started: {error}"))?;
    let exec = Exec {
        command: [&[program.to_owned()], arguments].concat(),
        stdio: Some(stdio),
        purpose: ExecPurpose::Check,
        ..Exec::default()
    };
    let [interval, timeout] =
        [timing.interval, timing.timeout].map(|it| Duration::from_millis(it.0));
    let (mut output, mut chunk, mut deadline) = (
        Output::default(),
        vec![0; 64 << 10],
        Instant::now() + timeout,
    );
    let mut running = Box::pin(task.exec(exec));
    let ended = loop {
        let count = tokio::select! {
            exit = &mut running => break exit.and_then(|it| check_exit(program, it.code)),
            () = sleep_until(deadline) => break Err(format!("no answer within {}", timing.timeout)),
            Ok(count @ 1..) = reader.read(&mut chunk) => count,
        };
        if let Some(latest) = output.push(chunk.get(..count).unwrap_or_default()) {
            report(latest);
            deadline = Instant::now() + interval + timeout;
        }
        sleep(READ_PAUSE).await;
    };
    drop(running);
    let count = rustix::io::read(&reader, chunk.as_mut_slice()).unwrap_or(0);
    chunk.truncate(count);
    // After a failure, an unfinished line may have a truncated epoch.
    chunk.extend(ended.is_ok().then_some(b'\n'));
    output.push(&chunk).into_iter().for_each(report);
    let error = match ended {
        Ok(()) if output.has_report => return Ok(()),
        Ok(()) => format!("'{program}' must print `primary EPOCH`, `follower` or `none`"),
        Err(error) => error,
    };
    Err(explain(task, error, [output.rest, output.line].concat()).await)
}
