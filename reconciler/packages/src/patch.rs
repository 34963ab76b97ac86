//! Formats new files as a patch for `git am` or `git apply`. Git does it, because a package can
//! have binary files.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use kelson_reconciler::source::Edits;

/// `author` is the name of the commit's author.
pub fn patch_of_new_files(files: &Edits, message: &str, author: &str) -> Result<String> {
    let scratch = tempfile::tempdir()?;
    let git = |arguments: &[&str]| git(scratch.path(), arguments, author);
    git(&["init", "-q", "--template="])?;
    for (path, bytes) in files {
        let (file, bytes) = (scratch.path().join(path), bytes.as_deref());
        std::fs::create_dir_all(file.parent().unwrap_or(scratch.path()))?;
        std::fs::write(file, bytes.context("an install deletes no files")?)?;
    }
    git(&["add", "--force", "."])?;
    git(&["commit", "-q", "-m", message])?;
    let patch = git(&[
        "format-patch",
        "--root",
        "--stdout",
        "--no-signature",
        "HEAD",
    ])?;
    String::from_utf8(patch).context("a text file of the package is not UTF-8")
}

/// Runs git without the configuration and the variables of the member's user.
fn git(directory: &Path, arguments: &[&str], author: &str) -> Result<Vec<u8>> {
    let output = Command::new("git")
        .args(["-c", &format!("user.name={author}")])
        .args(["-c", "user.email=kelson@localhost"])
        .args(["-c", "maintenance.auto=false"])
        .args(arguments)
        .current_dir(directory)
        .env_clear()
        .envs(std::env::var_os("PATH").map(|it| ("PATH", it)))
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .stdin(Stdio::null())
        .output()
        .context("cannot run git")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "git failed: {}", stderr.trim());
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn binary_files_and_missing_newlines_survive_a_patch() {
        let files: [(&str, &[u8]); 2] = [("a/b.wasm", b"\0asm\xff"), ("a/c.txt", b"no newline")];
        let edits = Edits::from_iter(files.map(|(path, it)| (path.to_owned(), Some(it.into()))));
        let clone = tempfile::tempdir().unwrap();
        let patch = patch_of_new_files(&edits, "Install a", "ada").unwrap();
        std::fs::write(clone.path().join("a.patch"), patch).unwrap();
        git(clone.path(), &["init", "-q"], "ada").unwrap();
        git(clone.path(), &["apply", "a.patch"], "ada").unwrap();
        for (path, bytes) in files {
            assert_eq!(std::fs::read(clone.path().join(path)).unwrap(), bytes);
        }
    }
}
