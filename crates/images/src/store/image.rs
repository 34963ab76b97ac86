//! An unpacked image.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use kelson_model::id::Digest;
use serde::{Deserialize, Serialize};

use crate::archive::tree::is_rootless;
use crate::archive::whiteouts::is_opaque;
use crate::registry::manifest::ImageConfig;

const MAX_FILE: u64 = 4 << 20;
const MAX_LINKS: usize = 40;

/// What the cache keeps of an image.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) digest: Digest,
    pub(super) config: ImageConfig,
    /// Entry names, the topmost first.
    pub(super) layers: Vec<String>,
}

/// An image that is ready to be mounted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Image {
    /// The digest of its manifest or index.
    pub digest: Digest,
    /// Its defaults.
    pub config: ImageConfig,
    /// Absolute lower directories, the topmost first; distinct, and at least one.
    pub layers: Vec<PathBuf>,
    /// The directory that [`Image::lowerdir`] is relative to.
    pub layer_dir: PathBuf,
    /// Whether the mount needs the option `userxattr`.
    pub user_xattr: bool,
}

impl Image {
    pub(super) fn new(record: Record, layer_dir: PathBuf) -> Self {
        let user_xattr = is_rootless();
        let mut layers: Vec<PathBuf> = record
            .layers
            .iter()
            .map(|it| layer_dir.join(it).join("fs"))
            .collect();
        // overlayfs ignores the attribute on the root of a layer.
        if let Some(last) = layers.iter().position(|it| is_opaque(it, user_xattr)) {
            layers.truncate(last + 1);
        }
        Self {
            digest: record.digest,
            config: record.config,
            layers,
            layer_dir,
            user_xattr,
        }
    }

    /// The value of the mount option `lowerdir`, relative so that all layers fit into one page.
    pub fn lowerdir(&self) -> String {
        let relative = self
            .layers
            .iter()
            .map(|it| it.strip_prefix(&self.layer_dir).unwrap_or(it));
        relative
            .map(Path::to_string_lossy)
            .collect::<Vec<_>>()
            .join(":")
    }

    /// Reads up to 4 MiB of a regular file as a container would see it, without a mount.
    ///
    /// # Errors
    /// A layer is unreadable, or symbolic links form a loop.
    pub fn read_file(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
        let mut rest = reversed(Path::new(path));
        // For each directory on the way, its visible copies in the layers.
        let mut way: Vec<Vec<PathBuf>> = Vec::new();
        let mut links = 0;
        while let Some(name) = rest.pop() {
            match name.to_str() {
                Some("/") => way.clear(),
                Some("..") => drop(way.pop()),
                Some(".") => {}
                _ => match self.look_up(way.last().unwrap_or(&self.layers), &name)? {
                    Node::Directory(copies) => way.push(copies),
                    Node::Link(_) if links == MAX_LINKS => {
                        return Err(rustix::io::Errno::LOOP.into());
                    }
                    Node::Link(target) => {
                        links += 1;
                        rest.extend(reversed(&target));
                    }
                    Node::File(file) if rest.is_empty() => {
                        let mut content = Vec::new();
                        fs::File::open(file)?
                            .take(MAX_FILE)
                            .read_to_end(&mut content)?;
                        return Ok(Some(content));
                    }
                    Node::File(_) => break,
                },
            }
        }
        Ok(None)
    }

    /// The visible copies of a directory, the topmost first. It follows no symbolic link.
    pub(super) fn copies_of(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut copies = self.layers.clone();
        for name in directory {
            copies = match self.look_up(&copies, name)? {
                Node::Directory(copies) => copies,
                Node::Link(_) | Node::File(_) => Vec::new(),
            };
        }
        Ok(copies)
    }

    fn look_up(&self, parents: &[PathBuf], name: &OsStr) -> io::Result<Node> {
        let mut copies = Vec::new();
        for path in parents.iter().map(|it| it.join(name)) {
            let found = match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            if copies.is_empty() && found.is_symlink() {
                return fs::read_link(path).map(Node::Link);
            }
            if copies.is_empty() && found.is_file() {
                return Ok(Node::File(path));
            }
            let hides_lower = !found.is_dir() || is_opaque(&path, self.user_xattr);
            copies.extend(found.is_dir().then_some(path));
            if hides_lower {
                break;
            }
        }
        Ok(Node::Directory(copies))
    }
}

enum Node {
    /// Empty if the name is missing or deleted.
    Directory(Vec<PathBuf>),
    Link(PathBuf),
    File(PathBuf),
}
