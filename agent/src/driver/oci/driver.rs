//! The OCI driver's implementation of [`Driver`].

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use kelson_model::capability::Capability;
use kelson_model::id::TaskId;

use super::bundle::Bundles;
use super::cdi;
use super::network::Networks;
use super::runtime::Runtime;
use crate::config::AgentConfig;
use crate::driver::cluster_dns::ClusterDns;
use crate::driver::{Driver, Preparation, Prepared, Repair};
use crate::isolation::Isolation;
use crate::record::SpecRecord;

/// The OCI driver. Without a runtime it still adopts and releases containers.
#[derive(Debug)]
pub(crate) struct Oci {
    runtime: Result<Runtime, String>,
    networks: Arc<Networks>,
    dns: Arc<ClusterDns>,
    cdi_dirs: Vec<PathBuf>,
}

impl Oci {
    pub(crate) fn detect(
        config: &AgentConfig,
        isolation: &Isolation,
        networks: Arc<Networks>,
        dns: Arc<ClusterDns>,
    ) -> Self {
        let settings = &config.containers;
        let runtime = Runtime::detect(settings.runtime.as_deref(), isolation);
        if let Err(reason) = &runtime {
            tracing::info!(reason, "this agent cannot run containers");
        }
        if runtime.as_ref().is_ok_and(Runtime::has_one_user) {
            tracing::warn!(
                "images that switch users will fail; install uidmap and give the agent's user \
                 subordinate IDs with `usermod --add-subuids --add-subgids`, or run it as root"
            );
        }
        Self {
            runtime,
            networks,
            dns,
            cdi_dirs: settings.cdi_dirs.clone(),
        }
    }

    fn runtime(&self) -> Result<&Runtime, String> {
        self.runtime
            .as_ref()
            .map_err(|reason| format!("the agent cannot run containers: {reason}"))
    }
}

impl Driver for Oci {
    fn attributes(&self) -> BTreeMap<String, String> {
        let advertise = |it: &Runtime| {
            [
                ("driver.oci".to_owned(), it.name.clone()),
                Capability::CONTAINERS.advertised(),
            ]
        };
        self.runtime.iter().flat_map(advertise).collect()
    }

    fn check(&self) -> Result<(), String> {
        self.runtime().map(drop)
    }

    fn unenforced(&self) -> Option<&'static str> {
        self.runtime
            .as_ref()
            .is_ok_and(Runtime::has_one_user)
            .then_some("user: none")
    }

    fn prepare(&self, task: Preparation) -> Result<Prepared, String> {
        let Preparation {
            launcher,
            order,
            plan,
            fetched,
            group_volumes,
            groups,
            ..
        } = task;
        let (runtime, isolation) = (self.runtime()?, &launcher.isolation);
        let devices = cdi::resolve(&self.cdi_dirs, &order.devices)?;
        let member = self.networks.join(order, runtime.rootless.as_ref());
        let member = member.map_err(|error| format!("the container network: {error}"))?;
        if runtime.rootless.is_none() {
            isolation.add_runtime_groups(order.task, groups);
        }
        let address = member.network.as_ref().map(|it| it.published.address);
        if let Some(assigned) = order.task_address {
            if address.map(std::net::IpAddr::V4) != Some(assigned) {
                return Err(format!(
                    "the container cannot have its task address {assigned}, which network policy needs"
                ));
            }
            let installed =
                kelson_agent_proxy::await_policy(launcher.layout.root(), assigned, order.task);
            let installed = tokio::runtime::Handle::current().block_on(installed);
            installed.map_err(|error| format!("its network policy is not in place: {error}"))?;
        }
        let bundles = Bundles {
            launcher,
            runtime,
            order,
            plan,
            group_volumes,
            groups,
            devices: &devices,
            address,
            cluster_resolver: self.dns.attach(order, &member.handles)?,
        };
        Ok(Prepared {
            programs: bundles.write(fetched)?,
            namespaces: member.handles.into_keys().collect(),
            network: member.network,
            ..Prepared::default()
        })
    }

    fn handles(&self, task: TaskId) -> Vec<Arc<OwnedFd>> {
        self.networks.handles(task)
    }

    fn publish(&self, task: TaskId) -> Result<(), String> {
        self.networks
            .publish(task)
            .map_err(|error| format!("cannot publish its ports: {error}"))
    }

    fn release(&self, task: TaskId) {
        if let Err(error) = self.networks.release(task) {
            tracing::warn!(%task, %error, "cannot unpublish the container's ports");
        }
    }

    fn repair(&self) -> Vec<Repair> {
        self.networks.repair()
    }

    fn adopt(&self, running: &[SpecRecord]) {
        if let Err(error) = self.networks.adopt(running) {
            tracing::error!(%error, "cannot restore the port mappings of containers");
        }
    }
}
