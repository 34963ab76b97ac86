//! `kelson backup`: takes, lists and tests backups, and shows their status.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::Client;
use kelson_model::backup_status::{BackupList, BackupStatus, CreateBackup};
use kelson_model::backup_test::{BackupTestStatus, RestoreResult, TestBackup};
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::report::ObjectStatus;
use kelson_model::request::Request;
use kelson_model::view::List;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::commands::options::lists::scope;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now as wall;
use crate::output::{Cell, Palette, Progress, Table, Tint, age, eprint_line, now, print, sanitize};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long `--wait` outlasts an election, or waits for the leader's first status.
const PATIENCE: Duration = Duration::from_secs(60);

/// The arguments of `backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(subcommand)]
    verb: BackupAction,
}

/// What to do with backups.
#[derive(Debug, Subcommand)]
enum BackupAction {
    /// Back up an object's volumes, or the control plane, now
    ///
    /// It needs the operator role.
    Create {
        /// A workload, Volume or Cluster with `backup`: NAME or KIND/NAME
        object: Target,
        /// Wait until each backup is verified in the store, except the dumps of replicas that were
        /// scaled away; exit 1 if one fails or is skipped, as for a volume that waits for a restore
        #[arg(long)]
        wait: bool,
    },
    /// Go on with what a store holds now, although its repository seems lost, replaced or mistyped
    ///
    /// It needs the operator role.
    Accept {
        /// A BackupStore, or Cluster/NAME for the control plane's repository
        store: Target,
    },
    /// Print a dump
    ///
    /// It streams the dump to stdout, and fails if it ends early. It needs the operator role, and
    /// is audited as `readDump`.
    Cat(super::backup_cat::Cat),
    /// List the backups in the stores, including those of other clusters
    ///
    /// It exits with 1 if a store cannot be read.
    List {
        /// Only those of NAME or KIND/NAME, which need not exist any more
        object: Option<Target>,
        /// Only those in this BackupStore
        #[arg(long, value_name = "NAME")]
        store: Option<String>,
    },
    /// Preview, or with --yes start, a restore into new volumes
    ///
    /// A preview exits with 1. It needs the operator role.
    Restore(super::backup_restore::Restore),
    /// Restore the newest backups to scratch space, and start an isolated copy of the task on them
    ///
    /// It needs the operator role.
    Test {
        /// A workload, Volume or Cluster that has a backup: NAME or KIND/NAME
        object: Target,
        /// Wait for the result; exit 1 if the test fails or cannot run
        #[arg(long)]
        wait: bool,
    },
    /// Show each volume's last and next backup and last restore; exit 1 if one failed or is late
    ///
    /// A restore test that has failed or is late also exits with 1. No store is contacted.
    Status {
        /// Only those of NAME or KIND/NAME
        object: Option<Target>,
    },
}

/// What a request asks of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Backup,
    Test,
}

impl Work {
    fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Test => "restore test",
        }
    }

    fn served(self, row: &BackupStatus) -> Index {
        match self {
            Self::Backup => row.served,
            Self::Test => row.test.served,
        }
    }

    fn progress(self, row: &BackupStatus) -> Option<String> {
        match self {
            Self::Backup => Some(format!("Backing up {}: {}", row.subject(), row.running?)),
            Self::Test => (row.test.running).map(|_| format!("Testing {}", row.subject())),
        }
    }
}

pub(crate) async fn run(arguments: &Backup, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let limit = context.namespace_filter()?;
    let selects = |object: &Option<Target>, key: &ObjectKey| {
        object
            .as_ref()
            .is_none_or(|it| it.matches(&key.kind, &key.name))
    };
    match &arguments.verb {
        BackupAction::Create { object, wait } => {
            request(&client, context, (Work::Backup, object), *wait).await
        }
        BackupAction::Test { object, wait } => {
            request(&client, context, (Work::Test, object), *wait).await
        }
        BackupAction::Accept { store } => super::backup_accept::run(&client, context, store).await,
        BackupAction::List { object, store } => {
            let mut query = scope(limit.as_ref());
            query.extend(store.as_deref().map(|it| ("store", it)));
            let progress = Progress::start("Reading the stores");
            let mut list: BackupList = client.get_as("/v1/backups", &query).await?;
            drop(progress);
            list.items.retain(|it| selects(object, &it.object));
            print(context.format(), &list, |_| {
                backups_table(&list, context.palette())
            })?;
            if list.items.is_empty() && list.errors.is_empty() {
                eprint_line("no backups; see `kelson backup status -A`");
            }
            Ok(report(&list.errors))
        }
        BackupAction::Cat(cat) => cat.run(&client, context).await,
        BackupAction::Restore(restore) => restore.run(&client, context).await,
        BackupAction::Status { object } => {
            let mut rows = statuses(&client, limit.as_ref()).await?;
            rows.retain(|it| selects(object, &it.object));
            if rows.is_empty() {
                eprint_line(
                    "nothing is backed up here; set `backup` on a volume, or pass -A for all namespaces",
                );
            }
            show(context, rows, None)
        }
    }
}

/// The status of each series.
pub(crate) async fn statuses(
    client: &Client,
    limit: Option<&Namespace>,
) -> Result<Vec<BackupStatus>> {
    let list: List<BackupStatus> = client.get_as("/v1/backups/status", &scope(limit)).await?;
    Ok(list.items)
}

/// Adds to the message of each object with backups when its data was last restored. The series
/// with the oldest restore counts. A member that cannot tell adds nothing.
pub(crate) async fn add_last_restores(
    client: &Client,
    limit: Option<&Namespace>,
    objects: &mut [ObjectStatus],
) {
    let rows = statuses(client, limit).await.unwrap_or_default();
    let mut oldest = BTreeMap::new();
    for row in rows.iter().filter(|it| it.last.is_some()) {
        let (key, time) = (&row.object, row.test.last.as_ref().map(|it| it.time));
        let name = (key.kind.as_str(), key.namespace.as_str(), key.name.as_str());
        let known = oldest.entry(name).or_insert(time);
        *known = time.min(*known);
    }
    for object in objects {
        let name = (
            object.kind.as_str(),
            object.namespace.as_str(),
            object.name.as_str(),
        );
        let note = match oldest.get(&name) {
            Some(Some(time)) => format!("last restore {} ago", age(&time.to_string(), now())),
            Some(None) => "backup not restored yet".to_owned(),
            None => continue,
        };
        object.message = Some(match &object.message {
            Some(message) => format!("{message} ({note})"),
            None => note,
        });
    }
}

async fn request(
    client: &Client,
    context: &Context,
    (work, object): (Work, &Target),
    wait: bool,
) -> Result<Exit> {
    // A Volume often has the name of its workload, so the one with backups takes precedence.
    let known = statuses(client, context.namespace_filter()?.as_ref()).await?;
    let owners = std::collections::BTreeSet::from_iter(known.into_iter().map(|it| it.object));
    let key = match object.select(owners)? {
        Some(key) => key,
        None => object.find_workload(client, context).await?,
    };
    let object = key.clone();
    let request = match work {
        Work::Backup => Request::CreateBackup(CreateBackup { object }),
        Work::Test => Request::TestBackup(TestBackup { object }),
    };
    let index = client.submit(request).await?.index;
    if wait {
        return show(
            context,
            answered(client, &key, (work, index)).await?,
            Some(work),
        );
    }
    print(
        context.format(),
        &json!({"object": key, "index": index}),
        |_| {
            format!(
                "requested a {} of {key}; see `kelson backup status`\n",
                work.name()
            )
        },
    )?;
    Ok(Exit::Success)
}

/// Waits until each series of an object has answered a request.
async fn answered(
    client: &Client,
    key: &ObjectKey,
    (work, request): (Work, Index),
) -> Result<Vec<BackupStatus>> {
    let (progress, begun) = (
        Progress::start(&format!("Waiting for the {} to start", work.name())),
        Instant::now(),
    );
    let mut seen = begun;
    loop {
        let found = statuses(client, Some(&key.namespace))
            .await
            .and_then(|mut rows| {
                // Its own dependencies have answered the request before it.
                let prefix = format!("{}-", key.name);
                rows.retain(|it| {
                    it.object == *key
                        || work == Work::Backup
                            && it.object.name.starts_with(&prefix)
                            && it.served >= request
                });
                match rows.iter().all(|it| it.object != *key) {
                    true => Err(Failure::new(
                        Exit::Refused,
                        format!("{key} is no longer backed up"),
                    )
                    .into()),
                    false => Ok(rows),
                }
            });
        match found {
            Ok(rows) if rows.iter().all(|it| work.served(it) >= request) => return Ok(rows),
            Ok(rows) => {
                seen = Instant::now();
                if let Some(text) = rows.iter().find_map(|it| work.progress(it)) {
                    progress.set(sanitize(&text));
                }
            }
            Err(error) if seen.elapsed() > PATIENCE => return Err(error),
            Err(_) => progress.set("Waiting for the leader".to_owned()),
        }
        sleep((begun.elapsed() / 100).clamp(POLL_INTERVAL, POLL_INTERVAL * 20)).await;
    }
}

/// Prints statuses, and fails on the problems of the work that was awaited, or else on any.
fn show(context: &Context, rows: Vec<BackupStatus>, awaited: Option<Work>) -> Result<Exit> {
    let is_result = awaited.is_some();
    let about = |work| {
        rows.iter()
            .filter(move |_| awaited.is_none_or(|it| it == work))
    };
    let is_any_active = rows.iter().any(|it| it.paused.is_none());
    let mut problems = Vec::from_iter(about(Work::Backup).filter_map(|row| {
        let what = match (&row.paused, &row.error) {
            // The table shows the volumes that remain after a scale-down.
            (Some(why), _) if is_any_active && why == BackupStatus::WITHOUT_TASK => return None,
            (Some(why), _) if is_result => format!("was skipped: {why}"),
            (_, Some(error)) => format!("failed: {error}"),
            _ if row.late => "is late".to_owned(),
            _ => return None,
        };
        Some(format!(
            "{}: the backup of {} {what}",
            row.object,
            row.subject()
        ))
    }));
    let mut notes = Vec::new();
    for row in about(Work::Test) {
        let (test, subject) = (&row.test, row.subject());
        let say = |what: String| format!("{}: the restore test of {subject} {what}", row.object);
        match (&test.waiting, &test.error, &test.last) {
            _ if is_result && row.last.is_none() => {
                notes.push(say("was skipped: it has no backup".to_owned()))
            }
            (Some(why), ..) if is_result || test.late => {
                problems.push(say(format!("has not run: {why}")))
            }
            (_, Some(error), _) => problems.push(say(format!("failed: {error}"))),
            (Some(why), ..) => notes.push(say(format!("has not run: {why}"))),
            (None, None, last) => notes.extend(last.as_ref().and_then(|it| {
                let what = match it.result {
                    RestoreResult::FilesOnly => "restored only the files",
                    RestoreResult::Passed | RestoreResult::Restored => "passed",
                };
                Some(say(format!("{what}: {}", it.note.as_ref()?)))
            })),
        }
    }
    let list = List::new("BackupStatusList", rows);
    print(context.format(), &list, |_| {
        status_table(&list.items, context.palette())
    })?;
    for note in notes {
        eprint_line(&sanitize(&note));
    }
    Ok(report(&problems))
}

fn report(problems: &[String]) -> Exit {
    for problem in problems {
        eprint_line(&sanitize(problem));
    }
    if problems.is_empty() {
        Exit::Success
    } else {
        Exit::CheckFailed
    }
}

fn volume_cell(name: &str) -> Cell {
    Cell::optional(Some(name).filter(|it| !it.is_empty()))
}

/// The age of the last successful restore, and what is newer than that.
fn restore_cell(test: &BackupTestStatus) -> Cell {
    let last = test.last.as_ref();
    let age = last.map_or("never".to_owned(), |it| age(&it.time.to_string(), now()));
    match last.map(|it| it.result) {
        _ if test.running.is_some() => Cell::plain(format!("{age} (testing)")),
        _ if test.error.is_some() => {
            Cell::new(format!("test failed (last success: {age})"), Tint::Bad)
        }
        _ if test.late => Cell::new(format!("{age} (test late)"), Tint::Bad),
        Some(result @ RestoreResult::FilesOnly) => {
            Cell::new(format!("{age} ({})", result.label()), Tint::Warn)
        }
        Some(result) => Cell::plain(format!("{age} ({})", result.label())),
        None => Cell::plain(age),
    }
}

fn status_table(rows: &[BackupStatus], palette: Palette) -> String {
    let mut table = Table::new([
        "NAMESPACE",
        "OBJECT",
        "VOLUME",
        "SLOT",
        "STORE",
        "LAST",
        "AGE",
        "METHOD",
        "SIZE",
        "NEXT",
        "RESTORED",
        "STATE",
    ]);
    for row in rows {
        let last = row.last.as_ref();
        let state = match (row.running, &row.paused) {
            (Some(done), _) => Cell::plain(format!("running: {done}")),
            _ if row.error.is_some() => Cell::new("failed", Tint::Bad),
            _ if row.late => Cell::new("late", Tint::Bad),
            (_, Some(why)) => Cell::new(format!("paused: {why}"), Tint::Warn),
            _ if last.is_none() => Cell::plain("no backup yet"),
            _ => Cell::new("complete", Tint::Good),
        };
        let next = row.due.map(|due| match due.0.saturating_sub(wall().0) {
            0..1000 => "now".to_owned(),
            left => format!("in {}", Millis(left).rounded()),
        });
        table.push([
            row.object.namespace.as_str().into(),
            format!("{}/{}", row.object.kind, row.object.name).into(),
            volume_cell(&row.volume),
            Cell::optional(row.slot.map(|it| it.to_string())),
            row.store.as_str().into(),
            Cell::optional(last.map(|it| &it.id)),
            Cell::optional(last.map(|it| age(&it.time.to_string(), now()))),
            Cell::optional(last.map(|it| it.method.as_str())),
            Cell::optional(last.map(|it| it.size.humanize())),
            Cell::optional(next),
            restore_cell(&row.test),
            state,
        ]);
    }
    table.render(palette)
}

/// How a backup was taken, and whether it lacks its verification.
pub(super) fn method_label(backup: &kelson_model::backup_status::Backup) -> String {
    let note = if backup.unverified {
        ", unverified"
    } else {
        ""
    };
    format!("{}{note}", backup.method.as_str())
}

fn backups_table(list: &BackupList, palette: Palette) -> String {
    let mut table = Table::new([
        "ID",
        "TIME",
        "NAMESPACE",
        "OBJECT",
        "VOLUME",
        "SLOT",
        "METHOD",
        "SIZE",
        "STORE",
        "CLUSTER",
    ]);
    for backup in &list.items {
        let second = kelson_model::time::WallTime(backup.time.0 / 1000 * 1000);
        table.push([
            backup.short_id().into(),
            second.to_string().into(),
            backup.object.namespace.as_str().into(),
            format!("{}/{}", backup.object.kind, backup.object.name).into(),
            volume_cell(&backup.volume),
            backup
                .role
                .clone()
                .unwrap_or(backup.slot.to_string())
                .into(),
            method_label(backup).into(),
            Cell::optional(backup.size.map(|it| it.humanize())),
            backup.store.as_str().into(),
            backup.cluster.get(..8).unwrap_or(&backup.cluster).into(),
        ]);
    }
    table.render(palette)
}
