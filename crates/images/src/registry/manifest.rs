//! From a digest to the layers and the configuration for this node's platform.

use std::collections::BTreeSet;
use std::path::Path;

use kelson_model::id::Digest;
use oci_client::manifest::{OciDescriptor, OciImageIndex, OciImageManifest, OciManifest};
use oci_spec::image::{Arch, Config, Os};
use serde::{Deserialize, Serialize};

use super::session::{DOCUMENT, Session};
use crate::error::{Error, ErrorKind};

/// More would not fit into the options of an overlay mount.
const MAX_LAYERS: usize = 128;
const MAX_NESTING: usize = 4;

/// The defaults that an image gives its containers. No `Option` holds an empty string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// ENTRYPOINT.
    pub entrypoint: Vec<String>,
    /// CMD.
    pub cmd: Vec<String>,
    /// ENV, as `NAME=value`.
    pub env: Vec<String>,
    /// VOLUME.
    pub volumes: Vec<String>,
    /// USER.
    pub user: Option<String>,
    /// WORKDIR.
    pub workdir: Option<String>,
    /// STOPSIGNAL.
    pub stop_signal: Option<String>,
    /// HEALTHCHECK, with no test if there is none. Absent in the records of earlier releases.
    #[serde(default)]
    pub healthcheck: Option<Healthcheck>,
}

/// Docker's extension of the configuration. Times are in nanoseconds, and 0 selects the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Healthcheck {
    /// `NONE`, `CMD` and arguments, or `CMD-SHELL` and a script.
    test: Option<Vec<String>>,
    /// The image's SHELL.
    shell: Option<Vec<String>>,
    /// The time between probes.
    pub interval: Option<i64>,
    /// The timeout of a probe.
    pub timeout: Option<i64>,
    /// How long failures do not count.
    pub start_period: Option<i64>,
    /// How many failures in a row fail the check.
    pub retries: Option<i64>,
}

impl Healthcheck {
    /// The program and its arguments; empty if there is no check.
    pub fn command(&self) -> Vec<String> {
        match self.test.as_deref().and_then(<[String]>::split_first) {
            Some((kind, command)) if kind == "CMD" => command.to_vec(),
            Some((kind, script)) if kind == "CMD-SHELL" => {
                let shell = self.shell.clone().filter(|it| !it.is_empty());
                let mut command =
                    shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
                command.extend_from_slice(script);
                command
            }
            _ => Vec::new(),
        }
    }

    /// A malformed one must not fail the pull, since most tasks do not use it.
    fn read(blob: &[u8]) -> Option<Self> {
        let blob: serde_json::Value = serde_json::from_slice(blob).ok()?;
        let own = Option::<Self>::deserialize(blob.pointer("/config/Healthcheck")?);
        let own =
            own.inspect_err(|error| tracing::warn!(%error, "ignoring an invalid HEALTHCHECK"));
        let shell = blob
            .pointer("/config/Shell")
            .and_then(|it| Vec::deserialize(it).ok());
        Some(Self {
            shell,
            ..own.ok()??
        })
    }
}

/// The part of the configuration blob that is used. Builders differ in the rest.
#[derive(Deserialize)]
struct ConfigBlob {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    config: Option<Config>,
}

/// A layer as the registry stores it.
#[derive(Clone)]
pub(crate) struct Layer {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
}

/// The configuration, and the distinct layers with the topmost first.
pub(crate) async fn describe(
    session: &Session,
    digest: &Digest,
    cache: &Path,
) -> Result<(ImageConfig, Vec<Layer>), Error> {
    let manifest = platform_manifest(session, digest.clone(), cache).await?;
    let mut layers: Vec<Layer> = manifest
        .layers
        .iter()
        .rev()
        .map(layer)
        .collect::<Result<_, _>>()?;
    // overlayfs rejects a repeated directory, and the upper copy hides the lower one anyway.
    let mut seen = BTreeSet::new();
    layers.retain(|it| seen.insert(it.digest.clone()));
    if !(1..=MAX_LAYERS).contains(&layers.len()) {
        let count = layers.len();
        return Err(Error::invalid(format!(
            "it has {count} layers; 1 to {MAX_LAYERS} are supported"
        )));
    }
    let blob = session
        .read_blob(&parse_digest(&manifest.config.digest)?, DOCUMENT)
        .await?;
    Ok((read_config(&blob)?, layers))
}

pub(crate) fn parse_digest(text: &str) -> Result<Digest, Error> {
    text.parse().map_err(Error::invalid)
}

async fn platform_manifest(
    session: &Session,
    mut digest: Digest,
    cache: &Path,
) -> Result<OciImageManifest, Error> {
    for _ in 0..MAX_NESTING {
        match serde_json::from_slice(&session.read_manifest(&digest, cache).await?) {
            Ok(OciManifest::Image(manifest)) => return Ok(manifest),
            Ok(OciManifest::ImageIndex(index)) => digest = select(&index)?,
            Err(_) => {
                return Err(Error::invalid(
                    "its manifest is neither OCI nor Docker schema 2; push it again with a current tool",
                ));
            }
        }
    }
    Err(Error::invalid("its indexes are nested too deeply"))
}

/// Prefers the lowest variant, which every processor of the architecture runs.
fn select(index: &OciImageIndex) -> Result<Digest, Error> {
    let entries = || {
        index
            .manifests
            .iter()
            .filter_map(|it| Some((it, it.platform.as_ref()?)))
    };
    let own = entries().filter(|(_, it)| it.os == Os::Linux && it.architecture == Arch::default());
    let best = own
        .min_by_key(|(_, it)| it.variant.clone())
        .map(|(entry, _)| entry);
    if let Some(entry) = best.or_else(|| index.manifests.iter().find(|it| it.platform.is_none())) {
        return parse_digest(&entry.digest);
    }
    let names = entries().map(|(_, it)| format!("{}/{}", it.os, it.architecture));
    // Attestations are listed under this platform.
    let names: Vec<String> = names.filter(|it| it != "unknown/unknown").collect();
    Err(wrong_platform(&names.join(", ")))
}

fn wrong_platform(offered: &str) -> Error {
    let message = format!(
        "it is built for [{offered}], and this node is linux/{}; build it for this architecture or add a placement constraint",
        Arch::default()
    );
    Error::new(ErrorKind::Platform, message)
}

fn layer(descriptor: &OciDescriptor) -> Result<Layer, Error> {
    let kind = &descriptor.media_type;
    let families = [
        "application/vnd.oci.image.layer.",
        "application/vnd.docker.image.rootfs.",
    ];
    if !families.iter().any(|it| kind.starts_with(it)) || kind.ends_with("+encrypted") {
        return Err(Error::invalid(format!(
            "it is not a runnable image: a layer has the type \"{kind}\""
        )));
    }
    Ok(Layer {
        digest: parse_digest(&descriptor.digest)?,
        size: u64::try_from(descriptor.size)
            .map_err(|_| Error::invalid("a layer has a negative size"))?,
    })
}

fn read_config(blob: &[u8]) -> Result<ImageConfig, Error> {
    let ConfigBlob {
        os,
        architecture,
        config,
    } = serde_json::from_slice(blob)
        .map_err(|error| Error::invalid(error).context("its configuration is invalid"))?;
    let own = Arch::default().to_string();
    if !["", "linux"].contains(&os.as_str())
        || !["", &own, std::env::consts::ARCH].contains(&architecture.as_str())
    {
        return Err(wrong_platform(&format!("{os}/{architecture}")));
    }
    let config = config.unwrap_or_default();
    let text = |it: &Option<String>| it.clone().filter(|it| !it.is_empty());
    let mut volumes = config.volumes().clone().unwrap_or_default();
    volumes.sort();
    Ok(ImageConfig {
        entrypoint: config.entrypoint().clone().unwrap_or_default(),
        cmd: config.cmd().clone().unwrap_or_default(),
        env: config.env().clone().unwrap_or_default(),
        volumes,
        user: text(config.user()),
        workdir: text(config.working_dir()),
        stop_signal: text(config.stop_signal()),
        healthcheck: Some(Healthcheck::read(blob).unwrap_or_default()),
    })
}
