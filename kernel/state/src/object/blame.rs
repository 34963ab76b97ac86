//! Names the release and commit behind a workload's problem.

use kelson_model::release::CommitRef;

use super::Object;

/// Adds to a message about a workload's problem the release that git has, and its newest commit.
pub fn with_blamed_release(object: &Object, message: &str) -> String {
    let mut newest_first = object
        .workload
        .iter()
        .flat_map(|_| object.history.iter().rev());
    let in_git =
        newest_first.find(|it| object.rollback.is_none() || object.is_rolled_back(it.release()));
    let release = in_git.and_then(|it| object.release_view(it.release()));
    match release
        .as_ref()
        .and_then(|it| Some((it.number, it.commits.first()?)))
    {
        Some((number, CommitRef { revision, author })) => {
            format!(
                "{message} (release {number} is from {} by {author})",
                revision.short()
            )
        }
        None => message.to_owned(),
    }
}
