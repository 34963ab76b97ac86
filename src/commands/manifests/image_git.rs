//! Commits and pushes one file with the user's own git, identity and credentials.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context as _, Result};

use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};

/// A working tree.
pub(super) struct Checkout {
    root: PathBuf,
}

/// Where the current branch is pushed: to the same name on its remote.
pub(super) struct PushTarget {
    remote: String,
    /// With `refs/heads/`.
    branch: String,
}

/// The result of a push that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The remote has the branch's commits.
    Done,
    /// The remote branch has other commits, and is unchanged.
    Behind,
}

impl Checkout {
    pub(super) fn new(root: &Path) -> Self {
        let root = root.to_owned();
        Self { root }
    }

    fn output(&self, arguments: &[&str]) -> Result<Output> {
        let mut git = Command::new("git");
        git.current_dir(&self.root)
            .env("GIT_LITERAL_PATHSPECS", "1");
        git.args(arguments).output().context("cannot run git")
    }

    /// What a successful command prints, without its line break.
    fn query(&self, arguments: &[&str]) -> Result<Option<String>> {
        let output = self.output(arguments)?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Ok(output.status.success().then_some(text))
    }

    fn run(&self, arguments: &[&str], hint: &str) -> Result<()> {
        let output = self.output(arguments)?;
        match output.status.success() {
            true => Ok(()),
            false => Err(failure(arguments, &output, hint).into()),
        }
    }

    /// A file of the last commit.
    pub(super) fn committed(&self, file: &str) -> Option<Vec<u8>> {
        let object = format!("HEAD:./{file}");
        let output = self.output(&["cat-file", "--filters", &object]).ok()?;
        output.status.success().then_some(output.stdout)
    }

    /// Commits one file, unless it is unchanged. Other staged changes stay staged.
    pub(super) fn commit(&self, file: &str, message: &str) -> Result<Option<String>> {
        let unchanged = self.query(&["diff", "--quiet", "HEAD", "--", file])?;
        if unchanged.is_some() {
            return Ok(None);
        }
        let commit = [
            "commit",
            "--quiet",
            "--message",
            message,
            "--only",
            "--",
            file,
        ];
        self.run(&commit, "the file is edited, but not committed")?;
        self.query(&["rev-parse", "HEAD"])
    }

    pub(super) fn push_target(&self) -> Result<PushTarget> {
        let Some(branch) = self.query(&["symbolic-ref", "--quiet", "HEAD"])? else {
            let message = "cannot push, because no branch is checked out";
            let hint = "run `git switch BRANCH` first; many CI systems check out only a commit";
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        };
        let name = branch.strip_prefix("refs/heads/").unwrap_or(&branch);
        let remote = self.query(&["config", &format!("branch.{name}.remote")])?;
        // A dot stands for a local branch.
        let remote = remote.filter(|it| it != ".");
        Ok(PushTarget {
            remote: remote.unwrap_or_else(|| "origin".to_owned()),
            branch,
        })
    }

    pub(super) fn push(&self, target: &PushTarget) -> Result<Pushed> {
        let PushTarget { remote, branch } = target;
        let refspec = format!("HEAD:{branch}");
        let push = ["push", "--porcelain", "--", remote, &refspec];
        let output = self.output(&push)?;
        if output.status.success() {
            return Ok(Pushed::Done);
        }
        // Servers word a lost race differently, so ask where the branch is now.
        let listed = self.query(&["ls-remote", "--", remote, branch])?;
        if let Some((tip, _)) = listed.as_deref().and_then(|it| it.split_once('\t')) {
            let known = self.query(&["merge-base", "--is-ancestor", tip, "HEAD"])?;
            if known.is_none() {
                return Ok(Pushed::Behind);
            }
        }
        let hint = "the commit is only local; if the branch is protected, push it to another \
                    branch and open a pull request";
        Err(failure(&push, &output, hint).into())
    }

    /// Moves the branch to the remote's tip, after dropping the last commit if it is this
    /// command's. Uncommitted changes of other files stay.
    pub(super) fn catch_up(&self, target: &PushTarget, drops_commit: bool) -> Result<()> {
        let PushTarget { remote, branch } = target;
        let hint = "nothing was pushed; run `git pull`, and then this command again";
        self.run(&["fetch", "--quiet", "--", remote, branch], hint)?;
        if drops_commit {
            self.run(&["reset", "--quiet", "--keep", "HEAD~1"], hint)?;
        }
        self.run(&["merge", "--quiet", "--ff-only", "FETCH_HEAD"], hint)
    }
}

/// Prints git's messages, and returns the error of its subcommand.
fn failure(arguments: &[&str], output: &Output, hint: &str) -> Failure {
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        eprint_line(&sanitize(line));
    }
    let subcommand = arguments.first().copied().unwrap_or_default();
    Failure::new(Exit::Refused, format!("git {subcommand} failed")).with_hint(hint)
}
