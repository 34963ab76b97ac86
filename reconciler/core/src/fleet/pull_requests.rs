//! Decides which pull requests may have an instance, and with which commit.
//!
//! *Guarantees*: a commit of a fork is approved only if one listing shows it without the label, and
//! the next with it. A label therefore covers neither a later push, nor a request that was opened
//! with it.
//!
//! *Caveats*: listings are not stored, so a label that is added while there is no leader approves
//! nothing.

use std::collections::BTreeMap;

use kelson_model::id::Revision;

/// The pattern of the branch names that stand for pull requests.
pub(super) const PATTERN: &str = "#*";

/// The branch name that stands for a pull request.
pub fn pull_request_branch(number: u64) -> String {
    format!("#{number}")
}

/// The number of the pull request that a branch name stands for.
pub fn pull_request_number(branch: &str) -> Option<u64> {
    branch.strip_prefix('#')?.parse().ok()
}

/// An open pull request, as its forge lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenPullRequest {
    /// Its newest commit, unless the forge is still preparing the request.
    pub head: Option<Revision>,
    /// Whether its commits can come from a user without write access.
    pub is_fork: bool,
    /// The names of its labels.
    pub labels: Vec<String>,
}

/// A pull request that a fleet selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The commit that may be deployed. Without one, an instance keeps its own.
    pub approved: Option<Revision>,
    /// For a fork: its newest commit, which may not be approved.
    pub fork_head: Option<Revision>,
}

/// What the last listing has shown of a fork.
struct Fork {
    head: Option<Revision>,
    has_label: bool,
    approved: Option<Revision>,
}

/// Selects pull requests from successive listings.
#[derive(Default)]
pub struct PullRequestSelector(BTreeMap<u64, Fork>);

impl PullRequestSelector {
    /// Selects the requests with the label or, without one, those that are not from forks.
    pub fn select(
        &mut self,
        open: BTreeMap<u64, OpenPullRequest>,
        label: Option<&str>,
    ) -> BTreeMap<u64, Candidate> {
        let (mut before, mut selected) = (std::mem::take(&mut self.0), BTreeMap::new());
        for (number, request) in open {
            let mut labels = request.labels.iter();
            let has_label = labels.any(|it| label.is_some_and(|own| own.eq_ignore_ascii_case(it)));
            let approved = match before.remove(&number) {
                _ if !request.is_fork => request.head.clone(),
                Some(fork) if has_label && fork.has_label => fork.approved,
                Some(fork) if has_label && fork.head == request.head => fork.head,
                Some(_) | None => None,
            };
            if request.is_fork {
                let fork = Fork {
                    head: request.head.clone(),
                    has_label,
                    approved: approved.clone(),
                };
                self.0.insert(number, fork);
            }
            if has_label || label.is_none() && !request.is_fork {
                let candidate = Candidate {
                    approved,
                    fork_head: request.head.filter(|_| request.is_fork),
                };
                selected.insert(number, candidate);
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// The result of the last listing, where each is a head such as `a`, with `+` for the label:
    /// the approved head, `?` for none, or `-` if the request is not selected.
    fn outcome(is_fork: bool, label: Option<&str>, listings: &str) -> String {
        let (mut selector, mut last) = (PullRequestSelector::default(), None);
        for listing in listings.split(' ') {
            let request = OpenPullRequest {
                head: Some(listing.trim_end_matches('+').repeat(40).parse().unwrap()),
                is_fork,
                labels: Vec::from_iter(listing.ends_with('+').then(|| "Preview".to_owned())),
            };
            last = selector.select([(7, request)].into(), label).remove(&7);
        }
        match last.map(|it| it.approved) {
            None => "-".to_owned(),
            Some(None) => "?".to_owned(),
            Some(Some(head)) => head.as_str().chars().take(1).collect(),
        }
    }

    #[test]
    fn a_label_approves_only_the_commit_of_a_fork_that_it_was_added_to() {
        for (listings, expected) in [
            ("a", "-"),
            ("a a+", "a"),
            ("a a+ b+ b+", "a"),
            ("a a+ b+ b b+", "b"),
            ("a a+ a", "-"),
            ("a b+ b+", "?"),
            ("a+ a+", "?"),
        ] {
            assert_eq!(
                outcome(true, Some("preview"), listings),
                expected,
                "{listings}"
            );
        }
        assert_eq!(outcome(true, None, "a a+"), "-");
    }

    #[test]
    fn a_branch_of_the_repository_needs_only_the_label_if_there_is_one() {
        assert_eq!(outcome(false, Some("preview"), "a+ b+"), "b");
        assert_eq!(outcome(false, Some("preview"), "a"), "-");
        assert_eq!(outcome(false, None, "a"), "a");
    }
}
