//! Lists the files under a source directory. The build script uses this too.

use std::path::{Path, PathBuf};

/// Directories that build tools generate.
pub(crate) const IGNORED_DIRS: [&str; 6] = [
    ".kelson",
    ".mypy_cache",
    ".pytest_cache",
    "__pycache__",
    "node_modules",
    "target",
];

/// All files under a directory with their relative paths, sorted. Symlinks are followed.
pub(crate) fn files_below(directory: &Path) -> std::io::Result<Vec<(String, PathBuf)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let (name, path) = (
            entry.file_name().to_string_lossy().into_owned(),
            entry.path(),
        );
        if !path.is_dir() {
            files.push((name, path));
        } else if !IGNORED_DIRS.contains(&name.as_str()) {
            let below = files_below(&path)?.into_iter();
            files.extend(below.map(|(rest, file)| (format!("{name}/{rest}"), file)));
        }
    }
    files.sort();
    Ok(files)
}
