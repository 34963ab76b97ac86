//! Finds a node's clients and runtimes. Every agent does this at its start, so it reads files and
//! starts a program only for an unknown kind of Python installation.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use kelson_model::capability::Capability;
use rustix::fs::{Access, access};

use crate::workspace::{Control, Workspace};
use crate::{Client, Error};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The clients and runtimes of this node.
#[derive(Debug, Clone)]
pub struct Host {
    path: Vec<PathBuf>,
    java: Option<Runtime>,
    python: Option<Runtime>,
}

#[derive(Debug, Clone)]
struct Runtime {
    /// The executable, never a version manager's shim.
    program: PathBuf,
    /// The directory that it is installed in.
    home: PathBuf,
    version: String,
}

impl Host {
    /// Searches the `PATH` of this process.
    pub fn detect() -> Self {
        Self::detect_with(|name| std::env::var_os(name))
    }

    /// Searches the `PATH` of an environment.
    pub fn detect_with(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let path = variable("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
        let mut host = Self {
            path: std::env::split_paths(&path).collect(),
            java: None,
            python: None,
        };
        let in_home = || java_at(Path::new(&variable("JAVA_HOME")?).join("bin/java"));
        let java = host.find("java").and_then(java_at).or_else(in_home);
        let python = host.find("python3");
        let python = python.and_then(|it| python_at(it, variable("PYENV_VERSION").as_deref()));
        for (name, runtime) in [("java", &java), ("python3", &python)] {
            if let Some(runtime) = runtime {
                host.prefer(name, &runtime.program);
            }
        }
        Self {
            java,
            python,
            ..host
        }
    }

    /// Puts a runtime's directory before its shim, which may need variables that tasks lack.
    fn prefer(&mut self, name: &str, program: &Path) {
        let Some(directory) = program.parent() else {
            return;
        };
        if !self.path.iter().any(|it| it == directory) {
            let shim = self
                .path
                .iter()
                .position(|it| is_executable(&it.join(name)));
            self.path
                .insert(shim.unwrap_or(self.path.len()), directory.to_owned());
        }
    }

    fn find(&self, name: &str) -> Option<PathBuf> {
        let directories = self.path.iter().filter(|it| it.is_absolute());
        directories
            .map(|it| it.join(name))
            .find(|it| is_executable(it))
    }

    /// The `PATH` of tasks: this node's, on which `java` and `python3` are the advertised ones.
    pub fn task_path(&self) -> String {
        Vec::from_iter(self.path.iter().map(|it| it.to_string_lossy())).join(":")
    }

    /// The runtime versions and the capabilities of the clients, as agent attributes.
    pub fn attributes(&self) -> BTreeMap<String, String> {
        let runtimes = [
            ("runtime.java", &self.java),
            ("runtime.python", &self.python),
        ];
        let runtimes = runtimes
            .into_iter()
            .filter_map(|(name, it)| Some((name.to_owned(), it.as_ref()?.version.clone())));
        let clients = Client::ALL
            .into_iter()
            .filter(|it| self.command(*it).is_ok());
        runtimes
            .chain(clients.map(|it| Capability::for_client(it).advertised()))
            .collect()
    }

    /// Where the runtime is installed that executes a client's packages.
    pub fn runtime_home(&self, client: Client) -> Option<&Path> {
        let runtime = match client {
            Client::Maven => self.java.as_ref(),
            Client::Pip => self.python.as_ref(),
            Client::Conda | Client::Debian => None,
        };
        runtime.map(|it| it.home.as_path())
    }

    /// What an installation depends on, apart from its lockfile.
    pub(crate) fn platform(&self, client: Client) -> String {
        let python = self.python.as_ref().filter(|_| client == Client::Pip);
        let python = python.map(|it| format!("{} {}", it.version, it.program.display()));
        format!("{} {}", std::env::consts::ARCH, python.unwrap_or_default())
    }

    /// A command for a client, without a subcommand.
    pub(crate) fn command(&self, client: Client) -> Result<Command, Error> {
        match client {
            Client::Maven => self.program("java").and_then(|_| self.program("mvn")),
            Client::Pip => {
                let has_pip = |it: &&Runtime| {
                    ["pip3", "pip"]
                        .iter()
                        .any(|name| it.program.with_file_name(name).exists())
                        || self.find("pip3").is_some()
                };
                let python = self.python.as_ref().filter(has_pip);
                let python = python.ok_or(Error::MissingClient("python3 with pip"))?;
                let mut command = Command::new(&python.program);
                command.args(["-m", "pip"]);
                Ok(command)
            }
            Client::Conda => {
                let mut all = ["micromamba", "mamba", "conda"].into_iter();
                let found = all.find_map(|it| self.program(it).ok());
                found.ok_or(Error::MissingClient("micromamba, mamba or conda"))
            }
            Client::Debian => self
                .program("dpkg-deb")
                .and_then(|_| self.program("apt-get")),
        }
    }

    pub(crate) fn program(&self, name: &'static str) -> Result<Command, Error> {
        self.find(name)
            .map(Command::new)
            .ok_or(Error::MissingClient(name))
    }
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && access(path, Access::EXEC_OK).is_ok()
}

fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    File::open(path)
        .and_then(|mut it| it.read_exact(&mut start))
        .is_ok()
        && start == *b"#!"
}

fn java_at(program: PathBuf) -> Option<Runtime> {
    let real = fs::canonicalize(&program).ok()?;
    // Java 8 has its runtime in `jre`, below the directory with the file.
    let mut homes = program
        .ancestors()
        .skip(2)
        .take(1)
        .chain(real.ancestors().skip(2).take(2));
    let (home, release) =
        homes.find_map(|it| Some((it, fs::read_to_string(it.join("release")).ok()?)))?;
    let version = release
        .lines()
        .find_map(|it| it.strip_prefix("JAVA_VERSION="))?;
    let version = version.trim_matches('"');
    let mut numbers = version
        .strip_prefix("1.")
        .unwrap_or(version)
        .split(|c: char| !c.is_ascii_digit());
    let version = numbers.next().filter(|it| !it.is_empty())?.to_owned();
    let home = home.to_owned();
    Some(Runtime {
        program,
        home,
        version,
    })
}

fn python_at(found: PathBuf, selected: Option<&OsStr>) -> Option<Runtime> {
    let program = match is_script(&found) {
        true => pyenv_interpreter(&found, selected),
        false => Some(found.clone()),
    };
    let by_name = program.and_then(|program| {
        let real = fs::canonicalize(&program).ok()?;
        let minor = real.file_name()?.to_str()?.strip_prefix("python3.")?;
        Some((format!("3.{}", minor.parse::<u32>().ok()?), program))
    });
    let (version, program) = by_name.or_else(|| ask_python(&found))?;
    let home = program.parent()?.parent()?.to_owned();
    Some(Runtime {
        program,
        home,
        version,
    })
}

/// The interpreter behind a shim of pyenv, which takes a few hundred milliseconds to say so itself.
fn pyenv_interpreter(shim: &Path, selected: Option<&OsStr>) -> Option<PathBuf> {
    let root = shim.parent().filter(|it| it.ends_with("shims"))?.parent()?;
    let versions = match selected {
        Some(selected) => selected.to_str()?.to_owned(),
        None => fs::read_to_string(root.join("version")).ok()?,
    };
    let version = versions.split([':', ' ', '\n']).next()?;
    Some(root.join("versions").join(version).join("bin/python3"))
}

fn ask_python(program: &Path) -> Option<(String, PathBuf)> {
    const SCRIPT: &str = "import sys; print('%d.%d' % sys.version_info[:2], sys.executable)";
    let (directory, cancelled) = (tempfile::tempdir().ok()?, AtomicBool::new(false));
    let control = Control {
        timeout: PROBE_TIMEOUT,
        cancelled: &cancelled,
        progress: &drop,
    };
    let workspace = Workspace::new(directory.path().to_owned(), control, None);
    let answer = workspace
        .run(Command::new(program).args(["-c", SCRIPT]))
        .ok()?;
    let (version, program) = answer.trim_end().split_once(' ')?;
    Some((version.to_owned(), program.into()))
}
