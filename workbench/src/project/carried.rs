//! The SDKs and templates that `kelson` carries, and how they come into a project.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::files::files_below;

/// All that is below `sdk/`, by its path from there.
const CARRIED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/carried.rs"));
/// That of the SDK for Rust, for where there is no workspace.
const MANIFEST: &str = include_str!(concat!(env!("OUT_DIR"), "/sdk.toml"));
/// Where the treaty stands among them.
pub(super) const TREATY: &str = "rust/wit";

/// Contents by path.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// What is below a folder of `sdk/`: of the one that `KELSON_SDK` names, or as it was built in.
pub(super) fn carried(folder: &str) -> Result<Files> {
    let mut files = Files::new();
    if let Some(sdk) = std::env::var_os("KELSON_SDK") {
        let folder = Path::new(&sdk).join(folder);
        let unread = || format!("cannot read {}, which KELSON_SDK names", folder.display());
        for (name, file) in files_below(&folder).with_context(unread)? {
            files.insert(name, std::fs::read(file).with_context(unread)?);
        }
    } else {
        let below = CARRIED.iter().filter_map(|(name, content)| {
            let name = name.strip_prefix(folder)?.strip_prefix('/')?;
            Some((name.to_owned(), content.to_vec()))
        });
        files.extend(below);
    }
    if folder == "rust" {
        files.insert("Cargo.toml".to_owned(), MANIFEST.into());
    }
    Ok(files)
}

/// Has a folder hold these files and no others. Links in it, or in its place, are not followed.
pub(super) fn lay_out(folder: &Path, files: &Files) -> Result<()> {
    let (mark, names) = (folder.join(".files"), files.keys().map(String::as_str));
    let names = names.collect::<Vec<_>>().join("\n");
    let holds = |file: &Path, content: &[u8]| std::fs::read(file).is_ok_and(|it| it == content);
    if holds(&mark, names.as_bytes()) && files.iter().all(|(it, all)| holds(&folder.join(it), all))
    {
        return Ok(());
    }
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot remove {}", folder.display()));
        }
        Ok(()) | Err(_) => {}
    }
    for (name, content) in files {
        write(&folder.join(name), content)?;
    }
    write(&mark, names.as_bytes())
}

/// Writes a file whole or not at all. One that is the same keeps its time: nothing is built anew
/// because of it.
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
    fn what_a_link_leads_to_is_left_alone() {
        let home = tempfile::tempdir().unwrap();
        let (own, sdk) = (home.path().join("own"), home.path().join("sdk"));
        write(&own.join("work"), b"years").unwrap();
        std::os::unix::fs::symlink(&own, &sdk).unwrap();
        lay_out(&sdk, &Files::from([("work".into(), b"sdk".into())])).unwrap();
        std::os::unix::fs::symlink(&own, sdk.join("src")).unwrap();
        lay_out(&sdk, &Files::from([("src/work".into(), b"sdk".into())])).unwrap();
        assert_eq!(std::fs::read(own.join("work")).unwrap(), b"years");
        assert!(!sdk.join("work").exists());
    }
}
