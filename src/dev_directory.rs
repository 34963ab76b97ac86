//! Locates the data directory of `kelson dev`, so that a client finds the cluster of the current
//! repository.
//!
//! The default is `${XDG_STATE_HOME:-~/.local/state}/kelson/dev/<hash of the repository's path>`. A
//! `dev` with another data directory leaves a pointer there (`elsewhere.json`).

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::files;

/// The record that `dev` prints as its first line and writes to `ready.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ready {
    /// Always `ready`.
    pub(crate) event: String,
    /// `http://127.0.0.1:7460`.
    pub(crate) address: String,
    /// The process id of `dev`.
    pub(crate) pid: u32,
    /// Its data directory.
    pub(crate) data_dir: PathBuf,
    /// The repository that it tracks.
    pub(crate) repository: PathBuf,
    /// The branch that it tracks.
    pub(crate) branch: String,
    /// The manifest directory, if `--path` names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
    /// `agt_1`.
    pub(crate) agent: String,
    /// The version of the binary.
    pub(crate) version: String,
    /// The address of the DNS server, as `HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dns: Option<String>,
    /// The address of the ingress, as `HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ingress: Option<String>,
    /// The address of the ingress for TLS, as `HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ingress_tls: Option<String>,
    /// The URL of the web UI.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ui: Option<String>,
}

/// What `dev` writes to `starting.json` while it holds the data directory and is not ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Starting {
    /// The process id of `dev`.
    pub(crate) pid: u32,
    /// Its data directory.
    pub(crate) data_dir: PathBuf,
    /// The repository that it tracks.
    pub(crate) repository: PathBuf,
}

/// A `dev` that is alive.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "only a few exist at a time")]
pub(crate) enum LiveDev {
    /// It is ready.
    Ready(Ready),
    /// It is still starting.
    Starting(Starting),
}

impl LiveDev {
    fn repository(&self) -> &Path {
        match self {
            Self::Ready(ready) => &ready.repository,
            Self::Starting(starting) => &starting.repository,
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DataDirPointer {
    data_dir: PathBuf,
}

const READY: &str = "ready.json";
const STARTING: &str = "starting.json";
const POINTER_FILE: &str = "elsewhere.json";

/// The base directory for state: `$XDG_STATE_HOME`, else `~/.local/state`.
///
/// # Errors
/// Neither `XDG_STATE_HOME` nor `HOME` is set.
pub(crate) fn state_home() -> Result<PathBuf> {
    let absolute = |name: &str| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/state")))
        .context("no data directory: set XDG_STATE_HOME or HOME, or pass --data-dir")
}

/// The data directory of `dev` for a repository at `repository` (canonical), below `state_home`.
pub(crate) fn default_data_dir(state_home: &Path, repository: &Path) -> PathBuf {
    let hash = Sha256::digest(repository.as_os_str().as_encoded_bytes());
    let name = hex::encode(hash.get(..8).unwrap_or_default());
    state_home.join("kelson/dev").join(name)
}

/// The path of `ready.json`.
pub(crate) fn ready_file(data_dir: &Path) -> PathBuf {
    data_dir.join(READY)
}

/// The path of `starting.json`.
pub(crate) fn starting_file(data_dir: &Path) -> PathBuf {
    data_dir.join(STARTING)
}

/// Writes a pointer to `data_dir` into the repository's default data directory.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn write_pointer(own: &Path, data_dir: &Path) -> Result<()> {
    std::fs::create_dir_all(own).with_context(|| format!("cannot create {}", own.display()))?;
    let pointer = DataDirPointer {
        data_dir: data_dir.to_owned(),
    };
    files::replace(&own.join(POINTER_FILE), &serde_json::to_vec(&pointer)?)
}

/// The ready record in this data directory, if its `dev` is alive.
pub(crate) fn ready_in(data_dir: &Path) -> Option<Ready> {
    let ready: Ready = read(&ready_file(data_dir))?;
    is_alive(ready.pid).then_some(ready)
}

/// The live `dev` with this data directory.
pub(crate) fn live_in(data_dir: &Path) -> Option<LiveDev> {
    let starting = || {
        let starting: Starting = read(&starting_file(data_dir))?;
        is_alive(starting.pid).then_some(LiveDev::Starting(starting))
    };
    // `ready.json` is written before `starting.json` is removed, so a second check closes the race.
    let ready = || ready_in(data_dir).map(LiveDev::Ready);
    ready().or_else(starting).or_else(ready)
}

/// The live `dev` whose repository contains `directory` (canonical).
pub(crate) fn find_live(state_home: &Path, directory: &Path) -> Option<LiveDev> {
    directory.ancestors().find_map(|repository| {
        let own = default_data_dir(state_home, repository);
        let in_default = live_in(&own);
        let via_pointer = || {
            let pointer: DataDirPointer = read(&own.join(POINTER_FILE))?;
            live_in(&pointer.data_dir)
        };
        in_default
            .or_else(via_pointer)
            .filter(|live| live.repository() == repository)
    })
}

fn read<T: DeserializeOwned>(file: &Path) -> Option<T> {
    let bytes = files::read_bounded(file, 64 << 10).ok()?;
    serde_json::from_slice(&bytes).ok()
}

/// Whether this process exists and is not a zombie.
pub(crate) fn is_alive(pid: u32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return false;
    };
    // The state follows the name, which is in parentheses and may contain any character.
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| !matches!(rest.trim_start().chars().next(), Some('Z' | 'X') | None))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn ready(data_dir: &Path, repository: &Path, pid: u32) -> Ready {
        Ready {
            dns: None,
            ingress: None,
            ingress_tls: None,
            ui: None,
            event: "ready".into(),
            address: "http://127.0.0.1:7460".into(),
            pid,
            data_dir: data_dir.to_owned(),
            repository: repository.to_owned(),
            branch: "main".into(),
            path: None,
            agent: "agt_1".into(),
            version: "0.1.0".into(),
        }
    }

    fn write(data_dir: &Path, ready: &Ready) {
        std::fs::create_dir_all(data_dir).unwrap();
        std::fs::write(ready_file(data_dir), serde_json::to_vec(ready).unwrap()).unwrap();
    }

    #[test]
    fn the_ready_line_has_the_documented_shape() {
        let line = serde_json::to_string(&ready(Path::new("/d"), Path::new("/r"), 4242)).unwrap();
        assert_eq!(
            line,
            r#"{"event":"ready","address":"http://127.0.0.1:7460","pid":4242,"dataDir":"/d","repository":"/r","branch":"main","agent":"agt_1","version":"0.1.0"}"#
        );
    }

    #[test]
    fn a_client_deep_in_a_repository_finds_its_dev() {
        let directory = tempfile::tempdir().unwrap();
        let (state, repository) = (
            directory.path().join("state"),
            directory.path().join("repo"),
        );
        let own = default_data_dir(&state, &repository);
        write(&own, &ready(&own, &repository, std::process::id()));
        let found = find_live(&state, &repository.join("kelson/deep")).unwrap();
        assert_eq!(found.repository(), repository);
        assert_eq!(find_live(&state, &directory.path().join("other")), None);
    }

    #[test]
    fn a_dev_with_a_custom_data_directory_is_found_by_its_pointer() {
        let directory = tempfile::tempdir().unwrap();
        let (state, repository) = (
            directory.path().join("state"),
            directory.path().join("repo"),
        );
        let data = directory.path().join("data");
        write(&data, &ready(&data, &repository, std::process::id()));
        write_pointer(&default_data_dir(&state, &repository), &data).unwrap();
        assert!(find_live(&state, &repository).is_some());
    }

    #[test]
    fn a_dev_that_has_died_is_not_found() {
        let directory = tempfile::tempdir().unwrap();
        let own = default_data_dir(directory.path(), Path::new("/repo"));
        // No process has the highest id: the system's limit is below it.
        write(&own, &ready(&own, Path::new("/repo"), u32::MAX));
        assert_eq!(find_live(directory.path(), Path::new("/repo")), None);
    }
}
