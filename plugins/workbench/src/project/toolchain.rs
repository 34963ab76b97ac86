//! Builds a project with its language's standard tools, as listed in each SDK's `toolchain.json`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;

use super::embedded::{WIT_DIR, embedded_files, sync_directory, write};
use super::files::{IGNORED_DIRS, files_below};
use super::wrap::component_of;

/// The SDKs, in detection order.
const LANGUAGES: [&str; 6] = ["rust", "go", "c", "python", "js", "java"];
/// The directories of a project that are not build inputs.
const NON_SOURCE_DIRS: [&str; 3] = ["frameworks", "kelson", "scenarios"];
/// The directories of project-local tools.
const LOCAL_TOOL_DIRS: [&str; 2] = ["node_modules/.bin", ".venv/bin"];

/// The build recipe of one language. `sdk/README.md` describes the fields.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Toolchain {
    marks: String,
    tools: Vec<Tool>,
    #[serde(default)]
    env: BTreeMap<String, String>,
    steps: Vec<Vec<String>>,
    output: String,
    pub(super) tests: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Tool {
    program: String,
    install: String,
    /// Whether only tests need it.
    #[serde(default, rename = "forTests")]
    is_for_tests: bool,
}

impl Toolchain {
    pub(super) fn for_language(language: &str) -> Result<Self> {
        let files = embedded_files(language)?;
        let text = files.get("toolchain.json").map_or(&[][..], Vec::as_slice);
        serde_json::from_slice(text)
            .with_context(|| format!("{language}/toolchain.json is invalid"))
    }

    /// The commands that install its tools.
    pub(super) fn installs(&self) -> Vec<&str> {
        let mut commands: Vec<&str> = self.tools.iter().map(|it| it.install.as_str()).collect();
        commands.dedup();
        commands
    }
}

/// The directory of a framework project.
#[derive(Debug)]
pub struct Project {
    directory: PathBuf,
    toolchain: Toolchain,
}

impl Project {
    /// Detects the project's language, and extracts the SDK and WIT files into `.kelson/`.
    ///
    /// # Errors
    /// The directory is not a project or is not writable.
    pub fn open(directory: &Path) -> Result<Self> {
        let directory = std::path::absolute(directory)?;
        if directory.join(".kelson").is_symlink() {
            bail!(
                ".kelson is a symbolic link, and its target would be overwritten; remove the link"
            );
        }
        let mut marks = Vec::new();
        for language in LANGUAGES {
            let toolchain = Toolchain::for_language(language)?;
            if directory.join(&toolchain.marks).is_file() && directory.join("scenarios").is_dir() {
                sync_directory(&directory.join(".kelson/sdk"), &embedded_files(language)?)?;
                sync_directory(&directory.join(".kelson/wit"), &embedded_files(WIT_DIR)?)?;
                return Ok(Self {
                    directory,
                    toolchain,
                });
            }
            marks.push(toolchain.marks);
        }
        bail!(
            "{} is not a framework project, which has scenarios/ and one of {}; change to a \
             project directory, or create one with `kelson framework new`",
            directory.display(),
            marks.join(", ")
        )
    }

    /// The missing build tools, each with its install command.
    pub fn missing(&self) -> Vec<(&str, &str)> {
        let path = self.path();
        let is_installed = |tool: &&Tool| {
            std::env::split_paths(&path).any(|directory| directory.join(&tool.program).is_file())
        };
        let tools = self
            .toolchain
            .tools
            .iter()
            .filter(|tool| !tool.is_for_tests && !is_installed(tool));
        tools
            .map(|it| (it.program.as_str(), it.install.as_str()))
            .collect()
    }

    /// Builds the component. Tool output goes to stderr.
    ///
    /// # Errors
    /// A tool is missing or fails, or the result does not implement the scheduler API.
    pub fn build(&self) -> Result<Vec<u8>> {
        let missing = self.missing().into_iter();
        let missing = missing.map(|(program, install)| format!("{program} is missing: {install}"));
        let missing: Vec<String> = missing.collect();
        if !missing.is_empty() {
            bail!(missing.join("; "));
        }
        let output = self.directory.join(&self.toolchain.output);
        std::fs::create_dir_all(self.directory.join(".kelson/build"))?;
        for step in &self.toolchain.steps {
            let env: Vec<_> = step.iter().map_while(|word| word.split_once('=')).collect();
            let mut words = step
                .iter()
                .skip(env.len())
                .flat_map(|word| self.expand(word));
            let program = words.next().context("a step of the toolchain is empty")?;
            let status = Command::new(&program)
                .args(words)
                .current_dir(&self.directory)
                .env("PATH", self.path())
                .envs(&self.toolchain.env)
                .envs(env)
                .stdout(std::io::stderr())
                .status()
                .with_context(|| format!("cannot run {program}"))?;
            if !status.success() {
                bail!("{program} failed ({status}); see its output above");
            }
        }
        let built = std::fs::read(&output);
        let built =
            built.with_context(|| format!("the build did not produce {}", output.display()))?;
        component_of(built, &self.directory.join(".kelson/wit"))
    }

    /// Writes the component where its manifest references it, and returns the relative path.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn save_component(&self, name: &str, component: &[u8]) -> Result<String> {
        let file = format!("frameworks/{name}.wasm");
        write(&self.directory.join(&file), component).map(|()| file)
    }

    /// If [`Self::save_component`] would replace a different component, writes this one to
    /// `.kelson/build/` and returns its path.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn save_aside(&self, name: &str, component: &[u8]) -> Result<Option<String>> {
        let existing = self.directory.join(format!("frameworks/{name}.wasm"));
        if !existing.exists() || std::fs::read(existing).is_ok_and(|it| it == component) {
            return Ok(None);
        }
        let file = format!(".kelson/build/{name}.wasm");
        write(&self.directory.join(&file), component).map(|()| Some(file))
    }

    /// The component's source files, with their modification times.
    pub fn sources(&self) -> Vec<(PathBuf, Option<SystemTime>)> {
        let entries = std::fs::read_dir(&self.directory).into_iter().flatten();
        let mut files = Vec::new();
        for entry in entries.flatten() {
            let (name, path) = (
                entry.file_name().to_string_lossy().into_owned(),
                entry.path(),
            );
            if name.starts_with('.')
                || NON_SOURCE_DIRS
                    .iter()
                    .chain(&IGNORED_DIRS)
                    .any(|it| *it == name)
            {
                continue;
            }
            match files_below(&path) {
                Ok(below) => files.extend(below.into_iter().map(|(_, file)| file)),
                Err(_) => files.push(path),
            }
        }
        files.sort();
        let written = |file: &PathBuf| file.metadata().and_then(|it| it.modified()).ok();
        files.iter().map(|it| (it.clone(), written(it))).collect()
    }

    fn path(&self) -> OsString {
        let others = std::env::var_os("PATH").unwrap_or_default();
        let own = LOCAL_TOOL_DIRS
            .iter()
            .map(|directory| self.directory.join(directory));
        std::env::join_paths(own.chain(std::env::split_paths(&others))).unwrap_or(others)
    }

    /// Expands an argument with a `*` to the sorted matching files. Others are unchanged.
    fn expand(&self, word: &str) -> Vec<String> {
        let last = word.rfind('/').map_or(0, |slash| slash + 1);
        let (directory, pattern) = word.split_at(last);
        let Some((begin, end)) = pattern.split_once('*') else {
            return vec![word.to_owned()];
        };
        let entries = std::fs::read_dir(self.directory.join(directory));
        let entries = entries.into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let names = names.filter(|name| name.starts_with(begin) && name.ends_with(end));
        let mut files: Vec<String> = names.map(|name| format!("{directory}{name}")).collect();
        files.sort();
        files
    }
}
