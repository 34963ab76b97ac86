//! A task's certificate and key, in a directory on a tmpfs of the node.
//!
//! The task's directory links to it, so it survives restarts of the agent and of the task. Only the
//! agent's user can enter it; a task gets `files/` as a link or a read-only mount.
//!
//! *Guarantees*: each file is replaced atomically. The key never changes, so a program that reads
//! the files during a renewal still gets a matching pair.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink,
};
use std::path::{Path, PathBuf};

use kelson_atomic_file::{Mode, replace};
use kelson_model::id::TaskId;
use kelson_proto::v1::TaskCertificate;
use kelson_trust::{PrivateKey, Secret};
use parking_lot::Mutex;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

use crate::layout::Layout;

/// The link in a task's directory.
pub(crate) const LINK: &str = "certificate";
/// Only root can write to the first. In the second, logind deletes a user's files at logout.
const TMPFS_CANDIDATES: [&str; 2] = ["/run", "/dev/shm"];
const TMPFS_MAGIC: u32 = 0x0102_1994;
const KEY: &str = "tls.key";
const COMBINED: &str = "combined.pem";
const STATE: &str = "state.json";

/// Keeps a renewal from undoing a change of the owner.
static WRITING: Mutex<()> = Mutex::new(());

/// Describes the installed certificate. Times are Unix milliseconds by this node's clock.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Installed {
    pub(super) version: String,
    pub(super) renew_at: u64,
    pub(super) expires_at: u64,
}

/// The directory of one task. All methods block.
#[derive(Debug, Clone)]
pub(crate) struct CertificateFiles(PathBuf);

impl CertificateFiles {
    /// Finds the directory of a task. After a reboot, another user may have taken its name.
    pub(crate) fn open(layout: &Layout, task: TaskId) -> Option<Self> {
        let root = fs::read_link(layout.task(task).join(LINK)).ok()?;
        let found = fs::symlink_metadata(&root).ok()?;
        (found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o077 == 0)
            .then_some(Self(root))
    }

    /// Creates an empty directory, in place of any that the task had.
    pub(super) fn create(layout: &Layout, task: TaskId) -> io::Result<Self> {
        Self::remove(layout, task);
        let suffix = Secret::random::<12>().map_err(io::Error::other)?;
        let name = format!("kelson-certificate-{}", suffix.expose());
        let is_tmpfs = |path: &&str| {
            rustix::fs::statfs(*path).is_ok_and(|it| it.f_type.try_into() == Ok(TMPFS_MAGIC))
        };
        let create = |parent: &Path| {
            let root = parent.join(&name);
            DirBuilder::new().mode(0o700).create(&root).map(|()| root)
        };
        let mut in_memory = TMPFS_CANDIDATES.into_iter().filter(is_tmpfs);
        let root = match in_memory.find_map(|it| create(Path::new(it)).ok()) {
            Some(root) => root,
            None => {
                tracing::warn!(%task, "/dev/shm is not a writable tmpfs, so the key is on disk");
                create(layout.root())?
            }
        };
        symlink(&root, layout.task(task).join(LINK))
            .inspect_err(|_| drop(fs::remove_dir(&root)))?;
        let this = Self(root);
        fs::create_dir(this.directory())?;
        fs::set_permissions(this.directory(), Permissions::from_mode(0o755))?;
        Ok(this)
    }

    /// Deletes the directory of a task, if it has one.
    pub(crate) fn remove(layout: &Layout, task: TaskId) {
        if let Some(Self(root)) = Self::open(layout, task) {
            let _writing = WRITING.lock();
            if let Err(error) = fs::remove_dir_all(root)
                && error.kind() != ErrorKind::NotFound
            {
                tracing::warn!(%task, %error, "cannot delete the task's certificate");
            }
        }
        // Most tasks have none.
        let _ = fs::remove_file(layout.task(task).join(LINK));
    }

    /// What the task sees at `run.certificate.path`.
    fn directory(&self) -> PathBuf {
        self.0.join("files")
    }

    /// Sets the owner and mode of the files with the key, and returns the directory to give to the
    /// task. Only root can set an owner.
    pub(crate) fn share(
        layout: &Layout,
        task: TaskId,
        owner: Option<(u32, u32)>,
        mode: u32,
    ) -> Result<PathBuf, String> {
        let this = Self::open(layout, task).ok_or("its certificate was deleted")?;
        let _writing = WRITING.lock();
        let (user, group) = owner.unzip();
        for path in [KEY, COMBINED].map(|it| this.directory().join(it)) {
            chown(&path, user, group)
                .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)))
                .map_err(|error| format!("its certificate: {error}"))?;
        }
        Ok(this.directory())
    }

    pub(super) fn key(&self) -> io::Result<PrivateKey> {
        let pem = Secret::new(fs::read_to_string(self.directory().join(KEY))?);
        PrivateKey::from_pem(&pem).map_err(io::Error::other)
    }

    /// Replaces all files, since a program may watch any of them.
    pub(super) fn install(&self, key: &PrivateKey, issued: &TaskCertificate) -> io::Result<()> {
        let _writing = WRITING.lock();
        let key = key.to_pem();
        let combined = Secret::new(format!("{}{}", key.expose(), issued.certificate));
        // The CAs come first, so that they always cover the certificate.
        self.replace("ca.crt", &issued.authorities, 0o644)?;
        self.replace(KEY, key.expose(), 0o600)?;
        self.replace("tls.crt", &issued.certificate, 0o644)?;
        self.replace(COMBINED, combined.expose(), 0o600)
    }

    /// Keeps the owner and mode of an existing file.
    fn replace(&self, name: &str, content: &str, mode: u32) -> io::Result<()> {
        let (path, temporary) = (self.directory().join(name), self.0.join("new"));
        // Left by an interrupted attempt.
        let _ = fs::remove_file(&temporary);
        let mut options = fs::File::options();
        let options = options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(&temporary)?;
        file.write_all(content.as_bytes())?;
        let old = fs::symlink_metadata(&path).ok();
        if let Some(old) = &old {
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(old.map_or(Permissions::from_mode(mode), |it| it.permissions()))?;
        fs::rename(temporary, path)
    }

    /// `None` until the first certificate is complete.
    pub(super) fn installed(&self) -> Option<Installed> {
        serde_json::from_slice(&fs::read(self.0.join(STATE)).ok()?).ok()
    }

    pub(super) fn record(&self, installed: &Installed) -> io::Result<()> {
        let _writing = WRITING.lock();
        let json = serde_json::to_vec(installed)?;
        replace(&self.0.join(STATE), &json, Mode::Private)
    }
}
