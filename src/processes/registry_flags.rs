//! The registry flags of `kelson agent`, `kelson kernel` and `kelson dev`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use kelson_images::{Mirror, Registries, RegistrySettings};
use serde::{Deserialize, Serialize};

use super::saved_flags::list_or;
use crate::exit::Failure;

#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RegistryFlags {
    /// Mirror to try before a registry, such as `docker.io=https://mirror.example`; repeatable
    #[arg(long = "registry-mirror", value_parser = parse_mirror, value_name = "REGISTRY=URL")]
    pub(super) mirrors: Vec<String>,
    /// Registry that may use plain HTTP; repeatable [default: loopback addresses only]
    #[arg(long = "insecure-registry", value_name = "HOST[:PORT]")]
    pub(super) insecure: Vec<String>,
    /// PEM file of additional CAs for registries and artifacts; repeatable
    #[arg(long = "registry-ca", value_parser = parse_file, value_name = "FILE")]
    pub(super) ca_files: Vec<PathBuf>,
}

fn parse_mirror(text: &str) -> Result<String, kelson_images::Error> {
    Ok(text.parse::<Mirror>()?.to_string())
}

/// Absolute, because a node remembers it.
fn parse_file(text: &str) -> std::io::Result<PathBuf> {
    std::fs::metadata(text).and_then(|_| std::path::absolute(text))
}

impl RegistryFlags {
    /// Fills in omitted flags.
    pub(super) fn or(self, saved: Self) -> Self {
        Self {
            mirrors: list_or(self.mirrors, saved.mirrors),
            insecure: list_or(self.insecure, saved.insecure),
            ca_files: list_or(self.ca_files, saved.ca_files),
        }
    }

    pub(super) fn client(&self) -> Result<Registries, Failure> {
        let usage = |error: kelson_images::Error| Failure::usage(error.to_string());
        let mirrors = self.mirrors.iter().map(|it| it.parse().map_err(usage));
        let settings = RegistrySettings {
            mirrors: mirrors.collect::<Result<_, _>>()?,
            insecure: self.insecure.clone(),
            ca_files: self.ca_files.clone(),
        };
        settings.check().map_err(usage)?;
        Ok(Registries::new(settings))
    }

    /// The same flags, for a child process.
    pub(super) fn arguments(&self) -> impl Iterator<Item = OsString> {
        let mirrors = self
            .mirrors
            .iter()
            .map(|it| ["--registry-mirror".into(), it.into()]);
        let insecure = self
            .insecure
            .iter()
            .map(|it| ["--insecure-registry".into(), it.into()]);
        let files = self
            .ca_files
            .iter()
            .map(|it| ["--registry-ca".into(), it.into()]);
        mirrors.chain(insecure).chain(files).flatten()
    }
}
