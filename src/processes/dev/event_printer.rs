//! Prints a cluster's events, and its sources' errors and holds, as they occur.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kelson_api_client::{Client, WatchBatch};
use kelson_model::reason::HoldReason;
use kelson_model::source::{Fault, Held, SourceRecord};
use kelson_model::view::EventView;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::reporter::Reporter;
use crate::commands::inspect::events::reason_tint;
use crate::exit::Failure;
use crate::output::{Tint, render_diagnostic, sanitize};
use crate::processes::supervisor_message::SupervisorMessage;

/// Maximum number of errors shown per revision.
const MAX_ERRORS_SHOWN: usize = 20;

/// Prints rows of these kinds (`event`, `source`) indefinitely, and reconnects if the kernel is
/// unreachable.
///
/// *Guarantees*: every retained event since `since` is printed once. *Caveats*: events that the
/// kernel dropped during a disconnect are lost.
pub(crate) async fn run_event_printer(
    client: Arc<Client>,
    kinds: &'static str,
    reporter: Arc<Reporter>,
    since: Timestamp,
) {
    let mut printer = EventPrinter {
        reporter,
        since,
        last: 0,
        printed: BTreeSet::new(),
        sources: BTreeMap::new(),
        has_heading: false,
    };
    let mut resume = None;
    loop {
        if let Err(error) = printer.watch(&client, kinds, &mut resume).await {
            tracing::debug!(%error, "the watch was interrupted");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

struct EventPrinter {
    reporter: Arc<Reporter>,
    since: Timestamp,
    /// The log index of the newest printed event, and the printed events at that index.
    last: u64,
    printed: BTreeSet<String>,
    /// The errors and hold last printed for each source.
    sources: BTreeMap<String, (Vec<Fault>, Option<Held>)>,
    /// Whether the last printed event already serves as a heading for the details that follow.
    has_heading: bool,
}

impl EventPrinter {
    async fn watch(
        &mut self,
        client: &Client,
        kinds: &str,
        resume: &mut Option<u64>,
    ) -> Result<(), Failure> {
        let mut batches = client.watch(kinds, None, *resume).await?;
        while let Some(batch) = batches.line::<WatchBatch>().await? {
            let (sources, events): (Vec<_>, Vec<_>) =
                batch.rows.into_iter().partition(|row| row.kind == "source");
            for row in events {
                if let Ok(event) = serde_json::from_value::<EventView>(row.json) {
                    self.print_event(&event);
                }
            }
            // Print source details below the event that summarizes them.
            for row in sources {
                if let Ok(record) = serde_json::from_value::<SourceRecord>(row.json) {
                    self.print_source(record);
                }
            }
            *resume = Some(batch.index);
        }
        Ok(())
    }

    fn print_event(&mut self, event: &EventView) {
        let is_old = event
            .at
            .parse::<Timestamp>()
            .is_ok_and(|at| at < self.since);
        if is_old || event.index < self.last {
            return;
        }
        if event.index > self.last {
            self.last = event.index;
            self.printed.clear();
        }
        let key = format!("{} {:?} {}", event.reason, event.object, event.message);
        if !self.printed.insert(key) {
            return;
        }
        self.has_heading = matches!(event.reason.as_str(), "RevisionRefused" | "RevisionHeld");
        let message = event_message(event);
        let more = json!({"index": event.index, "object": event.object, "by": event.by});
        self.reporter.report_at(
            &event.at,
            reason_tint(&event.reason),
            &event.reason,
            &message,
            more,
        );
    }

    fn print_source(&mut self, record: SourceRecord) {
        let (errors, held) = self.sources.remove(&record.name).unwrap_or_default();
        if record.errors != errors {
            if !record.errors.is_empty() {
                let revision = record.observed.as_ref().map(ToString::to_string);
                let more = json!({"revision": revision, "errors": record.errors});
                self.print_heading(Tint::Bad, "Errors", &errors_line(&record), more);
                for error in record.errors.iter().take(MAX_ERRORS_SHOWN) {
                    self.reporter
                        .details(&render_diagnostic(error, self.reporter.palette()));
                }
                let more = record.errors.len().saturating_sub(MAX_ERRORS_SHOWN);
                if more > 0 {
                    self.reporter
                        .details(&format!("and {more} more; see `kelson status -o json`"));
                }
            } else {
                self.reporter
                    .report(Tint::Good, "NoErrors", "the errors are fixed", Value::Null);
            }
        }
        if record.held != held {
            if let Some(held) = &record.held {
                let message = format!("held ({}): {}", held.reason, held.message);
                self.print_heading(Tint::Warn, "Held", &message, json!({"held": held}));
                if let Some(confirm) = &held.confirm {
                    self.reporter
                        .details(&format!("release it with: {}", sanitize(confirm)));
                }
            }
            if let Some(released) = held.filter(|released| is_released(released, &record)) {
                let message = release_message(&released, &record.branch);
                self.reporter
                    .report(Tint::Good, "HoldOver", &message, json!({"held": released}));
            }
        }
        self.sources
            .insert(record.name, (record.errors, record.held));
        self.has_heading = false;
    }

    /// Prints a heading for details. Text output omits it if the last event already is one.
    fn print_heading(&self, tint: Tint, event: &str, message: &str, more: Value) {
        if !self.has_heading || self.reporter.is_json() {
            self.reporter.report(tint, event, message, more);
        }
    }
}

/// Whether the source no longer has a hold with this reason.
fn is_released(held: &Held, record: &SourceRecord) -> bool {
    let mut now = record.holds.iter().chain(&record.held);
    !now.any(|now| now.reason == held.reason)
}

fn release_message(held: &Held, branch: &str) -> String {
    match &held.reason {
        HoldReason::RepositoryMissing => "the repository is available again".to_owned(),
        HoldReason::BranchMissing => format!("the branch {branch} exists again"),
        reason => format!("the hold is released ({reason})"),
    }
}

/// An event's message, prefixed with its object.
fn event_message(event: &EventView) -> String {
    match &event.object {
        Some(object) if event.message.starts_with(&object.to_string()) => event.message.clone(),
        Some(object) => format!("{}/{}: {}", object.namespace, object.name, event.message),
        None => event.message.clone(),
    }
}

fn errors_line(record: &SourceRecord) -> String {
    let count = record.errors.len();
    let noun = if count == 1 { "error" } else { "errors" };
    let revision = record
        .observed
        .as_ref()
        .map_or("the newest revision", |revision| revision.short());
    format!("{revision} has {count} {noun}; running tasks are unaffected")
}

/// Prints the kernel process's messages for the user: startup progress, uncommitted manifests and
/// dropped notifications.
pub(crate) async fn forward_kernel_messages(
    mut lines: mpsc::Receiver<String>,
    reporter: Arc<Reporter>,
) {
    while let Some(line) = lines.recv().await {
        if let Ok(note) = serde_json::from_str::<SupervisorMessage>(&line) {
            match note.is_progress {
                true => reporter.progress(&note.message),
                false => reporter.report(Tint::Warn, "Note", &note.message, Value::Null),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_message_names_its_object_once() {
        let event = |message: &str| -> EventView {
            serde_json::from_value(json!({"index": 1, "at": "", "reason": "X", "message": message, "by": {"actor": "a", "via": "b"},
                "object": {"kind": "Service", "namespace": "shop", "name": "web"}}))
            .unwrap()
        };
        assert_eq!(event_message(&event("web.0 runs")), "shop/web: web.0 runs");
        assert_eq!(
            event_message(&event("Service shop/web is Healthy")),
            "Service shop/web is Healthy"
        );
    }
}
