//! Finds and decodes the input files, and detects their format.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use kelson_reconciler_core::manifest::decode_text;

use crate::tree::Node;
use crate::workload::Application;
use crate::{Format, Level, Options, compose, parse};

/// The size limit of one input file.
pub const MAX_FILE_BYTES: u64 = 8 << 20;
const MAX_TOTAL_BYTES: usize = 32 << 20;
const MAX_FILES: usize = 2000;
pub(crate) const NO_KIND: &str = "this object has no `kind`; add one, such as `kind: Deployment`";
const TOO_LARGE: &str = "the file is larger than 8 MiB";

/// Reads a regular file, up to the size limit.
pub(crate) fn bytes_of(path: &Path) -> Result<Vec<u8>, String> {
    let failed = |error: std::io::Error| format!("cannot read the file: {error}");
    let metadata = fs::metadata(path).map_err(failed)?;
    if metadata.len() > MAX_FILE_BYTES {
        return Err(TOO_LARGE.to_owned());
    }
    if !metadata.is_file() {
        return Err("not a regular file; pass - to read standard input".to_owned());
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(failed)?.take(MAX_FILE_BYTES);
    file.read_to_end(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = decode_text(bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The documents of a file. A failure is recorded as an error.
pub(crate) fn load(name: &str, bytes: Result<Vec<u8>, String>, app: &mut Application) -> Vec<Node> {
    let text = bytes.and_then(|it| decode(&it)).map_err(|it| (0, it));
    let parsed = text.and_then(|text| {
        parse::documents(name, &text).map_err(|(line, mut message)| {
            if text.contains("{{") {
                message.push_str("; if this is a template, render it first (helm template)");
            }
            (line, message)
        })
    });
    parsed.unwrap_or_else(|(line, message)| {
        app.about_file(Level::Error, name, line, &message);
        Vec::new()
    })
}

/// The regular files below a directory, sorted, and at most one more than `limit`.
pub(crate) fn walk(directory: &Path, limit: usize, keep: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    let (mut found, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(next) = pending.pop().filter(|_| found.len() <= limit) {
        let entries = fs::read_dir(next).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries.map(|it| it.path()).filter(|it| keep(it)).collect();
        paths.sort();
        for path in paths {
            if path.is_file() {
                found.push(path);
            } else if path.is_dir() && !path.is_symlink() {
                pending.push(path);
            }
        }
    }
    found.sort();
    found.truncate(limit + 1);
    found
}

pub(crate) fn is_visible(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    !name.starts_with('.') && name != "node_modules"
}

/// The files of a Compose project. Any other directory is searched.
fn files_in(directory: &Path, options: &Options) -> Vec<PathBuf> {
    if options.format.is_none_or(|it| it == Format::Compose) {
        let files = compose::files_of(directory, options);
        if !files.is_empty() {
            return files;
        }
    }
    walk(directory, MAX_FILES, &|path| {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let is_input = ["yaml", "yml", "json"].iter().any(|it| extension == *it);
        is_visible(path) && (is_input || path.is_dir()) && !options.is_output(path)
    })
}

fn detect(node: &Node) -> Option<Format> {
    let has = |keys: &[&str]| node.first(keys).exists();
    let is_service = |it: &Node| it.first(&["image", "build"]).exists();
    if node
        .get("apiVersion")
        .peek()
        .is_some_and(|it| it.starts_with("kelson/"))
    {
        None
    } else if has(&["kind"]) && has(&["apiVersion", "metadata"]) {
        Some(Format::Kubernetes)
    } else if node.get("services").is_mapping() || has(&["include"]) {
        Some(Format::Compose)
    } else if has(&["name"]) && has(&["schedule", "parents", "command"]) && !has(&["id"]) {
        Some(Format::Chronos)
    } else if has(&[
        "cmd",
        "args",
        "container",
        "containers",
        "apps",
        "groups",
        "pods",
        "app.id",
    ]) {
        Some(Format::Marathon)
    } else {
        // The first Compose format has its services at the top level.
        (node.children().count() > 0 && node.children().all(is_service)).then_some(Format::Compose)
    }
}

fn lacks_kind(node: &Node) -> bool {
    node.get("apiVersion").exists() && node.get("metadata").exists() && !node.get("kind").exists()
}

pub(crate) fn read(options: &Options, app: &mut Application) -> Vec<(Format, Node)> {
    let mut files = Vec::new();
    for path in &options.paths {
        if path.is_dir() {
            files.extend(files_in(path, options).into_iter().map(|it| (it, false)));
        } else {
            files.push((path.clone(), true));
        }
    }
    let (mut found, mut total, count) = (Vec::new(), 0, files.len());
    let files = files.into_iter().map(|(path, is_explicit)| {
        let (name, bytes) = match path.to_str() {
            Some("-") if options.stdin.len() as u64 > MAX_FILE_BYTES => {
                ("<stdin>".to_owned(), Err(TOO_LARGE.to_owned()))
            }
            Some("-") => ("<stdin>".to_owned(), Ok(options.stdin.clone())),
            _ => {
                let short = path.strip_prefix(".").unwrap_or(&path);
                (short.display().to_string(), bytes_of(&path))
            }
        };
        (name, bytes, is_explicit)
    });
    let rendered = options
        .rendered
        .iter()
        .map(|it| (it.0.clone(), Ok(it.1.clone()), true));
    for (name, bytes, is_explicit) in files.chain(rendered) {
        total += bytes.as_ref().map_or(0, Vec::len);
        if count > MAX_FILES || total > MAX_TOTAL_BYTES {
            let message = "the input exceeds 2,000 files or 32 MiB; import it in parts";
            app.about_file(Level::Error, &name, 0, message);
            return Vec::new();
        }
        for document in load(&name, bytes, app) {
            for node in document.one_or_many() {
                let format = if is_explicit {
                    options.format.or_else(|| detect(node))
                } else {
                    detect(node).filter(|it| options.format.is_none_or(|only| only == *it))
                };
                // An override file need not have services.
                let follows_compose = found
                    .last()
                    .is_some_and(|it: &(Format, Node)| it.0 == Format::Compose);
                let is_override =
                    follows_compose && node.entries().all(|it| compose::is_section(it.0));
                match format.or(is_override.then_some(Format::Compose)) {
                    Some(format) => found.push((format, node.clone())),
                    None if lacks_kind(node) => {
                        let level = if is_explicit {
                            Level::Error
                        } else {
                            Level::Unconverted
                        };
                        app.add(level, node, NO_KIND);
                    }
                    None if is_explicit => app.error(
                        node,
                        "not a Compose, Kubernetes, Marathon or Chronos definition; \
                         if it is one, name the format with --from",
                    ),
                    None => app.add(Level::Unconverted, node, "skipped: not a known definition"),
                }
            }
        }
    }
    found
}
