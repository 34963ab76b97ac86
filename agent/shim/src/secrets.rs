//! Keeps a task's secrets in the memory of its shim.
//!
//! The shim's standard input is a memfd with all of them. Each task file that contains a secret is
//! a memfd too, and the task's directory has only a link to it in `/proc`. So secrets survive an
//! agent restart and disappear with the shim.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;

use rustix::fs::{MemfdFlags, Mode, SealFlags, fchmod, fcntl_add_seals, memfd_create};
use serde::{Deserialize, Serialize};

use crate::files::{create_link, mode_of, replace_link};
use crate::proc::descriptor_path;
use crate::record::{SECRETS, WORK};
use crate::spec::{Environment, Spec};

/// Maximum total size of the files in one bundle.
const MAX_FILE_BYTES: usize = 4 << 20;
/// An upper bound on a bundle's size as JSON.
const MAX_BUNDLE_BYTES: u64 = 64 << 20;

/// All secrets of a task.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SecretBundle {
    /// Variables.
    pub environment: Environment,
    /// Files by their paths in the work directory or container.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Arguments, by the placeholders that stand for them.
    #[serde(default)]
    pub arguments: BTreeMap<String, String>,
    /// The secrets of each init step.
    #[serde(default)]
    pub init: Vec<SecretBundle>,
}

impl std::fmt::Debug for SecretBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secrets)")
    }
}

impl SecretBundle {
    /// Whether it has no secret.
    pub fn is_empty(&self) -> bool {
        self.environment.is_empty() && self.files.is_empty() && self.init.iter().all(Self::is_empty)
    }

    /// Serializes the bundle into a memfd, for a shim's standard input.
    pub fn into_input(self) -> std::io::Result<File> {
        sealed_file(
            "secret",
            &serde_json::to_vec(&self)?,
            Mode::RUSR | Mode::WUSR,
        )
    }

    /// Replaces an argument with its value if it is a placeholder.
    pub(crate) fn reveal(&self, argument: &mut String) {
        if let Some(value) = self.arguments.get(argument.as_str()) {
            argument.clone_from(value);
        }
    }

    /// Adds a file.
    ///
    /// # Errors
    /// The total size would exceed the limit.
    pub fn add_file(&mut self, path: String, content: Vec<u8>) -> Result<(), String> {
        if self.files.values().map(Vec::len).sum::<usize>() + content.len() > MAX_FILE_BYTES {
            return Err(format!(
                "files that contain secrets must not exceed {MAX_FILE_BYTES} bytes in total"
            ));
        }
        self.files.insert(path, content);
        Ok(())
    }

    /// The files of all programs, which processes share through their work directory.
    pub(super) fn into_all_files(self) -> Vec<(String, Vec<u8>)> {
        let step_files = self.init.into_iter().flat_map(|step| step.files);
        step_files.chain(self.files).collect()
    }

    /// Selects the secrets of an init step, or of the main program.
    #[must_use]
    pub fn for_step(self, step: Option<usize>) -> Self {
        match step {
            Some(step) => self.init.into_iter().nth(step).unwrap_or_default(),
            None => self,
        }
    }

    /// Reads the bundle of the task in this directory, whose shim must be running.
    pub fn read(directory: &Path) -> Result<Self, String> {
        let mut json = Vec::new();
        let file = File::open(directory.join(SECRETS));
        let read = file.and_then(|file| file.take(MAX_BUNDLE_BYTES).read_to_end(&mut json));
        read.map_err(|error| format!("its secrets cannot be read: {error}"))?;
        // The JSON parser's error could quote a secret.
        serde_json::from_slice(&json).map_err(|_| "its shim did not receive its secrets".to_owned())
    }
}

/// Makes the task's secrets readable for as long as the returned files stay open. Runs in the
/// task's directory. The files of a container or sandbox go to its tmpfs instead.
pub(super) fn hold(spec: &Spec) -> Result<Vec<File>, String> {
    let (here, main) = (Path::new("."), &spec.main);
    let linked = create_link(here, SECRETS, &descriptor_path(&std::io::stdin()));
    linked.map_err(|error| format!("its secrets: {error}"))?;
    if main.container.is_some() {
        return Ok(Vec::new());
    }
    let mut held = Vec::new();
    for (path, content) in SecretBundle::read(here)?.into_all_files() {
        let describe = |error: std::io::Error| format!("the file '{path}': {error}");
        let target = match &main.sandbox {
            Some(sandbox) => sandbox.secret_file(&path).display().to_string(),
            None => {
                let file = sealed_file("secret", &content, mode_of(&content)).map_err(describe)?;
                let target = descriptor_path(&file);
                held.push(file);
                target
            }
        };
        let is_resumed = spec.init.iter().any(|it| it.is_finished);
        let link = if is_resumed {
            replace_link
        } else {
            create_link
        };
        link(Path::new(WORK), &path, &target).map_err(describe)?;
    }
    Ok(held)
}

/// Creates an immutable file in memory.
pub fn sealed_file(name: &str, content: &[u8], mode: Mode) -> std::io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut file = File::from(memfd_create(name, flags)?);
    file.write_all(content)?;
    fchmod(&file, mode)?;
    fcntl_add_seals(
        &file,
        SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK,
    )?;
    Ok(file)
}
