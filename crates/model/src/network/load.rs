//! The load of autoscaled services, as the proxy of one node measures it.
//!
//! A *request* is an HTTP request, a WebSocket or a TCP connection. A proxy reports every
//! [`REPORT_INTERVAL`] while any autoscaled service has requests, immediately when it starts to
//! hold requests for one, and once more with no service when all have become idle.

use serde::{Deserialize, Serialize};

use crate::discovery::ScopedName;
use crate::id::TaskId;
use crate::policy::Policy;
use crate::policy_check::{Owner, TaskPort};
use crate::quantity::Millis;

/// The time between two reports of a proxy that has traffic.
pub const REPORT_INTERVAL: Millis = Millis(250);
/// The longest window of a report. The sums of a longer one are scaled down to it, so that the end
/// of an outage does not look like a burst.
pub const MAX_WINDOW: Millis = Millis(500);
/// Maximum number of services in a report.
pub const MAX_REPORTED_SERVICES: usize = 4096;
/// Maximum number of tasks in a report, over all services.
pub const MAX_REPORTED_TASKS: usize = 8192;

/// What a proxy needs to hold requests for an autoscaled service that has no task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Autoscaled {
    /// Whether its minimum is zero, so that having no endpoint is not a failure.
    pub scales_to_zero: bool,
    /// The TCP ports of its tasks. `host` equals `bound`, since none is allocated yet.
    pub ports: Vec<TaskPort>,
    /// Whether its tasks get task addresses.
    pub has_task_addresses: bool,
    /// The inbound allow lists of its tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<(Owner, Policy)>,
    /// How held requests are divided among its new tasks.
    pub pacing: Pacing,
}

/// The part of an autoscaling policy that paces held requests. The default releases all at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pacing {
    /// The requests in flight that a task gets while further tasks are expected.
    pub per_task: u64,
    /// The highest count.
    pub max_tasks: u32,
}

/// What one proxy has measured since its previous report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadReport {
    /// The time that the sums cover, at least 1. It can be too short to divide by.
    pub window_millis: u64,
    /// The services that had requests.
    pub services: Vec<ServiceLoad>,
    /// Whether services that it omits may have had requests too.
    pub is_partial: bool,
}

/// The load of one service at one proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceLoad {
    /// The service.
    pub service: ScopedName,
    /// All of its requests, including the held ones.
    pub total: Load,
    /// The requests that are waiting for an endpoint at the end of the window.
    pub held: u64,
    /// The tasks that had requests.
    pub tasks: Vec<(TaskId, Load)>,
}

/// The requests of a service or a task in one window.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Load {
    /// The sum of their times in flight, in microseconds. Over a period, it gives the concurrency.
    pub busy_micros: u64,
    /// How many are in flight at the end of the window.
    pub in_flight: u64,
    /// How many began.
    pub begun: u64,
}
