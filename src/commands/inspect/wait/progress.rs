//! Prints why `kelson wait` is still waiting, whenever the reason changes.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use kelson_model::id::Revision;
use kelson_model::object::Namespace;
use kelson_model::report::StatusReport;
use kelson_reconciler::source::GitSource;
use tokio::time::{Instant, sleep_until};

use super::verdict::{WaitCondition, Wanted};
use crate::commands::options::lists::keys;
use crate::exit::Failure;
use crate::output::{eprint_line, sanitize};

/// The minimum time between lines. It also delays the first, so a short wait prints nothing.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum length of a line.
const MAX_LINE_CHARS: usize = 240;

/// The current reason for waiting, and the one printed last.
pub(super) struct WaitProgress {
    reason: String,
    last_printed: Option<String>,
    next: Instant,
}

impl WaitProgress {
    /// Starts with an initial reason, which is not printed.
    pub(super) fn new(reason: &str) -> Self {
        Self {
            reason: reason.to_owned(),
            last_printed: Some(truncated(reason)),
            next: Instant::now() + REPORT_INTERVAL,
        }
    }

    /// The current reason for waiting.
    pub(super) fn reason(&self) -> &str {
        &self.reason
    }

    /// Updates the reason for waiting.
    pub(super) fn set_reason(&mut self, reason: String) {
        self.reason = reason;
    }

    /// Awaits a future, and meanwhile prints the reason if it is new.
    pub(super) async fn during<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            let line = Some(truncated(&self.reason))
                .filter(|line| self.last_printed.as_ref() != Some(line));
            let Some(line) = line else {
                return future.await;
            };
            tokio::select! {
                biased;
                done = &mut future => return done,
                () = sleep_until(self.next) => {
                    eprint_line(&format!("waiting: {line}"));
                    self.last_printed = Some(line);
                    self.next = Instant::now() + REPORT_INTERVAL;
                }
            }
        }
    }
}

fn truncated(reason: &str) -> String {
    let reason = sanitize(reason);
    if reason.chars().count() <= MAX_LINE_CHARS {
        return reason;
    }
    let cut: String = reason.chars().take(MAX_LINE_CHARS - 1).collect();
    format!("{cut}…")
}

/// A hint with the `kelson why` command for the awaited object.
pub(super) fn why_hint(condition: &WaitCondition<'_>) -> String {
    let name = condition
        .target
        .map_or_else(|| "NAME".to_owned(), ToString::to_string);
    let place = match &condition.namespace {
        None => " -A".to_owned(),
        Some(limit) if *limit == Namespace::default_namespace() => String::new(),
        Some(limit) => format!(" -n {limit}"),
    };
    format!("see `kelson why {name}{place}` for details")
}

/// The error with suggestions, if the object is missing although the wanted revision is applied.
pub(super) fn missing_object(
    report: &StatusReport,
    condition: &WaitCondition<'_>,
) -> Result<Option<Failure>> {
    let Some(target) = condition.target.filter(|_| condition.what != Wanted::Gone) else {
        return Ok(None);
    };
    let source = report.source.as_ref();
    let kept = source.into_iter().flat_map(|source| &source.kept);
    let is_kept = kept
        .map(|kept| &kept.object)
        .any(|key| target.matches(&key.kind, &key.name));
    let applied = source.and_then(|source| source.applied.as_deref());
    let is_applied =
        condition.revision.is_none() || applied.is_some_and(condition.includes_revision);
    let keys = keys(report)?;
    let exists = keys.iter().any(|key| {
        let limit = condition.namespace.as_ref();
        target.matches(&key.kind, &key.name) && limit.is_none_or(|limit| key.namespace == *limit)
    });
    if is_kept || exists || !is_applied {
        return Ok(None);
    }
    Ok(Some(target.not_found(condition.namespace.as_ref(), &keys)))
}

/// An error and its hint as a reason for waiting.
pub(super) fn as_reason(failure: Failure) -> String {
    format!("{}; {}", failure.message, failure.hint.unwrap_or_default())
}

/// Names the branches that contain the wanted revision, if the tracked branch does not.
pub(super) fn other_branch_hint(
    report: &StatusReport,
    condition: &WaitCondition<'_>,
    repository: Option<&GitSource>,
) -> Option<String> {
    let (repository, source) = (repository?, report.source.as_ref()?);
    let wanted: Revision = condition.revision?.parse().ok()?;
    if source
        .applied
        .as_deref()
        .is_some_and(condition.includes_revision)
    {
        return None;
    }
    let branch = &source.branch;
    let tip = repository.resolve(&format!("refs/heads/{branch}")).ok()?;
    if repository.is_ancestor(&wanted, &tip).ok()? {
        return None;
    }
    let on = repository.branches_with(&wanted).ok()?;
    let on = if on.is_empty() {
        "no local branch".to_owned()
    } else {
        on.join(" and ")
    };
    Some(format!(
        "; it is on {on}, but {} tracks {branch}",
        source.name
    ))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_reconciler::source::open_repository;
    use serde_json::{Value, json};
    use std::path::Path;
    use std::process::Command;

    fn report(applied: &str) -> StatusReport {
        let source = json!({"name": "dev", "branch": "main", "observed": applied, "applied": applied, "sync": "Synced", "held": null, "errors": []});
        let web = json!({"kind": "Service", "namespace": "shop", "name": "web", "generation": 2, "revision": applied, "sync": "Synced",
            "health": "Healthy", "reason": null, "message": null, "origin": null,
            "tasks": {"desired": 1, "running": 1, "healthy": 1}, "rollout": Value::Null});
        serde_json::from_value(json!({"apiVersion": "kelson/v1", "kind": "Status", "index": 1, "source": source, "objects": [web]}))
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reason_is_printed_once_and_a_second_after_the_previous_one() {
        let mut waiting = WaitProgress::new("nothing");
        waiting.set_reason("one".to_owned());
        waiting
            .during(sleep_until(Instant::now() + REPORT_INTERVAL / 2))
            .await;
        assert_eq!(
            waiting.last_printed.as_deref(),
            Some("nothing"),
            "it is too early"
        );
        waiting
            .during(sleep_until(Instant::now() + REPORT_INTERVAL))
            .await;
        assert_eq!(waiting.last_printed.as_deref(), Some("one"));
        waiting.set_reason("two".to_owned());
        waiting.during(async {}).await;
        assert_eq!(waiting.last_printed.as_deref(), Some("one"));
        waiting.set_reason("x".repeat(1000));
        waiting
            .during(sleep_until(Instant::now() + REPORT_INTERVAL * 2))
            .await;
        assert_eq!(
            waiting.last_printed.unwrap().chars().count(),
            MAX_LINE_CHARS
        );
    }

    #[test]
    fn a_missing_object_or_a_wrong_namespace_is_reported() {
        let revision = "1".repeat(40);
        let last_printed = |name: &str| {
            let target = name.parse().unwrap();
            let condition = WaitCondition {
                target: Some(&target),
                what: Wanted::Healthy,
                revision: Some(&revision),
                namespace: Some(Namespace::default_namespace()),
                includes_revision: &|other| other == revision,
            };
            let missing = missing_object(&report(&revision), &condition);
            as_reason(missing.unwrap().unwrap())
        };
        assert!(last_printed("web").contains("did you mean Service shop/web?"));
        assert!(
            last_printed("payments")
                .starts_with("\"payments\" not found in namespace \"default\"; ")
        );
    }

    #[test]
    fn a_revision_on_another_branch_names_that_branch() {
        let folder = tempfile::tempdir().unwrap();
        let git = |arguments: &[&str]| {
            let identity = ["-c", "user.name=a", "-c", "user.email=a@b"];
            let mut git = Command::new("git");
            git.current_dir(folder.path())
                .args(identity)
                .args(arguments);
            assert!(git.status().unwrap().success());
        };
        git(&["init", "-q", "-b", "main"]);
        git(&["commit", "-q", "--allow-empty", "-m", "one"]);
        git(&["checkout", "-q", "-b", "feature"]);
        git(&["commit", "-q", "--allow-empty", "-m", "two"]);
        let repository = open_repository(Path::new(folder.path()), None).unwrap();
        let revision = |spec: &str| repository.resolve(spec).unwrap().to_string();
        let main = revision("main");
        let last_printed = |wanted: &str| {
            let condition = WaitCondition {
                target: None,
                what: Wanted::Healthy,
                revision: Some(wanted),
                namespace: None,
                includes_revision: &|_| false,
            };
            other_branch_hint(&report(&main), &condition, Some(&repository))
        };
        assert_eq!(
            last_printed(&revision("feature")).unwrap(),
            "; it is on feature, but dev tracks main"
        );
        assert_eq!(last_printed(&main), None);
    }
}
