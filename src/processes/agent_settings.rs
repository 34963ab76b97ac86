//! The flags that describe a node, which an agent remembers across restarts.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use kelson_agent::AgentConfig;
use kelson_model::agent::{DEPARTING, EPHEMERAL, PortRange, check_devices};
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::Amount;
use serde::{Deserialize, Serialize};

use super::container_flags::ContainerFlags;
use super::network_flags::NetworkFlags;
use super::port_range::{DEFAULT_PORT_RANGE, parse_range};
use super::registry_flags::RegistryFlags;
use super::resource_flags::{parse_devices, parse_resource};
use super::saved_flags::{self, list_or, parse_absolute};
use crate::exit::Failure;

/// Leaves time to stop the remaining tasks within the 90 s that several clouds allow a shutdown.
const DEFAULT_DRAIN_TIMEOUT: Millis = Millis(60_000);

/// Only explicit values are stored, so detected capacity follows the hardware. Unknown fields are
/// ignored, so a rolled-back agent still starts.
#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Settings {
    /// Node name; a join is refused while another agent that is not gone has it [default: the host
    /// name]
    #[arg(long)]
    pub(super) name: Option<String>,
    /// Address that tasks bind to, as `${HOST}`, and advertise [default: detected at join,
    /// else 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    pub(super) address: Option<String>,
    /// CPUs to offer; more than the node has overcommits it [default: all]
    #[arg(long)]
    cpus: Option<MilliCpus>,
    /// Memory to offer [default: the cgroup limit, less a 1/16 reserve of at most 1 GiB]
    #[arg(long)]
    memory: Option<Bytes>,
    /// Disk to offer [default: the data file system's size, less a 1/16 reserve of at most 8 GiB]
    #[arg(long)]
    disk: Option<Bytes>,
    /// Custom resource, such as tapes=2; gpus=0 disables GPU detection; repeatable
    #[arg(long = "resource", value_parser = parse_resource, value_name = "NAME=AMOUNT")]
    resources: Vec<(String, Amount)>,
    /// Device IDs to offer, such as gpus=0,1; repeatable [default: detected NVIDIA GPUs]
    #[arg(long = "device", value_parser = parse_devices, value_name = "NAME=ID,ID")]
    devices: Vec<(String, Vec<String>)>,
    /// Port range for tasks [default: 20000-31999]
    #[arg(long, value_parser = parse_range, value_name = "FIRST-LAST")]
    port_range: Option<PortRange>,
    /// Placement attribute, such as rack=r7; repeatable
    #[arg(long = "attribute", value_parser = parse_attribute, value_name = "NAME=VALUE")]
    attributes: Vec<(String, String)>,
    /// Drain and leave the cluster at shutdown, and be removed if the node vanishes
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) ephemeral: bool,
    /// How long an ephemeral agent lets its tasks move before it stops them [default: 1m]
    #[arg(long, value_name = "DURATION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_timeout: Option<Millis>,
    /// Number of successful or stopped tasks per slot whose logs are retained; 0 retains no logs
    /// [default: 3, or 64 for a Job or CronJob]
    #[arg(long, value_name = "TASKS")]
    kept_outputs: Option<u32>,
    /// Maximum disk usage of terminated tasks' logs [default: 256Mi]
    #[arg(long, value_name = "BYTES")]
    kept_output_bytes: Option<Bytes>,
    #[command(flatten)]
    containers: ContainerFlags,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    registries: RegistryFlags,
    /// Free disk space below which tasks are evicted; 0: never [default: 5%, at most 2Gi]
    #[arg(long, env = "KELSON_MIN_FREE_DISK", value_name = "BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    min_free_disk: Option<Bytes>,
    /// Available memory below which tasks are evicted; 0: never [default: 5%, at most 256Mi]
    #[arg(long, env = "KELSON_MIN_FREE_MEMORY", value_name = "BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    min_free_memory: Option<Bytes>,
    /// Size above which unused images and artifacts are deleted [default: 1/5 of the file system]
    #[arg(long, value_name = "BYTES")]
    image_cache_size: Option<Bytes>,
    /// Cache of task dependencies, which agents of one host and user can share
    /// [default: dependencies/ in the data directory]
    #[arg(long, env = "KELSON_DEPENDENCY_CACHE", value_parser = parse_absolute, value_name = "FOLDER")]
    dependency_cache: Option<PathBuf>,
}

fn parse_attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write NAME=VALUE".to_owned()),
    }
}

impl Settings {
    pub(super) fn with_address(address: String) -> Self {
        Self {
            address: Some(address),
            ..Self::default()
        }
    }

    /// Fills in omitted flags from the last start. A repeatable flag replaces its whole list.
    pub(super) fn or_saved(self, data_dir: &Path, unset: &[String]) -> Result<Self> {
        // The directory may be from a release that stored no settings.
        let saved = saved_flags::load(data_dir, unset)?.unwrap_or_else(|| Self {
            address: kelson_agent::address_of_tasks(data_dir),
            ..Self::default()
        });
        Ok(Self {
            name: self.name.or(saved.name),
            address: self.address.or(saved.address),
            cpus: self.cpus.or(saved.cpus),
            memory: self.memory.or(saved.memory),
            disk: self.disk.or(saved.disk),
            resources: list_or(self.resources, saved.resources),
            devices: list_or(self.devices, saved.devices),
            port_range: self.port_range.or(saved.port_range),
            attributes: list_or(self.attributes, saved.attributes),
            ephemeral: self.ephemeral || saved.ephemeral,
            drain_timeout: self.drain_timeout.or(saved.drain_timeout),
            kept_outputs: self.kept_outputs.or(saved.kept_outputs),
            kept_output_bytes: self.kept_output_bytes.or(saved.kept_output_bytes),
            containers: self.containers.or(saved.containers),
            network: self.network.or(saved.network),
            registries: self.registries.or(saved.registries),
            min_free_disk: self.min_free_disk.or(saved.min_free_disk),
            min_free_memory: self.min_free_memory.or(saved.min_free_memory),
            image_cache_size: self.image_cache_size.or(saved.image_cache_size),
            dependency_cache: self.dependency_cache.or(saved.dependency_cache),
        })
    }

    /// How long the agent drains at shutdown, if it is ephemeral.
    pub(super) fn drain_timeout(&self) -> Option<Millis> {
        let is_set = |it: &(String, String)| it.0 == EPHEMERAL && it.1 == "true";
        (self.ephemeral || self.attributes.iter().any(is_set))
            .then(|| self.drain_timeout.unwrap_or(DEFAULT_DRAIN_TIMEOUT))
    }

    /// The addresses at which the network proxy listens.
    pub(super) fn listeners(&self) -> Result<Vec<SocketAddr>> {
        let proxy = self.network.settings()?;
        let all = [proxy.dns, proxy.ingress, proxy.ingress_tls, proxy.metrics];
        Ok(all.into_iter().flatten().collect())
    }

    /// Overrides the defaults of a configuration.
    pub(super) fn apply(self, config: &mut AgentConfig) -> Result<()> {
        if self.attributes.iter().any(|it| it.0 == DEPARTING) {
            let message = format!("the agent sets the attribute {DEPARTING} itself");
            return Err(Failure::usage(message).with_hint("omit it").into());
        }
        if self.drain_timeout.is_some() && self.drain_timeout().is_none() {
            tracing::warn!("--drain-timeout has no effect without --ephemeral");
        }
        if let Some(name) = self.name {
            config.name = name;
        }
        config.address = self.address.unwrap_or_else(|| "127.0.0.1".to_owned());
        (config.cpus, config.memory, config.disk) = (self.cpus, self.memory, self.disk);
        config.custom_resources = self.resources.into_iter().collect();
        for (name, ids) in self.devices {
            config.devices.entry(name).or_default().extend(ids);
        }
        check_devices(&config.devices).map_err(Failure::usage)?;
        config.ports = self
            .port_range
            .map_or_else(|| parse_range(DEFAULT_PORT_RANGE), Ok)
            .map_err(Failure::usage)?;
        config.attributes = self.attributes.into_iter().collect();
        if self.ephemeral {
            config
                .attributes
                .insert(EPHEMERAL.to_owned(), "true".to_owned());
        }
        config.images.registries = self.registries.client()?;
        config.images.cache_size = self.image_cache_size.map(|it| it.0);
        config.minimum_free.disk = self.min_free_disk;
        config.minimum_free.memory = self.min_free_memory;
        config.dependency_cache = self.dependency_cache;
        self.containers.apply(&mut config.containers)?;
        let proxy = config.proxy.insert(self.network.settings()?);
        if !proxy.firewall_allow.is_empty() {
            proxy.task_ports = Some((config.ports.first, config.ports.last));
        }
        // An address that worked before must not keep the agent from adopting its tasks.
        let saved = Self::default().or_saved(&config.data_dir, &[]);
        config.requires_listeners = !saved.is_ok_and(|it| it.network == self.network);
        let retention = &mut config.log_retention;
        retention.tasks = self.kept_outputs.or(retention.tasks);
        retention.bytes = self.kept_output_bytes.map_or(retention.bytes, |it| it.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use clap::FromArgMatches as _;

    use super::*;

    fn parse(flags: &str) -> Settings {
        let command = Settings::augment_args(clap::Command::new("agent").no_binary_name(true));
        let matches = command.try_get_matches_from(flags.split_whitespace());
        Settings::from_arg_matches(&matches.unwrap()).unwrap()
    }

    #[test]
    fn omitted_flags_keep_their_values_and_given_ones_replace_them() {
        let directory = tempfile::tempdir().unwrap();
        let rest = "--name a --address 127.0.0.2 --memory 1Gi --disk 2Gi --resource tapes=2 \
            --container-runtime crun --container-subnet 10.9.0.0/24 \
            --device gpus=0,1 --port-range 100-200 --kept-outputs 1 --kept-output-bytes 1Mi \
            --ephemeral --drain-timeout 2m";
        let first = parse(&format!(
            "{rest} --cpus 1.5 --attribute a=1 --attribute b=2"
        ));
        saved_flags::save(directory.path(), &first).unwrap();
        let restart = |flags| parse(flags).or_saved(directory.path(), &[]).unwrap();
        assert_eq!(restart(""), first);
        let changed = "--cpus 2 --attribute b=3";
        assert_eq!(restart(changed), parse(&format!("{rest} {changed}")));
        let unset = ["cpus", "attribute"].map(String::from);
        assert_eq!(
            parse("").or_saved(directory.path(), &unset).unwrap(),
            parse(rest)
        );
        let permanent = parse("").or_saved(directory.path(), &["ephemeral".to_owned()]);
        assert_eq!(permanent.unwrap().drain_timeout(), None);
    }

    #[test]
    fn the_packaged_units_let_an_ephemeral_agent_drain_at_shutdown_and_not_at_a_restart() {
        let agent = include_str!("../../tools/packaging/systemd/kelson-agent.service");
        let tasks = include_str!("../../tools/packaging/systemd/kelson-agent-tasks.service");
        let values = |unit: &'static str, key: &str| -> Vec<&'static str> {
            let settings = unit.lines().filter_map(|it| it.split_once('='));
            let found = settings.filter(|it| it.0 == key);
            found.flat_map(|it| it.1.split_whitespace()).collect()
        };
        for needed in [
            "network-online.target",
            "nss-lookup.target",
            "kelson-kernel.service",
        ] {
            assert!(values(agent, "After").contains(&needed), "{needed}");
        }
        assert_eq!(values(tasks, "Before"), ["kelson-agent.service"]);
        assert_eq!(values(tasks, "After"), ["network.target"]);
        assert_eq!(values(agent, "KillMode"), ["process"]);
        assert!(values(agent, "KillSignal").is_empty());
        assert_eq!(values(agent, "RestartKillSignal"), ["SIGUSR1"]);
        let timeout = values(agent, "TimeoutStopSec").concat();
        let minutes: u64 = timeout.strip_suffix("min").unwrap().parse().unwrap();
        let drain = parse("--ephemeral").drain_timeout().unwrap();
        assert!(minutes * 60_000 >= 2 * drain.0);
    }

    #[test]
    fn a_stored_file_is_read_and_a_damaged_one_names_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let read = |content: &str| {
            std::fs::write(directory.path().join("settings.json"), content).unwrap();
            parse("").or_saved(directory.path(), &[])
        };
        let stored = r#"{"address": "127.0.0.2", "attributes": [["a", "1"]], "later": true}"#;
        assert_eq!(
            read(stored).unwrap(),
            parse("--address 127.0.0.2 --attribute a=1")
        );
        assert!(
            read("{")
                .unwrap_err()
                .to_string()
                .contains("--reset-settings")
        );
    }
}
