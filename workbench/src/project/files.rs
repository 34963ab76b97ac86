//! The files below a folder of sources. The build script reads with this too.

use std::path::{Path, PathBuf};

/// Folders that tools leave behind.
pub(crate) const LEFT_BEHIND: [&str; 6] = [
    ".kelson",
    ".mypy_cache",
    ".pytest_cache",
    "__pycache__",
    "node_modules",
    "target",
];

/// Each file below a folder, with its path from there, in order. Links are followed.
pub(crate) fn files_below(folder: &Path) -> std::io::Result<Vec<(String, PathBuf)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let (name, path) = (
            entry.file_name().to_string_lossy().into_owned(),
            entry.path(),
        );
        if !path.is_dir() {
            files.push((name, path));
        } else if !LEFT_BEHIND.contains(&name.as_str()) {
            let below = files_below(&path)?.into_iter();
            files.extend(below.map(|(rest, file)| (format!("{name}/{rest}"), file)));
        }
    }
    files.sort();
    Ok(files)
}
