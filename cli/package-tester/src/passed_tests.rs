//! Remembers which tests have passed on which files, so that a long run can be resumed.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use kelson_model::id::Digest;
use kelson_package_manager::{EpisodeResult, PackageTest};

use crate::runner::TestRunner;

/// The last outcome of one test on the current files of a package and its dependencies.
pub struct PassedTest(PathBuf);

impl PassedTest {
    /// Its entry in `directory`. The files of other tests do not affect it.
    ///
    /// # Errors
    /// A test or a dependency is invalid.
    pub fn new(directory: &Path, runner: &TestRunner, test: &PackageTest) -> Result<Self> {
        let mut packages = runner.packages()?;
        if let Some(own) = packages.get_mut(&runner.package.name) {
            for other in own.tests()?.iter().filter(|it| it.name != test.name) {
                own.files.remove(&other.path);
            }
        }
        let digests = packages.values().map(|it| it.digest().to_string());
        let key = String::from_iter(digests) + env!("CARGO_PKG_VERSION");
        Ok(Self(directory.join(Digest::of(key.as_bytes()).to_string())))
    }

    /// The results of its drill, if its last run passed.
    pub fn read(&self) -> Option<Vec<EpisodeResult>> {
        serde_json::from_slice(&fs::read(&self.0).ok()?).ok()
    }

    /// Stores the results of a run that passed, or forgets them after one that failed.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn write(&self, results: Option<&[EpisodeResult]>) -> Result<()> {
        let written = match results.map(serde_json::to_vec).transpose()? {
            Some(bytes) => fs::create_dir_all(self.0.with_file_name(""))
                .and_then(|()| fs::write(&self.0, bytes)),
            None => match fs::remove_file(&self.0) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
        };
        written.with_context(|| format!("cannot update {}", self.0.display()))
    }
}
