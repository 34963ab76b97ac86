//! Builds images with the user's buildah, docker or podman.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use kelson_images::{LOCAL_REGISTRY, add_archive};
use kelson_importer::Build;
use kelson_model::id::Digest;

use crate::dev_assets::DevAssets;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Builder {
    Buildah,
    Docker,
    Podman,
}

impl Builder {
    /// The first one that is installed.
    pub(super) fn find() -> Result<Self, Failure> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_installed =
            |it: &Self| std::env::split_paths(&path).any(|at| at.join(it.program()).is_file());
        Self::value_variants()
            .iter()
            .copied()
            .find(is_installed)
            .ok_or_else(|| {
                Failure::usage("the project has images to build, and no builder is installed")
                    .with_hint(
                        "install buildah, docker or podman, or run `kelson import` without --build",
                    )
            })
    }

    fn program(self) -> &'static str {
        match self {
            Self::Buildah => "buildah",
            Self::Docker => "docker",
            Self::Podman => "podman",
        }
    }

    /// Its output goes to stderr, because stdout has the report.
    fn command(self, verb: &str) -> Command {
        let mut command = Command::new(self.program());
        command
            .arg(verb)
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .stderr(Stdio::inherit());
        command
    }

    /// Returns the output, if the command pipes it.
    fn run(self, command: &mut Command, image: &str) -> Result<String> {
        let program = self.program();
        let output = command
            .output()
            .with_context(|| format!("cannot run {program}"))?;
        if !output.status.success() {
            let verb = command.get_args().next().unwrap_or_default().display();
            let message = format!("`{program} {verb}` failed for {image}; nothing was written");
            bail!(
                Failure::new(Exit::CheckFailed, message)
                    .with_hint("correct the error above, or choose another --builder")
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn build(self, build: &Build, image: &str, scratch: &Path) -> Result<()> {
        eprint_line(&sanitize(&format!(
            "building {image} with {}",
            self.program()
        )));
        let mut command = self.command("build");
        if self != Self::Docker {
            // The OCI format would drop HEALTHCHECK and SHELL.
            command.args(["--format=docker", "--layers"]);
        }
        if let Some(text) = &build.inline {
            fs::write(scratch.join("Dockerfile"), text)?;
            command.arg("--file").arg(scratch.join("Dockerfile"));
        } else if let Some(file) = &build.dockerfile {
            command.args(["--file", file]);
        }
        command
            .args(["--tag", image])
            .args(&build.options)
            .args(["--", &build.context]);
        self.run(command.envs(build.environment.iter().cloned()), image)
            .map(drop)
    }

    /// Builds an image and pushes it. Returns its reference, with the digest.
    pub(super) fn push(self, build: &Build) -> Result<String> {
        let (scratch, image) = (tempfile::tempdir()?, build.image.as_str());
        self.build(build, image, scratch.path())?;
        let (mut command, file) = (self.command("push"), scratch.path().join("digest"));
        let output = if self == Self::Docker {
            self.run(command.arg(image).stdout(Stdio::piped()), image)?
        } else {
            // Docker and Kelson allow plain HTTP on loopback too.
            let is_local = matches!(
                image.split([':', '/']).next(),
                Some("localhost" | "127.0.0.1")
            );
            command.args(is_local.then_some("--tls-verify=false"));
            self.run(command.arg("--digestfile").arg(&file).arg(image), image)?;
            fs::read_to_string(file).unwrap_or_default()
        };
        let digest = output
            .split_whitespace()
            .rev()
            .find_map(|it| it.parse::<Digest>().ok());
        let digest =
            digest.with_context(|| format!("{} reported no digest for {image}", self.program()))?;
        Ok(format!("{image}@{digest}"))
    }

    /// Builds an image for `kelson dev`. Returns its reference, with the digest.
    pub(super) fn store(self, build: &Build, assets: &DevAssets) -> Result<String> {
        // An image may not fit in /tmp.
        let scratch = tempfile::tempdir_in(assets.create()?.canonicalize()?)?;
        let name = build.image.split_once('/').map_or(&*build.image, |it| it.1);
        let image = format!("{LOCAL_REGISTRY}/{name}");
        self.build(build, &image, scratch.path())?;
        let (verb, arguments) = match self {
            Self::Buildah => ("push", [image.as_str(), "docker-archive:image.tar"]),
            Self::Docker | Self::Podman => ("save", ["--output=image.tar", image.as_str()]),
        };
        self.run(
            self.command(verb)
                .args(arguments)
                .current_dir(scratch.path()),
            &image,
        )?;
        let digest = add_archive(&assets.images(), &scratch.path().join("image.tar"), name)
            .with_context(|| format!("cannot store {image}"))?;
        Ok(format!("{image}@{digest}"))
    }
}
