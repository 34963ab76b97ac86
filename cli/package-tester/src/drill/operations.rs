//! The episodes in which an operator changes the instance.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::chown;

use anyhow::{Context as _, Result, ensure};
use kelson_model::view::{List, VolumeView};
use kelson_package_manager::Values;
use serde_json::json;
use tokio::time::sleep;

use super::player::{Player, within};
use crate::cluster::POLL_INTERVAL;
use crate::lab::TASK_USER;
use crate::steps::CLIENT;

/// The name of the BackupStore, and of its password.
const STORE: &str = "drill";

impl Player<'_> {
    /// Commits a BackupStore in a directory that outlives every host.
    pub(super) async fn declare_store(&self) -> Result<()> {
        let (cluster, namespace) = (self.run.cluster, self.run.test.namespace.as_str());
        let (directory, password) = (cluster.path("store"), cluster.path("store-password"));
        fs::create_dir(&directory)?;
        chown(&directory, Some(TASK_USER.1), Some(TASK_USER.1))?;
        fs::write(&password, kelson_trust::Secret::random::<16>()?.expose())?;
        let encrypt = r#"kelson secret encrypt "$0" -n "$1" <"$2""#;
        let password = password.to_string_lossy();
        cluster
            .output("sh", &["-c", encrypt, STORE, namespace, &password])
            .await?;
        let store = json!({
            "apiVersion": "kelson/v1",
            "kind": "BackupStore",
            "metadata": {"name": STORE, "namespace": namespace},
            "spec": {
                "url": format!("file://{}", directory.display()),
                "password": {"secretRef": STORE},
            },
        });
        fs::write(cluster.path("repo/kelson/store.yaml"), store.to_string())?;
        cluster.commit("Add a backup store").await.map(drop)
    }

    /// The names of the replicas that run.
    async fn replicas(&self) -> Result<BTreeSet<String>> {
        let names = self
            .run
            .cluster
            .live_tasks()
            .await?
            .into_iter()
            .map(|it| it.name);
        Ok(names.filter(|it| !it.starts_with(CLIENT)).collect())
    }

    /// The volumes of the removed replicas are deleted, so no data may be left only there.
    pub(super) async fn scale(&mut self) -> Result<()> {
        let scale = self.drill.scale.as_ref().context("`scale` is not set")?;
        let (cluster, limit) = (self.run.cluster, self.run.timeout);
        self.lab.add_nodes(cluster, scale.agents.into()).await?;
        let before = self.replicas().await?;
        let up = within(limit, self.run.upgrade(&[], &scale.up)).await;
        up.context("up")?;
        let most = self.replicas().await?;
        ensure!(most.len() > before.len(), "`up` has added no replica");
        within(limit, async {
            self.run.upgrade(&[], &scale.down).await?;
            while self.replicas().await?.len() >= most.len() {
                sleep(POLL_INTERVAL).await;
            }
            let removed = &most - &self.replicas().await?;
            let volumes: List<VolumeView> = cluster.client()?.get_as("/v1/volumes", &[]).await?;
            for it in &volumes.items {
                if it.task.is_none() && removed.contains(&format!("{}.{}", it.object.name, it.slot))
                {
                    cluster
                        .kelson(&["volumes", "delete", &it.id, "--yes"])
                        .await?;
                }
            }
            Ok(())
        })
        .await
        .context("down")
    }

    /// A client with the old value writes beside one with the new, until the rollout is complete.
    pub(super) async fn rotate(&mut self) -> Result<()> {
        let (limit, report) = (self.run.timeout, self.run.report);
        for key in self.needs.secrets.keys() {
            report(&format!("  the secret {key}"));
            within(limit, async {
                let flags = ["--rotate", key];
                self.run.commit_upgrade(&flags, &Values::new()).await?;
                let writer = self.start_writer().await?;
                let old = self.writer.replace(writer);
                self.run.await_healthy().await?;
                self.stop_writer(old).await?;
                self.await_writes().await
            })
            .await
            .with_context(|| key.clone())?;
        }
        if self.needs.has_certificates {
            report("  the workload CA");
            let rotate = ["workload-ca", "rotate", "--wait"];
            within(limit, self.run.cluster.kelson(&rotate)).await?;
        }
        Ok(())
    }

    pub(super) async fn change_setting(&mut self) -> Result<()> {
        let (cluster, limit) = (self.run.cluster, self.run.timeout);
        let commit = within(limit, self.run.upgrade(&[], &self.drill.setting)).await?;
        let revert = ["revert", "--no-commit", &commit];
        cluster.output("git", &revert).await?;
        let commit = cluster.commit("Revert the setting").await?;
        within(limit, async {
            let observed =
                async || anyhow::Ok(self.run.status().await?.source.and_then(|it| it.observed));
            while observed().await?.as_ref() != Some(&commit) {
                sleep(POLL_INTERVAL).await;
            }
            self.run.await_healthy().await
        })
        .await
        .context("revert")
    }

    pub(super) async fn upgrade(&mut self) -> Result<()> {
        let before = self.ask(&["drill-version"]).await?;
        self.run.upgrade(&[], &self.drill.upgrade).await?;
        let after = self.ask(&["drill-version"]).await?;
        let (before, after) = (before.trim(), after.trim());
        ensure!(
            before != after,
            "the servers still report the version \"{after}\""
        );
        (self.run.report)(&format!("  from {before} to {after}").replace('\n', " "));
        Ok(())
    }

    /// Volumes without a restored backup are deleted, and start empty.
    pub(super) async fn restore(&mut self) -> Result<()> {
        let (cluster, namespace) = (self.run.cluster, self.run.test.namespace.as_str());
        let writer = self.writer.take();
        self.stop_writer(writer).await?;
        let mut keys = Vec::new();
        for workload in &self.drill.restore {
            let key = self.run.key(workload)?;
            let object = format!("{}/{}", key.kind, key.name);
            let create = ["backup", "create", &object, "--wait", "-n", namespace];
            cluster.kelson(&create).await?;
            keys.push(key);
        }
        let names = Vec::from_iter(self.lab.nodes.iter().map(|it| it.name.clone()));
        let volumes = async || {
            let all: List<VolumeView> = cluster.client()?.get_as("/v1/volumes", &[]).await?;
            anyhow::Ok(all.items)
        };
        let lost = BTreeSet::from_iter(volumes().await?.into_iter().map(|it| it.id));
        self.lab.destroy(&names)?;
        self.replace_nodes(&names, |it| !keys.contains(&it.object))
            .await?;
        let restore = ["backup", "restore", "--all", "--yes", "--wait"];
        cluster
            .kelson(&[&restore[..], &["-n", namespace]].concat())
            .await?;
        for it in volumes().await? {
            if lost.contains(&it.id) && it.role.is_current() && it.orphaned_at.is_none() {
                let delete = ["volumes", "delete", &it.id, "--yes"];
                cluster.kelson(&delete).await?;
            }
        }
        self.run.await_healthy().await?;
        self.writer = Some(self.start_writer().await?);
        Ok(())
    }
}
