//! Runs one test, from the start of its cluster to the diagnosis of a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use kelson_package_manager::{Catalog, Package, PackageTest};

use crate::cluster::TestCluster;
use crate::steps::Run;

/// The settings for the tests of one package.
pub struct TestRunner<'a> {
    /// The package under test.
    pub package: &'a Package,
    /// Provides its dependencies.
    pub catalog: &'a Catalog,
    /// Whether the cluster of a failed test is left running.
    pub keep: bool,
    /// Overrides the time limit of the install and of each step.
    pub timeout: Option<Duration>,
    /// Receives progress and diagnoses, which contain unsanitized task output.
    pub report: fn(&str),
}

impl TestRunner<'_> {
    /// Runs a test. Dropping the future stops its cluster.
    ///
    /// # Errors
    /// The cluster does not start, or a step fails.
    pub async fn run(&self, test: &PackageTest) -> Result<()> {
        let mut packages = BTreeMap::new();
        with_dependencies(self.package.clone(), self.catalog, &mut packages)?;
        let mut cluster = TestCluster::start(&packages, test.agents, self.keep).await?;
        let timeout = self
            .timeout
            .unwrap_or(Duration::from_millis(test.timeout.0));
        let mut run = Run::new(&mut cluster, self.package, test, timeout, self.report);
        let outcome = run.all().await;
        if let Err(error) = &outcome {
            let diagnosis = run.diagnosis().await;
            (self.report)(format!("{}: {error:#}\n{diagnosis}", test.name).trim_end());
        }
        drop(run);
        match self.keep && outcome.is_err() {
            true => (self.report)(&cluster.keep()),
            false => cluster.stop().await,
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
