//! Finds manifests that are skipped because of their file extension or their directory.
//!
//! They are reported instead of read: a repository may rely on their not being deployed.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::report::API_VERSION;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{
    MAX_FILE_BYTES, SkippedPath, decode_lossy, has_manifest, is_within,
};

use super::git::GitSource;
use super::ignore::{FILE_NAME, IgnoreFile, IgnoreStack};
use super::listing::ManifestSource;
use super::path::{below, directories_down_to, joined};
use super::selection::{is_manifest_name, is_skipped_directory};

/// Maximum number of files and directories searched.
const MAX_ENTRIES: usize = 200_000;
/// Maximum number of files and bytes that [`skipped_files`] examines in one search.
const MAX_FILES: usize = 10_000;
const MAX_BYTES: usize = 32 << 20;

/// The extensions of files that are read to see whether they are manifests, in lower case.
const SUSPECT: [&str; 9] = [
    "yaml", "yml", "json", "yam", "ymal", "txt", "tpl", "tmpl", "j2",
];

/// One warning for each such file in the manifest directory.
pub(crate) fn skipped_manifests(source: &dyn ManifestSource, directory: &str) -> Vec<Fault> {
    let paths = match list(source, directory) {
        Ok(paths) => paths,
        Err(why) => {
            let message = format!("cannot search for manifests with other extensions: {why}");
            let hint = "keep manifests in a directory of their own";
            return vec![Fault::for_file(
                Code::SuspiciousValue,
                directory,
                message,
                hint,
            )];
        }
    };
    let skipped = paths.iter().filter(|path| {
        let name = path.rsplit('/').next().unwrap_or_default();
        let is_suspect = match name.rsplit_once('.') {
            Some((_, end)) => SUSPECT.contains(&end.trim().to_ascii_lowercase().as_str()),
            None => !directory.is_empty(),
        };
        is_suspect
            && !is_manifest_name(name.as_bytes())
            && !is_in_dot_directory(directory, path)
            && source.read_at(path).is_ok_and(|it| has_manifest(&it.bytes))
            && !is_ignored(source, directory, path)
    });
    let message = "this manifest is skipped: only .yaml and .yml files are read";
    let hint = "give it the extension .yaml (JSON is valid YAML), or list it in .kelsonignore";
    skipped
        .map(|path| Fault::for_file(Code::SuspiciousValue, path.as_str(), message, hint))
        .collect()
}

/// Where to look for manifests that no source loads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Search {
    /// In the files below a manifest directory that have another extension or are in dot
    /// directories.
    Below(String),
    /// In the files that were added outside all manifest directories. Older files are not moves:
    /// they may be examples, or belong to another cluster.
    Outside {
        directories: Vec<String>,
        since: Revision,
    },
}

/// The manifests, of any extension, that are neither loaded nor ignored.
///
/// This reads unrelated files too, so it is called only for a plan that deletes something.
pub(crate) fn skipped_files(
    source: &dyn ManifestSource,
    git: Option<&GitSource>,
    search: &Search,
) -> Vec<SkippedPath> {
    let (directory, paths) = match search {
        Search::Below(directory) => (directory.as_str(), list(source, directory)),
        Search::Outside { since, .. } => {
            let added = git.map(|it| it.added_since(since, source.revision().as_ref()));
            let added = added.unwrap_or_else(|| Ok(Vec::new()));
            ("", added.map_err(|error| error.to_string()))
        }
    };
    let mut paths = paths.unwrap_or_else(|error| {
        tracing::warn!(%error, folder = directory, "cannot search for skipped manifests");
        Vec::new()
    });
    paths.retain(|path| match search {
        Search::Below(_) => {
            let name = path.rsplit('/').next().unwrap_or_default();
            !is_manifest_name(name.as_bytes()) || is_in_dot_directory(directory, path)
        }
        Search::Outside { directories, .. } => !directories.iter().any(|it| is_within(path, it)),
    });
    // The most likely files come first, in case a limit is reached.
    paths.sort_by_cached_key(|path| {
        let path = path.to_ascii_lowercase();
        let rank = SUSPECT.iter().position(|it| path.contains(it));
        rank.unwrap_or(SUSPECT.len())
    });
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (count, path) in paths.iter().enumerate() {
        if count == MAX_FILES || bytes > MAX_BYTES {
            tracing::warn!(
                folder = directory,
                count,
                "the search for skipped manifests reached its limit"
            );
            break;
        }
        // Links, submodules and oversized files cannot have been manifests.
        let Ok(file) = source.read_at(path) else {
            continue;
        };
        bytes += file.bytes.len().min(MAX_FILE_BYTES);
        let text = (file.bytes.len() <= MAX_FILE_BYTES).then(|| decode_lossy(&file.bytes));
        let text =
            text.filter(|it| it.contains(API_VERSION) && !is_ignored(source, directory, path));
        found.extend(text.map(|it| SkippedPath::new(path, [it])));
    }
    found
}

fn list(source: &dyn ManifestSource, directory: &str) -> Result<Vec<String>, String> {
    let paths = source.paths_below(directory, MAX_ENTRIES);
    let paths = paths.map_err(|error| error.to_string())?;
    paths.ok_or_else(|| "too many files".to_owned())
}

fn is_in_dot_directory(directory: &str, path: &str) -> bool {
    let mut parents = below(path, directory).unwrap_or(path).rsplit('/').skip(1);
    parents.any(|it| is_skipped_directory(it.as_bytes()))
}

fn is_ignored(source: &dyn ManifestSource, directory: &str, path: &str) -> bool {
    let mut stack = IgnoreStack::default();
    for parent in directories_down_to(path).filter(|it| *it != path) {
        let is_inside = parent != directory && below(parent, directory).is_some();
        if is_inside && stack.ignores(parent, true) {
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
