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

use crate::bootstrap::Tool;
use crate::workspace::{Control, Workspace};
use crate::{Client, Error, Lockfile};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The clients and runtimes of this node.
#[derive(Debug, Clone)]
pub struct Host {
    path: Vec<PathBuf>,
    java: Option<Runtime>,
    python: Option<Runtime>,
    /// Whether missing clients are fetched.
    fetches: bool,
    /// The URL below which the channel conda-forge is.
    mirror: Option<String>,
    cached: CachedTools,
}

/// The cache entries that one installation uses in place of the node's programs.
#[derive(Debug, Clone, Default)]
struct CachedTools {
    all: Vec<PathBuf>,
    java: Option<PathBuf>,
    /// The environment of the Python for which pip installs.
    python: Option<PathBuf>,
    /// The environment whose pip installs for the node's Python.
    pip: Option<PathBuf>,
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

    /// Searches the `PATH` of an environment. Unless its `KELSON_FETCH_CLIENTS` is `false`, missing
    /// clients are fetched at their first use, from `CONDA_CHANNEL_ALIAS` if that is set.
    pub fn detect_with(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let path = variable("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
        let text = |name| {
            variable(name)?
                .into_string()
                .ok()
                .filter(|it| !it.is_empty())
        };
        let is_off = |it: String| ["false", "0", "no", "off"].contains(&&*it.to_lowercase());
        let mut host = Self {
            path: std::env::split_paths(&path).collect(),
            java: None,
            python: None,
            fetches: !text("KELSON_FETCH_CLIENTS").is_some_and(is_off),
            mirror: text("CONDA_CHANNEL_ALIAS"),
            cached: CachedTools::default(),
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
            .filter(|it| self.tools_to_fetch(*it).is_some());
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

    /// The pinned Java or Python for a lockfile's packages, if neither the node nor the task has
    /// one. The task needs its `bin` on the `PATH`.
    pub fn missing_runtime(&self, lockfile: &Lockfile) -> Option<Lockfile> {
        let tool = match lockfile.client() {
            Client::Maven => self.find("java").is_none().then_some(Tool::Java),
            Client::Pip => self.python.is_none().then_some(Tool::Python),
            Client::Conda | Client::Debian => None,
        };
        tool.filter(|_| self.fetches && lockfile.runtime.is_none())?
            .lockfile()
    }

    /// What an installation depends on, apart from its packages.
    pub(crate) fn platform(&self, lockfile: &Lockfile) -> String {
        let python = match (lockfile.client(), &lockfile.runtime, &self.python) {
            (Client::Maven | Client::Conda | Client::Debian, ..) => None,
            (Client::Pip, Some(own), _) => Some(own.to_string()),
            (Client::Pip, None, Some(it)) => {
                Some(format!("{} {}", it.version, it.program.display()))
            }
            (Client::Pip, None, None) => Tool::Python.lockfile().map(|it| it.to_string()),
        };
        format!("{} {}", std::env::consts::ARCH, python.unwrap_or_default())
    }

    /// What a client lacks here; `None` if that cannot be fetched.
    pub(crate) fn tools_to_fetch(&self, client: Client) -> Option<Vec<Tool>> {
        if self.command(client).is_ok() {
            return Some(Vec::new());
        }
        let tools = match client {
            Client::Maven => [("java", Tool::Java), ("mvn", Tool::Maven)]
                .into_iter()
                .filter_map(|(name, tool)| self.find(name).is_none().then_some(tool))
                .collect(),
            Client::Pip => {
                let minor = |it: &Runtime| it.version.strip_prefix("3.")?.parse::<u32>().ok();
                // The pinned pip cannot install for an older Python.
                if (self.python.as_ref().and_then(minor)).is_some_and(|it| it < 10) {
                    return None;
                }
                vec![Tool::Python]
            }
            Client::Conda => vec![Tool::Micromamba],
            Client::Debian => return None,
        };
        (self.fetches && tools.iter().all(|it| it.lockfile().is_some())).then_some(tools)
    }

    pub(crate) fn mirror(&self) -> Option<&str> {
        self.mirror.as_deref()
    }

    /// Adds the programs of a cache entry.
    pub(crate) fn use_programs(&mut self, environment: PathBuf) {
        self.path.push(environment.join("bin"));
        self.cached.all.push(environment);
    }

    pub(crate) fn use_java(&mut self, environment: PathBuf) {
        self.cached.java = Some(environment.clone());
        self.use_programs(environment);
    }

    /// Makes pip install for the Python of a cache entry.
    pub(crate) fn use_python(&mut self, environment: PathBuf) {
        self.cached.python = Some(environment.clone());
        self.cached.all.push(environment);
    }

    /// Takes pip from a cache entry, and Python too unless the node has one.
    pub(crate) fn use_pip(&mut self, environment: PathBuf) {
        if self.python.is_none() {
            return self.use_python(environment);
        }
        self.cached.pip = Some(environment.clone());
        self.cached.all.push(environment);
    }

    pub(crate) fn cached_tools(&self) -> &[PathBuf] {
        &self.cached.all
    }

    pub(crate) fn cached_java(&self) -> Option<&Path> {
        self.cached.java.as_deref()
    }

    /// A command for a client, without a subcommand.
    pub(crate) fn command(&self, client: Client) -> Result<Command, Error> {
        match client {
            Client::Maven => self.program("java").and_then(|_| self.program("mvn")),
            Client::Pip => {
                if let Some(environment) = &self.cached.python {
                    return Ok(pip_of(environment));
                }
                if let (Some(environment), Some(python)) = (&self.cached.pip, &self.python) {
                    let mut command = pip_of(environment);
                    command.arg("--python").arg(&python.program);
                    return Ok(command);
                }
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

/// The pip of a conda environment. Without that package, it is the one that Python bundles.
fn pip_of(environment: &Path) -> Command {
    let mut command = Command::new(environment.join("bin/python3"));
    command.args(["-B", "-m", "pip"]).env_remove("PYTHONHOME");
    let children = |it: PathBuf| fs::read_dir(it).into_iter().flatten().flatten();
    let mut bundled = children(environment.join("lib"))
        .flat_map(|it| children(it.path().join("ensurepip/_bundled")))
        .filter(|it| it.file_name().as_encoded_bytes().starts_with(b"pip-"));
    if !environment.join("bin/pip").exists()
        && let Some(wheel) = bundled.next()
    {
        command.env("PYTHONPATH", wheel.path());
    }
    command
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
