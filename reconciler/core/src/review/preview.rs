//! Renders the comment that shows the preview of a pull request.
//!
//! *Guarantees*: those of `markdown.rs`. The only links are the hosts of the preview's Routes.

use kelson_model::id::Revision;
use kelson_model::route::RouteSpec;
use kelson_model::source::Fault;

use super::markdown::{MARKER, MAX_NAME, fenced, plain};

/// Maximum number of URLs, and of errors.
const MAX_LISTED: usize = 10;

/// How far the preview of a commit is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreviewState {
    /// It is not healthy yet.
    Deploying,
    /// It is healthy.
    Ready,
    /// It is invalid or degraded.
    Failed,
    /// It is held, pinned or suspended.
    Blocked,
}

/// The instance of a pull request.
#[derive(Debug, Clone)]
pub struct Preview<'a> {
    /// Its name as a source.
    pub source: &'a str,
    /// The commit that is assigned to it.
    pub revision: &'a Revision,
    /// The state of that commit.
    pub state: PreviewState,
    /// Its Routes.
    pub routes: Vec<RouteSpec>,
    /// The errors in its manifests.
    pub errors: Vec<&'a Fault>,
}

/// Renders the comments of one fleet.
#[derive(Debug, Clone, Copy)]
pub struct PreviewComments<'a> {
    /// The fleet's name as a source.
    pub fleet: &'a str,
    /// The label that selects a pull request.
    pub label: Option<&'a str>,
}

impl PreviewComments<'_> {
    fn heading(self, title: &str) -> String {
        let ((open, close), fleet) = (MARKER, plain(self.fleet, MAX_NAME));
        format!("{open}preview {fleet}{close}\n### Preview: {title}\n\n")
    }

    /// The name of the label, as inline code.
    fn quoted_label(self) -> Option<String> {
        let label = self
            .label?
            .replace(|c: char| c == '`' || c.is_control(), "_");
        Some(format!("`{label}`"))
    }

    /// The comment on a request that has an instance.
    pub fn deployed(self, preview: &Preview<'_>) -> String {
        let mut text = self.heading(match preview.state {
            PreviewState::Deploying => "deploying",
            PreviewState::Ready => "ready",
            PreviewState::Failed => "failed",
            PreviewState::Blocked => "blocked",
        });
        let urls = preview.routes.iter().flat_map(|route| {
            let scheme = if route.tls.is_some() { "https" } else { "http" };
            let hosts = route.hosts.iter().filter(|it| !it.contains('*'));
            hosts.map(move |it| format!("- <{scheme}://{}>\n", plain(it, MAX_NAME)))
        });
        let mut urls = Vec::from_iter(urls);
        urls.sort();
        urls.dedup();
        text.extend(urls.into_iter().take(MAX_LISTED));
        let (commit, source) = (preview.revision.short(), plain(preview.source, MAX_NAME));
        text.push_str(&format!(
            "\nCommit `{commit}`. Details: `kelson why {source}`\n"
        ));
        let errors = preview.errors.iter().take(MAX_LISTED);
        let errors = errors.map(|it| fenced(&format!("{}:{}: {}", it.file, it.line, it.message)));
        text.push_str(&code_block(errors.collect()));
        text
    }

    /// The comment on a selected request that has no instance, with the reason if there is one.
    pub fn absent(self, reason: Option<&str>) -> String {
        self.heading("not deployed") + &code_block(reason.map(fenced).unwrap_or_default())
    }

    /// The paragraph to append for a commit of a fork that the label does not cover.
    pub fn unapproved(self, head: &Revision) -> String {
        let (commit, label) = (head.short(), self.quoted_label().unwrap_or_default());
        format!(
            "\nCommit `{commit}` is from a fork, and needs a maintainer's approval. Review it, \
             remove the label {label}, wait for this comment to change, and add the label again. \
             That deletes the data of an existing preview.\n"
        )
    }

    /// The comment on a request that is no longer selected.
    pub fn removed(self) -> String {
        let action = match self.quoted_label() {
            Some(label) => format!("Adding the label {label}"),
            None => "A new commit".to_owned(),
        };
        let heading = self.heading("removed");
        format!("{heading}{action} deploys a new one while this pull request is open.\n")
    }
}

fn code_block(lines: String) -> String {
    match lines.is_empty() {
        true => lines,
        false => format!("\n```\n{lines}```\n"),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::code::Code;

    use super::*;
    use crate::review::marker_of;

    #[test]
    fn a_comment_links_only_hosts_and_keeps_its_marker() {
        let comments = PreviewComments {
            fleet: "Environment/pr",
            label: Some("a`\n/merge"),
        };
        let revision: Revision = "a".repeat(40).parse().unwrap();
        let error = Fault::for_file(Code::BadValue, "web.yaml", "x\n```\n/merge @all", "");
        let route = RouteSpec {
            hosts: vec!["7.example.org".to_owned(), "*.7.example.org".to_owned()],
            ..RouteSpec::default()
        };
        let failed = comments.deployed(&Preview {
            source: "Environment/pr-7",
            revision: &revision,
            state: PreviewState::Failed,
            routes: vec![route.clone(), route],
            errors: vec![&error],
        });
        assert_eq!(failed.matches("example.org").count(), 1, "{failed}");
        assert!(failed.contains("- <http://7.example.org>\n"), "{failed}");
        assert_eq!(failed.matches("\n```").count(), 2, "{failed}");
        let waiting = comments.absent(Some("\n/merge")) + &comments.unapproved(&revision);
        assert!(waiting.contains("deletes the data"), "{waiting}");
        for text in [failed, waiting, comments.removed()] {
            let marker = "<!-- kelson preview Environment/pr -->";
            assert_eq!(marker_of(&text), Some(marker));
            assert!(!text.contains("\n/"), "{text}");
        }
    }
}
