//! Detects that ending an override would undo what it was set for: `unpin` before the fix has
//! arrived, or `resume` before a manual change has.
//!
//! *Caveats:* a newer revision can change the right object and still lack the fix.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use kelson_api_client::{Client, object_query};
use kelson_model::declared;
use kelson_model::drift::{DriftState, Plane};
use kelson_model::history::Outcome;
use kelson_model::id::Revision;
use kelson_model::image_pins::TAG_MOVED;
use kelson_model::object::{DriftPolicy, Namespace, ObjectKey};
use kelson_model::overrides::Order;
use kelson_model::report::{DriftReport, FetchReport, SourceStatus};
use kelson_model::time::WallTime;
use serde::Deserialize;

use super::history;
use super::source::widest_status;
use crate::commands::manifests::local::resolve_revision;
use crate::commands::options::lists::{keys, scope};
use crate::context::Context;
use crate::exit::{Exit, Failure};

/// What ending an override would undo.
pub(super) struct StaleTarget {
    message: String,
    /// How to avoid it.
    remedy: &'static str,
}

/// Fails for a stale target, and if that cannot be ruled out.
pub(super) fn refuse(found: Result<Option<StaleTarget>>) -> Result<()> {
    let Some(stale) = found.context("cannot check what this would undo; --anyway skips that")?
    else {
        return Ok(());
    };
    let message = format!("refused, because {}", stale.message);
    Err(Failure::new(Exit::Refused, message)
        .with_hint(format!("{}, or add --anyway", stale.remedy))
        .into())
}

/// Checks whether a source would return to a revision that it ran before it was pinned.
pub(super) async fn of_unpin(
    client: &Client,
    limit: Option<&Namespace>,
    source: &SourceStatus,
) -> Result<Option<StaleTarget>> {
    let (target, remedy) = match promotion(source) {
        Some((revision, _)) => (
            revision.clone(),
            "promote the fix first, with `kelson promote`",
        ),
        None => (
            tip(client, source).await?,
            "push the fix and run `kelson source fetch` first",
        ),
    };
    if pin(source).is_some_and(|(pinned, _)| *pinned == target) {
        return Ok(None);
    }
    let applied = history::read(client, limit, Some(&source.name), 1, |row| {
        row.outcome == Outcome::Applied && row.revision.as_ref() == Some(&target)
    })
    .await?;
    let (name, short) = (&source.name, target.short());
    let message = if !applied.is_empty() {
        format!("unpinning returns {name} to {short}, which it ran before the pin")
    } else if limit.is_none() && lacks_fix(client, source, &target).await? {
        format!("{short} changes none of the objects that the pin of {name} rolled back")
    } else {
        return Ok(None);
    };
    Ok(Some(StaleTarget { message, remedy }))
}

/// Whether all objects that the pin changed are at `target` as they were before the pin.
async fn lacks_fix(client: &Client, source: &SourceStatus, target: &Revision) -> Result<bool> {
    #[derive(Deserialize)]
    struct Changed {
        object: ObjectKey,
    }
    #[derive(Deserialize)]
    struct Diff {
        objects: Vec<Changed>,
        omitted: usize,
    }
    let Some((_, pinned_at)) = pin(source) else {
        return Ok(false);
    };
    let mut rows = history::read(client, None, Some(&source.name), usize::MAX, |row| {
        row.outcome == Outcome::Applied
    })
    .await?;
    rows.sort_by_key(|it| it.number);
    let (before, since): (Vec<_>, Vec<_>) = rows.iter().partition(|it| it.at < pinned_at);
    let restored =
        BTreeSet::from_iter(since.iter().flat_map(|it| &it.changes).map(|it| &it.object));
    let from = before.last().and_then(|it| it.revision.as_ref());
    let Some(from) = from.filter(|_| !restored.is_empty()) else {
        return Ok(false);
    };
    let query = [
        ("source", source.name.as_str()),
        ("from", from.as_str()),
        ("to", target.as_str()),
    ];
    let diff: Diff = client.get_as("/v1/git/diff", &query).await?;
    Ok(diff.omitted == 0 && diff.objects.iter().all(|it| !restored.contains(&it.object)))
}

/// Checks whether an object, or any object of the source, has a manual change that is newer than
/// the source's target revision.
pub(super) async fn of_resume(
    client: &Client,
    context: &Context,
    source: &str,
    object: Option<&ObjectKey>,
) -> Result<Option<StaleTarget>> {
    let (mut report, limit) = widest_status(client, context).await?;
    let namespace = object.map(|it| &it.namespace).or(limit.as_ref());
    report
        .objects
        .retain(|it| it.source.as_deref() == Some(source));
    let owned = BTreeSet::from_iter(keys(&report)?);
    let source = report.sources.iter().find(|it| it.name == source);
    let is_resumed = |key: &ObjectKey| match object {
        Some(object) => key == object,
        None => {
            let suspension = Order::Suspend(Some(key.clone()));
            let mut overrides = source.iter().flat_map(|it| &it.overrides);
            owned.contains(key) && overrides.all(|it| it.order != suspension)
        }
    };
    let drift: DriftReport = client.get_as("/v1/drift", &scope(namespace)).await?;
    let changes = drift.items.iter().filter(|it| {
        (it.plane, it.state, it.policy)
            == (Plane::Specification, DriftState::Open, DriftPolicy::Enforce)
            && is_resumed(&it.object)
            && it.fields.iter().any(|field| field.op != TAG_MOVED)
    });
    let changes = changes.map(|it| Ok((it.first_seen.parse::<Timestamp>()?, &it.object)));
    let Some((changed_at, changed)) = changes.collect::<Result<Vec<_>>>()?.into_iter().max() else {
        return Ok(None);
    };
    let source = source.with_context(|| format!("{changed} has a manual change"))?;
    let (since, remedy) = match (pin(source), promotion(source)) {
        (Some((_, at)), _) => (Some(at), "commit the change and run `kelson unpin` first"),
        (None, Some((_, at))) => (Some(at), "commit the change and run `kelson promote` first"),
        (None, None) => {
            let rows = history::read(
                client,
                limit.as_ref(),
                Some(&source.name),
                usize::MAX,
                |row| row.revision.as_ref().map(Revision::as_str) == source.observed.as_deref(),
            )
            .await?;
            let remedy = "commit the patch from `kelson drift accept` and push it first";
            (rows.iter().map(|row| row.at).min(), remedy)
        }
    };
    let changed_at = WallTime(changed_at.as_millisecond().try_into()?);
    let is_stale = since.is_some_and(|at| at < changed_at);
    Ok(is_stale.then(|| StaleTarget {
        message: format!(
            "resuming reverts the manual change to {}, which is newer than the revision of {}",
            changed, source.name
        ),
        remedy,
    }))
}

fn pin(source: &SourceStatus) -> Option<(&Revision, WallTime)> {
    source.overrides.iter().find_map(|it| match &it.order {
        Order::Pin(revision) => Some((revision, it.at)),
        Order::Promote(_) | Order::Suspend(_) | Order::Approve(_) => None,
    })
}

fn promotion(source: &SourceStatus) -> Option<(&Revision, WallTime)> {
    source.overrides.iter().find_map(|it| match &it.order {
        Order::Promote(revision) => Some((revision, it.at)),
        Order::Pin(_) | Order::Suspend(_) | Order::Approve(_) => None,
    })
}

/// The newest commit of a pinned source, whose status shows only the pin. A local repository is
/// never fetched, so its branch is read from the current directory.
async fn tip(client: &Client, source: &SourceStatus) -> Result<Revision> {
    let fetch: FetchReport = match declared::source_key(&source.name) {
        Some(key) => client.get_as("/v1/fetch", &object_query(&key)).await?,
        None => FetchReport::default(),
    };
    let unknown = |hint: &str| {
        let message = format!("cannot determine the newest commit of {}", source.name);
        Failure::new(Exit::Refused, message).with_hint(hint)
    };
    if fetch.repository.is_some() {
        let revision = fetch
            .revision
            .ok_or_else(|| unknown("run `kelson source fetch` first"))?;
        return Ok(revision.parse()?);
    }
    match (resolve_revision(&source.branch), pin(source)) {
        (Ok((tip, Some(git))), Some((pinned, _))) if git.commit(pinned).is_ok() => Ok(tip.parse()?),
        _ => Err(unknown("run this in the repository that the cluster tracks").into()),
    }
}
