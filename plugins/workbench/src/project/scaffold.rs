//! Creates a project from a template.

use std::path::Path;

use anyhow::{Result, bail};
use kelson_model::object::is_valid_name;

use super::embedded::{embedded_files, write};
use super::toolchain::{Project, Toolchain};

/// The directories of `sdk/templates`, each with its SDK.
pub const TEMPLATES: [(&str, &str); 7] = [
    ("rust", "rust"),
    ("python", "python"),
    ("ts", "js"),
    ("js", "js"),
    ("go", "go"),
    ("c", "c"),
    ("java", "java"),
];

/// Writes a project into an empty or missing directory. Its kind is its name in upper camel case,
/// and `is_taken` checks both.
///
/// # Errors
/// The name is invalid or taken, or the directory is not empty or not writable.
pub fn scaffold(
    directory: &Path,
    name: &str,
    template: &str,
    is_taken: impl Fn(&str) -> bool,
) -> Result<Project> {
    if !is_valid_name(name) || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        bail!("invalid name '{name}': use 1 to 63 of a-z, 0-9 and -, starting with a letter");
    }
    let kind = kind_of(name);
    if is_taken(name) || is_taken(&kind) {
        bail!("{name:?} is a built-in name; choose another");
    }
    let mut entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    if entries.any(|entry| entry.file_name() != ".git") {
        bail!("{} is not empty; nothing was written", directory.display());
    }
    let Some((_, language)) = TEMPLATES.iter().find(|(it, _)| *it == template) else {
        bail!("there is no template for {template}");
    };
    let toolchain = Toolchain::for_language(language)?;
    let mut files = embedded_files("templates/all")?;
    files.extend(embedded_files(&format!("templates/{template}"))?);
    let is_used = |content: &Vec<u8>| {
        let text = String::from_utf8_lossy(content);
        text.split(|it: char| !it.is_alphanumeric())
            .any(|word| word == kind)
    };
    if kind != "MyKind" && files.values().any(is_used) {
        bail!("{kind} is already an identifier in the project's source; choose another name");
    }
    let tests = toolchain
        .tests
        .as_deref()
        .unwrap_or("kelson framework test");
    let filled = |text: &str| {
        text.replace("my-framework", name)
            .replace("MyKind", &kind)
            .replace("MY-TOOLS", &toolchain.installs().join(" && "))
            .replace("MY-TESTS", tests)
    };
    for (path, content) in files {
        let content = filled(&String::from_utf8_lossy(&content));
        write(&directory.join(filled(&path)), content.as_bytes())?;
    }
    Project::open(directory)
}

fn kind_of(name: &str) -> String {
    let words = name.split('-').filter_map(|word| word.split_at_checked(1));
    let words = words.map(|(first, rest)| first.to_uppercase() + rest);
    words.collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::project::files::files_below;

    #[test]
    fn each_template_creates_a_named_project_and_overwrites_nothing() {
        for (template, _) in TEMPLATES {
            let directory = tempfile::tempdir().unwrap();
            let new = |name| scaffold(directory.path(), name, template, |it| it == "Job");
            for bad in ["Lamps", "9lives", "job", "framework", ""] {
                assert!(new(bad).is_err(), "{bad}");
            }
            new("street-lamp").unwrap();
            for file in [".github/workflows/test.yml", ".vscode/settings.json"] {
                assert!(directory.path().join(file).is_file(), "{template}: {file}");
            }
            let files = files_below(directory.path()).unwrap().into_iter();
            let all: String = files
                .map(|it| std::fs::read_to_string(it.1).unwrap())
                .collect();
            assert!(all.contains("kind: StreetLamp"));
            for left in ["my-framework", "MyKind", "MY-"] {
                assert!(!all.contains(left), "{template}: {left}");
            }
            let again = new("other").err().unwrap().to_string();
            assert!(again.contains("not empty"), "{again}");
        }
    }
}
