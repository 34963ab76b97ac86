//! Reads the files of bind mounts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::Options;
use crate::input::{bytes_of, walk};
use crate::tree::Node;
use crate::workload::{Content, File};
use crate::yaml::{Yaml, map};

const SKIPPED: [&str; 7] = [
    "__pycache__",
    ".DS_Store",
    ".git",
    ".gitattributes",
    ".gitignore",
    ".gitkeep",
    ".keep",
];
const MAX_FILES: usize = 500;
const MAX_BYTES: u64 = 8 << 20;

fn file(source: &Path, path: String, at: &Node) -> Result<File, String> {
    let bytes = bytes_of(source)?;
    let bits = source
        .metadata()
        .map_or(0o644, |it| it.permissions().mode());
    let is_executable = bits & 0o100 != 0;
    // Group write access comes from the umask of a checkout.
    let bits = bits & if bits & 0o002 == 0 { 0o755 } else { 0o777 };
    let default = if bytes.starts_with(b"#!") {
        0o755
    } else {
        0o644
    };
    Ok(File {
        path,
        content: Content::Bytes {
            bytes,
            is_executable,
        },
        directory: None,
        mount: None,
        fields: map! {"mode" => (bits != default).then(|| format!("{bits:04o}"))},
        at: at.clone(),
    })
}

/// Reads a file or directory that is mounted at `target`. The error says why git cannot hold it.
pub(crate) fn read(
    source: &Path,
    target: &str,
    at: &Node,
    options: &Options,
) -> Result<Vec<File>, String> {
    if source.exists() && !source.is_dir() {
        return Ok(vec![file(source, target.to_owned(), at)?]);
    }
    let is_unreadable = |it: &Path| it.is_dir() && it.read_dir().is_err();
    let leads_away = |it: &Path| {
        it.is_symlink()
            && !it
                .canonicalize()
                .is_ok_and(|it| it.is_file() && it.starts_with(source))
    };
    let is_incomplete = Cell::new(is_unreadable(source));
    let directories = RefCell::new(Vec::new());
    let paths = walk(source, MAX_FILES, &|it| {
        let is_wanted = !SKIPPED.iter().any(|name| it.ends_with(name)) && !options.is_output(it);
        directories
            .borrow_mut()
            .extend((is_wanted && it.is_dir()).then(|| it.to_owned()));
        is_incomplete
            .set(is_incomplete.get() || (is_wanted && (leads_away(it) || is_unreadable(it))));
        is_wanted
    });
    let size: u64 = paths
        .iter()
        .filter_map(|it| it.metadata().ok())
        .map(|it| it.len())
        .sum();
    let mut directories = directories.into_inner();
    let parents = BTreeSet::from_iter(
        paths
            .iter()
            .chain(&directories)
            .filter_map(|it| Some(it.parent()?.to_owned())),
    );
    directories.retain(|it| !parents.contains(it));
    directories.sort();
    if paths.len() + directories.len() > MAX_FILES || size > MAX_BYTES {
        return Err("it has over 500 files or 8 MiB".to_owned());
    }
    if is_incomplete.get() {
        return Err("it has a symbolic link or an unreadable directory".to_owned());
    }
    let inside = |path: &Path| {
        format!(
            "{target}/{}",
            path.strip_prefix(source).unwrap_or(path).display()
        )
    };
    let mut files = paths
        .iter()
        .map(|it| file(it, inside(it), at))
        .collect::<Result<Vec<_>, _>>()?;
    // Git has no empty directories.
    files.extend(directories.iter().map(|it| File {
        path: inside(&it.join(".gitkeep")),
        content: Content::Bytes {
            bytes: Vec::new(),
            is_executable: false,
        },
        directory: None,
        mount: None,
        fields: Yaml::Null,
        at: at.clone(),
    }));
    files
        .iter_mut()
        .for_each(|it| it.directory = Some(target.to_owned()));
    Ok(files)
}
