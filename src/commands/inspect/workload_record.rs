//! Renders the releases and failures of a workload.

use kelson_model::object::ObjectKey;
use kelson_model::release::{ReleaseState, ReleaseView};
use kelson_model::workload_record::FailureRow;

use crate::output::{Cell, Palette, Table, Tint, age, now, sanitize};

/// The releases, oldest first.
pub(crate) fn releases_table(releases: &[ReleaseView], palette: Palette) -> String {
    let mut table = Table::new(["RELEASE", "STATE", "AGE", "BY", "COMMITS"]);
    for release in releases.iter().rev() {
        let commits = Vec::from_iter(release.commits.iter().map(|it| it.revision.short()));
        let unknown = release.revision.as_ref().filter(|_| commits.is_empty());
        let by = release.by.as_ref().filter(|_| unknown.is_none());
        table.push([
            Cell::plain(release.number.to_string()),
            match release.state {
                ReleaseState::Current => Cell::new("current", Tint::Good),
                ReleaseState::Superseded => Cell::plain("superseded"),
                ReleaseState::Incomplete => Cell::plain("incomplete"),
                ReleaseState::RolledBack => Cell::new("rolled back", Tint::Bad),
            },
            Cell::optional(release.at.as_ref().map(|it| age(it, now()))),
            Cell::optional(by.map(|it| it.actor.as_str())),
            Cell::plain(unknown.map_or(commits.join(" "), |it| {
                format!("unknown, up to {}", it.short())
            })),
        ]);
    }
    table.render(palette)
}

/// A release with its commit and author: `release 4 (1a2b3c4 by Ada)`.
pub(crate) fn describe_release(release: &ReleaseView) -> String {
    let origin = match (release.commit(), &release.by) {
        (Some(revision), _) if release.commits.is_empty() => format!(" (at {})", revision.short()),
        (Some(commit), Some(by)) => format!(" ({} by {})", commit.short(), by.actor),
        (None, Some(by)) => format!(" (by {})", by.actor),
        (_, None) => String::new(),
    };
    sanitize(&format!("release {}{origin}", release.number))
}

/// The failures, oldest first, and the command that prints the log of the last one.
pub(super) fn failures_table(key: &ObjectKey, failures: &[FailureRow], palette: Palette) -> String {
    let mut table = Table::new(["AGE", "TASK", "NAME", "NODE", "GENERATION", "MESSAGE"]);
    for it in failures.iter().rev() {
        table.push(
            [
                &age(&it.at, now()),
                &it.task,
                &it.name,
                &it.agent_name,
                &it.generation.to_string(),
                &it.message,
            ]
            .map(Cell::plain),
        );
    }
    let mut text = table.render(palette);
    if let Some(last) = failures.first().filter(|it| it.is_retained)
        && let Some(since) = &last.started_at
    {
        let command = format!(
            "kelson logs {} -n {} --since {since}",
            last.task, key.namespace
        );
        text.push_str(&format!(
            "The log of the last one: {}\n",
            sanitize(&command)
        ));
    }
    text
}
