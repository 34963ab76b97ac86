//! The result of an install, upgrade or uninstall: files to write and delete.

use kelson_model::secret::SecretName;
use kelson_reconciler::source::Edits;
use kelson_reconciler_core::manifest::{decode_lossy, is_within};
use similar::TextDiff;

use crate::error::Error;
use crate::instance::Instance;
use crate::repository::Repository;
use crate::secrets::MissingSecret;

/// One commit's worth of edits.
#[derive(Debug, Clone)]
pub struct Change {
    /// The commit message.
    pub message: String,
    /// The instance that the request names, as it will be; after an uninstall, as it was.
    pub instance: Instance,
    /// The dependencies that are installed with it, each after its own.
    pub added: Vec<Instance>,
    /// The dependencies that were installed before.
    pub reused: Vec<Instance>,
    /// Every file of the instances, including unchanged ones that may not be committed yet.
    pub files: Edits,
    /// What the user should know, a sentence each.
    pub notes: Vec<String>,
    /// A sentence for each derived secret that would keep a value which no longer works.
    pub outdated: Vec<String>,
    /// The secrets that are still to be generated.
    pub(crate) missing: Vec<MissingSecret>,
    /// The secrets that get a new value.
    pub(crate) generated: Vec<SecretName>,
}

impl Change {
    /// The instances whose files it writes, dependencies first.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.added.iter().chain([&self.instance])
    }

    /// Its paths outside the vendored copies, such as overlays and secrets, which users edit.
    pub fn user_files(&self) -> Vec<&str> {
        let paths = self.files.keys().map(String::as_str);
        paths
            .filter(|path| !self.instances().any(|it| is_within(path, &it.folder)))
            .collect()
    }

    /// The edits that differ from a repository.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn differences(&self, repository: &Repository) -> Result<Edits, Error> {
        let mut edits = Edits::new();
        for (path, after) in &self.files {
            if repository.read(path)? != *after {
                edits.insert(path.clone(), after.clone());
            }
        }
        Ok(edits)
    }

    /// The change of the user's overlays, as a unified diff.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub fn overlay_diff(&self, repository: &Repository) -> Result<String, Error> {
        let mut text = String::new();
        for path in self.instances().map(Instance::overlay) {
            let after = self.files.get(&path).cloned().flatten();
            let [before, after] =
                [repository.read(&path)?, after].map(|it| decode_lossy(&it.unwrap_or_default()));
            let diff = TextDiff::from_lines(before.as_str(), after.as_str());
            let (old, new) = (format!("a/{path}"), format!("b/{path}"));
            text.push_str(&diff.unified_diff().header(&old, &new).to_string());
        }
        Ok(text)
    }
}
