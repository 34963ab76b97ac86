//! Starts the copy of a task through the normal drivers, and watches it without the supervisor. So
//! the kernel never hears of it, and it has no endpoint, no scheduler socket and no restarts.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_core::{
    HookKind, Input, LaunchPlan, Probe, ProbeKind, ProbeTiming, ProcessExit, TaskOrder, redact,
};
use kelson_agent_network::Netns;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::Check;
use kelson_restic::TaskCopy;
use kelson_shim::namespaces::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::confinement::COPY;
use crate::clock;
use crate::fetch::Fetched;
use crate::health::{Prober, add_image_checks};
use crate::launch::Launcher;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a copy must stay up after it has passed, since some programs listen before they read.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// How long a copy without any check must stay up.
pub(super) const UNCHECKED_TIME: Duration = Duration::from_secs(10);
const KILL_INTERVAL: Duration = Duration::from_millis(200);
/// How much of the end of each output stream is searched for secrets, and how much is shown.
const READ_BYTES: u64 = 2048;
const SHOWN_BYTES: usize = 200;

/// Why a copy has not passed.
#[derive(Debug)]
pub(super) enum Setback {
    /// The test was cancelled, or the agent has lost its lease.
    Interrupted(String),
    /// The node could not start it.
    NotStarted(String),
    /// Its program has exited.
    Exited(String),
    /// It runs, but has not passed in time.
    Unready(String),
}

/// Resolves a confined order, and fetches what it needs into its directory, which must exist.
pub(super) async fn fetch(
    launcher: &Launcher,
    order: &TaskOrder,
    copy: &TaskCopy,
) -> Result<(LaunchPlan, Vec<Fetched>), String> {
    let (host, home) = (copy.address.to_string(), launcher.layout.work(COPY));
    let planned = order.plan_launch_on(
        if order.is_container() {
            "0.0.0.0"
        } else {
            &host
        },
        &host,
        launcher.zone.as_deref(),
        &home.to_string_lossy(),
        &launcher.dependencies.host().task_path(),
        None,
    );
    let mut plan = planned.map_err(|it| it.to_string())?;
    let fetched = launcher.fetch(order, &plan, true, &drop).await?;
    add_image_checks(&launcher.layout, order, &mut plan);
    Ok((plan, fetched))
}

/// A copy whose shim has been started. [`Self::stop`] must be called.
pub(super) struct RunningCopy<'a> {
    launcher: &'a Arc<Launcher>,
    pub(super) plan: Arc<LaunchPlan>,
    address: String,
    events: mpsc::Receiver<(TaskId, Input)>,
    shim: JoinHandle<()>,
    /// Present once its main program runs.
    prober: Option<Prober>,
}

impl<'a> RunningCopy<'a> {
    /// Prepares and starts it. The future must not be dropped.
    pub(super) async fn start(
        launcher: &'a Arc<Launcher>,
        (order, copy): (&TaskOrder, &TaskCopy),
        (plan, fetched): (LaunchPlan, Vec<Fetched>),
    ) -> Result<Self, String> {
        let plan = Arc::new(plan);
        launcher
            .prepare(
                order.clone(),
                clock::now(),
                Arc::clone(&plan),
                fetched,
                Vec::new(),
            )
            .await?;
        let ((sender, events), own) = (mpsc::channel(16), Arc::clone(launcher));
        Ok(Self {
            launcher,
            plan,
            address: copy.address.to_string(),
            events,
            shim: tokio::spawn(async move { own.start(COPY, &sender).await }),
            prober: None,
        })
    }

    /// The health and readiness checks.
    pub(super) fn checks(&self) -> Vec<Probe> {
        Vec::from_iter(self.plan.health.iter().chain(&self.plan.readiness).cloned())
    }

    /// Waits until its init steps are done and its main program runs, and runs its `postStart`.
    pub(super) async fn await_start(&mut self, deadline: Instant) -> Result<(), Setback> {
        let mut waiting = "its program did not start".to_owned();
        loop {
            match timeout_at(deadline, self.events.recv()).await {
                Err(_) => return Err(Setback::Unready(waiting)),
                Ok(Some((_, Input::Started { .. }))) => break,
                Ok(Some((_, Input::ShimSpawned))) => {}
                Ok(Some((_, Input::Initializing(step)))) => {
                    waiting = format!("its init step \"{step}\" did not finish");
                }
                Ok(last) => return Err(setback_of(last)),
            }
        }
        let layout = &self.launcher.layout;
        // The link is gone if the program has exited already.
        let Ok(netns) = Netns::open(&Handle::Network.path(&layout.task(COPY))) else {
            let last = timeout_at(deadline, self.events.recv()).await;
            return Err(setback_of(last.ok().flatten()));
        };
        let prober = Prober::inside(layout.clone(), self.address.clone(), netns);
        if let Some(hook) = &self.plan.post_start {
            let ran = prober.hook(COPY, HookKind::PostStart, hook, time_until(deadline), false);
            let failed = |why| Setback::Unready(format!("its postStart hook failed: {why}"));
            ran.await.map_err(failed)?;
        }
        self.prober = Some(prober);
        Ok(())
    }

    /// Waits until all of these probes pass in a row, and it then stays up.
    pub(super) async fn await_pass(
        &mut self,
        probes: &[Probe],
        deadline: Instant,
    ) -> Result<(), Setback> {
        let prober = self.prober.as_ref();
        let prober = prober.ok_or_else(|| Setback::NotStarted("it does not run".to_owned()))?;
        let passed = async {
            let mut remaining = probes;
            while let Some((probe, rest)) = remaining.split_first() {
                match prober.probe(COPY, probe, false).await {
                    Ok(()) => remaining = rest,
                    Err(why) if Instant::now() + PROBE_INTERVAL >= deadline => {
                        return Err(Setback::Unready(why));
                    }
                    Err(_) => {
                        remaining = probes;
                        sleep(PROBE_INTERVAL).await;
                    }
                }
            }
            sleep(if probes.is_empty() {
                UNCHECKED_TIME
            } else {
                SETTLE_TIME
            })
            .await;
            Ok(())
        };
        tokio::select! {
            biased;
            last = self.events.recv() => Err(setback_of(last)),
            passed = passed => passed,
        }
    }

    /// Kills it. Its directory and its secrets stay until the task is removed.
    pub(super) async fn stop(mut self) {
        self.events.close();
        // The shim may not exist yet at the first attempt.
        loop {
            self.launcher.kill_until_gone(COPY).await;
            if timeout(KILL_INTERVAL, &mut self.shim).await.is_ok() {
                return;
            }
        }
    }
}

/// The probe that runs `backup.test.command`, if there is one.
pub(super) fn command_probe(copy: &TaskCopy, limit: Millis) -> Option<Probe> {
    Some(Probe {
        kind: ProbeKind::Command {
            program: copy.spec.command.clone()?,
            arguments: copy.spec.args.clone(),
        },
        timing: ProbeTiming {
            timeout: limit,
            ..ProbeTiming::from(&Check::default())
        },
    })
}

fn time_until(deadline: Instant) -> Millis {
    let left = deadline.saturating_duration_since(Instant::now());
    Millis(left.as_millis().try_into().unwrap_or(u64::MAX))
}

/// Explains the last event of a shim.
fn setback_of(event: Option<(TaskId, Input)>) -> Setback {
    match event.map(|it| it.1) {
        Some(Input::Exited(exit)) => setback_of_exit(exit),
        Some(Input::PrepareFailed { reason, .. }) => Setback::NotStarted(reason),
        Some(Input::SupervisorDied { reason, .. }) => Setback::Interrupted(reason),
        Some(_) | None => Setback::Interrupted("its shim stopped reporting".to_owned()),
    }
}

fn setback_of_exit(exit: ProcessExit) -> Setback {
    if exit.is_fenced {
        return Setback::Interrupted("the agent lost contact with the kernel".to_owned());
    }
    if let Some(reason) = exit.not_started {
        return Setback::NotStarted(reason);
    }
    let subject = match &exit.step {
        Some(step) => format!("its init step \"{step}\""),
        None => "it".to_owned(),
    };
    Setback::Exited(match (exit.code, exit.signal) {
        _ if exit.oom => format!("{subject} exceeded its memory limit"),
        (Some(code), _) => format!("{subject} exited with status {code}"),
        (None, signal) => format!(
            "{subject} was killed by signal {}",
            signal.unwrap_or_default()
        ),
    })
}

/// The end of the copy's output, on one line and without its secrets; empty if there is none.
pub(super) async fn last_output(launcher: &Arc<Launcher>) -> String {
    let launcher = Arc::clone(launcher);
    let read = move || {
        let main = launcher.secrets.copy(COPY).unwrap_or_default();
        let secrets = || {
            main.init.iter().chain([&main]).flat_map(|it| {
                let variables = it.environment.values().map(String::as_bytes);
                variables.chain(it.files.values().map(Vec::as_slice))
            })
        };
        let ends = ["stdout", "stderr"].into_iter().filter_map(|stream| {
            let mut file = File::open(launcher.layout.log_file(COPY, stream)?).ok()?;
            let start = file.metadata().ok()?.len().saturating_sub(READ_BYTES);
            file.seek(SeekFrom::Start(start)).ok()?;
            let mut end = Vec::new();
            file.take(READ_BYTES).read_to_end(&mut end).ok()?;
            let line = tail_as_one_line(&redact(&end, secrets()));
            (!line.is_empty()).then(|| format!("; {stream}: {line}"))
        });
        String::from_iter(ends)
    };
    spawn_blocking(read).await.unwrap_or_default()
}

fn tail_as_one_line(text: &str) -> String {
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    let mut line = Vec::from_iter(words.filter(|it| !it.is_empty())).join(" ");
    if line.len() > SHOWN_BYTES {
        line.replace_range(..line.ceil_char_boundary(line.len() - SHOWN_BYTES), "…");
    }
    line
}
