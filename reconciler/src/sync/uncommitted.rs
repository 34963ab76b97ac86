//! Reports each uncommitted manifest once, because nothing is applied until it is committed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use crate::source::{GitSource, SourceError, Uncommitted};

/// Maximum number of paths in a message.
const MAX_LISTED: usize = 3;

/// Scans the work tree periodically, for at most 2% of the time.
#[derive(Debug, Default)]
pub(crate) struct UncommittedScanner {
    reported: BTreeSet<String>,
    not_before: Option<Instant>,
    scan: Option<JoinHandle<ScanOutcome>>,
}

type ScanOutcome = (Duration, Result<Vec<Uncommitted>, SourceError>);

impl UncommittedScanner {
    /// Starts a scan, unless one is running or has just finished.
    pub(crate) fn start(&mut self, source: &Arc<GitSource>) {
        let is_early = self.not_before.is_some_and(|then| Instant::now() < then);
        if is_early || self.scan.is_some() || source.work_dir().is_none() {
            return;
        }
        let source = Arc::clone(source);
        self.scan = Some(tokio::task::spawn_blocking(move || {
            let start = Instant::now();
            let found = source.uncommitted();
            (start.elapsed(), found)
        }));
    }

    /// Waits for the running scan. Never completes if there is none.
    pub(crate) async fn finished(&mut self) -> Option<String> {
        let Some(scan) = &mut self.scan else {
            return std::future::pending().await;
        };
        let outcome = scan.await;
        self.scan = None;
        let (took, found) = outcome.ok()?;
        self.not_before = Some(Instant::now() + took * 50);
        match found {
            Ok(found) => self.note(found.into_iter().map(|it| it.path)),
            Err(error) => {
                tracing::debug!(%error, "the work tree was not compared");
                None
            }
        }
    }

    fn note(&mut self, paths: impl IntoIterator<Item = String>) -> Option<String> {
        let now: BTreeSet<String> = paths.into_iter().collect();
        let new: Vec<&String> = now.difference(&self.reported).collect();
        let note = (!new.is_empty()).then(|| {
            let named: Vec<&str> = new
                .iter()
                .take(MAX_LISTED)
                .map(|path| path.as_str())
                .collect();
            let more = match new.len().saturating_sub(named.len()) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let verb = if new.len() == 1 { "is" } else { "are" };
            format!(
                "{}{more} {verb} changed and not committed; only commits are applied",
                named.join(", ")
            )
        });
        self.reported = now;
        note
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_file_is_reported_once_until_it_is_committed() {
        let mut notes = UncommittedScanner::default();
        let mut note = |paths: &[&str]| notes.note(paths.iter().map(|path| (*path).to_owned()));
        assert!(note(&["a.yaml"]).unwrap().starts_with("a.yaml is changed"));
        assert_eq!(note(&["a.yaml"]), None);
        assert!(
            note(&["a.yaml", "b.yaml"])
                .unwrap()
                .starts_with("b.yaml is")
        );
        assert_eq!(note(&[]), None);
        assert!(note(&["a.yaml"]).is_some());
    }

    #[test]
    fn a_long_file_list_is_truncated() {
        let mut notes = UncommittedScanner::default();
        let note = notes.note((0..9).map(|n| format!("{n}.yaml"))).unwrap();
        assert!(note.contains("2.yaml and 6 more are changed"), "{note}");
    }
}
