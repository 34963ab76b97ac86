//! A member with its folders, its notifier and its log.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use kelson_model::declared::Recipient;
use kelson_model::history::{Happening, Outcome};
use kelson_reconciler::notify::{DeliveryLimits, Notifier};
use serde_json::json;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

use crate::server::DEADLINE;

pub(crate) const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

pub(crate) struct Member {
    top: TempDir,
    pub(crate) notifier: Option<Notifier>,
    log: mpsc::UnboundedReceiver<String>,
    _logging: DefaultGuard,
}

#[derive(Clone)]
struct Log(mpsc::UnboundedSender<String>);

impl std::io::Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let _ = self.0.send(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Pauses that no test notices, and a patience that none outlasts.
pub(crate) fn brisk() -> DeliveryLimits {
    DeliveryLimits {
        timeout: DEADLINE * 2,
        backoff: Duration::from_millis(1),
        max_attempts: 3,
        ..DeliveryLimits::default()
    }
}

pub(crate) fn happening(number: u64, outcome: Outcome) -> Happening {
    let happening = json!({"number": number, "index": 9, "at": "2026-01-02T03:04:05Z",
        "by": {"actor": "ann", "via": "git"}, "source": "Source/shop", "revision": COMMIT,
        "outcome": outcome, "message": "1 changed", "changes": [], "more": 0});
    serde_json::from_value(happening).unwrap()
}

pub(crate) fn to(name: &str) -> Recipient {
    Recipient {
        to: name.to_owned(),
        ..Recipient::default()
    }
}

impl Member {
    pub(crate) fn start(pace: DeliveryLimits) -> Self {
        // While there is only one, tracing lets a thread that has none silence a line for all.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
        let top = tempfile::tempdir().unwrap();
        let (lines, log) = mpsc::unbounded_channel();
        let logging = tracing_subscriber::fmt().with_ansi(false);
        let logging = logging.with_writer(move || Log(lines.clone())).finish();
        Self {
            notifier: Some(Notifier::with_limits(top.path().join("credentials"), pace)),
            top,
            log,
            _logging: set_default(logging),
        }
    }

    /// Creates the folder of a receiver, for `Source/shop` unless the files specify another.
    pub(crate) fn holds(&self, name: &str, files: &[(&str, &str)]) -> PathBuf {
        let folder = self.top.path().join("credentials").join(name);
        std::fs::create_dir_all(&folder).unwrap();
        for (name, text) in [("sources", "dev\nSource/shop")].iter().chain(files) {
            std::fs::write(folder.join(name), format!("{text}\n")).unwrap();
            let mode = std::fs::Permissions::from_mode(0o700);
            std::fs::set_permissions(folder.join(name), mode).unwrap();
        }
        folder
    }

    pub(crate) fn send_notification(&self, recipients: &[Recipient], happening: &Happening) {
        self.notifier
            .as_ref()
            .unwrap()
            .notify(recipients, happening);
    }

    pub(crate) fn applied(&self, name: &str, number: u64) {
        self.send_notification(&[to(name)], &happening(number, Outcome::Applied));
    }

    /// The next line of the log about something that is dropped. None on the way holds a secret.
    pub(crate) async fn dropped(&mut self) -> String {
        self.logged("a notification is dropped").await
    }

    pub(crate) async fn logged(&mut self, words: &str) -> String {
        loop {
            let line = timeout(DEADLINE, self.log.recv()).await.unwrap().unwrap();
            assert!(!line.contains("SECRET"), "{line}");
            if line.contains(words) {
                return line;
            }
        }
    }
}
