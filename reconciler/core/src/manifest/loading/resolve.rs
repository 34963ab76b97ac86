//! Resolves the files that manifests reference and pins each by its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::secret::SecretName;
use kelson_model::source::Fault;
use kelson_model::spec::find;
use serde_json::Value;

use super::commit::{LoadedCommit, LoadedObject, ParseCache, diagnostic_at};
use super::source_digest;
use crate::manifest::builtin::framework::FRAMEWORK;
use crate::manifest::diagnostics::error::{Rewrite, SpanError};
use crate::manifest::pointer;
use crate::manifest::yaml::tree::Node;

/// A reference from an object to a file of the same commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReference {
    /// The pointer of the reference, from the document root: `/spec/run/files/0/source`.
    pub pointer: String,
    /// The pointer of its digest, from the specification: `/run/files/0/digest`.
    pub digest_at: String,
    /// Candidate paths from the repository root. The first that exists is used: the path as
    /// written, then relative to the manifest.
    pub paths: Vec<String>,
    /// The secret that the file holds, if any.
    pub secret: Option<SecretName>,
}

/// Collects an object's file references, and errors for invalid paths. `file_of` maps a line of the
/// document to its file.
pub(crate) fn file_refs<'a>(
    file_of: impl Fn(u32) -> &'a str,
    kind: &str,
    programs: &[String],
    spec: &Value,
    document: &Node,
) -> (Vec<FileReference>, Vec<SpanError>) {
    let mut wanted: Vec<(String, String)> = Vec::new();
    if kind == FRAMEWORK {
        wanted.push(("/component/path".to_owned(), "/digest".to_owned()));
        wanted.push(("/certified/path".to_owned(), "/certified/digest".to_owned()));
    }
    for program in programs {
        let files = format!("{program}/run/files");
        let count = find(spec, &files)
            .and_then(Value::as_array)
            .map_or(0, Vec::len);
        for index in 0..count {
            wanted.push((
                format!("{files}/{index}/source"),
                format!("{files}/{index}/digest"),
            ));
        }
    }
    let mut file_refs = Vec::new();
    let mut span_errors = Vec::new();
    for (source_at, digest_at) in wanted {
        let Some(written) = find(spec, &source_at).and_then(Value::as_str) else {
            continue;
        };
        let directory = written
            .strip_suffix('/')
            .filter(|it| kind != FRAMEWORK && !it.is_empty());
        let written = directory.unwrap_or(written);
        let pointer = format!("/spec{source_at}");
        let file = file_of(document.at(&pointer).unwrap_or(document).position.line);
        let base_dir = file
            .rfind('/')
            .and_then(|end| file.get(..end))
            .unwrap_or("");
        let is_relative = written.starts_with("./") || written.starts_with("../");
        let from_root = if is_relative {
            None
        } else {
            normalize_path("", written).ok()
        };
        let relative = normalize_path(base_dir, written);
        let mut paths: Vec<String> = from_root.into_iter().collect();
        if let Ok(relative) = &relative
            && !paths.contains(relative)
        {
            paths.push(relative.clone());
        }
        if let (true, Err(bad)) = (paths.is_empty(), relative) {
            span_errors.push(bad_path(&bad, &pointer, written, document));
        } else {
            file_refs.push(FileReference {
                pointer,
                digest_at,
                paths,
                secret: None,
            });
        }
    }
    (file_refs, span_errors)
}

/// Why a path cannot refer to a file in the repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BadPath {
    /// `/etc/passwd`.
    Absolute,
    /// `../../x`.
    Outside,
    /// `site/`, or an empty path.
    Directory,
    /// `site\index.html`.
    Backslash,
    /// `.git/config`.
    Git,
}

/// Joins a path to a directory and resolves `.` and `..`.
fn normalize_path(base_dir: &str, written: &str) -> Result<String, BadPath> {
    if written.starts_with('/') {
        return Err(BadPath::Absolute);
    }
    if written.contains(['\\', '\0']) {
        return Err(BadPath::Backslash);
    }
    let mut parts: Vec<&str> = base_dir
        .split('/')
        .filter(|part| !part.is_empty())
        .collect();
    for part in written.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop().ok_or(BadPath::Outside)?;
            }
            ".git" => return Err(BadPath::Git),
            part => parts.push(part),
        }
    }
    let is_directory = written.ends_with('/')
        || written
            .rsplit('/')
            .next()
            .is_none_or(|last| matches!(last, "" | "." | ".."));
    if parts.is_empty() || is_directory {
        return Err(BadPath::Directory);
    }
    Ok(parts.join("/"))
}

fn bad_path(bad: &BadPath, pointer: &str, written: &str, document: &Node) -> SpanError {
    const FROM: &str = "use a file of the same commit, relative to the repository root or the \
        manifest's directory";
    let (what, hint) = match bad {
        BadPath::Outside => ("points outside the repository", FROM),
        BadPath::Absolute => ("is an absolute path", FROM),
        BadPath::Directory => (
            "does not end with a name",
            "end it with the name of a file or, in `run.files`, of a directory",
        ),
        BadPath::Backslash => ("contains a backslash", "separate directories with /"),
        BadPath::Git => ("points into the .git directory", FROM),
    };
    let name = pointer::dotted(pointer);
    let message = format!(
        "{name} {what}: {}",
        crate::manifest::yaml::tree::truncate(written)
    );
    let node = document.at(pointer).unwrap_or(document);
    let rewrite = (*bad == BadPath::Backslash && !written.contains('\0'))
        .then(|| Rewrite::likely(node.range(), written.replace('\\', "/")));
    SpanError::at_value(Code::BadPath, node, message, hint).with_rewrite(rewrite)
}

/// The cache of [`resolve`]: each loaded object, the digests of its files, and the pinned object.
pub(crate) type PinCache = BTreeMap<ObjectKey, (Arc<LoadedObject>, Vec<Digest>, Arc<LoadedObject>)>;

/// Pins every referenced file. `find` returns the digest of a path in the commit, which must match
/// any digest in the manifest. An unchanged object with unchanged files keeps its allocation.
///
/// A missing or mismatched file is an error in the referencing manifest.
pub fn resolve(
    loaded: LoadedCommit,
    cache: &mut ParseCache,
    find: impl FnMut(&str) -> Option<Digest>,
) -> LoadedCommit {
    pin(loaded, &mut cache.pinned, find)
}

fn pin(
    mut loaded: LoadedCommit,
    known: &mut PinCache,
    mut find: impl FnMut(&str) -> Option<Digest>,
) -> LoadedCommit {
    let mut faults: Vec<Fault> = Vec::new();
    let mut kept = PinCache::new();
    for slot in loaded.objects.clone().iter() {
        if slot.file_refs.is_empty() {
            continue;
        }
        let digests = match digests_of(slot, &mut find) {
            Ok(digests) => digests,
            Err(mut errors) => {
                faults.append(&mut errors);
                continue;
            }
        };
        let key = slot.desired.key.clone();
        let pinned = match known.remove(&key) {
            Some((before, old, pinned)) if Arc::ptr_eq(&before, slot) && old == digests => pinned,
            Some(_) | None => {
                let mut object = LoadedObject::clone(slot);
                let written = object.desired.written.as_ref();
                object.desired.written = written.map(|it| source_digest::with_files(it, &digests));
                let mut spec = object.desired.spec.value();
                for (file_ref, digest) in slot.file_refs.iter().zip(&digests) {
                    set_field(&mut spec, &file_ref.digest_at, digest.to_string());
                }
                object.desired.spec = spec.into();
                Arc::new(object)
            }
        };
        kept.insert(key, (Arc::clone(slot), digests, Arc::clone(&pinned)));
        loaded.objects.insert(pinned);
    }
    *known = kept;
    loaded.reject(faults);
    loaded
}

/// The digests of an object's referenced files, in order.
fn digests_of(
    object: &LoadedObject,
    find: &mut impl FnMut(&str) -> Option<Digest>,
) -> Result<Vec<Digest>, Vec<Fault>> {
    let mut digests = Vec::with_capacity(object.file_refs.len());
    let mut faults = Vec::new();
    for file_ref in &object.file_refs {
        let Some(digest) = file_ref.paths.iter().find_map(|path| find(path)) else {
            let (message, hint) = match &file_ref.secret {
                Some(secret) => super::secrets::missing(secret, &file_ref.paths),
                None => (
                    format!("the commit has no file {}", file_ref.paths.join(" or ")),
                    "commit the file, or correct the path, which is relative to the \
                     repository root or the manifest's directory"
                        .to_owned(),
                ),
            };
            faults.push(diagnostic_at(
                object,
                &file_ref.pointer,
                Code::MissingFile,
                message,
                hint,
            ));
            continue;
        };
        let pinned = object.desired.spec.pointer(&file_ref.digest_at);
        if let Some(pinned) = pinned.as_ref().and_then(Value::as_str)
            && pinned != digest.to_string()
        {
            faults.push(diagnostic_at(
                object,
                &format!("/spec{}", file_ref.digest_at),
                Code::DigestMismatch,
                format!("the file's digest is {digest}, but the manifest pins {pinned}"),
                "correct the digest, or remove it: the commit pins the file".to_owned(),
            ));
            continue;
        }
        digests.push(digest);
    }
    if faults.is_empty() {
        Ok(digests)
    } else {
        Err(faults)
    }
}

impl LoadedCommit {
    /// All paths that the objects reference.
    pub fn needed_paths(&self) -> BTreeSet<&str> {
        let file_refs = self.objects.iter().flat_map(|object| &object.file_refs);
        file_refs
            .flat_map(|file_ref| &file_ref.paths)
            .map(String::as_str)
            .collect()
    }
}

fn set_field(spec: &mut Value, path: &str, text: String) {
    let Some((parent, field)) = path.rsplit_once('/') else {
        return;
    };
    if let Some(Value::Object(map)) = spec.pointer_mut(parent) {
        map.insert(field.to_owned(), Value::String(text));
    }
}

#[cfg(test)]
mod tests {
    use super::{BadPath, normalize_path};

    #[test]
    fn a_path_stays_in_the_repository() {
        assert_eq!(
            normalize_path("", "site/index.html").as_deref(),
            Ok("site/index.html")
        );
        assert_eq!(
            normalize_path("apps/web", "../site/a").as_deref(),
            Ok("apps/site/a")
        );
        assert_eq!(normalize_path("apps", "./a//b").as_deref(), Ok("apps/a/b"));
        for (out, why) in [
            ("../a", BadPath::Outside),
            ("/etc/passwd", BadPath::Absolute),
            ("a/../../b", BadPath::Outside),
            ("", BadPath::Directory),
            (".", BadPath::Directory),
            ("a\\b", BadPath::Backslash),
            (".git/config", BadPath::Git),
            ("a/", BadPath::Directory),
            ("a/..", BadPath::Directory),
        ] {
            assert_eq!(normalize_path("", out), Err(why), "{out}");
        }
    }
}
