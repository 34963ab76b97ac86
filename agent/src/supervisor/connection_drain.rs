//! Connection draining: waits until a stopping task has left all proxies and has no inbound TCP
//! connection.
//!
//! The task's state machine owns the deadline. The socket tables are read through the task's PID,
//! so they are those of its network namespace.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::time::Duration;

use kelson_agent_core::{Input, TaskOrder};
use kelson_model::discovery::GROUP_SLOT;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::Protocol;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Supervisor;
use crate::proxy::await_removal;

/// The time between two reads of the socket tables.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// `ESTABLISHED` and `SYN_RECV`, as `/proc/net/tcp` prints them.
const OPEN_STATES: [&str; 2] = ["01", "03"];

/// A read walks every socket of the host, so a node drain must not run hundreds in parallel.
static READS: Semaphore = Semaphore::const_new(1);

/// A process and its TCP ports.
type Listener = (u32, Vec<u16>);

fn is_same_workload(one: &TaskOrder, other: &TaskOrder) -> bool {
    one.namespace == other.namespace && one.kind == other.kind && one.workload == other.workload
}

fn tcp_ports(order: &TaskOrder) -> Vec<u16> {
    let bound = order.bound_ports();
    let tcp = order
        .template
        .ports
        .iter()
        .filter(|it| it.protocol != Some(Protocol::Udp));
    tcp.filter_map(|it| bound.get(&it.name).copied()).collect()
}

impl Supervisor {
    /// The longest drain of a task. A sidecar defaults to that of its main task, which has a lower
    /// ID and so is already known.
    pub(super) fn drain_limit(&self, order: &TaskOrder, default: Option<Millis>) -> Millis {
        let limit = |it: &TaskOrder| {
            it.template
                .stop
                .drain
                .or(default)
                .unwrap_or(it.template.drain())
        };
        let Some(slot) = order.environment.get(GROUP_SLOT) else {
            return if order.ports.is_empty() {
                Millis(0)
            } else {
                limit(order)
            };
        };
        let name = format!("{}.{slot}", order.workload);
        let earlier = self
            .tasks
            .range(..order.task)
            .rev()
            .filter_map(|(_, it)| it.order.as_ref());
        let main = std::iter::once(order)
            .chain(earlier)
            .find(|it| it.name == name && is_same_workload(it, order));
        order
            .template
            .stop
            .drain
            .unwrap_or(limit(main.unwrap_or(order)))
    }

    pub(super) fn set_default_drain(&mut self, task: TaskId, default: Millis) {
        let order = self.tasks.get(&task).and_then(|it| it.order.as_ref());
        let limit = order.map(|it| self.drain_limit(it, Some(default)));
        if let Some((limit, task)) = limit.zip(self.tasks.get_mut(&task)) {
            task.machine.set_drain_limit(limit);
        }
    }

    /// A task, with the other tasks of its group: a request to one may depend on any of them.
    fn group_of<'a>(&'a self, order: &'a TaskOrder) -> Vec<&'a TaskOrder> {
        let Some(slot) = order.environment.get(GROUP_SLOT) else {
            return vec![order];
        };
        let all = self.tasks.values().filter_map(|it| it.order.as_ref());
        let of_slot: Vec<&TaskOrder> = all
            .filter(|it| is_same_workload(it, order))
            .filter(|it| it.environment.get(GROUP_SLOT) == Some(slot))
            .collect();
        // A replacement can run on the same agent. Each group begins with its main task.
        let main = format!("{}.{slot}", order.workload);
        let mut groups = of_slot.chunk_by(|_, next| next.name != main);
        groups
            .find(|group| group.iter().any(|it| it.task == order.task))
            .unwrap_or_default()
            .to_vec()
    }

    fn listener(&self, order: &TaskOrder) -> Option<Listener> {
        let machine = &self.tasks.get(&order.task)?.machine;
        let pid = machine
            .pid()
            .filter(|_| !machine.state().is_terminal() && !order.ports.is_empty())?;
        Some((pid, tcp_ports(order)))
    }

    pub(super) fn drain(&mut self, task: TaskId) {
        let order = self.tasks.get(&task).and_then(|it| it.order.as_ref());
        let group = order.into_iter().flat_map(|it| self.group_of(it));
        let listeners: Vec<Listener> = group.filter_map(|it| self.listener(it)).collect();
        let (inputs, links) = (self.inputs.clone(), self.links.clone());
        let wait = self.work.spawn(async move {
if !listeners.is_empty() {
await_removal(links, task).await;
// The last connection may not have passed the relay of a rootless host port yet.
sleep(POLL_INTERVAL).await;
}
            match wait_until_idle(listeners).await {
                Ok(()) => drop(inputs.send((task, Input::Drained)).await),
                Err(error) => {
                    tracing::warn!(%task, %error, "cannot list connections; waiting for stop.drain");
                }
            }
        });
        self.drains.insert(task, wait);
    }

    pub(super) fn cancel_drain(&mut self, task: TaskId) {
        if let Some(wait) = self.drains.remove(&task) {
            wait.abort();
        }
    }
}

async fn wait_until_idle(listeners: Vec<Listener>) -> io::Result<()> {
    for listener in listeners {
        while is_busy(listener.clone()).await? {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn is_busy((pid, ports): Listener) -> io::Result<bool> {
    let _permit = READS.acquire().await;
    spawn_blocking(move || has_connections(pid, &ports)).await?
}

fn has_connections(pid: u32, ports: &[u16]) -> io::Result<bool> {
    for table in ["tcp", "tcp6"] {
        let file = match File::open(format!("/proc/{pid}/net/{table}")) {
            // The process has exited, or the host has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        for line in BufReader::new(file).lines() {
            if open_local_port(&line?).is_some_and(|port| ports.contains(&port)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Parses `NUMBER: LOCAL:PORT REMOTE:PORT STATE …`, in hexadecimal.
fn open_local_port(line: &str) -> Option<u16> {
    let mut fields = line.split_ascii_whitespace();
    let (local, state) = (fields.nth(1)?, fields.nth(1)?);
    let port = u16::from_str_radix(local.split_once(':')?.1, 16).ok()?;
    OPEN_STATES.contains(&state).then_some(port)
}
