//! `kelson suspend`, `resume`, `pin`, `unpin` and `promote`: manual overrides of what a source
//! deploys.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::code::Code;
use kelson_model::declared::{self, ENVIRONMENT, SourceSpec};
use kelson_model::id::Revision;
use kelson_model::object::{Health, ObjectKey};
use kelson_model::overrides::{Order, Override, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::report::SourceStatus;
use kelson_model::request::Request;
use kelson_model::source::SourceRecord;
use kelson_model::view::ObjectView;
use kelson_reconciler::source::open_repository;

use super::history;
use super::source::{
    SourceFlag, check_local, object_scope, print_result, source_objects, warn_of_remote_instances,
    widest_status,
};
use crate::commands::inspect::status::short_revision;
use crate::commands::manifests::local::resolve_revision;
use crate::commands::options::lists::source_statuses;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};

/// The delays before a refused unpin or resume is retried. The leader may not have read a commit
/// that was made just before.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(2500)];

/// The flags that all overrides share.
#[derive(Debug, Args)]
pub(super) struct OverrideFlags {
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Duration (30m, 2h) [default: no expiry]
    #[arg(long = "for", value_name = "DURATION")]
    lasts: Option<Millis>,
}

/// The arguments of `resume`.
#[derive(Debug, Args)]
pub(crate) struct Resume {
    #[command(flatten)]
    what: SuspendTarget,
    /// Resume even if that reverts a manual change that is not in git
    #[arg(long)]
    anyway: bool,
    /// The default
    #[arg(long, hide = true, conflicts_with = "anyway")]
    if_newer: bool,
}

/// The arguments of `unpin`.
#[derive(Debug, Args)]
pub(crate) struct Unpin {
    #[command(flatten)]
    which: SourceFlag,
    /// Refuse unless the source is pinned to this revision [default: its current pin]
    #[arg(long, value_name = "REVISION")]
    revision: Option<String>,
    /// Unpin even if that brings back what was rolled back
    #[arg(long)]
    anyway: bool,
    /// The default
    #[arg(long, hide = true, conflicts_with = "anyway")]
    if_newer: bool,
}

/// What to suspend or resume.
#[derive(Debug, Args)]
struct SuspendTarget {
    /// Target object [default: the whole source]
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    #[command(flatten)]
    which: SourceFlag,
}

/// The arguments of `suspend`.
#[derive(Debug, Args)]
pub(crate) struct Suspend {
    #[command(flatten)]
    what: SuspendTarget,
    #[command(flatten)]
    terms: OverrideFlags,
}

/// The arguments of `pin`.
#[derive(Debug, Args)]
pub(crate) struct Pin {
    /// Revision prefix from `kelson history`, full commit hash, or local git reference
    revision: String,
    #[command(flatten)]
    which: SourceFlag,
    #[command(flatten)]
    terms: OverrideFlags,
    /// Pin it even if it has a release that was rolled back
    #[arg(long)]
    anyway: bool,
}

/// The arguments of `promote`.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Environment to promote to; with --git, the environment whose revision is tagged
    #[arg(required_unless_present = "source")]
    environment: Option<String>,
    /// Alternative to the environment argument
    #[arg(
        long,
        visible_alias = "env",
        value_name = "ENVIRONMENT",
        conflicts_with = "environment"
    )]
    source: Option<String>,
    /// Promote even if the revision is unhealthy
    #[arg(long)]
    force: bool,
    /// Promote even if the revision has a release that was rolled back
    #[arg(long, conflicts_with = "git")]
    anyway: bool,
    /// Refuse unless this is the revision to promote [default: the one that runs now]
    #[arg(long, value_name = "REVISION")]
    revision: Option<String>,
    /// Move this tag to the revision, locally and on origin, for other clusters to track
    #[arg(long, value_name = "TAG")]
    git: Option<String>,
    /// Reason to record [default: the revision's origin]
    #[arg(long, value_name = "TEXT", conflicts_with = "git")]
    reason: Option<String>,
    /// Duration (30m, 2h) before automatic promotion resumes [default: until the next promotion]
    #[arg(long = "for", value_name = "DURATION", conflicts_with = "git")]
    lasts: Option<Millis>,
}

impl Promote {
    /// The override by which `source` gets a revision of the environment `from`.
    fn order(&self, source: &str, revision: Revision, from: &str) -> SetOverride {
        let reason = self.reason.clone();
        SetOverride {
            reason: reason.unwrap_or_else(|| format!("from {from}")),
            lasts: self.lasts,
            soak: (!self.force).then_some(Millis(0)),
            anyway: self.anyway,
            ..new_override(source, Order::Promote(revision), None)
        }
    }
}

pub(super) fn new_override(
    source: &str,
    order: Order,
    terms: Option<&OverrideFlags>,
) -> SetOverride {
    SetOverride {
        reason: terms.map(|it| it.reason.clone()).unwrap_or_default(),
        lasts: terms.and_then(|it| it.lasts),
        ..SetOverride::new(source, order)
    }
}

/// Fails unless `found` is the revision that the user has named, if any.
fn check_revision(typed: Option<&str>, found: &Revision, what: &str) -> Result<()> {
    let Some(typed) = typed else {
        return Ok(());
    };
    let is_prefix = typed.len() >= 7 && typed.bytes().all(|it| it.is_ascii_hexdigit());
    let named = match is_prefix {
        true => typed.to_ascii_lowercase(),
        false => resolve_revision(typed)?.0,
    };
    if found.as_str().starts_with(&named) {
        return Ok(());
    }
    let message = format!("{what} {}, not {}", found.short(), short_revision(&named));
    let failure = Failure::new(Exit::Refused, message).with_code(Code::StalePlan);
    Err(failure
        .with_hint("review it with `kelson source`, and retry")
        .into())
}

/// Submits an override and prints its consequence.
pub(crate) async fn submit(
    client: &Client,
    context: &Context,
    set: SetOverride,
    consequence: &str,
) -> Result<Exit> {
    let source = set.source.clone();
    let order = if set.lifts {
        set.order.lifted_message()
    } else {
        set.order.to_string()
    };
    let mut delays = RETRY_DELAYS.iter().filter(|_| set.lifts);
    while let Err(error) = client.submit(Request::SetOverride(set.clone())).await {
        let failure = Failure::from(error);
        match delays
            .next()
            .filter(|_| failure.code == Some(Code::WouldUndo.into()))
        {
            Some(delay) => tokio::time::sleep(*delay).await,
            None => return Err(failure.into()),
        }
    }
    print_result(
        context,
        &source,
        &format!("{source}: {order}; {consequence}"),
    )
}

impl SuspendTarget {
    /// Resolves the target to its source and the order that suspends it.
    async fn find(&self, client: &Client, context: &Context) -> Result<(String, Order)> {
        let Some(target) = &self.object else {
            return Ok((
                self.which.find(client, context).await?.0.name,
                Order::Suspend(None),
            ));
        };
        let key = match &self.which.source {
            Some(typed) => {
                let limit = object_scope(Some(typed), client, context).await?;
                let mut own = source_objects(typed, client, limit.as_ref(), context).await?;
                if let Some(namespace) = context.explicit_namespace_filter()? {
                    target.prefer_namespace(&mut own, &namespace);
                }
                let missing = || Failure::new(Exit::Refused, format!("{typed} has no {target}"));
                target.select(own)?.ok_or_else(missing)?
            }
            None => target.find(client, context).await?,
        };
        // Naming a Source object suspends everything that it tracks.
        if declared::declares_source(&key.kind) {
            return Ok((declared::source_name(&key), Order::Suspend(None)));
        }
        let view: ObjectView = client.get_as("/v1/object", &object_query(&key)).await?;
        Ok((
            view.status.source.unwrap_or_default(),
            Order::Suspend(Some(key)),
        ))
    }
}

/// Explains which of these overrides keeps new commits from being applied, if any.
pub(crate) fn blocking_override(overrides: &[Override]) -> Option<String> {
    let orders = || overrides.iter().map(|it| &it.order);
    let pin = orders().find(|it| matches!(it, Order::Pin(_)));
    let promotion = orders().find(|it| matches!(it, Order::Promote(_)));
    let commands = match (promotion, pin) {
        (Some(_), Some(_)) => "`kelson promote` and `kelson unpin`",
        (Some(_), None) => "`kelson promote`",
        (None, _) => "`kelson unpin`",
    };
    let order = pin.or(promotion)?;
    Some(format!(
        "it is {order}; newer commits apply only after {commands}"
    ))
}

/// The status of the source that a suspension belongs to, if the caller may read it.
async fn status_of(
    client: &Client,
    source: &str,
    order: &Order,
    context: &Context,
) -> Result<Option<SourceStatus>> {
    let sources = match order {
        Order::Suspend(Some(key)) => source_statuses(client, Some(&key.namespace)).await?,
        Order::Suspend(None) | Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => {
            widest_status(client, context).await?.0.sources
        }
    };
    Ok(sources.into_iter().find(|it| it.name == source))
}

/// Adds to the message for a suspend or resume what else keeps new commits from being applied.
fn with_caveats(status: Option<&SourceStatus>, consequence: &str) -> String {
    let parent = status.and_then(|it| it.suspended_with.as_ref());
    let parent = parent.map(|it| format!("it stays suspended until `kelson resume --source {it}`"));
    let detour = status.and_then(|it| blocking_override(&it.overrides));
    let parts = [Some(consequence.to_owned()), parent, detour];
    Vec::from_iter(parts.into_iter().flatten()).join("; ")
}

pub(crate) async fn suspend(arguments: &Suspend, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (source, order) = arguments.what.find(&client, context).await?;
    let what = match &order {
        Order::Suspend(Some(key)) => format!("{}/{} -n {}", key.kind, key.name, key.namespace),
        Order::Suspend(None) | Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => {
            format!("--source {source}")
        }
    };
    let set = new_override(&source, order, Some(&arguments.terms));
    let consequence = format!(
        "tasks keep running; syncing and drift correction are paused until `kelson resume \
             {what}`"
    );
    // A suspension is urgent, so it does not depend on the caveats.
    let status = status_of(&client, &source, &set.order, context).await;
    let status = status.ok().flatten();
    if let Some(status) = &status {
        warn_of_remote_instances(status, &client, context).await;
    }
    let consequence = with_caveats(status.as_ref(), &consequence);
    submit(&client, context, set, &consequence).await
}

pub(crate) async fn resume(arguments: &Resume, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (source, order) = arguments.what.find(&client, context).await?;
    let status = status_of(&client, &source, &order, context).await?;
    let mut overrides = status.iter().flat_map(|it| &it.overrides);
    let seen = overrides.find(|it| it.order == order).map(|it| it.at);
    match (&status, seen) {
        (Some(status), Some(_)) => warn_of_remote_instances(status, &client, context).await,
        (Some(status), None) => check_local(status)?,
        (None, _) => {}
    }
    if let Some(parent) = status.as_ref().and_then(|it| it.suspended_with.as_ref())
        && seen.is_none()
    {
        let message = format!("{source} is suspended because {parent} is");
        let failure = Failure::new(Exit::Refused, message).with_code(Code::OverrideRefused);
        return Err(failure
            .with_hint(format!("run `kelson resume --source {parent}`"))
            .into());
    }
    let set = SetOverride {
        lifts: true,
        seen,
        anyway: arguments.anyway,
        ..SetOverride::new(&source, order)
    };
    let consequence = with_caveats(status.as_ref(), "syncing and drift correction are resumed");
    submit(&client, context, set, &consequence).await
}

pub(super) fn pin_notice(source: &str, terms: &OverrideFlags) -> String {
    let expiry = terms.lasts.map(|it| format!(", or for {it}"));
    let expiry = expiry.unwrap_or_default();
    format!("new commits wait until `kelson unpin --source {source}`{expiry}")
}

pub(crate) async fn pin(arguments: &Pin, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (source, limit) = arguments.which.find(&client, context).await?;
    warn_of_remote_instances(&source, &client, context).await;
    let source = source.name;
    let typed = &arguments.revision;
    let rows = history::read(&client, limit.as_ref(), Some(&source), usize::MAX, |_| true).await?;
    let mut known = rows.into_iter().filter_map(|row| row.revision);
    let known = known.find(|it| typed.len() >= 7 && it.as_str().starts_with(typed));
    let revision = match known {
        Some(revision) => revision,
        None => resolve_revision(typed)?.0.parse()?,
    };
    let set = SetOverride {
        anyway: arguments.anyway,
        ..new_override(&source, Order::Pin(revision), Some(&arguments.terms))
    };
    submit(
        &client,
        context,
        set,
        &pin_notice(&source, &arguments.terms),
    )
    .await
}

pub(crate) async fn unpin(arguments: &Unpin, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (source, _) = arguments.which.find(&client, context).await?;
    let promoted = source
        .overrides
        .iter()
        .find(|it| matches!(it.order, Order::Promote(_)));
    let consequence = promoted.map_or("it tracks git again".to_owned(), |it| {
        format!("it is {} again", it.order)
    });
    let pin = source.overrides.iter().find_map(|it| match &it.order {
        Order::Pin(revision) => Some((revision, it)),
        Order::Suspend(_) | Order::Promote(_) | Order::Approve(_) => None,
    });
    let Some((revision, pin)) = pin else {
        check_local(&source)?;
        return Err(Failure::new(Exit::Refused, format!("{} is not pinned", source.name)).into());
    };
    warn_of_remote_instances(&source, &client, context).await;
    let what = format!("{} is pinned to", source.name);
    check_revision(arguments.revision.as_deref(), revision, &what)?;
    let set = SetOverride {
        anyway: arguments.anyway,
        ..SetOverride::lifting(&source.name, pin)
    };
    submit(&client, context, set, &consequence).await
}

pub(crate) async fn promote(arguments: &Promote, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let named = |source: String| SourceFlag {
        source: Some(source),
    };
    let typed = arguments.environment.as_ref().or(arguments.source.as_ref());
    let source = named(typed.cloned().unwrap_or_default())
        .find(&client, context)
        .await?
        .0;
    let from = match (&arguments.git, declared::source_key(&source.name)) {
        (Some(_), _) => source.clone(),
        (None, key) => {
            check_local(&source)?;
            warn_of_remote_instances(&source, &client, context).await;
            named(preceding_environment(&client, key, &source.name).await?)
                .find(&client, context)
                .await?
                .0
        }
    };
    if from.is_off_trial && !arguments.force {
        let message = format!(
            "{} {}",
            from.name,
            SourceRecord::deviation_reason(&from.overrides)
        );
        let hint = "remove that override, or pass --force";
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    }
    let applied = from.applied.as_deref();
    let Some(applied) = applied.filter(|_| arguments.force || from.health == Health::Healthy)
    else {
        let message = match applied.map(short_revision) {
            Some(applied) => format!("{applied} is {} in {}", from.health, from.name),
            None => format!("{} has applied no revision", from.name),
        };
        let hint = format!(
            "`kelson wait --source {}` waits until it is healthy; --force does not",
            from.name
        );
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    };
    let revision: Revision = applied.parse()?;
    let what = format!("{} is at", from.name);
    check_revision(arguments.revision.as_deref(), &revision, &what)?;
    if let Some(tag) = &arguments.git {
        move_tag(tag, &revision)?;
        return print_result(
            context,
            &from.name,
            &format!("the tag {tag} is at {}", revision.short()),
        );
    }
    let set = arguments.order(&source.name, revision, &from.name);
    let is_pinned = source
        .overrides
        .iter()
        .any(|it| matches!(it.order, Order::Pin(_)));
    let consequence = match is_pinned {
        true => "it stays at its pinned revision until `kelson unpin`",
        false => "check progress with `kelson source`",
    };
    submit(&client, context, set, consequence).await
}

/// The name of the environment that a source is promoted from.
async fn preceding_environment(
    client: &Client,
    key: Option<ObjectKey>,
    name: &str,
) -> Result<String> {
    if let Some(key) = key {
        let view: ObjectView = client.get_as("/v1/object", &object_query(&key)).await?;
        if let Some(after) = SourceSpec::from_spec(&view.spec)
            .ok()
            .and_then(|it| it.after)
        {
            return Ok(declared::source_name(&ObjectKey::new(
                ENVIRONMENT,
                key.namespace,
                &after,
            )));
        }
    }
    let hint = "name the Environment to promote to; it must have `after:`";
    Err(Failure::usage(format!(
        "{name} has no `after:` environment to promote from"
    ))
    .with_hint(hint)
    .into())
}

/// Moves a tag on origin and then locally, with the user's own git and credentials.
fn move_tag(tag: &str, revision: &Revision) -> Result<()> {
    let known = open_repository(Path::new("."), None).and_then(|git| git.commit(revision));
    known.map_err(|it| {
        Failure::usage(it.to_string()).with_hint("run this in a clone, after `git fetch`")
    })?;
    let (reference, commit) = (format!("refs/tags/{tag}"), revision.as_str());
    let pushed = format!("+{commit}:{reference}");
    for git_arguments in [
        ["push", "origin", &pushed],
        ["update-ref", &reference, commit],
    ] {
        let ended = Command::new("git")
            .args(git_arguments)
            .status()
            .context("cannot run git")?;
        if !ended.success() {
            return Err(Failure::new(
                Exit::Refused,
                format!("git {} failed", git_arguments.join(" ")),
            )
            .into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        promote: Promote,
    }

    #[test]
    fn a_promotion_takes_a_reason_and_a_duration_and_a_tag_takes_neither() {
        let terms = |line: &str| {
            let typed = TestCli::try_parse_from(line.split(' ')).ok()?;
            let revision = "a".repeat(40).parse().unwrap();
            let set = typed.promote.order("prod", revision, "staging");
            Some((set.reason, set.lasts))
        };
        let given = terms("promote prod --reason urgent --for 1s");
        assert_eq!(given, Some(("urgent".to_owned(), Some(Millis(1000)))));
        let plain = terms("promote prod");
        assert_eq!(plain, Some(("from staging".to_owned(), None)));
        assert_eq!(terms("promote --env prod"), plain);
        assert_eq!([terms("promote"), terms("promote a --env b")], [None, None]);
        assert_eq!(terms("promote prod --git prod --for 1s"), None);
    }

    #[test]
    fn a_named_revision_must_be_the_one_that_was_found() {
        let found: Revision = "ab".repeat(20).parse().unwrap();
        let check =
            |typed| check_revision(typed, &found, "staging is at").map_err(|it| it.to_string());
        assert_eq!([check(None), check(Some("ABABABA"))], [Ok(()), Ok(())]);
        let refused = check(Some("1234567")).unwrap_err();
        assert!(
            refused.contains("staging is at abababa, not 1234567"),
            "{refused}"
        );
    }
}
