//! The flags of `agent` and `dev` that configure containers.

use std::ffi::OsString;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_agent::{ContainerSettings, Subnet};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ContainerFlags {
    /// Name or path of the OCI runtime; none disables containers [default: runc, then crun]
    #[arg(long, value_name = "PROGRAM")]
    container_runtime: Option<String>,
    /// IPv4 range for containers on this node [default: 10.213.0.0/16]
    #[arg(long, value_parser = parse_subnet, value_name = "CIDR")]
    container_subnet: Option<String>,
}

fn parse_subnet(text: &str) -> Result<String> {
    Ok(text.parse::<Subnet>()?.to_string())
}

impl ContainerFlags {
    /// Fills in omitted flags.
    pub(crate) fn or(self, saved: Self) -> Self {
        Self {
            container_runtime: self.container_runtime.or(saved.container_runtime),
            container_subnet: self.container_subnet.or(saved.container_subnet),
        }
    }

    pub(crate) fn apply(self, settings: &mut ContainerSettings) -> Result<()> {
        settings.runtime = self.container_runtime;
        if let Some(subnet) = self.container_subnet {
            settings.subnet = subnet.parse().context("the stored --container-subnet")?;
        }
        Ok(())
    }

    /// The same flags for a child process.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = OsString> {
        let flags = [
            ("runtime", &self.container_runtime),
            ("subnet", &self.container_subnet),
        ];
        flags.into_iter().filter_map(|(name, value)| {
            Some(format!("--container-{name}={}", value.as_ref()?).into())
        })
    }
}
