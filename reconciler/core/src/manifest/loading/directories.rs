//! Expands a directory in `run.files` to one item per file, so that nothing later sees directories.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use serde_json::Value;

use super::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use super::resolve::FileReference;
use super::source_digest;

/// Maximum number of items in `run.files`, as in the template's schema.
const MAX_FILES: usize = 1000;

/// A directory of the commit.
#[derive(Debug, Clone)]
pub struct Directory {
    /// From the repository's root.
    pub path: String,
    /// Its files at any depth, relative to it and sorted; or why they cannot be listed.
    pub files: Result<Vec<String>, String>,
}

impl FileReference {
    /// The pointer, from the specification, of the item of `run.files` whose `source` this is.
    pub fn file_item(&self) -> Option<&str> {
        self.pointer.strip_prefix("/spec")?.strip_suffix("/source")
    }
}

impl LoadedCommit {
    /// Expands each `source` for which `find` returns a directory. Returns whether there was any.
    pub fn expand_directories(
        &mut self,
        mut find: impl FnMut(&FileReference) -> Option<Directory>,
    ) -> bool {
        let (mut is_any, mut faults) = (false, Vec::new());
        for object in self.objects.clone().iter() {
            let mut expanded = None;
            for file_ref in &object.file_refs {
                let Some(directory) = file_ref.file_item().and_then(|_| find(file_ref)) else {
                    continue;
                };
                let copy = expanded.get_or_insert_with(|| LoadedObject::clone(object));
                if let Err(why) = expand(copy, file_ref, &directory) {
                    let message = format!("the directory {} cannot be used: {why}", directory.path);
                    let hint = format!("name a directory of 1 to {MAX_FILES} files, or an archive");
                    faults.push(diagnostic_at(
                        object,
                        &file_ref.pointer,
                        Code::MissingFile,
                        message,
                        hint,
                    ));
                    break;
                }
            }
            if let Some(expanded) = expanded {
                self.objects.insert(Arc::new(expanded));
                is_any = true;
            }
        }
        self.reject(faults);
        is_any
    }
}

/// The first file replaces the directory and the others are appended, so that the remaining items
/// keep their indexes.
fn expand(
    object: &mut LoadedObject,
    file_ref: &FileReference,
    directory: &Directory,
) -> Result<(), String> {
    const MALFORMED: &str = "it is not an item of run.files";
    let names = directory.files.as_ref().map_err(String::clone)?;
    let at = file_ref.file_item().ok_or(MALFORMED)?;
    let (list, index) = at.rsplit_once('/').ok_or(MALFORMED)?;
    let index: usize = index.parse().map_err(|_| MALFORMED)?;
    let mut spec = object.desired.spec.value();
    let item = spec.pointer(at).cloned().ok_or(MALFORMED)?;
    let items = spec
        .pointer_mut(list)
        .and_then(Value::as_array_mut)
        .ok_or(MALFORMED)?;
    let added = names.len().checked_sub(1).ok_or("it has no files")?;
    let appended = items.len()..items.len() + added;
    if appended.end > MAX_FILES {
        return Err(format!("the task would have more than {MAX_FILES} files"));
    }
    items.resize(appended.end, item);
    object.file_refs.retain(|it| it != file_ref);
    for (index, name) in std::iter::once(index).chain(appended.clone()).zip(names) {
        for field in ["path", "source"] {
            if let Some(Value::String(path)) = items.get_mut(index).and_then(|it| it.get_mut(field))
            {
                *path = match path.trim_end_matches('/') {
                    "." => name.clone(),
                    parent => format!("{parent}/{name}"),
                };
            }
        }
        // The directory stays among the paths, so that a new file in it invalidates the object.
        let mut paths = vec![format!("{}/{name}", directory.path)];
        paths.extend(file_ref.paths.iter().cloned());
        object.file_refs.push(FileReference {
            pointer: format!("/spec{list}/{index}/source"),
            digest_at: format!("{list}/{index}/digest"),
            paths,
            secret: None,
        });
    }
    object
        .spans
        .generate(&format!("/spec{list}"), appended, &format!("/spec{at}"));
    object.desired.spec = spec.into();
    // A renamed file is a change by the author, although the manifest and the contents are equal.
    let names = Digest::of(names.join("\0").as_bytes());
    let written = object.desired.written.as_ref();
    object.desired.written = written.map(|it| source_digest::with_files(it, [&names]));
    Ok(())
}
