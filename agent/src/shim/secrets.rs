//! The secrets of a task, in the memory of its shim.
//!
//! The shim's standard input is a file in memory with all of them. Each file of the task that holds
//! one is such a file too, and what stands in the task's directory is a link to it in `/proc`. So
//! they outlive an agent, and are gone with the shim.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use kelson_agent_core::Environment;
use kelson_trust::{in_memory, path_of_open};
use rustix::fs::fchmod;
use serde::{Deserialize, Serialize};

use crate::files::{lay_link, mode_of};
use crate::record::{SECRETS, WORK};

/// Most bytes of the files of one bundle together.
const MAX_FILES: usize = 4 << 20;
/// More bytes than a bundle has as JSON.
const MAX_BUNDLE: u64 = 64 << 20;

/// All of a task that is secret.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// Variables.
    pub(crate) environment: Environment,
    /// Files by their paths in the work directory.
    files: BTreeMap<String, Vec<u8>>,
}

impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secrets)")
    }
}

impl Bundle {
    pub(crate) fn is_empty(&self) -> bool {
        self.environment.is_empty() && self.files.is_empty()
    }

    /// It as the standard input of a shim.
    pub(crate) fn into_input(self) -> std::io::Result<File> {
        in_memory(&serde_json::to_vec(&self)?)
    }

    /// Takes a file.
    ///
    /// # Errors
    /// There is no room for it.
    pub(crate) fn add_file(&mut self, path: String, content: Vec<u8>) -> Result<(), String> {
        if self.files.values().map(Vec::len).sum::<usize>() + content.len() > MAX_FILES {
            return Err(format!(
                "files with secrets in them have at most {MAX_FILES} bytes together"
            ));
        }
        self.files.insert(path, content);
        Ok(())
    }

    /// That of the task with this directory, whose shim has done [`hold`].
    pub(super) fn of(directory: &Path) -> Result<Self, String> {
        let mut json = Vec::new();
        let file = File::open(directory.join(SECRETS));
        let read = file.and_then(|file| file.take(MAX_BUNDLE).read_to_end(&mut json));
        read.map_err(|error| format!("its secrets cannot be read: {error}"))?;
        // What the reader of JSON says would quote them.
        serde_json::from_slice(&json).map_err(|_| "its shim was not given its secrets".to_owned())
    }
}

/// Makes the secrets of this shim's task readable, for as long as what it gives is held. Works in
/// the task's directory.
pub(super) fn hold() -> Result<Vec<File>, String> {
    let here = Path::new(".");
    let linked = lay_link(here, SECRETS, &path_of_open(&std::io::stdin()));
    linked.map_err(|error| format!("its secrets: {error}"))?;
    let lay = |(path, content): (String, Vec<u8>)| {
        let say = |error: std::io::Error| format!("the file '{path}': {error}");
        let file = in_memory(&content).map_err(say)?;
        fchmod(&file, mode_of(&content)).map_err(|error| say(error.into()))?;
        lay_link(Path::new(WORK), &path, &path_of_open(&file)).map_err(say)?;
        Ok(file)
    };
    Bundle::of(here)?.files.into_iter().map(lay).collect()
}
