//! `kelson dev` with one autoscaled container Service.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use kelson_model::report::TaskRow;
use kelson_testkit::containers::LanCluster;
use kelson_testkit::{Dev, TestRepo, autoscaled, http, traffic};
use serde::Deserialize as _;
use serde_json::Value;
use tempfile::TempDir;

use crate::Watch;

/// The tasks of a contender at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Tasks {
    pub(crate) ready: usize,
    /// Includes those that are starting or stopping.
    pub(crate) reserved: usize,
}

pub(crate) struct Autoscaled {
    pub(crate) dev: Dev,
    watch: Watch,
    /// Whether each live task is ready, by its row's key.
    live: BTreeMap<String, bool>,
    _folder: TempDir,
}

impl Autoscaled {
    pub(crate) fn start(scratch: &Path, image: &str, policy: &str) -> Result<Self> {
        let folder = tempfile::tempdir_in(scratch)?;
        let repo = TestRepo::init_at(folder.path().join("repo"))?;
        let manifest = autoscaled::manifest(image, "0s", policy);
        let revision = repo.commit_file(autoscaled::FILE, manifest, "deploy")?;
        let dev = Dev::builder().repo(repo.path());
        let dev = dev.data_dir(folder.path().join("data")).start()?;
        let watch = Watch::open(&http::Client::default(), dev.address(), "kinds=task")?;
        dev.settle(&revision)?;
        Ok(Self {
            dev,
            watch,
            live: BTreeMap::new(),
            _folder: folder,
        })
    }

    pub(crate) fn tasks(&mut self) -> Result<Tasks> {
        for batch in self.watch.pending() {
            for row in batch?.rows {
                let [key, json] = ["key", "json"].map(|it| row.get(it).unwrap_or(&Value::Null));
                match Option::<TaskRow>::deserialize(json)?.filter(|it| !it.state.is_terminal()) {
                    Some(task) => self.live.insert(key.to_string(), task.ready),
                    None => self.live.remove(&key.to_string()),
                };
            }
        }
        let ready = self.live.values().filter(|it| **it).count();
        Ok(Tasks {
            ready,
            reserved: self.live.len(),
        })
    }

    /// Waits until no task is left, then times one request.
    pub(crate) fn first_response(&mut self) -> Result<Duration> {
        self.wait_until_idle()?;
        rustix::fs::sync();
        let begun = Instant::now();
        traffic::page(self.dev.ingress()?)?;
        let time = begun.elapsed();
        // Its teardown must not count against the other contender.
        self.wait_until_idle().map(|()| time)
    }

    fn wait_until_idle(&mut self) -> Result<()> {
        LanCluster::eventually("the Service is idle", || {
            autoscaled::check_count(&self.dev, 0)?;
            anyhow::ensure!(self.tasks()?.reserved == 0, "a task is stopping");
            Ok(())
        })
    }
}
