//! Serves the leader's restore tests.
//!
//! *Flow*: the backups are restored with an empty cache, the copy starts on them, dumps are loaded,
//! and the checks or the test's command must pass. If the checks do not, the same start is tried on
//! empty volumes: only if that passes is the data at fault, and not the missing network.
//!
//! *Guarantees*: everything is removed before the verdict is sent, and also if the stream ends
//! or the test is preempted.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_core::{Order, TaskOrder};
use kelson_model::backup_status::Backup;
use kelson_model::quantity::{Bytes, Millis};
use kelson_proto::v1::{BackupTestRequest, TaskSpec};
use kelson_proto::{Stream, StreamError};
use kelson_restic::{Error, Repository, RestoreTest, TaskCopy, TestVerdict, TestedVolume};
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::cleanup::{remove_if_present, remove_leftovers};
use super::confinement::{COPY, confine};
use super::priority::lowered;
use super::task_copy::{self, RunningCopy, Setback, UNCHECKED_TIME, command_probe};
use crate::backup::{await_server, load_dump, restore, restrict};
use crate::connection::read_run;
use crate::launch::Launcher;
use crate::layout::Layout;
use crate::volumes::Volumes;

/// By default a copy has at least this long to pass, and more for each GiB of its data.
const MIN_LIMIT: u64 = 120_000;
const LIMIT_PER_GIB: u64 = 60_000;
/// What a test leaves free, as a share of the disk and at most: twice the default minimum, below
/// which the node evicts.
const RESERVE_DIVISOR: u64 = 10;
const MAX_RESERVE: u64 = 4 << 30;
/// A killed restic may still be writing.
const REMOVAL_RETRY: Duration = Duration::from_secs(1);

/// A verdict, or why the test has not reached one.
type Outcome = Result<TestVerdict, String>;

pub(crate) async fn serve(
    launcher: Arc<Launcher>,
    request: BackupTestRequest,
    stream: &Stream,
) -> Result<(), StreamError> {
    // The parser's message could quote a secret.
    let unreadable = || StreamError::unsupported("the agent cannot read this test; upgrade it");
    let test: RestoreTest = serde_json::from_slice(&request.job).map_err(|_| unreadable())?;
    let original = match &test.copy {
        Ok(copy) => match TaskSpec::decode(request.task).map(|it| read_run(copy.task, 1, it)) {
            Ok(Order::Run(order)) => Some(*order),
            Ok(_) | Err(_) => return Err(unreadable()),
        },
        Err(_) => None,
    };
    stream.accept().await?;
    // A task of its own, so that it can clean up. Dropping the receiver cancels it.
    let (wanted, _receiver) = watch::channel(());
    let own = Arc::clone(&launcher);
    let preempted = own.restore_test.preempted.notified();
    let run = tokio::spawn(async move {
        let _turn = launcher.restore_test.turn.lock().await;
        let tester = Tester {
            launcher: &launcher,
            cache: Layout::new(launcher.volumes.scratch_root()),
            test: &test,
            wanted,
        };
        let outcome = tester.run(original).await;
        if tester.clear().await.is_err() {
            sleep(REMOVAL_RETRY).await;
            if let Err(error) = tester.clear().await {
                tracing::warn!(%error, "cannot remove a restore test; the next one will retry");
            }
        }
        outcome
    });
    let verdict = tokio::select! {
        ended = run => ended.map_err(StreamError::failed)?,
        () = preempted => Err("the agent is short of memory or disk, or is stopping".to_owned()),
    };
    let verdict = serde_json::to_vec(&verdict.map_err(StreamError::unavailable)?);
    stream
        .send(verdict.map_err(StreamError::failed)?.into())
        .await
}

/// A dump that the copy is to load.
struct Dump<'a> {
    volume: &'a TestedVolume,
    repository: Repository,
    backup: Backup,
}

/// How one start of the copy has ended.
enum Trial {
    /// Whether it had anything to pass.
    Passed { is_checked: bool },
    /// It did not come up, before any dump was loaded.
    Down(Setback),
    /// It came up, and then the data was found wrong.
    Judged(Outcome),
}

struct Tester<'a> {
    launcher: &'a Arc<Launcher>,
    /// Has restic's cache, which starts empty so that everything is read from the store.
    cache: Layout,
    test: &'a RestoreTest,
    wanted: watch::Sender<()>,
}

impl<'a> Tester<'a> {
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Launcher) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let launcher = Arc::clone(self.launcher);
        let done = spawn_blocking(move || work(&launcher)).await;
        done.map_err(io::Error::from)
            .flatten()
            .map_err(|error| format!("the scratch space of the test: {error}"))
    }

    async fn clear(&self) -> Result<(), String> {
        self.blocking(remove_leftovers).await
    }

    async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        tokio::select! {
            biased;
            () = self.wanted.closed() => Err("the test was cancelled".to_owned()),
            done = work => Ok(done),
        }
    }

    async fn run(&self, original: Option<TaskOrder>) -> Outcome {
        self.clear().await?;
        let disk = self.test.disk;
        self.blocking(move |it| create_scratch(it, disk)).await?;
        let mounted = Vec::from_iter(
            original
                .iter()
                .flat_map(|it| &it.volumes)
                .map(|it| it.label.id),
        );
        let (mut dumps, mut spare) = (Vec::new(), mounted.len()..);
        for volume in &self.test.volumes {
            let number = mounted.iter().position(|it| *it == volume.volume);
            let number = number.or_else(|| spare.next()).unwrap_or_default();
            match self.unless_cancelled(self.restore(volume, number)).await? {
                Ok(dump) => dumps.extend(dump),
                Err(error) => return TestVerdict::of_error(&volume.backup, &error),
            }
        }
        let reason = match (&self.test.copy, original) {
            (Ok(copy), Some(order)) => return self.judge(copy, order, &dumps).await,
            (Err(reason), _) => reason.as_str(),
            (Ok(_), None) => "its task is unknown",
        };
        self.files_only(&dumps, reason.to_owned()).await
    }

    /// Restores files into a scratch volume, or returns the dump that is loaded later.
    async fn restore(
        &self,
        volume: &'a TestedVolume,
        number: usize,
    ) -> Result<Option<Dump<'a>>, Error> {
        let mut access = restrict(volume.access.clone(), self.launcher.task_user.as_ref());
        if self.test.is_low_priority {
            access = lowered(access);
        }
        let repository = Repository::open(&access, &self.cache.backups()).await?;
        let backup = repository.find(&volume.backup).await?;
        if volume.load.is_some() {
            return Ok(Some(Dump {
                volume,
                repository,
                backup,
            }));
        }
        let directory = self
            .launcher
            .volumes
            .volume_path(Volumes::scratch_id(number));
        tokio::fs::create_dir_all(&directory).await?;
        let progress = watch::Sender::default();
        // The access is restricted to the task user already.
        restore(&self.cache, None, &access, &backup, &directory, &progress).await?;
        Ok(None)
    }

    /// Reads the dumps that were not loaded, so that all data has been authenticated.
    async fn files_only(&self, dumps: &[Dump<'_>], reason: String) -> Outcome {
        for dump in dumps {
            let mut sink = tokio::io::sink();
            let read = dump.repository.read_dump(&dump.backup, &mut sink, drop);
            if let Err(error) = self.unless_cancelled(read).await? {
                return TestVerdict::of_error(&dump.volume.backup, &error);
            }
        }
        Ok(TestVerdict::FilesOnly(reason))
    }

    async fn judge(&self, copy: &TaskCopy, order: TaskOrder, dumps: &[Dump<'_>]) -> Outcome {
        let own = copy.clone();
        let confined = move |it: &Launcher| Ok(confine(order, &own, it.isolates_by_default));
        let order = self.blocking(confined).await?;
        let (trial, output) = self.try_start((&order, copy), dumps, 1).await?;
        let backups = Vec::from_iter(self.test.volumes.iter().map(|it| it.backup.as_str()));
        let rejected = |why: &str| {
            let backups = backups.join(", ");
            Ok(TestVerdict::Failed(format!(
                "the task does not pass on backup {backups}: {why}{output}"
            )))
        };
        let (why, may_await_peers) = match trial {
            Trial::Passed { is_checked } => {
                let note = format!("the task has no check; its copy ran for {UNCHECKED_TIME:?}");
                return Ok(TestVerdict::Passed((!is_checked).then_some(note)));
            }
            Trial::Judged(Ok(TestVerdict::Failed(why))) => return rejected(&why),
            Trial::Judged(outcome) => return outcome,
            Trial::Down(Setback::Interrupted(why)) => return Err(why),
            Trial::Down(Setback::NotStarted(why)) => {
                let reason = format!("a copy of the task cannot be started: {why}");
                return self.files_only(dumps, reason).await;
            }
            Trial::Down(Setback::Unready(why)) => (why, copy.has_peers),
            Trial::Down(Setback::Exited(why)) => (why, false),
        };
        if copy.spec.command.is_some() || copy.has_passed && !copy.has_peers {
            return rejected(&why);
        }
        let has_files = dumps.len() < self.test.volumes.len();
        if has_files && !may_await_peers && self.passes_when_empty((&order, copy)).await? {
            return rejected(&why);
        }
        let reason = format!("the task does not start without a network: {why}{output}");
        self.files_only(dumps, reason).await
    }

    async fn passes_when_empty(&self, task: (&TaskOrder, &TaskCopy)) -> Result<bool, String> {
        let ids = Vec::from_iter(task.0.volumes.iter().map(|it| it.label.id));
        let empty = move |launcher: &Launcher| {
            let mut paths = ids.into_iter().map(|it| launcher.volumes.volume_path(it));
            paths.try_for_each(|it| remove_if_present(&it))
        };
        self.blocking(empty).await?;
        // In half the time, so that a task that is merely slow is not blamed on its data.
        match self.try_start(task, &[], 2).await?.0 {
            Trial::Passed { .. } => Ok(true),
            Trial::Down(Setback::Interrupted(why)) => Err(why),
            Trial::Down(_) | Trial::Judged(_) => Ok(false),
        }
    }

    /// Runs the copy once, with its time limit divided by `haste`. Also returns its last output.
    async fn try_start(
        &self,
        (order, copy): (&TaskOrder, &TaskCopy),
        dumps: &[Dump<'_>],
        haste: u64,
    ) -> Result<(Trial, String), String> {
        let launcher = self.launcher;
        launcher.create_directory(COPY).await?;
        let started = match self
            .unless_cancelled(task_copy::fetch(launcher, order, copy))
            .await?
        {
            Ok(fetched) => RunningCopy::start(launcher, (order, copy), fetched).await,
            Err(why) => Err(why),
        };
        let trial = match started {
            Ok(mut running) => {
                let limit = Millis(self.limit(copy, &running).0 / haste);
                let watched = self.watch(&mut running, copy, dumps, limit);
                let trial = self.unless_cancelled(watched).await;
                running.stop().await;
                trial?
            }
            Err(why) => Trial::Down(Setback::NotStarted(why)),
        };
        let output = task_copy::last_output(launcher).await;
        let remove = |launcher: &Launcher| {
            launcher.remove(COPY);
            Ok(())
        };
        self.blocking(remove).await?;
        Ok((trial, output))
    }

    /// How long the copy has to pass.
    fn limit(&self, copy: &TaskCopy, running: &RunningCopy<'_>) -> Millis {
        let allowed = running.checks().into_iter().map(|it| {
            let failures = it
                .timing
                .interval
                .0
                .saturating_mul(it.timing.failures.into());
            it.timing.grace.0.saturating_add(failures)
        });
        let for_data = (self.test.disk.0 >> 30).saturating_mul(LIMIT_PER_GIB);
        let default = allowed.fold(MIN_LIMIT, u64::max).saturating_add(for_data);
        copy.spec.timeout.unwrap_or(Millis(default))
    }

    async fn watch(
        &self,
        running: &mut RunningCopy<'_>,
        copy: &TaskCopy,
        dumps: &[Dump<'_>],
        limit: Millis,
    ) -> Trial {
        let from_now = || Instant::now() + Duration::from_millis(limit.0);
        let checks = running.checks();
        let judges = command_probe(copy, limit).map_or_else(|| checks.clone(), |it| vec![it]);
        let deadline = from_now();
        let up = async {
            running.await_start(deadline).await?;
            let probes = if dumps.is_empty() { &judges } else { &checks };
            running.await_pass(probes, deadline).await
        };
        if let Err(setback) = up.await {
            return Trial::Down(setback);
        }
        if dumps.is_empty() {
            return Trial::Passed {
                is_checked: !judges.is_empty(),
            };
        }
        let (layout, progress) = (&self.launcher.layout, watch::Sender::default());
        await_server(layout, COPY).await;
        for dump in dumps {
            let Some(load) = &dump.volume.load else {
                continue;
            };
            let source = (&dump.repository, &dump.backup);
            let loaded = load_dump(layout, source, (COPY, load), dump.volume.timeout, &progress);
            if let Err(error) = loaded.await {
                let verdict = TestVerdict::of_error(&dump.volume.backup, &error);
                return Trial::Judged(verdict.map(|_| TestVerdict::Failed(error.to_string())));
            }
        }
        match running.await_pass(&judges, from_now()).await {
            Ok(()) => Trial::Passed { is_checked: true },
            Err(Setback::Interrupted(why)) => Trial::Judged(Err(why)),
            Err(Setback::NotStarted(why) | Setback::Exited(why) | Setback::Unready(why)) => {
                Trial::Judged(Ok(TestVerdict::Failed(why)))
            }
        }
    }
}

/// Creates the scratch directory, if the disk has room without bringing other tasks near eviction.
fn create_scratch(launcher: &Launcher, needed: Bytes) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let root = launcher.volumes.scratch_root();
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&root)?;
    let disk = rustix::fs::statvfs(&root)?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
    let default = (total / RESERVE_DIVISOR).min(MAX_RESERVE);
    let minimum = launcher.restore_test.minimum_free.unwrap_or_default().0;
    let reserve = default.max(minimum.saturating_add(default / 2));
    let spare = Bytes(free.saturating_sub(reserve));
    match spare < needed {
        true => Err(io::Error::other(format!(
            "the disk can spare {}, and {} is needed",
            spare.humanize(),
            needed.humanize()
        ))),
        false => Ok(()),
    }
}
