//! User namespaces for an agent that is not root.
//!
//! Root in the namespace is the agent's user. The other IDs come from `/etc/subuid` and
//! `/etc/subgid`, if the user has ranges there and `newuidmap` is installed.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use kelson_images::SubordinateIds;
use rustix::process::{getegid, geteuid};

use super::runtime::find_program;
use crate::driver::user::entries;
use crate::shim_binary;

/// Whether this process has ever set up a user namespace.
static HAS_WORKED: AtomicBool = AtomicBool::new(false);

/// The IDs that the agent's user may map.
#[derive(Debug)]
pub(super) struct IdMap {
    /// The first subordinate user ID and their count, and the same for groups.
    subordinate: Option<[[u32; 2]; 2]>,
    /// Whether the agent's user keeps its own ID instead of becoming root.
    keeps_id: bool,
}

/// A process in new user and network namespaces, which exits when this is dropped.
#[derive(Debug)]
pub(super) struct Holder(Child);

impl IdMap {
    /// The map of a process, which runs as the agent's user.
    pub(super) const IDENTITY: Self = Self {
        subordinate: None,
        keeps_id: true,
    };

    /// Finds the widest map that works.
    pub(super) fn detect() -> io::Result<Self> {
        let ranges = range("/etc/subuid").zip(range("/etc/subgid"));
        let widest = Self {
            subordinate: ranges.map(Into::into),
            keeps_id: false,
        };
        match widest.create() {
            Ok(_) => Ok(widest),
            Err(error) if widest.is_single() => Err(error),
            Err(error) => {
                tracing::info!(%error, "cannot use subordinate IDs");
                let single = Self {
                    subordinate: None,
                    ..widest
                };
                single.create().map(|_| single)
            }
        }
    }

    pub(super) fn is_single(&self) -> bool {
        self.subordinate.is_none()
    }

    pub(super) fn create(&self) -> io::Result<Holder> {
        let mut command = shim_binary::command("ns-create");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut holder = Holder(command.spawn()?);
        await_ready(&mut holder.0)?;
        let (pid, user, group) = (holder.pid(), geteuid().as_raw(), getegid().as_raw());
        let Some([users, groups]) = self.subordinate else {
            let map = |id| format!("{} {id} 1", if self.keeps_id { id } else { 0 });
            fs::write(format!("/proc/{pid}/setgroups"), "deny")?;
            fs::write(format!("/proc/{pid}/uid_map"), map(user))?;
            fs::write(format!("/proc/{pid}/gid_map"), map(group))?;
            HAS_WORKED.store(true, Ordering::Relaxed);
            return Ok(holder);
        };
        for (tool, own, [first, count]) in
            [("newuidmap", user, users), ("newgidmap", group, groups)]
        {
            let missing = || io::Error::other(format!("{tool} is missing; install uidmap"));
            let arguments = [pid, 0, own, 1, 1, first, count].map(|it| it.to_string());
            run(Command::new(find_program(tool).ok_or_else(missing)?).args(arguments))?;
        }
        HAS_WORKED.store(true, Ordering::Relaxed);
        Ok(holder)
    }
}

impl SubordinateIds for IdMap {
    fn ranges(&self) -> [[u32; 2]; 2] {
        self.subordinate.unwrap_or_default()
    }

    fn set_owners(&self, tree: &Path, list: &Path) -> io::Result<()> {
        let namespace = self.create()?.open("user")?;
        run(shim_binary::command("ns-chown")
            .args([tree, list])
            .stdin(namespace))
    }

    fn remove_tree(&self, tree: &Path) -> io::Result<()> {
        remove_tree(tree)
    }
}

/// The IDs that own the files of images, if the agent is not root and has any.
pub(crate) fn subordinate_ids() -> Option<Box<dyn SubordinateIds>> {
    range("/etc/subuid").filter(|_| !geteuid().is_root())?;
    Some(Box::new(IdMap::detect().ok().filter(|it| !it.is_single())?))
}

/// A user namespace in which files have the owners that containers see.
#[derive(Debug)]
pub(crate) struct UserNamespace(Holder, IdMap);

impl UserNamespace {
    /// `None` for a root agent, and where user namespaces are disabled. Blocks.
    pub(crate) fn create() -> io::Result<Option<Self>> {
        if geteuid().is_root() {
            return Ok(None);
        }
        match IdMap::detect() {
            Ok(map) => Ok(Some(Self(map.create()?, map))),
            // A passing failure must not lift the confinement from the volumes of sandboxed tasks.
            Err(error) if HAS_WORKED.load(Ordering::Relaxed) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// The file through which a helper enters it.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/ns/user", self.0.pid()).into()
    }

    /// Whether root is its only user.
    pub(crate) fn is_single(&self) -> bool {
        self.1.is_single()
    }
}

impl Holder {
    fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Opens its `user` or `net` namespace.
    pub(super) fn open(&self, kind: &str) -> io::Result<OwnedFd> {
        Ok(File::open(format!("/proc/{}/ns/{kind}", self.pid()))?.into())
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // Closes its input first.
        let _ = self.0.wait();
    }
}

/// Waits for the first byte of a child's output. If it exits instead, its stderr is the error.
fn await_ready(child: &mut Child) -> io::Result<()> {
    if child
        .stdout
        .as_mut()
        .is_some_and(|it| it.read_exact(&mut [0]).is_ok())
    {
        return Ok(());
    }
    let message = child.stderr.take().map(io::read_to_string).transpose()?;
    Err(io::Error::other(message.unwrap_or_default().trim()))
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim(),
        )),
    }
}

/// The first range of the agent's user in a file.
fn range(file: &str) -> Option<[u32; 2]> {
    let id = geteuid().as_raw().to_string();
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let own = entries(&passwd).find(|[_, _, user]| *user == id);
    let name = own
        .map(|[name, ..]| name.to_owned())
        .or_else(|| std::env::var("USER").ok());
    let ranges = fs::read_to_string(file).ok()?;
    let [_, first, count] = entries::<3>(&ranges)
        .find(|[owner, ..]| *owner == id || Some(*owner) == name.as_deref())?;
    Some([first.parse().ok()?, count.parse().ok()?])
}

/// Deletes a tree, including what a rootless container wrote under subordinate IDs. Blocks.
pub fn remove_tree(tree: &Path) -> io::Result<()> {
    match fs::remove_dir_all(tree) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !geteuid().is_root() => {
            let holder = IdMap::detect().map_err(|_| error)?.create()?;
            run(shim_binary::command("ns-remove")
                .arg(tree)
                .stdin(holder.open("user")?))
        }
        removed => removed,
    }
}
