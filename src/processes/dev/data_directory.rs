//! The data directory of a `dev`: locked while it runs, bound to one repository.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kelson_agent::AgentError;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::port::command_line;
use crate::dev_directory::{self, Ready, Starting, ready_file, starting_file};
use crate::exit::{Exit, Failure};
use crate::files;

/// How long the agent of a previous `dev` on this directory may take to exit.
const AGENT_EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of volumes listed by name.
const MAX_LISTED_VOLUMES: usize = 5;

/// Whether to erase the data of a previous `dev` first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reset {
    /// Keep it.
    No,
    /// Erase it, but fail if there are volumes.
    UnlessVolumes,
    /// Erase it, including all volumes.
    WithVolumes,
}

/// A data directory that stays locked until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    _lock: File,
}

/// `dev.json`: the repository that the data belongs to.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    repository: PathBuf,
}

impl DataDirectory {
    /// Locks a repository's data directory: `given`, or its default. A reset also kills running
    /// tasks.
    ///
    /// # Errors
    /// It is locked, belongs to another repository, cannot be written, or has volumes that the
    /// reset may not delete.
    pub(crate) fn acquire(given: Option<&Path>, repository: &Path, reset: Reset) -> Result<Self> {
        let path = match given {
            Some(path) => path.to_owned(),
            None => dev_directory::default_data_dir(&dev_directory::state_home()?, repository),
        };
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("cannot create the data directory {}", path.display()))?;
        let path = path.canonicalize()?;
        let directory = Self {
            _lock: lock(&path)?,
            path,
        };
        if reset == Reset::UnlessVolumes {
            directory.ensure_no_volumes()?;
        }
        if reset != Reset::No {
            directory.reset()?;
        }
        directory.bind(repository)?;
        directory.remove_ready();
        // A pointer is needed only for a non-default directory.
        if given.is_some()
            && let Ok(home) = dev_directory::state_home()
        {
            let own = dev_directory::default_data_dir(&home, repository);
            if own.canonicalize().ok().as_deref() != Some(&directory.path)
                && let Err(error) = dev_directory::write_pointer(&own, &directory.path)
            {
                tracing::debug!(%error, "cannot record the data directory; clients need --addr");
            }
        }
        let starting = Starting {
            pid: std::process::id(),
            data_dir: directory.path.clone(),
            repository: repository.to_owned(),
        };
        let mark = starting_file(&directory.path);
        files::replace(&mark, &serde_json::to_vec(&starting)?)?;
        Ok(directory)
    }

    /// Writes `ready.json` and removes `starting.json`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn write_ready(&self, ready: &Ready) -> Result<()> {
        files::replace(&ready_file(&self.path), &serde_json::to_vec(ready)?)?;
        self.remove_starting();
        Ok(())
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes `ready.json`.
    pub(crate) fn remove_ready(&self) {
        // A missing file is fine.
        drop(std::fs::remove_file(ready_file(&self.path)));
    }

    fn remove_starting(&self) {
        // A missing file is fine.
        drop(std::fs::remove_file(starting_file(&self.path)));
    }

    fn bind(&self, repository: &Path) -> Result<()> {
        let file = self.path.join("dev.json");
        if let Ok(bytes) = files::read_bounded(&file, 64 << 10) {
            let binding: Binding = serde_json::from_slice(&bytes)
                .with_context(|| format!("cannot read {}", file.display()))?;
            if binding.repository != repository {
                return Err(Failure::usage(format!(
                    "the data directory {} belongs to the repository {}",
                    self.path.display(),
                    binding.repository.display()
                ))
                .with_hint("choose another one with --data-dir, or erase it with --reset")
                .into());
            }
            return Ok(());
        }
        let binding = Binding {
            repository: repository.to_owned(),
        };
        files::replace(&file, &serde_json::to_vec(&binding)?)
    }

    /// Fails if there are volumes, whose deletion needs explicit confirmation.
    fn ensure_no_volumes(&self) -> Result<()> {
        let volumes = kelson_agent::stored_volumes(&self.path.join("agent"))
            .context("cannot list the volumes")?;
        if volumes.is_empty() {
            return Ok(());
        }
        let named = volumes
            .iter()
            .take(MAX_LISTED_VOLUMES)
            .cloned()
            .collect::<Vec<_>>();
        let more = match volumes.len().saturating_sub(MAX_LISTED_VOLUMES) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let message = format!(
            "--reset deletes these volumes and their data: {}{more}",
            named.join(", ")
        );
        Err(Failure::new(Exit::CheckFailed, message)
            .with_hint("nothing was changed; confirm with `--reset --yes`")
            .into())
    }

    /// Removes the files of a `dev`, and nothing else.
    fn reset(&self) -> Result<()> {
        kill_tasks(&self.path.join("agent"))?;
        for name in ["kernel", "agent", "logs"] {
            let directory = self.path.join(name);
            if directory.is_dir() {
                kelson_agent::remove_tree(&directory)
                    .with_context(|| format!("cannot remove {}", directory.display()))?;
            }
        }
        drop(std::fs::remove_file(self.path.join("dev.json")));
        Ok(())
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        self.remove_starting();
    }
}

fn lock(path: &Path) -> Result<File> {
    let name = path.join("lock");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&name)
        .with_context(|| format!("cannot open {}", name.display()))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut text = String::new();
        let read = (&mut file).take(32).read_to_string(&mut text);
        let pid: Option<u32> = read.ok().and_then(|_| text.trim().parse().ok());
        let who = pid.map_or_else(
            || "another kelson dev".to_owned(),
            |pid| format!("process {pid} ({})", command_line(pid)),
        );
        return Err(Failure::usage(format!(
            "the data directory {} is in use by {who}",
            path.display()
        ))
        .with_hint("stop it, or choose another directory with --data-dir")
        .into());
    }
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}

/// Kills the tasks of an agent's directory, with their descendants. Waits for the exiting agent of
/// a previous `dev`.
fn kill_tasks(agent: &Path) -> Result<()> {
    let started = Instant::now();
    loop {
        match kelson_agent::kill_all_tasks(agent) {
            Err(AgentError::DirectoryLocked { .. }) if started.elapsed() < AGENT_EXIT_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(50));
            }
            ended => return ended.context("cannot stop its tasks"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::dev_directory::LiveDev;
    use crate::exit::exit_for_error;

    #[test]
    fn the_lock_is_exclusive_and_names_its_holder() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let repository = Path::new("/a/repository");
        let first = DataDirectory::acquire(Some(&data), repository, Reset::No).unwrap();
        let error = DataDirectory::acquire(Some(&data), repository, Reset::No).unwrap_err();
        assert_eq!(exit_for_error(&error), Exit::Usage);
        assert!(
            error.to_string().contains(&std::process::id().to_string()),
            "{error}"
        );
        drop(first);
        DataDirectory::acquire(Some(&data), repository, Reset::No).unwrap();
    }

    #[test]
    fn a_dev_is_found_as_starting_from_the_moment_that_it_holds_its_data() {
        let folder = tempfile::tempdir().unwrap();
        let (data, repository) = (folder.path().join("data"), Path::new("/a/repository"));
        let directory = DataDirectory::acquire(Some(&data), repository, Reset::No).unwrap();
        let found = dev_directory::live_in(&data).unwrap();
        assert!(
            matches!(&found, LiveDev::Starting(starting) if starting.repository == repository
                && starting.pid == std::process::id()),
            "{found:?}"
        );
        let ready = Ready {
            dns: None,
            ingress: None,
            ingress_tls: None,
            ui: None,
            event: "ready".into(),
            address: "http://127.0.0.1:1".into(),
            pid: std::process::id(),
            data_dir: data.clone(),
            repository: repository.to_owned(),
            branch: "main".into(),
            path: None,
            agent: "agt_1".into(),
            version: "0.1.0".into(),
        };
        directory.write_ready(&ready).unwrap();
        assert_eq!(dev_directory::live_in(&data), Some(LiveDev::Ready(ready)));
        directory.remove_ready();
        assert_eq!(dev_directory::live_in(&data), None);
        drop(directory);
        drop(DataDirectory::acquire(Some(&data), repository, Reset::No).unwrap());
        assert_eq!(dev_directory::live_in(&data), None, "it did not come up");
    }

    #[test]
    fn a_data_directory_belongs_to_one_repository_until_it_is_reset() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        drop(DataDirectory::acquire(Some(&data), Path::new("/a"), Reset::No).unwrap());
        std::fs::create_dir(data.join("kernel")).unwrap();
        std::fs::write(data.join("precious"), "x").unwrap();
        let error = DataDirectory::acquire(Some(&data), Path::new("/b"), Reset::No).unwrap_err();
        assert!(error.to_string().contains("/a"), "{error}");
        let directory =
            DataDirectory::acquire(Some(&data), Path::new("/b"), Reset::UnlessVolumes).unwrap();
        assert!(!directory.path().join("kernel").exists());
        assert!(directory.path().join("precious").exists());
    }

    #[test]
    fn a_reset_deletes_volumes_only_with_confirmation() {
        let directory = tempfile::tempdir().unwrap();
        let (data, repository) = (directory.path().join("data"), Path::new("/a"));
        let file = data.join("agent/volumes/vol_3/data/file");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "precious").unwrap();
        let take = |reset| DataDirectory::acquire(Some(&data), repository, reset);
        let error = take(Reset::UnlessVolumes).unwrap_err();
        assert_eq!(exit_for_error(&error), Exit::CheckFailed);
        assert!(error.to_string().contains("vol_3"), "{error}");
        assert!(file.exists());
        drop(take(Reset::WithVolumes).unwrap());
        assert!(!file.exists());
    }
}
