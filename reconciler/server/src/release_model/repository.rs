//! The git repository of a run, and the model's record of what each commit contains.

use std::fmt::{self, Write as _};
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::process::Command;

use kelson_model::id::{Digest, Revision};
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Long enough for two crashes of a release that fails later.
pub(super) const SOAK: Millis = Millis(180_000);
/// How long a new task must be ready before a rollout continues.
pub(super) const MIN_HEALTHY: Millis = Millis(3000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Env {
    Staging,
    Prod,
}

impl Env {
    pub(super) const ALL: [Self; 2] = [Self::Staging, Self::Prod];

    /// The name of the Environment, its overlay and its namespace.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Staging => "staging",
            Self::Prod => "prod",
        }
    }

    pub(super) fn source(self) -> String {
        format!("Environment/{}", self.name())
    }
}

/// A Service of each environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum App {
    Web,
    Api,
    /// Each of its releases renames its volume, which is destructive and so held.
    Db,
}

impl App {
    pub(super) const ALL: [Self; 3] = [Self::Web, Self::Api, Self::Db];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Api => "api",
            Self::Db => "db",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Behavior {
    Healthy,
    FailsAtStart,
    /// Completes its rollout, and then crashes too rarely for a crash loop.
    FailsLater,
}

/// A program. No two workloads share a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Release {
    pub(super) number: usize,
    pub(super) behavior: Behavior,
}

impl Release {
    pub(super) fn from_command(command: &str) -> Self {
        let (behavior, number) = command.split_once('-').unwrap();
        let behavior = match behavior {
            "Healthy" => Behavior::Healthy,
            "FailsAtStart" => Behavior::FailsAtStart,
            "FailsLater" => Behavior::FailsLater,
            other => panic!("unknown program {other}"),
        };
        let number = number.parse().unwrap();
        Self { number, behavior }
    }

    pub(super) fn is_healthy(self) -> bool {
        self.behavior == Behavior::Healthy
    }
}

impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}-{}", self.behavior, self.number)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) release: Release,
    /// The position of the commit that changed it to this release.
    pub(super) since: usize,
    pub(super) instances: usize,
    pub(super) is_valid: bool,
}

/// What a commit deploys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Content {
    manifests: [Manifest; 3],
    /// How often the secret was rotated.
    pub(super) rotations: u32,
}

impl std::ops::Index<App> for Content {
    type Output = Manifest;

    fn index(&self, app: App) -> &Manifest {
        &self.manifests[app as usize]
    }
}

impl std::ops::IndexMut<App> for Content {
    fn index_mut(&mut self, app: App) -> &mut Manifest {
        &mut self.manifests[app as usize]
    }
}

impl Content {
    pub(super) fn secret(&self) -> Digest {
        Digest::of(self.secret_file().as_bytes())
    }

    fn secret_file(&self) -> String {
        kelson_trust::on_members(&self.rotations.to_string())
    }

    fn files(&self) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for app in App::ALL {
            let path = format!("kelson/base/{}.yaml", app.name());
            files.push((path, manifest("Service", app.name(), &self.spec(app))));
        }
        for env in Env::ALL {
            let name = env.name();
            let overlay = json!({"bases": ["../base"], "namespace": name});
            let declaration = match env {
                Env::Staging => json!({"overlay": name}),
                Env::Prod => json!({"overlay": name, "after": "staging", "soak": SOAK.to_string()}),
            };
            files.extend([
                (
                    format!("kelson/{name}.yaml"),
                    manifest("Environment", name, &declaration),
                ),
                (
                    format!("kelson/{name}/overlay.yaml"),
                    manifest("Overlay", name, &overlay),
                ),
                (format!("secrets/{name}/key.members"), self.secret_file()),
            ]);
        }
        files
    }

    fn spec(&self, app: App) -> Value {
        let Manifest {
            release, instances, ..
        } = self[app];
        let mut spec = json!({
            "instances": instances,
            "run": {"command": release.to_string(), "env": {"KEY": {"secretRef": "key"}}},
            "restart": {"backoff": {"initial": "10s"}},
            "update": {"minHealthyTime": MIN_HEALTHY.to_string(), "progressDeadline": "25s"},
        });
        if app == App::Db {
            let name = format!("data-{}", release.number);
            spec["volumes"] = json!([{"name": name, "size": "1Mi", "path": "data"}]);
        }
        if !self[app].is_valid {
            spec["unknown"] = true.into();
        }
        spec
    }
}

fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n")
}

#[derive(Debug)]
pub(super) struct Commit {
    pub(super) revision: Revision,
    /// Positions in [`Repository::commits`].
    pub(super) parents: Vec<usize>,
    pub(super) content: Content,
}

/// A bare repository. Commits are identified by their position, and the last one is the tip.
pub(super) struct Repository {
    directory: TempDir,
    pub(super) commits: Vec<Commit>,
}

impl Repository {
    /// A repository whose first commit has healthy releases.
    pub(super) fn new(now: WallTime) -> Self {
        let mut repository = Self {
            directory: tempfile::tempdir().unwrap(),
            commits: Vec::new(),
        };
        let init = ["init", "--bare", "--template=", "--initial-branch=main"];
        repository.git(&init, "");
        let manifests = App::ALL.map(|app| Manifest {
            release: Release {
                number: app as usize,
                behavior: Behavior::Healthy,
            },
            since: 0,
            instances: 1,
            is_valid: true,
        });
        let content = Content {
            manifests,
            rotations: 0,
        };
        repository.commit(Vec::new(), content, now);
        repository
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn tip(&self) -> usize {
        self.commits.len() - 1
    }

    pub(super) fn content(&self, commit: usize) -> Content {
        self.commits[commit].content
    }

    pub(super) fn position(&self, revision: &Revision) -> usize {
        let mut commits = self.commits.iter();
        commits.position(|it| it.revision == *revision).unwrap()
    }

    /// The tip's content, with `app` changed to `release` by the next commit.
    pub(super) fn with_release(&self, app: App, release: Release) -> Content {
        let mut content = self.content(self.tip());
        (content[app].release, content[app].since) = (release, self.commits.len());
        content
    }

    /// A release that no commit has yet.
    pub(super) fn new_release(&self, behavior: Behavior) -> Release {
        let number = App::ALL.len() + self.commits.len();
        Release { number, behavior }
    }

    /// Adds a commit, which also edits a README. It is on no branch until [`Self::push`].
    pub(super) fn commit(&mut self, parents: Vec<usize>, content: Content, now: WallTime) -> usize {
        let position = self.commits.len();
        let mut stream = format!(
            "commit refs/drafts/{position}\nmark :1\ncommitter author-{position} \
             <dev@example.org> {} +0000\ndata 0\n",
            now.0 / 1000
        );
        for (verb, parent) in ["from", "merge"].iter().zip(&parents) {
            writeln!(stream, "{verb} {}", self.commits[*parent].revision).unwrap();
        }
        let readme = ("README.md".to_owned(), position.to_string());
        for (path, text) in content.files().into_iter().chain([readme]) {
            let size = text.len();
            writeln!(stream, "M 644 inline {path}\ndata {size}\n{text}").unwrap();
        }
        stream += "\nget-mark :1\n";
        // Keeping the pack saves a second process.
        let import = ["-c", "fastimport.unpackLimit=0", "fast-import", "--quiet"];
        let revision = self.git(&import, &stream).trim().parse().unwrap();
        self.commits.push(Commit {
            revision,
            parents,
            content,
        });
        position
    }

    /// Moves `main` to the last commit.
    pub(super) fn push(&self) {
        let lock = self.path().join("refs/heads/main.lock");
        std::fs::write(&lock, format!("{}\n", self.commits[self.tip()].revision)).unwrap();
        std::fs::rename(&lock, lock.with_extension("")).unwrap();
    }

    fn git(&self, arguments: &[&str], input: &str) -> String {
        let mut stdin = tempfile::tempfile().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        stdin.rewind().unwrap();
        let output = Command::new("git")
            .args(["-c", "core.fsync=none"])
            .args(arguments)
            .env("GIT_DIR", self.path())
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .stdin(stdin)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}
