//! A shipper with one sink, and logs that a test writes as the shim does.

use std::fs::{self, File};
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kelson_log_shipping::{Labels, LogFile, RecordType, Shipper};
use kelson_model::config::{ConfigValues, SinkStatus};
use kelson_task_log::rotation::{loss_marker, lost_bytes, rotated_path};
use kelson_testkit::{Look, wait_for};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub(crate) struct Node {
    pub(crate) shipper: Shipper,
    runtime: Runtime,
    pub(crate) folder: TempDir,
}

pub(crate) fn values(fields: &[(&str, &str)]) -> ConfigValues {
    ConfigValues {
        fields: fields.iter().map(|it| (it.0.into(), it.1.into())).collect(),
        error: None,
    }
}

/// Lines of 100 bytes.
pub(crate) fn lines(numbers: Range<u64>) -> String {
    numbers
        .map(|it| format!("{it:099}\n"))
        .collect::<Vec<_>>()
        .concat()
}

/// Writes and returns `cert.pem` and `key.pem`.
pub(crate) fn certify(folder: &Path) -> [String; 2] {
    let line = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=logs \
        -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem";
    let output = kelson_testkit::command("openssl")
        .args(line.split(' '))
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    ["cert.pem", "key.pem"].map(|it| fs::read_to_string(folder.join(it)).unwrap())
}

impl Node {
    pub(crate) fn new() -> Self {
        Self::within(TempDir::new().unwrap())
    }

    fn within(folder: TempDir) -> Self {
        Self {
            shipper: Shipper::new(folder.path().join("queues"), "node 1".into()),
            runtime: Runtime::new().unwrap(),
            folder,
        }
    }

    /// A successor that has no logs or sinks yet.
    pub(crate) fn restart(self) -> Self {
        drop((self.shipper, self.runtime));
        Self::within(self.folder)
    }

    pub(crate) fn sink(&self, fields: &[(&str, &str)]) {
        let _runtime = self.runtime.enter();
        self.shipper
            .configure(&[("logs".to_owned(), values(fields))].into());
    }

    pub(crate) fn log(&self, task: &str, namespace: &str) -> Log {
        let path = self.folder.path().join(format!("{task}.log"));
        let labels = Labels::new(
            RecordType::Tasks,
            &[
                ("namespace", namespace),
                ("workload", "web"),
                ("task", task),
                ("stream", "stdout"),
            ],
        );
        self.shipper.follow(
            task.into(),
            LogFile {
                path: path.clone(),
                labels,
            },
        );
        Log(path)
    }

    #[track_caller]
    pub(crate) fn until(&self, holds: impl Fn(&SinkStatus) -> bool) -> SinkStatus {
        let look = || {
            let status = self.shipper.statuses().remove(0);
            Ok(if holds(&status) {
                Look::Found(status)
            } else {
                Look::NotYet(format!("{status:?}"))
            })
        };
        wait_for("the sink's status matches", Duration::from_secs(90), look).unwrap()
    }

    #[track_caller]
    pub(crate) fn fails_with(&self, part: &str) -> SinkStatus {
        self.until(|it| it.error.as_ref().is_some_and(|it| it.contains(part)))
    }
}

pub(crate) struct Log(pub(crate) PathBuf);

impl Log {
    pub(crate) fn write(&self, data: impl AsRef<[u8]>) {
        File::options()
            .create(true)
            .append(true)
            .open(&self.0)
            .unwrap()
            .write_all(data.as_ref())
            .unwrap();
    }

    /// Keeps two files.
    pub(crate) fn rotate(&self) {
        let older = rotated_path(&self.0, 1);
        if let Ok(deleted) = fs::metadata(&older) {
            let lost = lost_bytes(&self.0).unwrap() + deleted.len();
            fs::write(loss_marker(&self.0), lost.to_le_bytes()).unwrap();
        }
        fs::rename(&self.0, older).unwrap();
    }
}
