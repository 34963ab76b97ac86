//! `kelson confirm`: releases one hold of a revision.

use std::path::Path;

use anyhow::Result;
use clap::Args;
use kelson_model::request::{Confirm as ConfirmRequest, Request};
use kelson_model::source::Held;
use kelson_model::view::ConfirmResult;
use kelson_reconciler::source::{GitSource, SourceError, open_repository};

use crate::commands::inspect::status::short_revision;
use crate::connect::local_dev_at;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, print, sanitize};

/// The arguments of `confirm`.
#[derive(Debug, Args)]
pub(crate) struct Confirm {
    /// Commit hash (at least seven digits) or local git reference, such as HEAD
    revision: String,
    /// Select one of several holds by reason, such as PruneGuard
    #[arg(long, value_name = "REASON")]
    hold: Option<String>,
    /// Source or environment, if several hold the revision
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
}

pub(crate) async fn run(arguments: &Confirm, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let revision = resolve_revision(&arguments.revision, || {
        match local_dev_at(client.address()) {
            Some(dev) => GitSource::open(&dev.repository, Some(&dev.branch), None),
            None => open_repository(Path::new("."), None),
        }
    })?;
    let (report, _) = super::source::widest_status(&client, context).await?;
    let mut sources = report.sources;
    let source = match arguments.source.as_deref() {
        Some(typed) => {
            super::source::resolve_among(Some(typed), &sources, &report.objects, context)?
        }
        None => String::new(),
    };
    // A takeover and the end of forwarding are confirmed where the Environment does not run.
    let mut unheld = sources.iter().filter(|it| it.held.is_none());
    if let Some(named) = unheld.find(|it| it.name == source) {
        super::source::check_local(named)?;
    }
    sources.retain(|it| {
        let is_at_revision = it
            .observed
            .as_ref()
            .is_some_and(|it| it.starts_with(&revision));
        is_at_revision && it.held.is_some() && (source.is_empty() || it.name == source)
    });
    let holds = sources
        .pop()
        .filter(|_| sources.is_empty())
        .map(|it| it.holds)
        .unwrap_or_default();
    let hold = select_hold(&holds, arguments.hold.as_deref());
    // Show the affected objects first, and release only the hold that was shown.
    if let Some(held) = hold {
        eprint_line(&describe_hold(held));
    }
    let digest = hold.and_then(|held| held.digest.as_ref());
    client
        .submit(Request::Confirm(ConfirmRequest {
            source,
            revision: revision.clone(),
            hold: digest
                .map(ToString::to_string)
                .or_else(|| arguments.hold.clone())
                .unwrap_or_default(),
        }))
        .await?;
    let left: Vec<&Held> = holds.iter().filter(|held| Some(*held) != hold).collect();
    let answer = ConfirmResult {
        revision: revision.clone(),
        hold: hold.map(|held| held.reason.clone()),
        left: left.iter().map(|held| held.reason.clone()).collect(),
    };
    print(context.format(), &answer, |_| {
        render(&revision, hold, &left)
    })?;
    Ok(Exit::Success)
}

/// Returns a hash prefix as given, or resolves a reference in `repository`.
fn resolve_revision(
    text: &str,
    repository: impl FnOnce() -> Result<GitSource, SourceError>,
) -> Result<String, Failure> {
    let digits = text.to_ascii_lowercase();
    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hex && (7..=40).contains(&digits.len()) {
        return Ok(digits);
    }
    match repository().and_then(|repository| repository.resolve(text)) {
        Ok(revision) => Ok(revision.to_string()),
        Err(error) => Err(Failure::usage(format!("cannot resolve revision '{text}': {error}"))
            .with_hint(
                "write at least the first seven digits of the held revision, as `kelson status` shows them, or HEAD in its repository",
            )),
    }
}

/// Selects the named hold, or the only releasable one. With `None`, the kernel explains what is
/// wrong with the request.
fn select_hold<'a>(holds: &'a [Held], reason: Option<&str>) -> Option<&'a Held> {
    let mut releasable = holds.iter().filter(|held| held.digest.is_some());
    match reason {
        Some(reason) => releasable.find(|held| held.reason.word().eq_ignore_ascii_case(reason)),
        None => {
            let first = releasable.next();
            first.filter(|_| releasable.next().is_none())
        }
    }
}

/// Lists the objects that a hold blocks, with a count of the omitted ones.
fn describe_hold(held: &Held) -> String {
    let mut lines = vec![format!(
        "{}: {}",
        sanitize(held.reason.word()),
        sanitize(&held.message)
    )];
    let names = held.objects.iter();
    lines.extend(names.map(|object| sanitize(&format!("  - {object}"))));
    if held.more > 0 {
        lines.push(format!("  and {} more", held.more));
    }
    lines.join("\n")
}

fn render(revision: &str, hold: Option<&Held>, left: &[&Held]) -> String {
    let from = hold.map_or_else(String::new, |held| {
        format!(" from {}", sanitize(held.reason.word()))
    });
    let mut text = format!("revision {} is released{from}\n", short_revision(revision));
    for held in left {
        text.push_str(&format!(
            "it is still held: {}: {}\n",
            sanitize(held.reason.word()),
            sanitize(&held.message)
        ));
        if let Some(confirm) = &held.confirm {
            text.push_str(&format!("  {}\n", sanitize(confirm)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::id::Digest;
    use kelson_model::object::ObjectKey;
    use kelson_model::reason::HoldReason;
    use kelson_testkit::TestRepo;

    fn hold(reason: &str, is_releasable: bool) -> Held {
        Held {
            reason: reason.to_owned().into(),
            message: "it would go".to_owned(),
            confirm: Some(format!("kelson confirm abc --hold {reason}")),
            digest: is_releasable.then(|| Digest::of(reason.as_bytes())),
            ..Held::default()
        }
    }

    #[test]
    fn a_revision_is_a_hash_prefix_or_a_local_reference() {
        let repo = TestRepo::init().unwrap();
        repo.write("kelson/web.yaml", "").unwrap();
        let commit = repo.commit("first").unwrap();
        let open = || GitSource::open(repo.path(), Some("main"), None);
        let of = |text: &str| resolve_revision(text, open).map_err(|error| error.to_string());
        assert_eq!(of("HEAD"), Ok(commit.clone()));
        assert_eq!(of("main"), Ok(commit.clone()));
        let digits = short_revision(&commit);
        assert_eq!(of(&digits.to_uppercase()), Ok(digits.to_owned()));
        // The kernel resolves a seven-digit prefix, regardless of the local repository.
        assert_eq!(of("1234567"), Ok("1234567".to_owned()));
        let message = of("HAED").unwrap_err();
        assert!(
            message.contains("cannot resolve revision 'HAED'"),
            "{message}"
        );
    }

    #[test]
    fn a_hold_must_be_named_only_if_there_are_several() {
        let one = [hold("BranchMissing", false), hold("PruneGuard", true)];
        assert_eq!(
            select_hold(&one, None).unwrap().reason,
            HoldReason::PruneGuard
        );
        let two = [hold("ForcePush", true), hold("PruneGuard", true)];
        assert_eq!(select_hold(&two, None), None);
        assert_eq!(
            select_hold(&two, Some("pruneguard")).unwrap().reason,
            HoldReason::PruneGuard
        );
        assert_eq!(select_hold(&two, Some("PruneConfirm")), None);
    }

    #[test]
    fn blocked_objects_are_listed_with_a_count_of_the_rest() {
        let guard = Held {
            objects: vec![ObjectKey::new("Service", "shop".parse().unwrap(), "a")],
            more: 1300,
            ..hold("PruneGuard", true)
        };
        let reported = describe_hold(&guard);
        assert!(
            reported.starts_with("PruneGuard: it would go\n  - "),
            "{reported}"
        );
        assert!(reported.ends_with("\n  and 1300 more"), "{reported}");
        assert_eq!(
            describe_hold(&hold("ForcePush", true)),
            "ForcePush: it would go"
        );
    }

    #[test]
    fn remaining_holds_are_shown_with_their_release_command() {
        let (history, guard) = (hold("ForcePush", true), hold("PruneGuard", true));
        assert_eq!(
            render("abcdef0123", Some(&history), &[&guard]),
            "\
revision abcdef0 is released from ForcePush
it is still held: PruneGuard: it would go
  kelson confirm abc --hold PruneGuard
"
        );
    }
}
