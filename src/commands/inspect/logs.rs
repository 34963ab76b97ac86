//! `kelson logs`: prints or follows the logs of tasks.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use kelson_api_client::{Client, LogFilter, TaskLogStream, WatchBatch};
use kelson_model::code::Code;
use kelson_model::declared::declares_source;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::report::TaskRow;
use kelson_model::route::ROUTE;
use kelson_model::task::TaskState;
use kelson_model::time::WallTime;
use serde_json::json;

use super::access_log::{AccessFilter, AccessLogReader};
use super::log_selection::{parse_since, previous_tasks, run_tasks};
use super::namespace_hints;
use super::tasks::{describe_exit, state_label};
use crate::commands::options::lists::{TaskFilter, keys, status_named};
use crate::commands::options::target::{Target, in_launch_order, newest_task, task};
use crate::connect::OutageRetry;
use crate::context::Context;
use crate::exit::{Exit, Failure, find_failure};
use crate::output::{Format, emit, eprint_line, sanitize};

/// The arguments of `logs`.
#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// A task (tsk_7, web.0), a workload for all its active tasks, or a Route for its access log
    #[arg(value_name = "TASK|[KIND/]NAME")]
    what: String,
    /// Stream new output, including that of an object's future tasks
    #[arg(short, long)]
    follow: bool,
    /// Only this stream
    #[arg(long, value_enum)]
    stream: Option<Stream>,
    /// Number of bytes to show from the end of each stream; 0 shows only new output
    /// [default: 65536, or all with --lines or --since]
    #[arg(long, value_name = "BYTES")]
    tail: Option<u64>,
    /// Number of lines to show from the end of each stream; 0 shows only new output
    #[arg(long, value_name = "N")]
    lines: Option<u64>,
    /// Only lines newer than a duration (5m) or an RFC 3339 time
    #[arg(long, value_name = "DURATION|TIME", value_parser = parse_since)]
    since: Option<WallTime>,
    /// Show the last exited task of each slot instead, or the predecessor of a task ID; for a task
    /// that restarted in place, the log of all its runs
    #[arg(short, long, conflicts_with = "follow")]
    previous: bool,
    /// Show the retained tasks of this run of a Job or CronJob
    #[arg(long, value_name = "RUN", conflicts_with_all = ["follow", "previous"])]
    run: Option<u64>,
    /// Prefix each line with the time it was written; `-o json` adds the field `time`
    #[arg(long)]
    timestamps: bool,
    #[command(flatten)]
    access: AccessFilter,
}

/// Where the output of a task starts; by default, with all that is retained.
#[derive(Debug, Clone, Copy, Default)]
struct Start {
    tail: Option<u64>,
    lines: Option<u64>,
    since: Option<WallTime>,
}

impl Start {
    fn from_arguments(
        &Logs {
            tail, lines, since, ..
        }: &Logs,
    ) -> Self {
        let mut start = Self { tail, lines, since };
        if !start.selects_lines() {
            start.tail.get_or_insert(DEFAULT_TAIL);
        }
        start
    }

    fn selects_lines(self) -> bool {
        self.lines.is_some() || self.since.is_some()
    }
}

/// One of a task's two streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Stream {
    fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// The row kinds that reveal new tasks and the object's deletion.
const WATCHED_KINDS: &str = "task,object";
/// The polling interval for a task that has no logs on its agent yet.
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Bytes of each stream that are shown by default.
const DEFAULT_TAIL: u64 = 64 << 10;
/// A longer line is split.
const MAX_LINE_BYTES: usize = 64 << 10;

pub(crate) async fn run(arguments: &Logs, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let what = &arguments.what;
    if matches!(arguments.tail, Some(1..DEFAULT_TAIL)) && std::io::stderr().is_terminal() {
        eprint_line("--tail counts bytes; use --lines to count lines");
    }
    let is_task = what.starts_with("tsk_") || what.contains('.');
    let misplaced = || {
        Failure::usage("--errors, --contains and --until apply only to a Route")
            .with_hint("write Route/NAME")
    };
    let is_past = arguments.previous || arguments.run.is_some();
    if arguments.access.is_set() && (is_task || is_past) {
        return Err(misplaced().into());
    }
    if is_past {
        let rows = match arguments.run {
            Some(run) => run_tasks(&client, context, what, run).await?,
            None => previous_tasks(&client, context, what).await?,
        };
        let reader = LogReader::new(&client, arguments, context, rows.len() != 1);
        reader.read_all(rows).await?;
        return Ok(Exit::Success);
    }
    if is_task {
        let found = newest_task(&client, context, what).await;
        if found.is_err() && what.parse::<TaskId>().is_ok() {
            // The kernel's error shows whether this task ID ever existed.
            client.stream("/v1/logs", &[("task", what)]).await?;
        }
        let (row, others) = found?;
        for other in others {
            eprint_line(&format!(
                "showing {}, the newest of {}; {} is also still active",
                row.id, row.name, other.id
            ));
        }
        if arguments.follow {
            not_started_notice(&row)
                .iter()
                .for_each(|notice| eprint_line(notice));
        }
        let reader = LogReader::new(&client, arguments, context, false);
        reader.read(row, Start::from_arguments(arguments)).await?;
        return Ok(Exit::Success);
    }
    let target: Target = what.parse().map_err(Failure::usage)?;
    let key = target.find_workload(&client, context).await?;
    let rows = object_tasks(&client, &key).await?;
    // A framework's own kind of that name has tasks.
    if key.kind == ROUTE && rows.is_empty() {
        if arguments.stream.is_some() || arguments.tail.is_some() {
            return Err(Failure::usage(
                "--stream and --tail do not apply to a Route; use --errors and --lines",
            )
            .into());
        }
        let reader = AccessLogReader {
            client: &client,
            route: &key,
            filter: &arguments.access,
            format: context.format(),
        };
        reader
            .run(arguments.since, arguments.lines, arguments.follow)
            .await?;
        return Ok(Exit::Success);
    }
    if arguments.access.is_set() {
        return Err(misplaced().into());
    }
    // A Source or Environment never gets a task to follow.
    if rows.is_empty() && (!arguments.follow || declares_source(&key.kind)) {
        let hint = namespace_hints::of_source(&client, &key).await;
        let why = || format!("see `kelson why {what} -n {}`", key.namespace);
        return Err(Failure::new(Exit::Refused, format!("{key} has no tasks"))
            .with_hint(hint.unwrap_or_else(why))
            .into());
    }
    let reader = LogReader::new(&client, arguments, context, rows.len() != 1);
    if arguments.follow {
        follow_object(&client, &reader, &key, rows).await?;
    } else {
        reader.read_all(rows).await?;
    }
    Ok(Exit::Success)
}

/// Follows an object's current and future tasks until it is deleted and all have exited. Reconnects
/// if a member fails.
async fn follow_object(
    client: &Client,
    reader: &LogReader<'_>,
    key: &ObjectKey,
    first: Vec<TaskRow>,
) -> Result<()> {
    let watch = || client.watch_filtered(WATCHED_KINDS, Some(&key.namespace), ("name", &key.name));
    let mut rows = watch().await?;
    let (mut retry, mut broken) = (OutageRetry::default(), None);
    let mut followed: BTreeSet<String> = BTreeSet::new();
    let mut reads = FuturesUnordered::new();
    for row in first {
        not_started_notice(&row)
            .iter()
            .for_each(|notice| eprint_line(notice));
        followed.insert(row.id.clone());
        reads.push(reader.follow(row, Start::from_arguments(reader.arguments)));
    }
    loop {
        tokio::select! {
            Some(read) = reads.next(), if !reads.is_empty() => {
                // An error in one task's stream does not stop the others.
                if let Err(error) = read {
                    eprint_line(&sanitize(&error.to_string()));
                }
            }
            batch = rows.line::<WatchBatch>() => match batch {
                Ok(Some(batch)) => {
                    retry.reset();
                    for row in new_tasks(batch, key, &mut followed) {
                        eprint_line(&format!("following new task {} ({})", row.name, row.id));
                        // Show its logs from the start.
                        reads.push(reader.follow(row, Start::default()));
                    }
                }
                Ok(None) => broken = Some(client.stream_closed()),
                Err(failure) => broken = Some(failure),
            }
        }
        while let Some(failure) = broken.take() {
            retry.backoff(failure.into()).await?;
            match watch().await {
                Ok(again) => rows = again,
                Err(failure) => broken = Some(failure),
            }
        }
        if reads.is_empty() {
            let existing = keys(&status_named(client, Some(&key.namespace), &key.name).await?)?;
            if !existing.contains(key) {
                eprint_line(&format!("{key} is gone"));
                return Ok(());
            }
        }
    }
}

/// The object's live tasks in a batch that are not followed yet.
fn new_tasks(batch: WatchBatch, key: &ObjectKey, followed: &mut BTreeSet<String>) -> Vec<TaskRow> {
    let rows = batch.rows.into_iter().filter(|row| row.kind == "task");
    rows.filter_map(|row| serde_json::from_value::<TaskRow>(row.json).ok())
        .filter(|row| row.workload == *key && !row.state.is_terminal())
        .filter(|row| followed.insert(row.id.clone()))
        .collect()
}

/// An object's live tasks or, if all have exited, the last one, whose logs explain why.
async fn object_tasks(client: &Client, key: &ObjectKey) -> Result<Vec<TaskRow>> {
    let list = TaskFilter::of_object(key).fetch(client).await?;
    let own = list.items.into_iter();
    let (ended, live): (Vec<TaskRow>, Vec<TaskRow>) =
        own.partition(|task| task.state.is_terminal());
    if live.is_empty() {
        Ok(in_launch_order(ended).pop().into_iter().collect())
    } else {
        Ok(live)
    }
}

/// Reads and prints the logs of tasks.
struct LogReader<'c> {
    client: &'c Client,
    context: &'c Context,
    arguments: &'c Logs,
    is_prefixed: bool,
    format: Format,
}

impl<'c> LogReader<'c> {
    fn new(
        client: &'c Client,
        arguments: &'c Logs,
        context: &'c Context,
        is_prefixed: bool,
    ) -> Self {
        Self {
            client,
            context,
            arguments,
            is_prefixed,
            format: context.format(),
        }
    }

    /// Follows a task that may not have started, as soon as its agent has logs for it.
    async fn follow(&self, mut row: TaskRow, start: Start) -> Result<()> {
        loop {
            let id = row.id.clone();
            let Err(error) = self.read(row, start).await else {
                return Ok(());
            };
            row = task(self.client, self.context, &id).await?;
            let code = find_failure(&error).and_then(|failure| failure.code);
            let is_pending = code == Some(Code::LogsUnavailable.into()) && !row.state.is_terminal();
            if !is_pending {
                return handle_missing_logs(&row, error);
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// Prints the logs that are available, and then fails if those of a task were not.
    async fn read_all(&self, rows: Vec<TaskRow>) -> Result<()> {
        let mut outcome = Ok(());
        for row in rows {
            let Err(error) = self.read(row, Start::from_arguments(self.arguments)).await else {
                continue;
            };
            let code = find_failure(&error).and_then(|failure| failure.code);
            let missing = [Code::LogsUnavailable, Code::LogsGone];
            if !missing.into_iter().any(|it| code == Some(it.into())) {
                return Err(error);
            }
            match outcome {
                Ok(()) => outcome = Err(error),
                Err(_) => eprint_line(&sanitize(&error.to_string())),
            }
        }
        outcome
    }

    /// Prints a task's logs from `start`, or a notice if there are none.
    async fn read(&self, row: TaskRow, start: Start) -> Result<()> {
        let one = self.arguments.stream;
        let streams = one.map_or_else(|| vec![Stream::Stdout, Stream::Stderr], |one| vec![one]);
        let reads = streams.into_iter().map(|stream| {
            let mut printer = Printer {
                row: &row,
                stream,
                is_prefixed: self.is_prefixed,
                format: self.format,
                partial_line: Vec::new(),
                has_timestamps: self.arguments.timestamps,
                is_silent: true,
            };
            async move {
                self.print(&mut printer, start).await?;
                Ok::<_, anyhow::Error>(printer.is_silent)
            }
        });
        let read = if self.arguments.follow {
            try_join_all(reads).await
        } else {
            // Read sequentially, so that the two streams do not interleave.
            let mut silent = Vec::new();
            for read in reads {
                match read.await {
                    Ok(is_silent) => silent.push(is_silent),
                    Err(error) => return handle_missing_logs(&row, error),
                }
            }
            Ok(silent)
        };
        match read {
            Err(error) => handle_missing_logs(&row, error),
            Ok(silent) => {
                // No notice if the user asked for no past output.
                let wants_past = start.tail != Some(0) && start.lines != Some(0);
                if silent.iter().all(|is_silent| *is_silent) && wants_past {
                    eprint_line(
                        &not_started_notice(&row).unwrap_or_else(|| match start.since {
                            Some(time) => {
                                format!("{} ({}) has no output since {time}", row.name, row.id)
                            }
                            None => no_output_notice(&row, one),
                        }),
                    );
                }
                Ok(())
            }
        }
    }

    async fn print(&self, printer: &mut Printer<'_>, start: Start) -> Result<()> {
        let (row, stream, follow) = (printer.row, printer.stream.name(), self.arguments.follow);
        let (mut tail, timestamps) = (start.tail, self.arguments.timestamps);
        let byte_limit = tail.filter(|_| !start.selects_lines());
        if let Some(limit @ 1..) = byte_limit {
            let end = match self.read_tail(row, stream, limit.saturating_add(1)).await {
                // Following retries, and reports the error if it persists.
                Err(_) if follow => Vec::new(),
                read => read?,
            };
            let shown = within_tail(&end, limit);
            if shown.len() < end.len() {
                eprint_line(&format!(
                    "{} ({}): {stream} is truncated to its last {limit} bytes; raise --tail to see more",
                    row.name, row.id
                ));
                tail = u64::try_from(shown.len()).ok();
            }
            if !follow && !timestamps {
                shown
                    .chunks(MAX_LINE_BYTES)
                    .try_for_each(|chunk| printer.push(chunk))?;
                return printer.finish();
            }
        }
        let filter = LogFilter {
            lines: start.lines,
            since: start.since.map(|time| time.to_string()),
            timestamps,
        };
        let mut output =
            TaskLogStream::new(self.client, &row.id, stream, tail, follow).with_filter(filter);
        // With a tail, `read_tail` has reported it.
        let mut is_reported = byte_limit.is_some();
        while let Some(chunk) = output.chunk().await? {
            if !std::mem::replace(&mut is_reported, true) {
                report_rotation(&output, row, stream);
            }
            printer.push(&chunk)?;
        }
        printer.finish()
    }

    /// Reads the last bytes of a stream, without those written during the read.
    async fn read_tail(&self, row: &TaskRow, stream: &str, bytes: u64) -> Result<Vec<u8>> {
        let mut output = TaskLogStream::new(self.client, &row.id, stream, Some(bytes), false);
        let (mut end, max_bytes) = (Vec::new(), usize::try_from(bytes).unwrap_or(usize::MAX));
        while end.len() < max_bytes
            && let Some(chunk) = output.chunk().await?
        {
            end.extend_from_slice(&chunk);
        }
        end.truncate(max_bytes);
        report_rotation(&output, row, stream);
        Ok(end)
    }
}

fn report_rotation(output: &TaskLogStream<'_>, row: &TaskRow, stream: &str) {
    if output.is_truncated() {
        let (name, id) = (&row.name, &row.id);
        eprint_line(&format!(
            "{name} ({id}): earlier {stream} was lost to log rotation"
        ));
    }
}

/// Cuts the last `limit + 1` bytes of a stream to whole lines, unless that leaves nothing. The
/// extra byte shows whether earlier output exists, and whether the first line is whole.
fn within_tail(end: &[u8], limit: u64) -> &[u8] {
    if u64::try_from(end.len()).is_ok_and(|length| length <= limit) {
        return end;
    }
    let lines = end.splitn(2, |byte| *byte == b'\n').nth(1);
    lines
        .filter(|it| !it.is_empty())
        .or(end.get(1..))
        .unwrap_or_default()
}

/// If the logs are missing because the task never ran, prints why. Otherwise returns the error.
fn handle_missing_logs(row: &TaskRow, error: anyhow::Error) -> Result<()> {
    let code = find_failure(&error).and_then(|failure| failure.code);
    let is_gone = code == Some(Code::LogsGone.into());
    if !(is_gone && row.state.is_terminal() && row.started_at.is_none()) {
        return Err(error);
    }
    eprint_line(&never_ran_notice(row));
    Ok(())
}

fn never_ran_notice(row: &TaskRow) -> String {
    let why = describe_exit(&row.exit);
    let why = if why.is_empty() {
        String::new()
    } else {
        format!(": {}", sanitize(&why))
    };
    format!(
        "{} ({}) never ran, and wrote nothing{why}",
        row.name, row.id
    )
}

/// A notice that a task has no output because it has not started, with the reason.
fn not_started_notice(row: &TaskRow) -> Option<String> {
    let what = match row.state {
        TaskState::Staging => "is waiting for its agent",
        TaskState::Starting => "is starting",
        TaskState::Running
        | TaskState::Stopping
        | TaskState::Finished
        | TaskState::Failed
        | TaskState::Killed
        | TaskState::Lost => return None,
    };
    let why = row.message.as_deref().filter(|it| !it.is_empty());
    let why = why.map_or_else(String::new, |why| format!(": {}", sanitize(why)));
    Some(format!(
        "{} ({}) has written nothing yet: it {what}{why}",
        row.name, row.id
    ))
}

/// A notice that a task has no output, with its state and any exit reason.
fn no_output_notice(row: &TaskRow, stream: Option<Stream>) -> String {
    let place = stream.map_or_else(String::new, |stream| format!(" to {}", stream.name()));
    let (name, id) = (&row.name, &row.id);
    if !row.state.is_terminal() {
        return format!(
            "{name} ({id}) has written nothing{place} yet; it is {}",
            state_label(row.state)
        );
    }
    let reason = row.exit.reason.as_deref().filter(|it| !it.is_empty());
    let reason = reason.map_or_else(String::new, |reason| format!(": {}", sanitize(reason)));
    format!(
        "{name} ({id}) has written nothing{place}; it is {}{reason}",
        state_label(row.state)
    )
}

/// Prints one stream of one task, in whole lines.
struct Printer<'r> {
    row: &'r TaskRow,
    stream: Stream,
    is_prefixed: bool,
    format: Format,
    partial_line: Vec<u8>,
    has_timestamps: bool,
    /// Whether no output has been received yet.
    is_silent: bool,
}

impl Printer<'_> {
    fn push(&mut self, chunk: &[u8]) -> Result<()> {
        self.is_silent &= chunk.is_empty();
        self.partial_line.extend_from_slice(chunk);
        while let Some(at) = self.partial_line.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.partial_line.drain(..=at).collect();
            self.print(line.strip_suffix(b"\n").unwrap_or(&line))?;
        }
        if self.partial_line.len() > MAX_LINE_BYTES {
            self.finish()?;
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        let rest = std::mem::take(&mut self.partial_line);
        if rest.is_empty() {
            Ok(())
        } else {
            self.print(&rest)
        }
    }

    fn print(&self, line: &[u8]) -> Result<()> {
        emit(&self.format_line(&String::from_utf8_lossy(line)))
    }

    fn format_line(&self, line: &str) -> String {
        match self.format {
            Format::Json | Format::Yaml => {
                let is_time =
                    |text: &str| self.has_timestamps && text.parse::<jiff::Timestamp>().is_ok();
                let (time, rest) = line.split_once(' ').filter(|it| is_time(it.0)).unzip();
                let line = rest.unwrap_or(line);
                let mut shown = json!({"task": self.row.id, "name": self.row.name, "stream": self.stream.name(), "line": line});
                if let Some((fields, time)) = shown.as_object_mut().zip(time) {
                    fields.insert("time".to_owned(), time.into());
                }
                format!("{shown}\n")
            }
            Format::Wide => format!(
                "{} {} {} | {line}\n",
                self.row.name,
                self.row.id,
                self.stream.name()
            ),
            Format::Table if self.is_prefixed => format!("{} | {line}\n", self.row.name),
            Format::Table => format!("{line}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn row(rest: &str) -> TaskRow {
        let workload = r#"{"kind": "Service", "namespace": "shop", "name": "web"}"#;
        let row = format!(r#"{{"id": "tsk_1", "name": "web.0", "workload": {workload}, {rest}}}"#);
        serde_json::from_str(&row).unwrap()
    }

    #[test]
    fn a_truncated_stream_starts_with_a_whole_line() {
        assert_eq!(within_tail(b"one\ntwo\n", 8), b"one\ntwo\n");
        assert_eq!(within_tail(b"one\ntwo\n", 7), b"two\n");
        assert_eq!(within_tail(b"\none\ntwo\n", 8), b"one\ntwo\n");
        assert_eq!(within_tail(b"long\n", 4), b"ong\n");
    }

    #[test]
    fn an_unstarted_task_reports_why() {
        let waits = row(r#""state": "staging", "message": "the blob is fetched""#);
        assert_eq!(
            not_started_notice(&waits).unwrap(),
            "web.0 (tsk_1) has written nothing yet: it is waiting for its agent: the blob is fetched"
        );
        assert_eq!(not_started_notice(&row(r#""state": "running""#)), None);
    }

    #[test]
    fn a_task_that_never_ran_reports_why() {
        let gone = || {
            Failure::new(Exit::Refused, "gone")
                .with_code(Code::LogsGone)
                .into()
        };
        let exit = r#""state": "failed", "exit": {"oom": false, "reason": "port 80 is taken"}"#;
        let failed = row(exit);
        assert!(handle_missing_logs(&failed, gone()).is_ok());
        assert_eq!(
            never_ran_notice(&failed),
            "web.0 (tsk_1) never ran, and wrote nothing: port 80 is taken"
        );
        let ran = row(&format!(r#"{exit}, "startedAt": "2026-01-01T00:00:00Z""#));
        assert!(handle_missing_logs(&ran, gone()).is_err());
    }

    #[test]
    fn a_new_task_is_followed_once() {
        let key = row(r#""state": "running""#).workload;
        let batch = |id: &str, state: &str, name: &str| -> WatchBatch {
            let workload = json!({"kind": "Service", "namespace": "shop", "name": name});
            let task = json!({"id": id, "name": "web.0", "workload": workload, "state": state});
            let rows = json!([{"kind": "task", "key": id, "json": task},
                {"kind": "task", "key": "tsk_1", "json": null}, {"kind": "object", "key": "x", "json": {}}]);
            serde_json::from_value(json!({"index": 1, "rows": rows})).unwrap()
        };
        let mut followed = BTreeSet::from(["tsk_1".to_owned()]);
        let mut new =
            |id, state, name| new_tasks(batch(id, state, name), &key, &mut followed).len();
        assert_eq!(new("tsk_1", "running", "web"), 0);
        assert_eq!(new("tsk_2", "failed", "web"), 0);
        assert_eq!(new("tsk_3", "staging", "api"), 0);
        assert_eq!(new("tsk_4", "staging", "web"), 1);
        assert_eq!(new("tsk_4", "running", "web"), 0);
    }

    #[test]
    fn a_task_without_output_reports_its_state() {
        assert_eq!(
            no_output_notice(&row(r#""state": "running""#), Some(Stream::Stderr)),
            "web.0 (tsk_1) has written nothing to stderr yet; it is running"
        );
        let failed =
            row(r#""state": "failed", "exit": {"oom": false, "reason": "no program 'x'"}"#);
        assert_eq!(
            no_output_notice(&failed, None),
            "web.0 (tsk_1) has written nothing; it is failed: no program 'x'"
        );
    }
}
