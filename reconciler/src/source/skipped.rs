//! Finds manifests that are skipped because of their file extension.
//!
//! They are reported instead of read: a repository may rely on their not being deployed.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::has_manifest;

use super::ignore::{FILE_NAME, IgnoreFile, IgnoreStack};
use super::listing::ManifestSource;
use super::path::{below, folders_down_to, joined};
use super::selection::{is_manifest_name, is_skipped_folder};

/// Most files and directories that are searched.
const MAX_ENTRIES: usize = 200_000;

/// The extensions of files that are read to see whether they are manifests, in lower case.
const SUSPECT: [&str; 9] = [
    "yaml", "yml", "json", "yam", "ymal", "txt", "tpl", "tmpl", "j2",
];

/// One warning for each such file in the manifest directory.
pub(crate) fn skipped_manifests(source: &dyn ManifestSource, folder: &str) -> Vec<Fault> {
    let paths = source.paths_below(folder, MAX_ENTRIES);
    let paths = paths.map_err(|error| error.to_string());
    let paths = match paths.and_then(|it| it.ok_or_else(|| "too many files".to_owned())) {
        Ok(paths) => paths,
        Err(why) => {
            let message = format!("cannot search for manifests with other extensions: {why}");
            let hint = "keep manifests in a directory of their own";
            return vec![Fault::of_file(Code::Unlikely, folder, message, hint)];
        }
    };
    let skipped = paths.iter().filter(|path| {
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_suspect = match name.rsplit_once('.') {
            Some((_, end)) => SUSPECT.contains(&end.trim().to_ascii_lowercase().as_str()),
            None => !folder.is_empty(),
        };
        is_suspect
            && !is_manifest_name(name.as_bytes())
            && source.read_at(path).is_ok_and(|it| has_manifest(&it.bytes))
            && !is_ignored(source, folder, path)
    });
    let message = "this manifest is skipped: only .yaml and .yml files are read";
    let hint = "give it the extension .yaml (JSON is valid YAML), or list it in .kelsonignore";
    skipped
        .map(|path| Fault::of_file(Code::Unlikely, path.as_str(), message, hint))
        .collect()
}

fn is_ignored(source: &dyn ManifestSource, folder: &str, path: &str) -> bool {
    let mut stack = IgnoreStack::default();
    for parent in folders_down_to(path).filter(|it| *it != path) {
        let name = parent.rsplit('/').next().unwrap_or_default();
        let is_inside = parent != folder && below(parent, folder).is_some();
        if is_inside && (is_skipped_folder(name.as_bytes()) || stack.ignores(parent, true)) {
            return true;
        }
        // The listing reports an ignore file that cannot be used.
        if let Ok(file) = source.read_at(&joined(parent, FILE_NAME))
            && let Ok(rules) = IgnoreFile::parse(&file.bytes)
        {
            stack = stack.with(parent, file.blob, Arc::new(rules));
        }
    }
    stack.ignores(path, false)
}
