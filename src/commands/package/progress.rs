//! `--wait`: waits for the objects of a change, and reports what their tasks are doing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::object::{ObjectKey, Sync};
use kelson_model::report::{ObjectStatus, TaskList};
use kelson_model::task::TaskState;
use tokio::time::{Instant, sleep};

use crate::commands::inspect::wait::until_revision;
use crate::commands::options::lists::{scope, status};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, sanitize};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two lines about one task.
const MIN_MESSAGE_INTERVAL: Duration = Duration::from_secs(5);
/// Tasks may fail for a while as their peers start.
const CRASH_LOOP_TIMEOUT: Duration = Duration::from_secs(60);

/// What to wait for.
pub(super) struct Goal<'a> {
    pub(super) objects: &'a [ObjectKey],
    /// Whether they are to be gone instead of healthy.
    pub(super) is_removal: bool,
    pub(super) revision: &'a str,
    pub(super) source: Option<&'a str>,
    pub(super) timeout: Duration,
}

pub(super) async fn wait(goal: &Goal<'_>, client: &Client, context: &Context) -> Result<()> {
    let started = Instant::now();
    let all = async {
        for key in goal.objects {
            let elapsed = Duration::from_secs(started.elapsed().as_secs());
            let left = goal.timeout.saturating_sub(elapsed).max(POLL_INTERVAL);
            let revision = (goal.revision, goal.source);
            until_revision(key, goal.is_removal, revision, left, client, context).await?;
        }
        Ok(())
    };
    tokio::select! {
        done = all => done,
        failure = report(goal, client) => Err(failure.into()),
    }
}

/// Prints the messages of starting tasks, such as downloads. It returns only for a crash loop.
async fn report(goal: &Goal<'_>, client: &Client) -> Failure {
    let namespaces = BTreeSet::from_iter(goal.objects.iter().map(|it| &it.namespace));
    let mut printed: BTreeMap<String, (String, Instant)> = BTreeMap::new();
    let mut crashing: BTreeMap<&ObjectKey, Instant> = BTreeMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        for namespace in &namespaces {
            // The wait itself reports a lost connection.
            let (query, starting) = (scope(Some(namespace)), [("state", "staging,starting")]);
            let tasks = client.list::<TaskList>(&query, &starting).await;
            for task in tasks.into_iter().flat_map(|it| it.items) {
                let is_starting = matches!(task.state, TaskState::Staging | TaskState::Starting);
                let is_ours = is_starting && goal.objects.contains(&task.workload);
                let Some(message) = task.message.filter(|_| is_ours) else {
                    continue;
                };
                if printed.get(&task.name).is_none_or(|(last, at)| {
                    *last != message && at.elapsed() >= MIN_MESSAGE_INTERVAL
                }) {
                    eprint_line(&sanitize(&format!("{}: {message}", task.name)));
                    printed.insert(task.name, (message, Instant::now()));
                }
            }
            let objects = status(client, Some(namespace))
                .await
                .map(|it| it.objects)
                .unwrap_or_default();
            for key in goal
                .objects
                .iter()
                .filter(|it| it.namespace == **namespace && !goal.is_removal)
            {
                let found = objects
                    .iter()
                    .find(|it| it.kind == key.kind && it.name == key.name);
                let Some(object) = found.filter(|it| is_crashing(it, goal.revision)) else {
                    crashing.remove(key);
                    continue;
                };
                if crashing.entry(key).or_insert_with(Instant::now).elapsed() >= CRASH_LOOP_TIMEOUT
                {
                    let message = format!(
                        "{key} keeps failing: {}",
                        object.message.as_deref().unwrap_or_default()
                    );
                    let hint = format!(
                        "the commit stays; see `kelson logs {}/{} --previous -n {namespace}`",
                        key.kind, key.name
                    );
                    return Failure::new(Exit::CheckFailed, message).with_hint(hint);
                }
            }
        }
    }
}

fn is_crashing(object: &ObjectStatus, revision: &str) -> bool {
    object.reason.as_deref() == Some("CrashLoop")
        && object.sync == Sync::Synced
        && object.revision.as_deref() == Some(revision)
}
