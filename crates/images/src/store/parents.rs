//! Restores the mode and owner of directories that a layer fills without having an entry for them.
//!
//! overlayfs shows the topmost copy of a directory, and unpacking has to invent that copy. Layers
//! are shared between images, so the correction is one more layer, with only those directories.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::cache::{Store, name_of};
use super::image::{Image, Record};
use crate::archive::tree::{Metadata, Owner, Tree, is_rootless};
use crate::error::Error;

/// Beside a layer's `fs`: the paths of its invented directories, each followed by NUL.
const IMPLICIT: &str = "implicit-directories";

pub(super) fn record_implicit(staged: &Path, tree: &Tree) -> io::Result<()> {
    let paths = tree.implicit_directories.values();
    let list = Vec::from_iter(paths.flat_map(|it| [it.as_os_str().as_bytes(), b"\0".as_slice()]));
    match list.is_empty() {
        true => Ok(()),
        false => fs::write(staged.join(IMPLICIT), list.concat()),
    }
}

/// The metadata of a directory's topmost copy, and of the topmost that came from an entry.
fn shown_and_intended(
    image: &Image,
    invented: &BTreeSet<PathBuf>,
    path: &Path,
) -> Option<[fs::Metadata; 2]> {
    // An agent that is not root cannot look into the private directories of other users.
    let copies = image.copies_of(path).ok()?;
    let shown = copies.first()?;
    let intended = copies.iter().find(|it| !invented.contains(*it));
    let read = |path: &PathBuf| fs::symlink_metadata(path).ok();
    Some([read(shown)?, read(intended.unwrap_or(shown))?])
}

impl Store {
    /// Adds the correcting layer, if the image needs one. Blocks.
    pub(super) fn restore_parents(&self, mut record: Record) -> Result<Record, Error> {
        let image = Image::new(record.clone(), self.path("content"));
        let (mut paths, mut invented) = (BTreeSet::new(), BTreeSet::new());
        for layer in &image.layers {
            let list = match fs::read(layer.with_file_name(IMPLICIT)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                result => result?,
            };
            for path in list.split(|it| *it == 0).filter(|it| !it.is_empty()) {
                let path = PathBuf::from(OsStr::from_bytes(path));
                invented.insert(layer.join(&path));
                paths.insert(path);
            }
        }
        let look_up = |path: &Path| shown_and_intended(&image, &invented, path);
        let access = |it: &fs::Metadata| (it.mode(), it.uid(), it.gid());
        let mut directories = BTreeMap::new();
        for path in &paths {
            if look_up(path).is_some_and(|[shown, intended]| access(&shown) != access(&intended)) {
                for path in path.ancestors().filter(|it| it.file_name().is_some()) {
                    directories.extend(look_up(path).map(|[_, intended]| (path, intended)));
                }
            }
        }
        if directories.is_empty() {
            return Ok(record);
        }
        let name = name_of(&["parents", &record.layers.join(" ")]);
        let (staged, mut tree) = self.stage_layer()?;
        for (path, found) in directories {
            let metadata = Metadata {
                mode: found.mode(),
                owner: Some(self.owner_in_image(&found)),
                modified: Some(found.mtime()),
                xattrs: Vec::new(),
            };
            tree.count(0)?;
            tree.directory(path, metadata)?;
        }
        self.record_owners(staged.path(), &tree)?;
        self.commit_layer(staged, tree.bytes(), &name, "local")?;
        record.layers.insert(0, name);
        Ok(record)
    }

    /// A rootless agent is root in its containers, and its subordinate IDs follow.
    fn owner_in_image(&self, file: &fs::Metadata) -> Owner {
        let inside = |id: u32, [first, count]: [u32; 2]| {
            let offset = id.checked_sub(first).filter(|it| *it < count);
            offset.map_or(0, |it| it + 1)
        };
        match self.subordinate_ids().map(|it| it.ranges()) {
            Some([users, groups]) => (inside(file.uid(), users), inside(file.gid(), groups)),
            None if is_rootless() => (0, 0),
            None => (file.uid(), file.gid()),
        }
    }
}
