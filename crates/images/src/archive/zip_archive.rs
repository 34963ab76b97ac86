//! Reads ZIP archives.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use kelson_model::text::truncate;
use zip::ZipArchive;
use zip::read::ZipFile;

use super::tree::{Metadata, Tree};
use crate::error::Error;

pub(crate) fn unpack(file: File, tree: &mut Tree) -> Result<(), Error> {
    let mut archive = ZipArchive::new(BufReader::new(file)).map_err(Error::invalid)?;
    for index in 0..archive.len() {
        let entry = archive.by_index(index).map_err(Error::invalid)?;
        let name = entry.name().map_err(Error::invalid)?.replace('\\', "/");
        write(entry, &name, tree)
            .map_err(|error| error.context(format!("entry \"{}\"", truncate(&name, 200))))?;
    }
    Ok(())
}

fn write(entry: ZipFile<'_, BufReader<File>>, name: &str, tree: &mut Tree) -> Result<(), Error> {
    let (path, size) = (tree.relative(Path::new(name))?, entry.size());
    tree.count(size)?;
    // Many tools record no usable permissions, so only the executable bit is kept.
    let is_executable = entry.is_dir() || entry.unix_mode().is_some_and(|it| it & 0o100 != 0);
    let metadata = Metadata {
        mode: if is_executable { 0o755 } else { 0o644 },
        ..Metadata::default()
    };
    if entry.is_dir() {
        tree.directory(&path, metadata)
    } else if entry.is_symlink() {
        let mut target = String::new();
        entry.take(4096).read_to_string(&mut target)?;
        tree.symlink(&path, Path::new(&target), &metadata)
    } else {
        tree.file(&path, entry, size, &metadata)
    }
}
