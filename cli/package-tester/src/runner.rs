//! Runs one test, from the start of its cluster to the diagnosis of a failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, bail};
use kelson_dependencies::Lockfile;
use kelson_package_manager::{
    Catalog, Drill, Episode, EpisodeResult, Package, PackageTest, TestNeeds,
};
use kelson_reconciler::ManifestChecker;
use tokio::sync::oneshot;

use crate::cluster::{POLL_INTERVAL, TestCluster};
use crate::drill::Player;
use crate::lab::{Lab, check_prerequisites, enter_switch};
use crate::loopback::Loopback;
use crate::software::prefetch;
use crate::steps::Run;

/// The settings for the tests of one package.
#[derive(Clone)]
pub struct TestRunner {
    /// The package under test.
    pub package: Package,
    /// Provides its dependencies.
    pub catalog: Catalog,
    /// Whether a failed test leaves its cluster running, or a drill its logs.
    pub keep: bool,
    /// Overrides the time limit of the install and of each step.
    pub timeout: Option<Duration>,
    /// The only episodes to play, unless it is empty.
    pub episodes: Vec<Episode>,
    /// Receives progress and diagnoses, which contain unsanitized task output.
    pub report: fn(&str),
}

/// Stops a drill when its future is dropped, and waits until its hosts are gone.
struct DrillThread(Arc<AtomicBool>, Option<JoinHandle<()>>);

impl Drop for DrillThread {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        drop(self.1.take().map(JoinHandle::join));
    }
}

impl TestRunner {
    /// Runs a test, and returns the results of its drill. Dropping the future stops its cluster.
    ///
    /// # Errors
    /// The cluster does not start, or a step or an episode fails.
    pub async fn run(
        &self,
        test: &PackageTest,
        checker: &ManifestChecker,
    ) -> Result<Vec<EpisodeResult>> {
        let Some(drill) = test.drill.clone() else {
            return self.on_loopback(test).await.map(|()| Vec::new());
        };
        check_prerequisites()?;
        let needs = test.needs(&self.package, &self.catalog, checker)?;
        let (runner, test, (sender, outcome)) = (self.clone(), test.clone(), oneshot::channel());
        let mut thread = DrillThread(Arc::default(), None);
        let cancelled = Arc::clone(&thread.0);
        // A network namespace belongs to a thread.
        thread.1 = Some(
            std::thread::Builder::new()
                .stack_size(8 << 20)
                .spawn(move || {
                    drop(sender.send(runner.on_own_thread(&test, (&drill, &needs), &cancelled)));
                })?,
        );
        outcome.await?
    }

    /// The package and its dependencies, by name.
    pub(crate) fn packages(&self) -> Result<BTreeMap<String, Package>> {
        let mut packages = BTreeMap::new();
        with_dependencies(self.package.clone(), &self.catalog, &mut packages)?;
        Ok(packages)
    }

    async fn prepare(&self) -> Result<TestCluster> {
        TestCluster::new(&self.packages()?).await
    }

    fn limit(&self, test: &PackageTest) -> Duration {
        let own = Duration::from_millis(test.timeout.0);
        self.timeout.unwrap_or(own)
    }

    async fn diagnose(&self, cluster: &TestCluster, test: &PackageTest, error: &anyhow::Error) {
        let diagnosis = cluster.diagnosis().await;
        (self.report)(format!("{}: {error:#}\n{diagnosis}", test.name).trim_end());
    }

    async fn on_loopback(&self, test: &PackageTest) -> Result<()> {
        let mut cluster = self.prepare().await?;
        let mut nodes = Loopback::start(&mut cluster, test.agents, self.keep).await?;
        let target = (&cluster, Some(&mut nodes));
        let mut run = Run::new(target, &self.package, test, self.limit(test), self.report);
        let outcome = run.all().await;
        if let Err(error) = &outcome {
            self.diagnose(&cluster, test, error).await;
        }
        drop(run);
        match self.keep && outcome.is_err() {
            true => (self.report)(&nodes.keep(&mut cluster)),
            false => nodes.stop(&cluster).await,
        }
        outcome
    }

    fn on_own_thread(
        &self,
        test: &PackageTest,
        (drill, needs): (&Drill, &TestNeeds),
        cancelled: &AtomicBool,
    ) -> Result<Vec<EpisodeResult>> {
        (self.report)(&format!("{}: download the dependencies", test.name));
        let holder = tempfile::tempdir()?;
        for task in &needs.dependencies {
            let lockfiles = task
                .iter()
                .map(|(client, text)| Lockfile::parse(*client, text));
            prefetch(
                lockfiles.collect::<Result<_, _>>()?,
                holder.path(),
                cancelled,
            )?;
        }
        enter_switch()?;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build()?.block_on(async {
            let interrupted = async {
                while !cancelled.load(Ordering::Relaxed) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                outcome = Box::pin(self.in_lab(test, (drill, needs))) => outcome,
                () = interrupted => bail!("interrupted"),
            }
        })
    }

    async fn in_lab(
        &self,
        test: &PackageTest,
        (drill, needs): (&Drill, &TestNeeds),
    ) -> Result<Vec<EpisodeResult>> {
        let mut episodes = drill.episodes();
        episodes.retain(|it| self.episodes.is_empty() || self.episodes.contains(it));
        let mut cluster = self.prepare().await?;
        let mut lab = Lab::start(&mut cluster, test.agents).await?;
        let limit = self.limit(test);
        let run = Run::new((&cluster, None), &self.package, test, limit, self.report);
        let outcome = Player::new(run, &mut lab, (drill, needs))
            .play(&episodes)
            .await;
        if let Err(error) = &outcome {
            if let Err(error) = lab.boot_member() {
                (self.report)(&format!("cannot restart the member: {error:#}"));
            }
            self.diagnose(&cluster, test, error).await;
            if self.keep {
                cluster.save_logs().await;
                (self.report)(&format!("the logs are in {}/logs", cluster.keep()));
            }
        }
        outcome
    }
}

fn with_dependencies(
    package: Package,
    catalog: &Catalog,
    all: &mut BTreeMap<String, Package>,
) -> Result<()> {
    let dependencies = package.spec.dependencies.clone();
    all.insert(package.name.clone(), package);
    for name in dependencies.iter().map(|it| &it.package) {
        // Lint has found all but the disabled ones.
        if let (false, Ok(catalog)) = (all.contains_key(name), catalog.providing(name)) {
            with_dependencies(catalog.package(name, None)?, catalog, all)?;
        }
    }
    Ok(())
}
