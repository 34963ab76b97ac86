//! The temporary directory of a test, with its repository, and the commands that use its cluster.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kelson_api_client::{Address, Client};
use kelson_model::agent::AgentState;
use kelson_model::report::{TaskList, TaskRow};
use kelson_model::view::{AgentView, List};
use kelson_package_manager::{Package, write_files};
use kelson_reconciler::source::READABLE_FORMATS;
use kelson_trust::Credentials;
use tempfile::TempDir;

/// A first start compiles the schedulers.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(180);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Variables that would point a command at another cluster or repository.
pub(super) const CLEARED_VARIABLES: [&str; 11] = [
    "KELSON_ADDR",
    "KELSON_CONTEXT",
    "KELSON_CREDENTIALS",
    "KELSON_NAMESPACE",
    "KELSON_OUTPUT",
    "KELSON_DATA_DIR",
    "KELSON_SEAL",
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_COMMON_DIR",
];

/// How clients reach the kernel.
pub(super) enum Access {
    /// Without TLS, at this URL.
    Plain(String),
    /// With this credentials file.
    Credentials(PathBuf),
}

pub(super) struct TestCluster {
    directory: TempDir,
    pub(super) access: Access,
}

impl TestCluster {
    /// Creates its repository, with these packages as the directory `catalog`.
    pub(super) async fn new(packages: &BTreeMap<String, Package>) -> Result<Self> {
        let cluster = Self {
            directory: tempfile::Builder::new().prefix("kelson-test-").tempdir()?,
            access: Access::Plain(String::new()),
        };
        cluster.prepare(packages).await?;
        Ok(cluster)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Its URL, if it needs no credentials.
    pub(super) fn address(&self) -> &str {
        match &self.access {
            Access::Plain(address) => address,
            Access::Credentials(_) => "",
        }
    }

    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::new(match &self.access {
            Access::Plain(address) => address.parse()?,
            Access::Credentials(file) => Address::secure(&Credentials::load(file)?, file, None)?,
        })?)
    }

    /// Leaves its directory in place, and returns the path.
    pub(super) fn keep(&mut self) -> String {
        self.directory.disable_cleanup(true);
        self.directory.path().display().to_string()
    }

    async fn prepare(&self, packages: &BTreeMap<String, Package>) -> Result<()> {
        for name in ["bin", "logs", "scratch", "repo/kelson"] {
            fs::create_dir_all(self.path(name))?;
        }
        // Tasks may run as other users.
        fs::set_permissions(self.path(""), Permissions::from_mode(0o755))?;
        fs::set_permissions(self.path("scratch"), Permissions::from_mode(0o1777))?;
        // A hard link keeps this version if the binary is replaced meanwhile.
        let (program, link) = (std::env::current_exe()?, self.path("bin/kelson"));
        fs::hard_link(&program, &link).or_else(|_| symlink(&program, &link))?;
        for (name, package) in packages {
            write_files(&self.path("repo/catalog").join(name), &package.files)?;
        }
        fs::write(self.path("repo/kelson/.gitkeep"), "")?;
        self.output("git", &["init", "-q", "-b", "main"]).await?;
        let identity = [
            ["config", "user.name", "kelson package test"],
            ["config", "user.email", "kelson@localhost"],
        ];
        for setting in identity {
            self.output("git", &setting).await?;
        }
        self.commit("Add the catalog").await.map(drop)
    }

    /// Commits everything, and returns the commit.
    pub(super) async fn commit(&self, message: &str) -> Result<String> {
        self.output("git", &["add", "-A", "-f"]).await?;
        self.output("git", &["commit", "-q", "-m", message]).await?;
        Ok(self
            .output("git", &["rev-parse", "HEAD"])
            .await?
            .trim()
            .to_owned())
    }

    /// A command in the repository that uses this cluster, and none of the user's settings.
    pub(super) fn command(&self, program: &str) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(program);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(
            [self.path("bin")]
                .into_iter()
                .chain(std::env::split_paths(&path)),
        );
        for name in CLEARED_VARIABLES {
            command.env_remove(name);
        }
        command
            .current_dir(self.path("repo"))
            .envs(READABLE_FORMATS)
            .envs([
                ("GIT_CONFIG_GLOBAL", "/dev/null"),
                ("GIT_CONFIG_NOSYSTEM", "1"),
            ])
            .env("PATH", path.unwrap_or_default())
            .env("XDG_CONFIG_HOME", self.path("config"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        match &self.access {
            Access::Plain(address) => command.env("KELSON_ADDR", address),
            Access::Credentials(file) => command.env("KELSON_CREDENTIALS", file),
        };
        command
    }

    pub(super) async fn output(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let output = self.command(program).args(arguments).output().await;
        let output = output.with_context(|| format!("cannot run {program}"))?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "`{program} {}` failed: {}",
            arguments.join(" "),
            printed.trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `kelson` to success, and returns its output.
    pub(super) async fn kelson(&self, arguments: &[&str]) -> Result<String> {
        self.output("kelson", arguments).await
    }

    /// The live tasks.
    pub(super) async fn live_tasks(&self) -> Result<Vec<TaskRow>> {
        let list: TaskList = self.client()?.get_as("/v1/tasks", &[]).await?;
        Ok(list.items.into_iter().filter(|it| !it.is_ended).collect())
    }

    /// The names of the ready agents; none if the kernel does not answer.
    pub(super) async fn ready_agents(&self) -> Vec<String> {
        let Ok(client) = self.client() else {
            return Vec::new();
        };
        let listed = client.get_as::<List<AgentView>>("/v1/agents", &[]).await;
        let listed = listed.map(|it| it.items).unwrap_or_default().into_iter();
        let ready = listed.filter(|it| it.state == AgentState::Ready);
        ready.map(|it| it.name).collect()
    }
}
