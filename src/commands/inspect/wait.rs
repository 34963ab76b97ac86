//! `kelson wait`: waits for one object or all to reach a condition, re-evaluating on every change.
//! `wait/verdict.rs` evaluates the status, and `wait/progress.rs` prints progress.

mod absence;
#[cfg(test)]
mod fleet_tests;
mod fleets;
mod grace;
mod progress;
mod sources;
mod verdict;

use std::str::FromStr;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_api_client::{Client, RETRY_PAUSE};
use kelson_model::code::Code;
use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::reason::KeptReason;
use kelson_model::report::{ObjectStatus, Standing, StatusReport};
use kelson_model::view::WaitResult;
use kelson_reconciler::source::{GitSource, Tip};
use kelson_reconciler_core::manifest::FRAMEWORK;
use tokio::time::{Instant, timeout, timeout_at};

use self::absence::Absence;
use self::grace::Grace;
use self::progress::{WaitProgress, as_reason, missing_object, other_branch_hint, why_hint};
use self::sources::SourceSelector;
use self::verdict::{Verdict, WaitCondition, Wanted, has_nothing_to_await, rolled_back};
use crate::commands::gitops::source::object_scope;
use crate::commands::manifests::local::resolve_revision;
use crate::commands::options::lists::{status, status_named, status_sample};
use crate::commands::options::target::Target;
use crate::connect::{OutageRetry, local_dev_at};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, Progress, eprint_line, print, render_diagnostic};

/// The arguments of `wait`.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Object to wait for [default: all]
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    /// Condition to wait for
    #[arg(long = "for", value_enum, default_value = "healthy")]
    what: Wanted,
    /// Commit or local git reference that must be applied first, itself or as an ancestor
    /// [default: the head of the branch that `dev` tracks]
    #[arg(long, value_name = "REVISION")]
    revision: Option<String>,
    /// Only the objects of this source or environment, at its pinned or promoted revision
    /// [default: the object's source, or all that track this repository's branch]
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
    /// Maximum time to wait (100ms, 30s, 10m, 2h)
    #[arg(long, value_name = "DURATION", default_value = DEFAULT_TIMEOUT, value_parser = parse_duration)]
    timeout: Duration,
}

/// Longer than a rollout's default progress deadline, so that its failure is reported instead of a
/// timeout.
pub(crate) const DEFAULT_TIMEOUT: &str = "15m";

pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    Millis::from_str(text)
        .map(|millis| Duration::from_millis(millis.0))
        .map_err(|error| error.to_string())
}

pub(crate) async fn run(arguments: &Wait, context: &Context) -> Result<Exit> {
    let (answer, line) = until(arguments, &context.client().await?, context).await?;
    print(context.format(), &answer, |_| line)?;
    Ok(Exit::Success)
}

/// Waits as `kelson wait OBJECT` does, without printing the result.
pub(crate) async fn until_healthy(
    object: &Target,
    timeout: Duration,
    client: &Client,
    context: &Context,
) -> Result<()> {
    let arguments = Wait {
        object: Some(object.clone()),
        what: Wanted::Healthy,
        revision: None,
        source: None,
        timeout,
    };
    until(&arguments, client, context).await.map(drop)
}

/// Waits until a revision is applied, by one source if it is named, and an object is healthy or
/// gone.
pub(crate) async fn until_revision(
    key: &ObjectKey,
    is_gone: bool,
    (revision, source): (&str, Option<&str>),
    timeout: Duration,
    client: &Client,
    context: &Context,
) -> Result<()> {
    let arguments = Wait {
        object: Some(Target {
            kind: Some(key.kind.clone()),
            name: key.name.clone(),
        }),
        what: match is_gone {
            true => Wanted::Gone,
            false => Wanted::Healthy,
        },
        revision: Some(revision.to_owned()),
        source: source.map(str::to_owned),
        timeout,
    };
    let mut common = context.common.clone();
    (common.namespace, common.all_namespaces) = (Some(key.namespace.to_string()), false);
    until(&arguments, client, &Context { common })
        .await
        .map(drop)
}

/// Returns the result, and the line that reports it.
async fn until(
    arguments: &Wait,
    client: &Client,
    context: &Context,
) -> Result<(WaitResult, String)> {
    let _progress = Progress::start(&format!("Waiting until {}", arguments.what.label()));
    let (revision, repository) = match arguments.revision.as_deref() {
        Some(text) => {
            let (revision, repository) = resolve_revision(text)?;
            (Some(revision), Some(repository))
        }
        None => local_head(client).unzip(),
    };
    let repository = repository.flatten();
    let includes_revision = |other: &str| contains(repository.as_ref(), revision.as_deref(), other);
    let condition = WaitCondition {
        target: arguments.object.as_ref(),
        what: arguments.what,
        revision: revision.as_deref(),
        // Without an object, all namespaces count unless one was named.
        namespace: match arguments.object {
            Some(_) => context.namespace_filter()?,
            // If the cluster does not answer yet, the loop below reports that and retries.
            None => object_scope(arguments.source.as_deref(), client, context)
                .await
                .or_else(|_| context.explicit_namespace_filter())?,
        },
        includes_revision: &includes_revision,
    };
    let sources = SourceSelector {
        named: arguments.source.as_deref(),
        namespace: context.namespace()?,
        repository: repository.as_ref(),
        is_implied: arguments.revision.is_none()
            && (revision.is_some() || arguments.source.is_some()),
        started: Instant::now(),
    };
    let mut waiting = WaitProgress::new("no status was received");
    let watching = watch_with_retry(client, &condition, &sources, &mut waiting);
    match timeout(arguments.timeout, watching).await {
        Ok(answer) => {
            let mut report = answer?;
            if let Some(source) = report.source.as_ref().filter(|_| sources.named.is_some()) {
                report.sources.retain(|it| it.name == source.name);
            }
            if arguments.revision.is_some()
                && let Some(why) = rolled_back(&report, &condition)
            {
                return Err(Failure::new(Exit::CheckFailed, why)
                    .with_hint("commit a fix, or omit --revision to wait for the restored version")
                    .into());
            }
            let name = arguments
                .object
                .as_ref()
                .map_or_else(|| "everything".to_owned(), ToString::to_string);
            let word = arguments.what.label();
            let line = if has_nothing_to_await(&report, &condition) {
                "nothing to wait for\n".to_owned()
            } else {
                format!("{name} is {word}\n")
            };
            let answer = WaitResult {
                wanted: word.to_owned(),
                revision: revision.clone(),
                index: report.index,
            };
            Ok((answer, line))
        }
        Err(_) => Err(Failure::new(
            Exit::TimedOut,
            format!(
                "not {} within {}: {}",
                arguments.what.label(),
                Millis(u64::try_from(arguments.timeout.as_millis()).unwrap_or(u64::MAX)),
                waiting.reason(),
            ),
        )
        .with_hint(why_hint(&condition))
        .into()),
    }
}

/// The head of the tracked branch, if the kernel tracks the current repository, so that the wait
/// covers the latest commit.
fn local_head(client: &Client) -> Option<(String, Option<GitSource>)> {
    let dev = local_dev_at(client.address())?;
    let repository = GitSource::open(&dev.repository, Some(&dev.branch), None).ok()?;
    match repository.tip().ok()? {
        Tip::Commit(revision) => Some((revision.to_string(), Some(repository))),
        Tip::Unborn | Tip::Missing => None,
    }
}

/// Whether `revision` is `other` or its ancestor, according to the local repository.
fn contains(repository: Option<&GitSource>, revision: Option<&str>, other: &str) -> bool {
    let Some(revision) = revision else {
        return true;
    };
    if revision == other {
        return true;
    }
    let ids = (revision.parse::<Revision>(), other.parse::<Revision>());
    match (repository, ids) {
        (Some(repository), (Ok(older), Ok(newer))) => {
            repository.is_ancestor(&older, &newer).unwrap_or(false)
        }
        _ => false,
    }
}

/// An upper bound on how long a framework stays held after the cause is gone; the kernel retries
/// every second.
const FRAMEWORK_HOLD_GRACE: Duration = Duration::from_secs(5);

/// How long a source's status may lag behind a fetch, a command or another cluster's status.
const STATUS_LAG: Duration = Duration::from_secs(10);

/// How often a named source that does not exist is looked for, until it no longer can appear.
const UNKNOWN_SOURCE_INTERVAL: Duration = Duration::from_secs(1);

/// Re-evaluates on every change until the verdict is final. Survives a kernel restart.
async fn watch_with_retry(
    client: &Client,
    condition: &WaitCondition<'_>,
    sources: &SourceSelector<'_>,
    waiting: &mut WaitProgress,
) -> Result<StatusReport> {
    let mut retry = OutageRetry::default();
    loop {
        match watch_until_final(client, condition, sources, waiting, &mut retry).await {
            Ok(report) => return Ok(report),
            Err(error) => {
                if !retry.should_retry(&error) {
                    return Err(error);
                }
                waiting.set_reason(error.to_string());
                waiting.during(tokio::time::sleep(RETRY_PAUSE)).await;
            }
        }
    }
}

/// Whether a verdict may depend on other objects than the awaited one: on a framework that is
/// loading, or on those that hold it.
fn involves_frameworks(report: &StatusReport) -> bool {
    let mut kept = report.sources.iter().flat_map(|it| &it.kept);
    let mut objects = report.objects.iter();
    kept.any(|it| it.reason == KeptReason::FrameworkHeld)
        || objects.any(|it| it.standing == Some(Standing::Unhandled))
}

/// Fetches the status, of one namespace if access is limited, and of one name where that is enough.
/// A framework in another namespace may be about to provide an unhandled kind, so that state is not
/// final under limited access.
async fn fetch_status(
    client: &Client,
    limit: Option<&Namespace>,
    name: Option<&str>,
) -> Result<StatusReport, Failure> {
    let named = match name {
        Some(name) => Some(status_named(client, limit, name).await?),
        None => None,
    };
    let mut report = match named.filter(|it| !involves_frameworks(it)) {
        Some(named) => named,
        None => status(client, limit).await?,
    };
    if limit.is_some() {
        for object in &mut report.objects {
            object.standing = object.standing.filter(|it| *it != Standing::Unhandled);
        }
    }
    Ok(report)
}

async fn watch_until_final(
    client: &Client,
    condition: &WaitCondition<'_>,
    sources: &SourceSelector<'_>,
    waiting: &mut WaitProgress,
    retry: &mut OutageRetry,
) -> Result<StatusReport> {
    const WATCHED_KINDS: &str = "object,task,source,framework";
    let (mut changes, limit) = match client.changes(WATCHED_KINDS, None).await {
        // A user with access to only one namespace watches that one.
        Err(failure)
            if failure.code == Some(Code::Denied.into()) && condition.namespace.is_some() =>
        {
            let limit = condition.namespace.as_ref();
            (client.changes(WATCHED_KINDS, limit).await?, limit)
        }
        all => (all?, None),
    };
    // A source's name is also resolved against the objects that declare sources.
    let target = condition.target.filter(|_| sources.named.is_none());
    let name = target.map(|it| it.name.as_str());
    let mut held_since: Option<Instant> = None;
    let mut absence = Absence::default();
    let mut grace = Grace::default();
    // The times at which the verdict can become final without a change.
    let mut deadlines: Vec<Instant> = Vec::new();
    loop {
        let change = waiting.during(changes.changed());
        let next = match std::mem::take(&mut deadlines).into_iter().min() {
            Some(deadline) => timeout_at(deadline, change).await,
            None => Ok(change.await),
        };
        if !next.unwrap_or(Ok(true))? {
            break;
        }
        retry.reset();
        let mut report = fetch_status(client, limit, name).await?;
        let now = Instant::now();
        let verdict = grace.resolve(sources.evaluate(&mut report, condition)?, now);
        deadlines.extend(grace.deadline());
        deadlines.extend(Some(sources.started + STATUS_LAG).filter(|it| *it > now));
        let chosen = report.source.as_ref().filter(|_| sources.named.is_some());
        if chosen.is_some_and(|own| report.sources.iter().all(|it| it.name != own.name)) {
            deadlines.push(now + UNKNOWN_SOURCE_INTERVAL);
        }
        if !matches!(verdict, Verdict::FrameworkHeld(..)) {
            held_since = None;
        }
        match verdict {
            Verdict::FrameworkHeld(why, hint) => {
                let is_terminating = |it: &ObjectStatus| {
                    it.standing == Some(Standing::Removed) && it.kind != FRAMEWORK
                };
                let since = held_since.get_or_insert_with(Instant::now);
                if report.objects.iter().any(is_terminating) {
                    *since = Instant::now();
                } else if since.elapsed() >= FRAMEWORK_HOLD_GRACE {
                    return Err(Failure::new(Exit::Refused, why).with_hint(hint).into());
                }
                deadlines.push(*since + FRAMEWORK_HOLD_GRACE);
                waiting.set_reason(why);
            }
            Verdict::Satisfied => return Ok(report),
            Verdict::Provisional(why, _) => waiting.set_reason(why),
            Verdict::Pending(why) => {
                if name.is_some() && missing_object(&report, condition)?.is_some() {
                    let others = status_sample(client, limit).await?.objects.into_iter();
                    let others = others.filter(|it| Some(&*it.name) != name);
                    report.objects.retain(|it| Some(&*it.name) == name);
                    report.objects.extend(others);
                }
                let why = if let Some(missing) = missing_object(&report, condition)? {
                    let deadline = absence.deadline(&report, condition, (sources.started, now))?;
                    if deadline.is_some_and(|it| it <= now) {
                        return Err(missing.into());
                    }
                    deadlines.extend(deadline);
                    as_reason(missing)
                } else {
                    absence = Absence::default();
                    why
                };
                let branch = other_branch_hint(&report, condition, sources.repository);
                waiting.set_reason(format!("{why}{}", branch.unwrap_or_default()));
            }
            Verdict::Failed(why) => {
                for error in report
                    .source
                    .iter()
                    .flat_map(|source| &source.errors)
                    .take(20)
                {
                    eprint_line(render_diagnostic(error, Palette::for_stderr()).trim_end());
                }
                // The errors already explain the failure.
                let source = report.source.as_ref();
                let has_errors = source.is_some_and(|source| !source.errors.is_empty());
                let hint = (!has_errors).then(|| why_hint(condition));
                return Err(Failure::new(Exit::CheckFailed, why)
                    .with_hint(hint.unwrap_or_default())
                    .into());
            }
            Verdict::Held(why, confirm) => {
                let hint = confirm.map(|confirm| format!("release it with `{confirm}`"));
                return Err(Failure::new(Exit::Refused, why)
                    .with_hint(hint.unwrap_or_default())
                    .into());
            }
        }
    }
    Err(client.stream_closed().into())
}
