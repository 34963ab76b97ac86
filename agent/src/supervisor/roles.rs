//! Runs the role checks of tasks, and publishes their results to proxies and schedulers.
//!
//! *Guarantees*: a task whose program is not running has no role. Nothing is published about an
//! adopted task before its first result, so an agent restart moves no name.

use std::collections::BTreeMap;

use kelson_agent_core::Input;
use kelson_model::id::TaskId;
use kelson_model::roles::{Claim, Claims, RoleReport};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Supervisor, SupervisorEvent};
use crate::health::{RoleResult, check_role, serve_claims};

#[derive(Default)]
pub(super) struct Roles {
    port: u16,
    /// Whether another process holds that port, so that proxies must follow the kernel.
    is_port_taken: watch::Sender<bool>,
    tasks: BTreeMap<TaskId, CheckedTask>,
    claims: watch::Sender<Claims>,
    /// It listens only while a task has a role check.
    server: JoinSet<()>,
}

#[derive(Default)]
struct CheckedTask {
    /// The run that `check` and `result` belong to.
    pid: Option<u32>,
    check: JoinSet<()>,
    result: watch::Sender<Option<RoleResult>>,
    message: watch::Sender<Value>,
    messenger: JoinSet<()>,
}

impl Roles {
    pub(super) fn new(port: u16) -> Self {
        Self {
            port,
            ..Self::default()
        }
    }

    /// Repeats each result, which a kernel that was restored from a backup lacks.
    pub(super) fn resend(&self) {
        for task in self.tasks.values() {
            task.message.send_if_modified(|it| !it.is_null());
        }
    }

    /// Withdraws the claim of a deleted task.
    pub(super) fn forget(&mut self, task: TaskId) {
        self.claims
            .send_if_modified(|all| all.remove(&task.0).is_some());
        if self.tasks.is_empty() && self.claims.borrow().is_empty() {
            self.server = JoinSet::new();
        }
    }
}

impl Supervisor {
    /// Shows a failing check in the task's status.
    pub(super) fn handle_role_result(&mut self, task: TaskId) {
        if let Some(result) = self
            .roles
            .tasks
            .get(&task)
            .and_then(|it| it.result.borrow().clone())
        {
            tracing::info!(%task, ?result, "the role has changed");
            let message = result.err().map(|it| format!("roleCheck: {it}"));
            self.handle_input(task, Input::RoleFailure(message.unwrap_or_default()));
        }
    }

    /// Brings a task's check and its published role in line with its state.
    pub(super) fn sync_role(&mut self, task: TaskId) {
        let entry = self.tasks.get(&task);
        let Some((entry, probe)) = entry.and_then(|it| Some((it, it.plan.as_ref()?.role.clone()?)))
        else {
            return;
        };
        let (roles, is_over) = (&mut self.roles, entry.machine.state().is_terminal());
        if roles.server.is_empty() {
            roles.server.spawn(serve_claims(
                self.host.clone(),
                roles.port,
                kelson_trust::AgentTls::new(self.launcher.layout.root()),
                roles.claims.subscribe(),
                roles.is_port_taken.clone(),
            ));
        }
        let (checked, pid) = (
            roles.tasks.entry(task).or_default(),
            entry.machine.pid().filter(|_| !is_over),
        );
        if checked.pid != pid {
            (checked.pid, checked.check, checked.result) =
                (pid, JoinSet::new(), watch::Sender::default());
        }
        if pid.is_some() && checked.check.is_empty() {
            let (layout, results) = (self.launcher.layout.clone(), checked.result.clone());
            let (mut changes, notices) = (results.subscribe(), self.notices.clone());
            checked
                .check
                .spawn(async move { check_role(&layout, task, &probe, results).await });
            let mut port = roles.is_port_taken.subscribe();
            checked.check.spawn(async move {
                loop {
                    let changed = tokio::select! {
                        it = changes.changed() => it,
                        it = port.changed() => it,
                    };
                    if changed.is_err() || notices.send(SupervisorEvent::Role(task)).await.is_err()
                    {
                        break;
                    }
                }
            });
        }
        let latest = checked
            .result
            .borrow()
            .clone()
            .map(Result::unwrap_or_default);
        let Some(report) = latest.or(pid.is_none().then(RoleReport::default)) else {
            return;
        };
        let claim = Claim {
            report,
            is_ready: entry.machine.report().status.ready,
            port: entry
                .order
                .as_ref()
                .and_then(|it| it.ports.values().min().copied()),
        };
        roles
            .claims
            .send_if_modified(|all| all.insert(task.0, claim) != Some(claim));
        if is_over {
            roles.tasks.remove(&task);
            return;
        }
        if checked.messenger.is_empty() {
            checked
                .messenger
                .spawn(self.messages.send_latest(task, checked.message.subscribe()));
        }
        let taken = roles.is_port_taken.borrow().then_some(roles.port);
        let body = json!({"kelson.role": {"role": report.role, "epoch": report.epoch, "takenPort": taken}});
        checked
            .message
            .send_if_modified(|it| std::mem::replace(it, body) != *it);
    }
}
