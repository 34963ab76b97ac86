//! Decides which pull requests may have an instance, and with which commit.
//!
//! *Guarantees*: a commit of a fork is approved only if one listing shows it without the label, and
//! the next with it. A label therefore covers neither a later push, nor a request that was opened
//! with it. A change of the fleet's label deselects no request that has an instance.
//!
//! *Assumes*: the caller has it forget a fork that was pushed to between those listings, since the
//! fork may have shown another commit while the label was added.
//!
//! *Caveats*: listings are not stored, so a label that is added while there is no leader approves
//! nothing.

use std::collections::BTreeMap;

use kelson_model::id::Revision;

/// The pattern of the branch names that stand for pull requests.
pub(super) const PATTERN: &str = "#*";

/// The label of an instance's Environment that records which label has selected its request. The
/// value is empty if its fleet had none.
pub const SELECTED_BY: &str = "kelson.selected-by";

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

impl OpenPullRequest {
    fn has_label(&self, label: &str) -> bool {
        self.labels.iter().any(|it| it.eq_ignore_ascii_case(label))
    }

    /// Whether a fleet with this label, or without one, selects it.
    fn matches(&self, label: Option<&str>) -> bool {
        label.map_or(!self.is_fork, |it| self.has_label(it))
    }
}

/// A pull request that a fleet selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The commit that may be deployed. Without one, an instance keeps its own.
    pub approved: Option<Revision>,
    /// Whether it is from a fork.
    pub is_fork: bool,
    /// For a fork: its newest commit, which may not be approved.
    pub fork_head: Option<Revision>,
    /// The value for [`SELECTED_BY`].
    pub selected_by: String,
}

/// What the last listing has shown of a fork.
struct Fork {
    head: Option<Revision>,
    has_label: bool,
    approved: Option<Revision>,
}

/// Selects pull requests from successive listings.
#[derive(Default)]
pub struct PullRequestSelector {
    forks: BTreeMap<u64, Fork>,
    /// The [`SELECTED_BY`] of the requests that the current label has not selected yet.
    earlier: BTreeMap<u64, String>,
}

impl PullRequestSelector {
    /// `earlier` has the [`SELECTED_BY`] of each existing instance, by the number of its request.
    pub fn new(earlier: BTreeMap<u64, String>) -> Self {
        Self {
            forks: BTreeMap::new(),
            earlier,
        }
    }

    /// The forks that have got the label since the last listing, and still have its commit.
    pub fn newly_labelled(
        &self,
        open: &BTreeMap<u64, OpenPullRequest>,
        label: Option<&str>,
    ) -> Vec<u64> {
        let labelled = self.forks.iter().filter(|(number, fork)| {
            open.get(*number).is_some_and(|request| {
                let has_label = label.is_some_and(|it| request.has_label(it));
                has_label && !fork.has_label && fork.head == request.head
            })
        });
        labelled.map(|it| *it.0).collect()
    }

    /// Forgets the last listing of a fork, so that a label in the next one approves nothing.
    pub fn forget(&mut self, number: u64) {
        self.forks.remove(&number);
    }

    /// Selects the requests with the label or, without one, those that are not from forks. An
    /// earlier label keeps a request selected, but approves no commit of a fork.
    pub fn select(
        &mut self,
        open: BTreeMap<u64, OpenPullRequest>,
        label: Option<&str>,
    ) -> BTreeMap<u64, Candidate> {
        let (mut before, mut selected) = (std::mem::take(&mut self.forks), BTreeMap::new());
        let mut earlier = std::mem::take(&mut self.earlier);
        for (number, request) in open {
            let has_label = label.is_some_and(|it| request.has_label(it));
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
                self.forks.insert(number, fork);
            }
            if request.matches(label) {
                let candidate = Candidate {
                    approved,
                    is_fork: request.is_fork,
                    fork_head: request.head.filter(|_| request.is_fork),
                    selected_by: label.unwrap_or_default().to_owned(),
                };
                selected.insert(number, candidate);
            } else if let Some(own) = earlier.remove(&number)
                && request.matches(Some(own.as_str()).filter(|it| !it.is_empty()))
            {
                let candidate = Candidate {
                    approved,
                    is_fork: request.is_fork,
                    fork_head: None,
                    selected_by: own.clone(),
                };
                selected.insert(number, candidate);
                self.earlier.insert(number, own);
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
        outcome_of(PullRequestSelector::default(), is_fork, label, listings)
    }

    fn outcome_of(
        mut selector: PullRequestSelector,
        is_fork: bool,
        label: Option<&str>,
        listings: &str,
    ) -> String {
        let mut last = None;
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
    fn an_instance_stays_while_the_label_that_has_selected_it_does() {
        for (earlier, is_fork, label, listings, expected) in [
            ("preview", false, Some("typo"), "a+ b+", "b"),
            ("preview", false, Some("typo"), "a+ a", "-"),
            ("preview", false, Some("typo"), "a+ a a+", "-"),
            ("preview", true, Some("typo"), "a+ b+", "?"),
            ("preview", true, None, "a+ b+", "?"),
            ("preview", false, Some("preview"), "a", "-"),
            ("", false, Some("preview"), "a b", "b"),
            ("", false, Some("preview"), "a a+ a", "-"),
        ] {
            let selector = PullRequestSelector::new([(7, earlier.to_owned())].into());
            let found = outcome_of(selector, is_fork, label, listings);
            assert_eq!(found, expected, "{earlier} {label:?} {listings}");
        }
    }

    #[test]
    fn a_branch_of_the_repository_needs_only_the_label_if_there_is_one() {
        assert_eq!(outcome(false, Some("preview"), "a+ b+"), "b");
        assert_eq!(outcome(false, Some("preview"), "a"), "-");
        assert_eq!(outcome(false, None, "a"), "a");
    }
}
