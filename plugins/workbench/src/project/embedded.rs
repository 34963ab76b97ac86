//! The SDKs and templates embedded in `kelson`, and their extraction into a project.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::files::files_below;

/// All files under `sdk/`, by relative path.
const EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/carried.rs"));
/// The Rust SDK's manifest for use outside the workspace.
const MANIFEST: &str = include_str!(concat!(env!("OUT_DIR"), "/sdk.toml"));
/// The path of the scheduler API's WIT files among them.
pub(super) const WIT_DIR: &str = "rust/wit";

/// Contents by path.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// The files under a directory of `sdk/`, from `KELSON_SDK` if set and otherwise embedded.
pub(super) fn embedded_files(directory: &str) -> Result<Files> {
    let mut files = Files::new();
    if let Some(sdk) = std::env::var_os("KELSON_SDK") {
        let directory = Path::new(&sdk).join(directory);
        let unread = || {
            format!(
                "cannot read {}, which KELSON_SDK names",
                directory.display()
            )
        };
        for (name, file) in files_below(&directory).with_context(unread)? {
            files.insert(name, std::fs::read(file).with_context(unread)?);
        }
    } else {
        let below = EMBEDDED.iter().filter_map(|(name, content)| {
            let name = name.strip_prefix(directory)?.strip_prefix('/')?;
            Some((name.to_owned(), content.to_vec()))
        });
        files.extend(below);
    }
    if directory == "rust" {
        files.insert("Cargo.toml".to_owned(), MANIFEST.into());
    }
    Ok(files)
}

/// Makes a directory contain exactly these files. Symlinks in it, or in its place, are not
/// followed.
pub(super) fn sync_directory(directory: &Path, files: &Files) -> Result<()> {
    let (mark, names) = (directory.join(".files"), files.keys().map(String::as_str));
    let names = names.collect::<Vec<_>>().join("\n");
    let holds = |file: &Path, content: &[u8]| std::fs::read(file).is_ok_and(|it| it == content);
    if holds(&mark, names.as_bytes())
        && files
            .iter()
            .all(|(it, all)| holds(&directory.join(it), all))
    {
        return Ok(());
    }
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot remove {}", directory.display()));
        }
        Ok(()) | Err(_) => {}
    }
    for (name, content) in files {
        write(&directory.join(name), content)?;
    }
    write(&mark, names.as_bytes())
}

/// Writes a file atomically. An unchanged file keeps its mtime, so that it triggers no rebuild.
pub(super) fn write(file: &Path, content: &[u8]) -> Result<()> {
    if std::fs::read(file).is_ok_and(|there| there == content) {
        return Ok(());
    }
    let part = file.with_added_extension("part");
    (file.parent().map_or(Ok(()), std::fs::create_dir_all))
        .and_then(|()| std::fs::write(&part, content))
        .and_then(|()| std::fs::rename(&part, file))
        .inspect_err(|_| drop(std::fs::remove_file(&part)))
        .with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn symlink_targets_are_not_modified() {
        let home = tempfile::tempdir().unwrap();
        let (own, sdk) = (home.path().join("own"), home.path().join("sdk"));
        write(&own.join("work"), b"years").unwrap();
        std::os::unix::fs::symlink(&own, &sdk).unwrap();
        sync_directory(&sdk, &Files::from([("work".into(), b"sdk".into())])).unwrap();
        std::os::unix::fs::symlink(&own, sdk.join("src")).unwrap();
        sync_directory(&sdk, &Files::from([("src/work".into(), b"sdk".into())])).unwrap();
        assert_eq!(std::fs::read(own.join("work")).unwrap(), b"years");
        assert!(!sdk.join("work").exists());
    }
}
