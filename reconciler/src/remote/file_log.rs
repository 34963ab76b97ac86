//! Lists the earlier versions of a file in a mirror.

use kelson_model::id::Revision;

use super::error::RemoteError;
use super::fetch::Remote;
use super::mirror::GitMirror;

impl Remote {
    /// The newest commits up to `tip` that changed a file, each with the file's path at the time.
    pub(crate) async fn file_log(
        &self,
        tip: &Revision,
        path: &str,
        limit: usize,
    ) -> Result<Vec<(Revision, String)>, RemoteError> {
        let log = (self.mirror.git().env("GIT_LITERAL_PATHSPECS", "1"))
            .args(["log", "--follow", "--format=%H", "--name-only", "-z"])
            .args([format!("--max-count={limit}")])
            .args([tip.as_str(), "--", path]);
        let output = GitMirror::output_of(log).await?;
        let (mut found, mut commit) = (Vec::new(), None);
        // A line break separates a commit from its paths.
        for field in String::from_utf8_lossy(&output).split('\0') {
            match field.strip_prefix('\n') {
                Some(path) => found.extend(commit.take().map(|it| (it, path.to_owned()))),
                None => commit = field.parse::<Revision>().ok(),
            }
        }
        Ok(found)
    }
}
