//! Compares `kelson plan --lose` with the loss that follows.

use anyhow::{Result, ensure};
use kelson_package_tester::Host;
use serde_json::Value;

use crate::cluster::{Cluster, items};

pub(crate) struct Prediction(Value);

impl Prediction {
    pub(crate) fn ask(cluster: &Cluster, selector: &str) -> Result<Self> {
        cluster.cli.json(&["plan", "--lose", selector]).map(Self)
    }

    /// Checks the tasks that it counts as lost, just before the loss.
    pub(crate) fn check_lost(
        &self,
        cluster: &Cluster,
        is_lost: impl Fn(&Host) -> bool,
    ) -> Result<()> {
        for name in ["db", "worker", "web"] {
            let (tasks, predicted) = (cluster.ready(name)?, self.workload(name));
            let hosts = tasks.iter().flat_map(|it| cluster.host_of(it));
            let lost = hosts.filter(|it| is_lost(&cluster.hosts[*it])).count();
            ensure!(
                predicted["lost"].as_u64().unwrap_or(0) == lost as u64
                    && (predicted["down"] == true) == (lost == tasks.len()),
                "{name} loses {lost} of {} tasks, and the prediction was {predicted}",
                tasks.len()
            );
        }
        Ok(())
    }

    fn workload(&self, name: &str) -> &Value {
        let found = items(&self.0["workloads"])
            .iter()
            .find(|it| it["name"] == name);
        found.unwrap_or(&Value::Null)
    }

    /// Checks it once replacement has had its time.
    pub(crate) fn check(&self, cluster: &Cluster, database: usize) -> Result<()> {
        let Self(report) = self;
        let names = |list, key| -> Vec<&str> {
            let mut all: Vec<_> = items(&report[list])
                .iter()
                .filter_map(|it| it[key].as_str())
                .collect();
            all.sort_unstable();
            all
        };
        let off = cluster.hosts[crate::cluster::AGENTS]
            .iter()
            .filter(|it| !it.is_on());
        ensure!(
            off.map(|it| &it.name).eq(names("agents", "name")),
            "other agents: {report}"
        );
        let without_copy = (!cluster.hosts[database].is_on()).then_some("db");
        ensure!(
            names("volumes", "workload")
                .into_iter()
                .find(|it| *it == "db")
                == without_copy,
            "other volumes: {report}"
        );
        for (name, desired) in [
            ("db", 1),
            ("worker", 1),
            ("web", crate::application::WEB_INSTANCES),
        ] {
            let predicted = self.workload(name);
            let ready = cluster.ready(name)?.len().min(desired);
            let unplaced = predicted["unplaced"].as_u64().unwrap_or(0);
            ensure!(
                (desired - ready) as u64 == unplaced
                    && (ready == 0) == (predicted["staysDown"] == true),
                "{name} has {ready} of {desired} tasks, and the prediction was {predicted}"
            );
        }
        Ok(())
    }
}
