//! Executes the effects of the task state machines. Slow ones run in futures that answer with a
//! message.

use std::sync::Arc;

use kelson_agent_core::{BootTime, CheckKind, Effect, Input};
use kelson_model::id::TaskId;
use tracing::Instrument;

use super::{Supervisor, SupervisorEvent};
use crate::drift::{DriftObservation, DriftTarget, compare};
use crate::launch::prepare_failure;
use crate::record::write_checkpoint;
use crate::restart::check_upstream;
use kelson_shim::{Command, send_command};

impl Supervisor {
    pub(super) fn run_effects(&mut self, task: TaskId, effects: Vec<Effect>) {
        let mut must_prepare = false;
        for effect in effects {
            match effect {
                Effect::Prepare => must_prepare = true,
                Effect::StartShim => {
                    let (launcher, events) = (Arc::clone(&self.launcher), self.inputs.clone());
                    self.work
                        .spawn(async move { launcher.start(task, &events).await });
                }
                Effect::Drain => self.drain(task),
                Effect::Signal(number) => self.signal(task, number),
                Effect::Checkpoint(checkpoint) => {
                    let directory = self.launcher.layout.task(task);
                    if let Err(error) = write_checkpoint(&directory, &self.boot_id, checkpoint) {
                        tracing::warn!(%task, %error, "cannot save the task's record; its state \
                             may be incomplete after an agent restart");
                    }
                }
                Effect::SaveRestarts => self.save_restarts(task),
                Effect::CheckUpstream => self.probe_upstream(task),
                Effect::RunHook(which, timeout) => self.run_hook(task, which, timeout),
                Effect::KillAll => self.kill(task),
                Effect::Probe(which) => self.probe(task, which),
                Effect::EmitStatus(report) => {
                    let status = &report.status;
                    tracing::debug!(%task, state = ?status.state, health = ?status.health, ready = status.ready, "status");
                    if status.state.is_terminal() {
                        self.drift.forget(task);
                        self.release_terminated(task);
                        self.cancel_hook(task);
                        self.cancel_drain(task);
                        self.unreported.remove(&task);
                        for which in [CheckKind::Health, CheckKind::Readiness] {
                            if let Some(probe) = self.probes.remove(&(task, which)) {
                                probe.abort();
                            }
                        }
                        let reason = status.exit.as_ref().map(|exit| exit.reason.as_str());
                        tracing::info!(%task, state = ?status.state, reason, "over");
                    }
                    self.queue.push(*report);
                }
                Effect::Cleanup => {
                    let (launcher, notices) = (Arc::clone(&self.launcher), self.notices.clone());
                    self.work.spawn(async move {
                        let removed =
                            tokio::task::spawn_blocking(move || launcher.remove(task)).await;
                        if removed.is_ok() {
                            let _ = notices.send(SupervisorEvent::Deleted(task)).await;
                        }
                    });
                }
            }
        }
        self.sync_role(task);
        // Last, because a preparation that fails immediately reports a newer status.
        if must_prepare {
            self.admit(task);
        }
    }

    pub(super) fn prepare(&mut self, task: TaskId, ordered_at: BootTime) {
        let is_restart = self.tasks.get(&task).is_some_and(|it| it.machine.has_run());
        if is_restart && let Err(reason) = self.replan(task) {
            return self.handle_input(task, prepare_failure(reason));
        }
        let Some(entry) = self.tasks.get(&task) else {
            return;
        };
        let (Some(order), Some(plan)) = (entry.order.clone(), entry.plan.clone()) else {
            return;
        };
        let restart = entry.machine.restart_state();
        let is_connected = self.session.is_some() && restart.is_none_or(|it| it.is_answered());
        let upstream = restart
            .map(|it| it.policy.upstream.clone())
            .unwrap_or_default();
        let has_volumes = !order.volumes.is_empty();
        let group_volumes = self.group_volumes(&order);
        let cancel = Arc::clone(&entry.cancel);
        let (launcher, inputs, notices) = (
            Arc::clone(&self.launcher),
            self.inputs.clone(),
            self.notices.clone(),
        );
        let prepare = async move {
            // A full queue drops progress, which the next report replaces.
            let report = |message| drop(inputs.try_send((task, Input::StatusMessage(message))));
            let prepared = async {
                if is_restart {
                    launcher.reset_directory(task).await?;
                    check_upstream(&order, &upstream).await?;
                } else {
                    launcher.create_directory(task).await?;
                }
                let fetched = tokio::select! {
                    fetched = launcher.fetch(&order, &plan, is_connected, &report) => fetched?,
                    () = cancel.notified() => return Err("it was cancelled".to_owned()),
                };
                launcher
                    .prepare(order, ordered_at, plan, fetched, group_volumes)
                    .await
            };
            match prepared.await {
                Ok(spec) => {
                    if let Some(warning) = spec.warning() {
                        let _ = inputs.send((task, Input::Warning(warning))).await;
                    }
                    let _ = notices
                        .send(SupervisorEvent::Groups(task, spec.groups))
                        .await;
                    // Queued behind the progress reports. The loop handles supervisor events first.
                    let _ = inputs.send((task, Input::Prepared)).await;
                }
                Err(reason) => {
                    if has_volumes {
                        let _ = notices.send(SupervisorEvent::Volumes).await;
                    }
                    let _ = inputs.send((task, prepare_failure(reason))).await;
                }
            }
        };
        self.work.spawn(prepare.instrument(span(task)));
    }

    /// Kills tasks whose program had exited at two consecutive checks without a report from the
    /// shim, which must be stuck.
    pub(super) fn kill_unreported(&mut self, seen: &[DriftObservation]) {
        for one in seen {
            if !one.is_unreaped {
                self.unreported.remove(&one.task());
            } else if !self.unreported.insert(one.task()) {
                self.kill(one.task());
            }
        }
    }

    /// Kills all of a task's processes. Only one attempt runs at a time, since each may wait for
    /// the shim's timeout.
    fn kill(&mut self, task: TaskId) {
        if self
            .kills
            .get(&task)
            .is_some_and(|kill| !kill.is_finished())
        {
            return;
        }
        let launcher = Arc::clone(&self.launcher);
        let kill = self.work.spawn_blocking(move || {
            if !launcher.processes(task).kill_all() {
                tracing::warn!(%task, "some of the task's processes cannot be killed yet");
            }
        });
        self.kills.insert(task, kill);
    }

    fn signal(&mut self, task: TaskId, number: i32) {
        self.cancel_drain(task);
        let directory = self.launcher.layout.task(task);
        if let Err(error) = send_command(&directory, Command::Signal(number)) {
            // The shim is gone, which its watcher is about to report. The kill after the grace
            // period needs no shim.
            tracing::debug!(%task, %error, "cannot send a signal through the shim");
        }
    }

    fn probe(&mut self, task: TaskId, which: CheckKind) {
        let Some(entry) = self.tasks.get(&task) else {
            return;
        };
        let Some(plan) = entry.plan.clone() else {
            return;
        };
        let is_mapped = entry
            .order
            .as_ref()
            .is_some_and(crate::driver::has_network_namespace);
        let is_default = (entry.order.as_ref()).is_some_and(|it| it.template.checks().count() == 0);
        let (prober, inputs) = (Arc::clone(&self.prober), self.inputs.clone());
        let probe = self.work.spawn(async move {
            let check = match which {
                CheckKind::Health => plan.health.as_ref(),
                CheckKind::Readiness => plan.readiness.as_ref(),
            };
            let Some(check) = check else {
                return;
            };
            let mut result = prober.probe(task, check, is_mapped).await;
            if let Err(reason) = &mut result
                && is_default
            {
                reason.push_str(" (the default check; `readiness: none` turns it off)");
            }
            let _ = inputs.send((task, Input::Probed { which, result })).await;
        });
        self.probes.insert((task, which), probe);
    }

    pub(super) fn check_drift(&mut self) {
        if self.is_comparing {
            return;
        }
        let watched: Vec<DriftTarget> = self
            .tasks
            .iter()
            .filter(|(_, entry)| entry.machine.pid().is_some())
            .filter(|(_, entry)| !entry.machine.state().is_terminal())
            .map(|(task, entry)| DriftTarget {
                task: *task,
                pid: entry.machine.pid(),
                limits: entry.groups.limits.clone(),
                started: Arc::clone(&entry.baseline),
                is_enforced: entry
                    .order
                    .as_ref()
                    .is_some_and(|order| order.enforce_drift),
            })
            .collect();
        if watched.is_empty() {
            return;
        }
        self.is_comparing = true;
        let notices = self.notices.clone();
        let launcher = Arc::clone(&self.launcher);
        let check = move || {
            let repairs: Vec<_> = launcher.drivers.all().flat_map(|it| it.repair()).collect();
            let mut seen = compare(&watched);
            seen.iter_mut().for_each(|it| it.add_repairs(&repairs));
            seen
        };
        self.work.spawn(async move {
            let seen = tokio::task::spawn_blocking(check).await.unwrap_or_default();
            let _ = notices.send(SupervisorEvent::Drift(seen)).await;
        });
    }
}

fn span(task: TaskId) -> tracing::Span {
    tracing::info_span!("task", %task)
}
