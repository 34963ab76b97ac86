//! Runs a member's part of GitOps for declared sources: the leader syncs them and sends
//! notifications, and any member can receive their webhooks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kelson_kernel::Kernel as Member;
use kelson_kernel::leader::{LeaderLoopResult, LeaderTerm};
use kelson_model::config::{ConfigKind, ConfigValues};
use kelson_model::declared::{self, ENVIRONMENT, Git, Instance, SOURCE, SourceSpec};
use kelson_model::history::Happening;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::request::{AskFetch, Request};
use kelson_model::secret::SecretName;
use kelson_model::spec::Spec;
use kelson_model::time::WallTime;
use kelson_reconciler::client::{GrpcKernel, KernelPort};
use kelson_reconciler::notify::{DeliveryHandle, DeliveryLimits, Notifier};
use kelson_reconciler::remote::{
    RemoteDirectories, SourceSecretOpener, WebhookSources, serve_webhooks,
};
use kelson_reconciler::{
    ClusterConfig, CredentialStore, Declaration, Declarations, FetchEnd, ReconcilerConfig,
    ReconcilerHooks, SupervisorContext, report_blocked, run_sources,
};
use kelson_state::State;
use kelson_state::command::{Command, RecordNotified};
use kelson_trust::{Dialer, Plaintext};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};

use crate::leader_loops::{built_in_loaded, hooks};

/// The minimum interval between reads of the state, and between log entries for one source's
/// webhooks.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// How often the failures of receivers are published.
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);
/// The name of the `--repo` source.
const LOCAL_SOURCE: &str = "dev";

/// The locations of a member's git mirrors and credentials.
pub fn remote_directories(member: &Member) -> RemoteDirectories {
    let data_dir = &member.config().data_dir;
    RemoteDirectories {
        mirrors: data_dir.join("sources"),
        credentials: CredentialStore {
            directory: data_dir.join("credentials"),
            cluster: Some(Arc::new(MemberSecrets(member.clone()))),
        },
        secrets: Some(Arc::new(MemberSecrets(member.clone()))),
    }
}

/// Decrypts secrets with the member's keys.
struct MemberSecrets(Member);

impl std::fmt::Debug for MemberSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets")
    }
}

impl ClusterConfig for MemberSecrets {
    fn entry(&self, kind: ConfigKind, name: &str) -> Option<Arc<ConfigValues>> {
        self.0.config_entry(kind, name)
    }

    fn names(&self, kind: ConfigKind) -> Vec<String> {
        self.0
            .state()
            .config_of(kind)
            .map(|it| it.0.to_owned())
            .collect()
    }
}

impl SourceSecretOpener for MemberSecrets {
    fn open(&self, secret: SecretName, file: Digest) -> BoxFuture<'_, Result<Plaintext, String>> {
        Box::pin(async move {
            let opened = self.0.open_secret(&secret, &file).await;
            opened.map_err(|error| error.to_string())
        })
    }
}

/// Syncs the declared sources, and notifies their recipients of each new history row.
///
/// *Guarantees*: the log records delivery progress, so the next leader resends what may not have
/// arrived. A row without recipients costs no log entry.
pub(super) async fn sync_declared_sources(
    term: LeaderTerm,
    home: RemoteDirectories,
    local: Option<ReconcilerConfig>,
    own: Dialer,
    warn: fn(String),
) -> LeaderLoopResult {
    let member = term.kernel().clone();
    let mut states = member.watch();
    states.mark_changed();
    let mut notified = notification_cursor(&member.state(), member.wall());
    let mut overdue = overdue_alerts(&member.state(), notified, member.wall());
    let (in_flight, deliveries) = mpsc::unbounded_channel();
    built_in_loaded(&member).await;
    if local.is_none() && has_local_objects(&member.state()) {
        let port = GrpcKernel::new(own.clone(), Principal::reconciler());
        let message = "the leader was started without --repo; pass it to every member";
        report_blocked(&port, LOCAL_SOURCE, message.to_owned()).await;
    }
    let notifier = Notifier::new(home.credentials.clone());
    replay_history(&notifier, &member.state()).await;
    let (sender, receiver) = watch::channel(declarations(&member.state()));
    let measured = member.clone();
    let dependencies = SupervisorContext {
        directories: home,
        local,
        port: Arc::new(move || Arc::new(GrpcKernel::new(own.clone(), Principal::reconciler()))),
        on_fetch: Arc::new(move |source| begin_fetch(&measured, source)),
        hooks: Arc::new(move |source| source_hooks(&member, source, warn)),
    };
    let watching = async {
        let mut previous: Option<State> = None;
        while states.changed().await.is_ok() {
            let state = states.borrow_and_update().clone();
            let is_same = previous.is_some_and(|it| has_same_declarations(&it, &state));
            let all = (!is_same).then(|| declarations(&state));
            let rows = state
                .history
                .iter()
                .rev()
                .take_while(|row| row.number > notified);
            let rows: Vec<_> = rows.cloned().chain(overdue.drain(..)).collect();
            let sources = state.sources.clone();
            previous = Some(state);
            let local_recipients = match rows.iter().any(|row| row.source == LOCAL_SOURCE) {
                true => notifier.recipients_of(LOCAL_SOURCE).await,
                false => Vec::new(),
            };
            let mut started = Vec::new();
            for row in rows.iter().rev() {
                notified = notified.max(row.number);
                // A source that was just removed still gets its last notification.
                let known = sender.borrow();
                let declaration = all.as_ref().and_then(|it| it.get(&row.source));
                if let Some(declaration) = declaration.or(known.get(&row.source)) {
                    started.extend(notifier.notify(&declaration.spec.notify, row));
                } else if row.source == LOCAL_SOURCE {
                    started.extend(notifier.notify(&local_recipients, row));
                }
            }
            notifier.cancel_withdrawn(|source| sources.get(source)?.observed.as_ref());
            if !started.is_empty() {
                // The receiver lives as long as this loop.
                let _ = in_flight.send((notified, started));
            }
            if let Some(all) = all {
                sender.send_if_modified(|known| std::mem::replace(known, all) != *known);
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    };
    tokio::select! {
        () = watching => {}
        () = run_sources(dependencies, receiver) => {}
        () = record_delivered(&term, deliveries, warn) => {}
        () = publish_failures(term.kernel(), &notifier) => {}
    }
    Ok(())
}

/// Keeps the member's list of failing receivers current, for `kelson config list` and the status of
/// sources.
async fn publish_failures(member: &Member, notifier: &Notifier) {
    loop {
        let mut failures = notifier.failures(|_, _| true);
        if !failures.is_empty() {
            let local = notifier.recipients_of(LOCAL_SOURCE).await;
            let all = declarations(&member.state());
            failures = notifier.failures(|receiver, source| {
                let declared = all.get(source).map(|it| &it.spec.notify);
                let recipients = declared.or((source == LOCAL_SOURCE).then_some(&local));
                recipients.is_some_and(|all| all.iter().any(|it| it.to == receiver))
            });
        }
        let published = member.receiver_failures();
        published.send_if_modified(|known| std::mem::replace(known, failures) != *known);
        tokio::time::sleep(FAILURE_INTERVAL).await;
    }
}

/// Shows the notifier what earlier leaders have delivered.
async fn replay_history(notifier: &Notifier, state: &State) {
    let (all, local_recipients) = (
        declarations(state),
        notifier.recipients_of(LOCAL_SOURCE).await,
    );
    for row in state
        .history
        .iter()
        .filter(|row| row.number <= state.notified_through)
    {
        if let Some(declaration) = all.get(&row.source) {
            notifier.replay(&declaration.spec.notify, row);
        } else if row.source == LOCAL_SOURCE {
            notifier.replay(&local_recipients, row);
        }
    }
}

/// Whether a `--repo` repository has synced and still owns objects.
fn has_local_objects(state: &State) -> bool {
    let mut objects = state.objects.values();
    state
        .sources
        .get(LOCAL_SOURCE)
        .is_some_and(|it| it.observed.is_some())
        && objects.any(|it| it.source.as_deref() == Some(LOCAL_SOURCE))
}

/// The history row after which a new leader resumes. Earlier ones were delivered or have expired.
fn notification_cursor(state: &State, now: WallTime) -> u64 {
    let lifetime = DeliveryLimits::default().lifetime;
    let is_old = |at: WallTime| Duration::from_millis(now.0.saturating_sub(at.0)) > lifetime;
    let old = state.history.iter().rev().find(|row| is_old(row.at));
    state.notified_through.max(old.map_or(0, |row| row.number))
}

/// The undelivered alerts up to `cursor`, newest first. Receivers that were reachable get them
/// again, so only the last transition of each is sent.
fn overdue_alerts(state: &State, cursor: u64, now: WallTime) -> Vec<Arc<Happening>> {
    let lifetime = DeliveryLimits::default().alert_lifetime;
    let undelivered = state.history.iter().rev().take_while(|row| {
        row.number > state.notified_through
            && Duration::from_millis(now.0.saturating_sub(row.at.0)) <= lifetime
    });
    let mut seen = BTreeSet::new();
    let last = undelivered.filter(|row| {
        (row.alert.as_ref()).is_some_and(|it| seen.insert((it.object.clone(), it.severity)))
    });
    last.filter(|row| row.number <= cursor).cloned().collect()
}

/// Records a row's number once all notifications up to it have settled, and counts and reports
/// dropped ones.
async fn record_delivered(
    term: &LeaderTerm,
    mut deliveries: mpsc::UnboundedReceiver<(u64, Vec<DeliveryHandle>)>,
    warn: fn(String),
) {
    while let Some((number, started)) = deliveries.recv().await {
        for delivery in started {
            let on_drop = |message| {
                term.kernel().record_dropped_notification();
                warn(message);
            };
            delivery.settled(on_drop).await;
        }
        let notified = Command::RecordNotified(RecordNotified { number });
        if let Err(error) = term.propose(notified).await {
            tracing::debug!(%error, number, "the next leader may repeat this notification");
        }
    }
}

/// A fetch that starts now satisfies all earlier fetch requests.
fn begin_fetch(member: &Member, source: &str) -> FetchEnd {
    let (member, source, after) = (member.clone(), source.to_owned(), member.state().index);
    Box::new(move |found| member.record_fetch(&source, after, found))
}

/// The hooks for a declared source's sync loop. Its watchdog is removed when the loop stops.
fn source_hooks(member: &Member, source: &str, warn: fn(String)) -> ReconcilerHooks {
    let watchdog = member
        .watchdog()
        .register_transient(&format!("source {source}"));
    let (kernel, source) = (member.clone(), source.to_owned());
    let reader = member.clone();
    ReconcilerHooks {
        had_content: Arc::new(move |key: &ObjectKey, content: &Digest| {
            had_content(&reader.state(), key, content)
        }),
        has_applied: Arc::new(move |it: &Revision| kernel.state().has_applied(&source, it)),
        ..hooks(member, watchdog, warn)
    }
}

fn had_content(state: &State, key: &ObjectKey, content: &Digest) -> bool {
    let generations = state
        .objects
        .get(key)
        .into_iter()
        .flat_map(|it| &it.history);
    let mut contents = generations
        .rev()
        .filter_map(|it| Instance::of(key, &it.spec)?.content);
    contents.any(|it| it == *content)
}

pub(super) fn declarations(state: &State) -> Declarations {
    let objects = [SOURCE, ENVIRONMENT]
        .into_iter()
        .flat_map(|kind| state.objects_of_kind(kind));
    let declarations = objects.filter_map(|(key, object)| {
        let name = declared::source_name(key);
        let declaration = Declaration {
            spec: supervised_spec(&object.spec)?,
            owner: object.source.clone().unwrap_or_default(),
            fetch_requested: state
                .sources
                .get(&name)
                .map(|it| it.asked)
                .unwrap_or_default(),
        };
        Some((name, declaration))
    });
    declarations.collect()
}

/// A specification without what changes with each release of an instance, whose loop reads that
/// from its own rows.
fn supervised_spec(spec: &Spec) -> Option<SourceSpec> {
    let mut spec = SourceSpec::from_spec(spec).ok()?;
    if let Some(instance) = &mut spec.instance {
        (instance.revision, instance.content, instance.rollback) = (None, None, false);
        instance.committed = None;
    }
    Some(spec)
}

/// Whether two states have the same [`declarations`]. Only changed specifications are parsed.
fn has_same_declarations(one: &State, other: &State) -> bool {
    let is_same_kind = |kind: &str| {
        let mut others = other.objects_of_kind(kind);
        let is_same = one.objects_of_kind(kind).all(|(_, one)| {
            others.next().is_some_and(|(_, other)| {
                Arc::ptr_eq(one, other)
                    || (&one.key, &one.source) == (&other.key, &other.source)
                        && supervised_spec(&one.spec) == supervised_spec(&other.spec)
            })
        });
        is_same && others.next().is_none()
    };
    let last_request = |state: &State| state.sources.values().map(|it| it.asked).max();
    is_same_kind(SOURCE) && is_same_kind(ENVIRONMENT) && last_request(one) == last_request(other)
}

/// The sources with a webhook that has not been submitted to the kernel yet.
#[derive(Default)]
struct PendingWebhooks {
    sources: Mutex<BTreeSet<String>>,
    wakeup: Notify,
}

impl PendingWebhooks {
    fn add(&self, source: &str) {
        self.sources.lock().insert(source.to_owned());
        self.wakeup.notify_one();
    }

    /// Submits pending webhooks indefinitely. Those that arrive meanwhile are coalesced into one
    /// per source.
    async fn forward<F: Future<Output = ()>>(&self, submit: impl Fn(String) -> F) {
        loop {
            self.wakeup.notified().await;
            let sources = std::mem::take(&mut *self.sources.lock());
            for source in sources {
                submit(source).await;
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }
}

/// Connects the webhook listener to the member.
struct WebhookHandler {
    member: Member,
    pending: PendingWebhooks,
}

impl WebhookSources for WebhookHandler {
    fn git_of(&self, source: &str) -> Option<Git> {
        self.member.state().declaration(source)?.git
    }

    fn trigger_fetch(&self, source: &str) {
        self.pending.add(source);
    }
}

/// Serves webhooks indefinitely. Any number that arrive during a submission cause one further log
/// entry per source.
pub async fn run_webhooks(
    member: Member,
    listener: TcpListener,
    home: RemoteDirectories,
    own: Dialer,
) {
    let port = Arc::new(GrpcKernel::new(own, Principal::new("webhook", "git")));
    let pending = PendingWebhooks::default();
    let handler = Arc::new(WebhookHandler { member, pending });
    let delivery = handler.pending.forward(move |source| {
        let port = Arc::clone(&port);
        async move {
            if let Err(error) = port.submit(Request::AskFetch(AskFetch { source })).await {
                tracing::warn!(%error, "dropped a webhook; its source is fetched at the next poll");
            }
        }
    });
    tokio::select! {
        () = delivery => {}
        _ = serve_webhooks(listener, home, handler.clone()) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use kelson_state::Records;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_new_leader_resumes_after_delivered_or_expired_rows() {
        const MINUTE: u64 = 60_000;
        // Each row's time is its number in minutes since the Unix epoch.
        let row = |number: u64| {
            let row = json!({
                "number": number, "index": 1, "at": format!("1970-01-01T00:0{number}:00Z"),
                "by": {"actor": "a", "via": "git"}, "source": "dev", "revision": null,
                "outcome": "applied", "message": "", "changes": [], "more": 0,
            });
            serde_json::from_value::<Happening>(row).ok().map(Arc::new)
        };
        for (notified, minute, done) in [(0, 6, 0), (2, 6, 2), (2, 19, 3), (5, 19, 5), (0, 60, 5)] {
            let state = State::from(Records {
                history: (1..=5).filter_map(row).collect(),
                notified_through: notified,
                ..Records::default()
            });
            assert_eq!(notification_cursor(&state, WallTime(minute * MINUTE)), done);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_webhooks_makes_few_entries_and_one_comes_after_the_last() {
        let (pending, notified) = (PendingWebhooks::default(), RefCell::new(Vec::new()));
        let delivery = pending.forward(|source| {
            notified.borrow_mut().push(source);
            std::future::ready(())
        });
        let flood = async {
            for _ in 0..1000 {
                pending.add("shop");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let entries = notified.take().len();
            assert!((1..200).contains(&entries), "{entries}");
            pending.add("shop");
            pending.add("zoo");
            tokio::time::sleep(MIN_INTERVAL * 5).await;
        };
        tokio::select! {
            () = delivery => {}
            () = flood => {}
        }
        assert_eq!(notified.take(), ["shop", "zoo"]);
    }
}
