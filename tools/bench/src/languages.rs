//! The scheduler that `kelson framework new` writes, in each language.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use kelson_model::object::{DesiredObject, Namespace};
use kelson_testkit::{compiled, programs};
use serde_json::json;

use crate::options::Options;
use crate::service::object;

/// As `kelson framework new` calls them.
pub const LANGUAGES: [&str; 5] = ["rust", "c", "js", "go", "python"];

/// A framework that keeps some tasks running.
#[derive(Debug)]
pub struct Keeper {
    /// What it is called.
    pub name: String,
    /// Its one kind.
    pub kind: String,
    /// Its scheduler.
    pub component: Vec<u8>,
}

impl Keeper {
    /// Makes a project and builds it; each number has a kind and a component of its own.
    ///
    /// # Errors
    /// The tools are not there, which `cargo xtask prepare` brings, or they fail.
    pub fn build(options: Options, language: &str, number: usize) -> Result<Keeper> {
        let path = programs::path_for(language)?.context("the tools are missing")?;
        let (name, home) = (format!("keeper{number}"), tempfile::tempdir()?);
        compiled::share_as_cache(home.path())?;
        let kelson = |folder: &Path, arguments: &[&str]| {
            let mut command = Command::new(programs::kelson()?);
            command.arg("framework").args(arguments).env("PATH", &path);
            command.env("XDG_CACHE_HOME", home.path());
            let done = command.current_dir(folder).output()?;
            let output = String::from_utf8_lossy(&done.stderr);
            ensure!(done.status.success(), "{output}");
            Ok(())
        };
        kelson(home.path(), &["new", "--lang", language, &name])?;
        let project = home.path().join(&name);
        if language == "rust" {
            // What all of them stand on is built once.
            let built = options.scratch()?.join(language);
            std::fs::create_dir_all(&built)?;
            std::os::unix::fs::symlink(built, project.join(".kelson/build"))?;
        }
        kelson(&project, &["build"])?;
        Ok(Keeper {
            component: std::fs::read(project.join(format!("frameworks/{name}.wasm")))?,
            kind: format!("Keeper{number}"),
            name,
        })
    }

    /// A workload of so many small tasks.
    #[must_use]
    pub fn workload(&self, namespace: Namespace, name: &str, count: u64) -> DesiredObject {
        let resources = json!({"cpus": "0.02", "memory": "15Mi", "disk": "0"});
        let spec = json!({"count": count, "run": {"command": "serve"}, "resources": resources});
        object(&self.kind, namespace, name, spec)
    }
}
