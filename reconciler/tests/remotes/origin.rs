//! A remote repository, and a member that tracks it.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kelson_model::declared::{Git, Verify};
use kelson_model::id::Revision;
use kelson_reconciler::remote::{AccessIdentity, Remote, RemoteDirectories, TRACKING_BRANCH};
use kelson_reconciler::source::{GitSource, Tip};
use serde_json::json;
use tempfile::TempDir;

pub(crate) const SOURCE: &str = "Source/shop/web";

/// Runs a program that has to succeed, and returns what it prints.
pub(crate) fn run(command: &mut Command, input: &[u8]) -> String {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) fn git_at(path: &Path) -> Command {
    let mut git = Command::new("git");
    git.current_dir(path).env("GIT_CONFIG_GLOBAL", "/dev/null");
    git.args(["-c", "user.name=Ada", "-c", "user.email=ada@example.org"]);
    git
}

pub(crate) fn of_url(url: impl Into<String>) -> Git {
    Git {
        url: url.into(),
        ..Git::default()
    }
}

/// What the reconciler sees in a mirror.
pub(crate) fn tip(remote: &Remote) -> Tip {
    let source = GitSource::open(remote.path(), Some(TRACKING_BRANCH), None);
    source.unwrap().tip().unwrap()
}

pub(crate) struct Origin {
    folder: TempDir,
}

impl Origin {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let init = ["init", "--template=", "-b", "main", "shop"];
        run(git_at(folder.path()).args(init), b"");
        Self { folder }
    }

    /// A path beside the repository, which is `shop`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn git(&self, line: &str) -> String {
        self.git_with(line, b"")
    }

    pub(crate) fn git_with(&self, line: &str, input: &[u8]) -> String {
        run(git_at(&self.path("shop")).args(line.split(' ')), input)
    }

    pub(crate) fn head(&self) -> Revision {
        self.git("rev-parse HEAD").parse().unwrap()
    }

    pub(crate) fn commit(&self, content: impl AsRef<[u8]>) -> Revision {
        std::fs::write(self.path("shop/web.yaml"), content).unwrap();
        self.git("add .");
        self.git("commit -m change");
        self.head()
    }

    pub(crate) fn by_file(&self) -> Git {
        of_url(format!("file://{}", self.path("shop").display()))
    }

    pub(crate) fn home(&self) -> RemoteDirectories {
        home_in(self.folder.path())
    }

    pub(crate) async fn open(&self, git: &Git) -> Remote {
        Remote::open(&self.home(), SOURCE, git).await.unwrap()
    }

    /// Writes a file below the member's credentials.
    pub(crate) fn hold(&self, name: &str, content: &str) {
        let path = self.home().credentials.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, format!("{content}\n")).unwrap();
    }

    /// A member in a process of its own, whose environment a test may set. It fetches and verifies.
    pub(crate) fn member(&self, git: &Git, verify: &Verify) -> tokio::process::Command {
        let mut member = tokio::process::Command::new(std::env::current_exe().unwrap());
        member.args(["--ignored", "--nocapture", "--exact", "origin::a_member"]);
        member.env(ORDER, json!([self.folder.path(), git, verify]).to_string());
        member.env("GIT_CONFIG_GLOBAL", self.path("gitconfig"));
        member.kill_on_drop(true);
        member
    }
}

/// The latest result of a [member](Origin::member).
pub(crate) async fn member_result(member: &mut tokio::process::Command) -> String {
    String::from_utf8(member.output().await.unwrap().stderr).unwrap()
}

const ORDER: &str = "KELSON_TEST_MEMBER";

fn home_in(folder: &Path) -> RemoteDirectories {
    // A blank, and what ssh and sh would expand.
    let data = folder.join("data %h $x");
    RemoteDirectories {
        mirrors: data.join("sources"),
        credentials: data.join("credentials").into(),
        secrets: None,
    }
}

#[tokio::test]
#[ignore = "no test: other tests start it as a process"]
async fn a_member() {
    let Ok(order) = std::env::var(ORDER) else {
        return;
    };
    let (folder, git, verify): (PathBuf, Git, Verify) = serde_json::from_str(&order).unwrap();
    let remote = Remote::open(&home_in(&folder), SOURCE, &git).await.unwrap();
    let remote = remote.with_identity(match std::env::var_os("KELSON_TEST_TENANT") {
        Some(_) => AccessIdentity::AsTenant,
        None => AccessIdentity::AsMember,
    });
    match remote.fetch().await {
        Ok(it) => eprint!("{:?}", remote.verify(&verify, &it.revision, None).await),
        Err(error) => eprint!("{error}"),
    }
}
