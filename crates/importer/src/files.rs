//! Copies the files of bind mounts into a task.

use std::cell::Cell;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::Options;
use crate::input::{bytes_of, walk};
use crate::tree::Node;
use crate::workload::{Content, File, Task};

const MAX_FILES: usize = 500;
const MAX_BYTES: u64 = 8 << 20;

fn content(path: &Path) -> Result<Content, String> {
    let is_executable = path
        .metadata()
        .is_ok_and(|it| it.permissions().mode() & 0o100 != 0);
    Ok(Content::Bytes {
        bytes: bytes_of(path)?,
        is_executable,
    })
}

/// Copies a file or directory to `target`. Returns false if it is missing or has no files.
pub(crate) fn copy(
    source: &Path,
    target: &str,
    task: &mut Task,
    at: &Node,
    options: &Options,
) -> Result<bool, String> {
    if source.is_file() {
        task.add_file(target, content(source)?, at);
        return Ok(true);
    }
    let is_unreadable = |it: &Path| it.is_dir() && it.read_dir().is_err();
    let is_incomplete = Cell::new(is_unreadable(source));
    let is_wanted = |it: &Path| {
        let is_git = [".git", ".gitignore", ".gitkeep"]
            .iter()
            .any(|name| it.ends_with(name));
        if is_git || options.is_output(it) {
            return false;
        }
        is_incomplete.set(is_incomplete.get() || it.is_symlink() || is_unreadable(it));
        true
    };
    let paths = walk(source, MAX_FILES, &is_wanted);
    let size: u64 = paths
        .iter()
        .filter_map(|it| it.metadata().ok())
        .map(|it| it.len())
        .sum();
    if paths.len() > MAX_FILES || size > MAX_BYTES {
        return Err("over 500 files or 8 MiB; build it into the image or use a volume".to_owned());
    }
    if is_incomplete.get() {
        return Err(
            "the directory has a symbolic link or an unreadable directory; mount a plain copy"
                .to_owned(),
        );
    }
    let (target, mut files) = (target.trim_end_matches('/'), Vec::new());
    for path in &paths {
        files.push(File {
            path: format!(
                "{target}/{}",
                path.strip_prefix(source).unwrap_or(path).display()
            ),
            content: content(path)?,
            directory: Some(target.to_owned()),
            at: at.clone(),
        });
    }
    files.retain(|new| task.files.iter().all(|it| it.path != new.path));
    task.files.extend(files);
    Ok(!paths.is_empty())
}
