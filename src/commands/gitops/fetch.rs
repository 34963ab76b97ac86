//! `kelson source fetch`: requests a fetch and waits until the source has observed the result, so
//! that later commands see the new commit.

use std::time::Duration;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_backoff::Backoff;
use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::overrides::Order;
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::report::{FetchReport, SourceStatus};
use kelson_model::request::{AskFetch, Request};

use super::source::{print_result, resolve_name_in, source_names};
use crate::commands::inspect::status::short_revision;
use crate::commands::options::lists::{source_statuses, status};
use crate::connect::OutageRetry;
use crate::context::Context;
use crate::exit::{Exit, Failure};

/// The polling interval starts here and doubles up to the maximum.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Holds that mean that the last fetch failed.
const FETCH_FAILURE_HOLDS: [HoldReason; 3] = [
    HoldReason::Unreachable,
    HoldReason::BadCredentials,
    HoldReason::BranchMissing,
];
/// Holds under which a source does not report the newest commit as observed.
const NON_TRACKING_HOLDS: [HoldReason; 6] = [
    HoldReason::SourcePinned,
    HoldReason::Promotion,
    HoldReason::Finishing,
    HoldReason::Orphaned,
    HoldReason::EnvironmentMissing,
    HoldReason::RepositoryMissing,
];

pub(crate) async fn run(name: Option<&str>, limit: Millis, context: &Context) -> Result<Exit> {
    let (client, namespace) = (
        context.client().await?,
        context.explicit_namespace_filter()?,
    );
    let mut names = source_names(&status(&client, namespace.as_ref()).await?)?;
    // A team may see only its Environment.
    if name.is_none() && names.iter().any(|it| has_own_repository(it)) {
        names.retain(|it| has_own_repository(it));
    }
    let names = names.iter().map(String::as_str);
    let source = resolve_name_in(name, names, namespace.as_ref(), &context.namespace()?)?;
    let ask = AskFetch {
        source: source.to_owned(),
    };
    let answer = client.submit(Request::AskFetch(ask)).await;
    let requested_at = answer
        .map_err(|error| explain_denial(error.into(), source))?
        .index;
    let waiting = wait(&client, source, namespace.as_ref(), requested_at);
    let Ok(summary) = tokio::time::timeout(Duration::from_millis(limit.0), waiting).await else {
        let message = format!("fetching and reading {source} did not finish within {limit}");
        let hint = "the fetch continues; check the result with `kelson source`";
        return Err(Failure::new(Exit::TimedOut, message).with_hint(hint).into());
    };
    print_result(context, source, &summary?)
}

/// Whether it is a Source or the `--repo` source. An Environment reads the repository of one.
fn has_own_repository(source: &str) -> bool {
    declared::source_key(source).is_none_or(|it| it.kind == declared::SOURCE)
}

/// Explains why a denial names another namespace than `-n`: the source's own namespace counts.
fn explain_denial(failure: Failure, source: &str) -> Failure {
    if failure.code != Some(Code::Denied.into()) {
        return failure;
    }
    failure.with_hint(match declared::source_key(source) {
        Some(key) => format!(
            "{source} is declared in namespace \"{}\", so fetching it requires the operator role \
             there, not in the namespaces that it deploys to",
            key.namespace
        ),
        None => format!("fetching {source} requires the cluster-wide operator role"),
    })
}

/// Polls until there is a result. This survives a leader change, since the new leader fetches
/// again.
async fn wait(
    client: &Client,
    source: &str,
    namespace: Option<&Namespace>,
    requested_at: Index,
) -> Result<String> {
    let mut retry = OutageRetry::default();
    let mut polls = Backoff::new(INITIAL_POLL_INTERVAL, MAX_POLL_INTERVAL);
    retry.reset();
    loop {
        match poll(client, source, namespace, requested_at).await {
            Ok(Some(summary)) => return Ok(summary),
            Ok(None) => {
                retry.reset();
                tokio::time::sleep(polls.next_delay()).await;
            }
            Err(failure) => retry.backoff(failure.into()).await?,
        }
    }
}

/// The result of the fetch requested at a log index; `None` while it is pending.
async fn poll(
    client: &Client,
    source: &str,
    namespace: Option<&Namespace>,
    requested_at: Index,
) -> Result<Option<String>, Failure> {
    let fetch: FetchReport = match declared::source_key(source) {
        Some(key) => client.get_as("/v1/fetch", &object_query(&key)).await?,
        None => FetchReport::default(),
    };
    if fetch.repository.is_none() {
        let summary = format!("{source} has no remote repository to fetch");
        return Ok(Some(summary));
    }
    if fetch.after < requested_at.0 {
        return Ok(None);
    }
    let Some(revision) = fetch.revision else {
        let message = format!("{source}: {}", fetch.error.unwrap_or_default());
        return Err(Failure::new(Exit::Refused, message));
    };
    let sources = source_statuses(client, namespace).await?;
    let known = sources.iter().find(|it| it.name == source);
    let follows = known.and_then(|it| sync_outcome(it, &revision));
    Ok(follows.map(|it| format!("{source}: {} is fetched; {it}", short_revision(&revision))))
}

/// Describes how a source handles a fetched commit; `None` if it has not observed it yet.
fn sync_outcome(source: &SourceStatus, revision: &str) -> Option<String> {
    let mut orders = source.overrides.iter().map(|it| &it.order);
    if orders.any(|it| matches!(it, Order::Pin(_) | Order::Promote(_))) {
        return Some("it stays at the pinned or promoted revision".to_owned());
    }
    let is_seen = source.observed.as_deref() == Some(revision);
    match &source.held {
        Some(held) if FETCH_FAILURE_HOLDS.contains(&held.reason) => None,
        Some(held) if is_seen || NON_TRACKING_HOLDS.contains(&held.reason) => {
            Some(format!("it is held: {}", held.message))
        }
        None if is_seen => Some(format!(
            "`kelson wait --source {}` waits until it is healthy",
            source.name
        )),
        Some(_) | None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_fetch_names_the_namespace_that_declares_the_source() {
        let hint = |code: Code| {
            let failure = Failure::new(Exit::Refused, "refused").with_code(code);
            explain_denial(failure, "Source/team/shop").hint
        };
        assert!(hint(Code::Denied).is_some_and(|it| it.contains("namespace \"team\"")));
        assert_eq!(hint(Code::NoSuchSource), None);
    }
}
