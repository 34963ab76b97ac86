//! Builds images with umoci and pushes them with skopeo.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;
use tempfile::TempDir;

use super::registry::Registry;
use super::tools::{output, tool};
use crate::command;

const IMAGE: &str = "--image=layout:image";
const PASSWD: &str = "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n\
                      nobody:x:65534:65534::/:/bin/false\n";

/// An image in a registry.
#[derive(Debug, Clone)]
pub struct Pushed {
    /// `127.0.0.1:PORT/NAME:TAG`.
    pub reference: String,
    /// `sha256:…`.
    pub digest: String,
}

/// An image under construction.
#[derive(Debug)]
pub struct ImageBuilder {
    directory: TempDir,
    config: Vec<String>,
    healthcheck: Option<Value>,
}

impl ImageBuilder {
    /// Begins with no files.
    pub fn scratch() -> Result<Self> {
        let builder = Self {
            directory: TempDir::new()?,
            config: Vec::new(),
            healthcheck: None,
        };
        builder.run("umoci", ["init", "--layout=layout"])?;
        builder.run("umoci", ["new", IMAGE])?;
        let rootless = (!rustix::process::geteuid().is_root()).then_some("--rootless");
        builder.run(
            "umoci",
            ["unpack"]
                .into_iter()
                .chain(rootless)
                .chain([IMAGE, "bundle"]),
        )?;
        Ok(builder)
    }

    /// Begins with BusyBox in `/bin`, `/tmp`, and the users root, app (1000) and nobody.
    pub fn busybox() -> Result<Self> {
        let builder = Self::scratch()?.program(tool("busybox")?, "/bin/busybox")?;
        for applet in builder
            .run("busybox", ["--list"])?
            .lines()
            .filter(|it| *it != "busybox")
        {
            symlink("busybox", builder.place(&format!("/bin/{applet}"))?)?;
        }
        let temporary = builder.place("/tmp")?;
        fs::create_dir(&temporary)?;
        fs::set_permissions(temporary, fs::Permissions::from_mode(0o1777))?;
        builder
            .env("PATH=/usr/sbin:/usr/bin:/sbin:/bin")
            .file("/etc/passwd", PASSWD, 0o644)?
            .file(
                "/etc/group",
                "root:x:0:\napp:x:1000:\nnogroup:x:65534:\n",
                0o644,
            )
    }

    fn run<'a>(&self, name: &str, arguments: impl IntoIterator<Item = &'a str>) -> Result<String> {
        output(
            command(tool(name)?)
                .args(arguments)
                .current_dir(&self.directory),
        )
    }

    /// The host path of a file of the image, with its parents created and any old file removed.
    fn place(&self, path: &str) -> Result<PathBuf> {
        let place = self
            .directory
            .path()
            .join("bundle/rootfs")
            .join(path.trim_start_matches('/'));
        fs::create_dir_all(place.parent().context("no parent")?)?;
        if fs::symlink_metadata(&place).is_ok_and(|it| !it.is_dir()) {
            fs::remove_file(&place)?;
        }
        Ok(place)
    }

    /// Adds a file.
    pub fn file(self, path: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<Self> {
        let place = self.place(path)?;
        fs::write(&place, content)?;
        fs::set_permissions(place, fs::Permissions::from_mode(mode))?;
        Ok(self)
    }

    /// Copies a file or a directory tree of the host.
    pub fn copy(self, from: impl AsRef<Path>, to: &str) -> Result<Self> {
        output(
            command("cp")
                .args(["-aT", "--remove-destination"])
                .arg(from.as_ref().canonicalize()?)
                .arg(self.place(to)?),
        )?;
        Ok(self)
    }

    /// Copies a program with its shared libraries, also those of its unpacked package.
    pub fn program(mut self, from: impl AsRef<Path>, to: &str) -> Result<Self> {
        let from = from.as_ref();
        let package = from.ancestors().find(|it| it.join("unpacked").is_file());
        let package = package.and_then(Path::to_str).unwrap_or_default();
        let libraries = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        let search = format!("{package}/{libraries}:{package}/usr/{libraries}");
        // It fails for a static program, which needs nothing.
        let listed = command("ldd")
            .arg(from)
            .env("LD_LIBRARY_PATH", search)
            .output()?;
        for library in String::from_utf8(listed.stdout)?
            .split_whitespace()
            .filter(|it| it.starts_with('/'))
        {
            self = self.copy(library, library.strip_prefix(package).unwrap_or(library))?;
        }
        self.copy(from, to)
    }

    /// Changes the root file system directly.
    pub fn edit(self, change: impl FnOnce(&Path) -> Result<()>) -> Result<Self> {
        change(&self.place("/")?)?;
        Ok(self)
    }

    /// Ends a layer.
    pub fn layer(self) -> Result<Self> {
        self.run("umoci", ["repack", "--refresh-bundle", IMAGE, "bundle"])?;
        Ok(self)
    }

    fn set(mut self, option: &str, values: &[&str]) -> Self {
        self.config
            .extend(values.iter().map(|it| format!("--{option}={it}")));
        self
    }

    /// Sets ENTRYPOINT.
    #[must_use]
    pub fn entrypoint(self, values: &[&str]) -> Self {
        self.set("config.entrypoint", values)
    }

    /// Sets CMD.
    #[must_use]
    pub fn cmd(self, values: &[&str]) -> Self {
        self.set("config.cmd", values)
    }

    /// Adds `NAME=value` to ENV.
    #[must_use]
    pub fn env(self, value: &str) -> Self {
        self.set("config.env", &[value])
    }

    /// Sets USER.
    #[must_use]
    pub fn user(self, value: &str) -> Self {
        self.set("config.user", &[value])
    }

    /// Sets VOLUME.
    #[must_use]
    pub fn volume(self, value: &str) -> Self {
        self.set("config.volume", &[value])
    }

    /// Sets WORKDIR.
    #[must_use]
    pub fn workdir(self, value: &str) -> Self {
        self.set("config.workingdir", &[value])
    }

    /// Sets STOPSIGNAL.
    #[must_use]
    pub fn stop_signal(self, value: &str) -> Self {
        self.set("config.stopsignal", &[value])
    }

    /// Sets HEALTHCHECK, in the JSON of Docker's image configuration.
    #[must_use]
    pub fn healthcheck(self, value: Value) -> Self {
        Self {
            healthcheck: Some(value),
            ..self
        }
    }

    /// Sets it in the document that the descriptors at `way` lead to. umoci has no option for it.
    fn add_healthcheck(&self, file: &Path, way: &[&str]) -> Result<String> {
        let mut document: Value = serde_json::from_slice(&fs::read(file)?)?;
        let part = document
            .pointer_mut(way.first().unwrap_or(&"/config"))
            .and_then(Value::as_object_mut)
            .context("an incomplete layout")?;
        let blob = |digest: &str| {
            self.directory
                .path()
                .join("layout/blobs")
                .join(digest.replace(':', "/"))
        };
        if let [_, rest @ ..] = way {
            let old = part
                .get("digest")
                .and_then(Value::as_str)
                .context("no digest")?;
            let content = self.add_healthcheck(&blob(old), rest)?;
            fs::write(self.directory.path().join("blob"), &content)?;
            let digest = format!("sha256:{:.64}", self.run("busybox", ["sha256sum", "blob"])?);
            fs::write(blob(&digest), &content)?;
            part.extend([
                ("digest".into(), digest.into()),
                ("size".into(), content.len().into()),
            ]);
        } else {
            part.insert("Healthcheck".into(), self.healthcheck.clone().into());
        }
        Ok(document.to_string())
    }

    /// Sets the architecture that the image claims.
    #[must_use]
    pub fn architecture(self, value: &str) -> Self {
        self.set("architecture", &[value])
    }

    /// Pushes it as `NAME:TAG`, in OCI format with gzip.
    pub fn push(&self, registry: &Registry, name: &str) -> Result<Pushed> {
        self.push_with(registry, name, &[])
    }

    /// Pushes it with further options of `skopeo copy`.
    pub fn push_with(&self, registry: &Registry, name: &str, options: &[&str]) -> Result<Pushed> {
        self.run("umoci", ["repack", IMAGE, "bundle"])?;
        let config = self.config.iter().map(String::as_str);
        self.run("umoci", ["config", IMAGE].into_iter().chain(config))?;
        if self.healthcheck.is_some() {
            let index = self.directory.path().join("layout/index.json");
            fs::write(
                &index,
                self.add_healthcheck(&index, &["/manifests/0", "/config"])?,
            )?;
        }
        let reference = format!("{}/{name}", registry.address());
        let target = format!("docker://{reference}");
        let copy = [
            "--insecure-policy",
            "copy",
            "--dest-tls-verify=false",
            "--dest-creds",
            Registry::CREDENTIALS,
            "--digestfile=digest",
            "oci:layout:image",
            &target,
        ];
        self.run("skopeo", copy.into_iter().chain(options.iter().copied()))?;
        let digest = fs::read_to_string(self.directory.path().join("digest"))?;
        Ok(Pushed { reference, digest })
    }
}
