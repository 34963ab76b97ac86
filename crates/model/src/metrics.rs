//! The definitions of all Prometheus metrics, which members and proxies register.
//!
//! After changing one, run `KELSON_BLESS=1 cargo test --workspace --test documents` to rewrite
//! `docs/reference/metrics.md`. Help texts are not escaped, so they contain no quote or backslash.

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricType {
    /// A total, whose samples have the suffix `_total`.
    Counter,
    /// A current value.
    Gauge,
    /// A distribution.
    Histogram,
}

impl MetricType {
    /// Its name in the exposition formats.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The definition of a metric family.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// Its name, without a counter's `_total`.
    pub name: &'static str,
    /// Its type.
    pub kind: MetricType,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// Its help text, without the final period.
    pub help: &'static str,
}

/// A section of the reference.
#[derive(Debug, Clone, Copy)]
pub struct Group {
    /// Its heading.
    pub title: &'static str,
    /// What holds for all of its metrics, in Markdown.
    pub notes: &'static str,
    /// Its metrics.
    pub metrics: &'static [Definition],
}

/// Looks up a definition by its name.
pub fn find(name: &str) -> Option<&'static Definition> {
    let mut all = GROUPS.iter().flat_map(|group| group.metrics);
    all.find(|it| it.name == name)
}

/// Defines a constant for each metric, and lists them in `GROUPS`.
macro_rules! metrics {
    ($($title:literal, $notes:literal {
        $($id:ident = $kind:ident($name:literal, $labels:expr, $help:literal);)*
    })*) => {
        $($(
            #[doc = $help]
            pub const $id: Definition = Definition {
                name: $name,
                kind: MetricType::$kind,
                labels: $labels,
                help: $help,
            };
        )*)*

        /// All metrics, in the order of the reference.
        pub const GROUPS: &[Group] = &[$(
            Group { title: $title, notes: $notes, metrics: &[$($id),*] }
        ),*];
    };
}

const WORKLOAD: &[&str] = &["namespace", "kind", "workload"];
const TASK: &[&str] = &["namespace", "kind", "workload", "name", "task", "agent"];
const BACKUP: &[&str] = &["namespace", "kind", "name", "volume", "slot"];
const ROUTE: &[&str] = &[
    "namespace",
    "route",
    "protocol",
    "kind",
    "workload",
    "generation",
];

metrics! {
    "Members",
    "Each member reports these at `/metrics`." {
        RAFT_TERM = Gauge("kelson_raft_term", &[], "The Raft term of this member");
        RAFT_IS_LEADER = Gauge("kelson_raft_is_leader", &[], "1 if this member is the leader");
        RAFT_HAS_QUORUM = Gauge("kelson_raft_has_quorum", &[],
            "1 if a quorum confirmed a read during the scrape");
        RAFT_APPLIED_INDEX = Gauge("kelson_raft_applied_index", &[],
            "The index of the newest applied entry");
        ENTRIES_APPLIED = Counter("kelson_entries_applied", &["command"], "Log entries applied");
        APPLY_SECONDS = Histogram("kelson_apply_seconds", &[], "Time to apply an entry");
        LOG_WRITE_SECONDS = Histogram("kelson_log_write_seconds", &[],
            "Time to write and sync a batch of records");
        LOG_WRITTEN_BYTES = Gauge("kelson_log_written_bytes", &[],
            "Bytes in the log when it was opened, and all written since");
        PROPOSALS = Counter("kelson_proposals", &["outcome"], "Commands proposed on this member");
        PROPOSAL_SECONDS = Histogram("kelson_proposal_seconds", &[],
            "Time from a proposal to its reply, including write, commit and apply");
        ROUND_SECONDS = Histogram("kelson_round_seconds", &[], "Time to plan a scheduling round");
        TURNS = Counter("kelson_turns", &["outcome"], "Scheduler turns");
        TURN_SECONDS = Histogram("kelson_turn_seconds", &[], "Duration of a turn in the sandbox");
        API_REQUESTS = Counter("kelson_api_requests", &["route", "status"], "API requests");
        NOTIFICATIONS_DROPPED = Counter("kelson_notifications_dropped", &[],
            "Notifications that this member dropped as leader");
        AGENT_SESSIONS = Gauge("kelson_agent_sessions", &[],
            "Agents that are connected to this member");
        AGENTS = Gauge("kelson_agents", &["state"],
            "Agents that are `ready`, `unreachable` or `gone`");
        TASKS = Gauge("kelson_tasks", &[], "Tasks in the state, including terminated ones");
        OBJECTS = Gauge("kelson_objects", &[], "Objects in the state");
        SEATS = Gauge("kelson_seats", &[], "Scheduler seats");
        NETWORK_PROBLEMS = Gauge("kelson_network_problems", &[], "Problems that proxies report");
        LOOP_IS_STOPPED = Gauge("kelson_loop_is_stopped", &["loop"],
            "1 if a kernel loop is late, blocked or has exited");
        PROCESS_RESIDENT_BYTES = Gauge("kelson_process_resident_bytes", &[],
            "Resident memory of this process");
        PROCESS_THREADS = Gauge("kelson_process_threads", &[], "Threads of this process");
    }

    "Workloads",
    "Every member reports these, so aggregate with `max`." {
        WORKLOAD_HEALTH = Gauge("kelson_workload_health",
            &["namespace", "kind", "workload", "health"], "1 for a workload's current health");
        WORKLOAD_DESIRED_TASKS = Gauge("kelson_workload_desired_tasks", WORKLOAD,
            "Tasks that a workload should have");
        WORKLOAD_HEALTHY_TASKS = Gauge("kelson_workload_healthy_tasks", WORKLOAD,
            "Healthy tasks of a workload");
        WORKLOAD_RESTARTS = Counter("kelson_workload_restarts", WORKLOAD,
            "Restarts and replacements of tasks after failures");
        ALERT_FIRING = Gauge("kelson_alert_firing", &["namespace", "kind", "workload", "severity"],
            "1 for each firing alert");
    }

    "Tasks",
    "A member reports the [tasks of its connected \
     agents](../operate/monitoring.md#task-metrics). `name` is the task's name, such as `web.0`." {
        TASK_CPU_SECONDS = Counter("kelson_task_cpu_seconds", TASK,
            "CPU time since a task started");
        TASK_CPU_REQUEST_CORES = Gauge("kelson_task_cpu_request_cores", TASK,
            "CPU request of a task");
        TASK_MEMORY_BYTES = Gauge("kelson_task_memory_bytes", TASK, "Working set of a task");
        TASK_MEMORY_REQUEST_BYTES = Gauge("kelson_task_memory_request_bytes", TASK,
            "Memory request of a task");
        TASK_PROCESSES = Gauge("kelson_task_processes", TASK, "Processes of a task");
        TASK_DISK_BYTES = Gauge("kelson_task_disk_bytes", TASK,
            "Disk usage of a task, without its volumes");
    }

    "Sources and drift",
    "`source` is the name in `kelson status`, such as `Source/shop`. Only the leader reports \
     fetches. Every member reports the others, so aggregate with `max`." {
        SOURCE_SYNC = Gauge("kelson_source_sync", &["source", "sync"],
            "1 for the current state: `Synced`, `OutOfSync` or `Unknown`");
        SOURCE_HEALTH = Gauge("kelson_source_health", &["source", "health"],
            "1 for the current health, such as `Degraded`");
        SOURCE_HELD = Gauge("kelson_source_held", &["source", "reason", "planned"],
            "1 for each hold, otherwise absent. `planned` is `true` for intended holds such as \
             `Approval` and `Window`");
        SOURCE_FAULTS = Gauge("kelson_source_faults", &["source"],
            "Errors that block part of the newest revision");
        SOURCE_OVERRIDES = Gauge("kelson_source_overrides", &["source", "kind"],
            "Active `suspend`, `pin`, `promote` and `approve` overrides, otherwise absent");
        SOURCE_APPLIED_TIMESTAMP_SECONDS = Gauge("kelson_source_applied_timestamp_seconds",
            &["source"], "When the current revision was applied, within the retained history");
        SOURCE_FETCHED_TIMESTAMP_SECONDS = Gauge("kelson_source_fetched_timestamp_seconds",
            &["source"], "This member's last successful fetch; absent before the first");
        SOURCE_FAILED_FETCHES = Counter("kelson_source_failed_fetches", &["source"],
            "This member's failed fetches");
        DRIFT_OPEN = Gauge("kelson_drift_open", &["severity"],
            "Open drift items: `low`, `medium` or `high`");
    }

    "Autoscaler",
    "Every member reports the count, its bounds and missing metrics. The others come from the \
     leader." {
        AUTOSCALE_TASKS = Gauge("kelson_autoscale_tasks", WORKLOAD,
            "The count of an autoscaled workload");
        AUTOSCALE_MIN_TASKS = Gauge("kelson_autoscale_min_tasks", WORKLOAD,
            "The lower bound of the count");
        AUTOSCALE_MAX_TASKS = Gauge("kelson_autoscale_max_tasks", WORKLOAD,
            "The upper bound of the count");
        AUTOSCALE_METRICS_MISSING = Gauge("kelson_autoscale_metrics_missing", WORKLOAD,
            "1 while missing metrics hold the count");
        AUTOSCALE_WANTED_TASKS = Gauge("kelson_autoscale_wanted_tasks",
            &["namespace", "kind", "workload", "metric"], "The count that a metric calls for");
        AUTOSCALE_VALUE = Gauge("kelson_autoscale_value",
            &["namespace", "kind", "workload", "metric"], "A metric's total over all tasks");
        AUTOSCALE_ACTIVE_WORKLOADS = Gauge("kelson_autoscale_active_workloads", &[],
            "Autoscaled workloads that are not idle");
        AUTOSCALE_PASSES = Counter("kelson_autoscale_passes", &[], "Passes of the autoscaler");
        AUTOSCALE_DECISIONS = Counter("kelson_autoscale_decisions", &[], "Changes of a count");
    }

    "Pools",
    "The leader computes these for each \
     [AgentPool](../operate/machines.md#autoscale-a-pool-of-nodes) during a scrape, and reuses \
     them for 20 times as long as that took, up to a minute. After 2 s, a scrape gets the \
     previous result." {
        POOL_NEEDED_NODES = Gauge("kelson_pool_needed_nodes", &["namespace", "pool"],
            "Nodes that a pool should have, at least `atLeast`");
        POOL_READY_NODES = Gauge("kelson_pool_ready_nodes", &["namespace", "pool"],
            "Ready agents of a pool");
        POOL_PENDING_TASKS = Gauge("kelson_pool_pending_tasks", &["namespace", "pool"],
            "Pending tasks that a pool's new nodes would run");
        POOL_NODE_UNNEEDED = Gauge("kelson_pool_node_unneeded", &["namespace", "pool", "agent"],
            "1 for each agent that a pool can do without");
    }

    "Backups",
    "Every member reports these, so aggregate with `max`." {
        BACKUP_FAILED = Gauge("kelson_backup_failed", BACKUP,
            "1 if the last backup attempt failed (`BackupFailed`)");
        BACKUP_LATE = Gauge("kelson_backup_late", BACKUP,
            "1 if a scheduled backup is overdue (`BackupLate`)");
        BACKUP_TEST_FAILED = Gauge("kelson_backup_test_failed", BACKUP,
            "1 if the last restore test failed (`BackupTestFailed`)");
        BACKUP_TEST_LATE = Gauge("kelson_backup_test_late", BACKUP,
            "1 if a restore test is overdue (`BackupTestLate`)");
        BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS = Gauge(
            "kelson_backup_last_success_timestamp_seconds",
            BACKUP, "Start of the last verified backup; 0 without one");
        BACKUP_LAST_DURATION_SECONDS = Gauge("kelson_backup_last_duration_seconds", BACKUP,
            "Duration of the last verified backup");
        BACKUP_LAST_SIZE_BYTES = Gauge("kelson_backup_last_size_bytes", BACKUP,
            "Size of the last verified backup");
        BACKUP_LAST_RESTORE_TIMESTAMP_SECONDS = Gauge(
            "kelson_backup_last_restore_timestamp_seconds",
            BACKUP, "End of the last successful restore or restore test; 0 without one");
        BACKUP_STORE_FAILED = Gauge("kelson_backup_store_failed", &["namespace", "kind", "name"],
            "1 if the repository cannot be opened, or retention or the scrub failed \
             (`StoreFailed`)");
    }

    "Log sinks",
    "A member reports itself and its connected agents, which report every 5 s. Counters reset \
     with the node's process." {
        LOG_SINK_FAILING = Gauge("kelson_log_sink_failing", &["sink", "node"],
            "1 from a failure until the receiver has recovered");
        LOG_SINK_PENDING_BYTES = Gauge("kelson_log_sink_pending_bytes", &["sink", "node"],
            "Logs that are queued and not yet confirmed");
        LOG_SINK_SENT_RECORDS = Counter("kelson_log_sink_sent_records", &["sink", "node"],
            "Records that a sink has confirmed");
        LOG_SINK_DROPPED_RECORDS = Counter("kelson_log_sink_dropped_records", &["sink", "node"],
            "Lost records. A gap of unknown length counts as one");
        LOG_SINK_DROPPED_BYTES = Counter("kelson_log_sink_dropped_bytes", &["sink", "node"],
            "Size of the lost records");
    }

    "Proxies",
    "Each proxy serves these at [`--proxy-metrics`](../networking/README.md#monitoring)." {
        PROXY_IS_SYNCED = Gauge("kelson_proxy_is_synced", &[],
            "1 while the proxy receives changes from the kernel");
        PROXY_SERVICES = Gauge("kelson_proxy_services", &[], "Services in the proxy's catalog");
        PROXY_EJECTED_PORTS = Gauge("kelson_proxy_ejected_ports", &[],
            "Ports of endpoints that fail the proxy's probes");
        PROXY_PROBLEMS = Gauge("kelson_proxy_problems", &[], "Current problems of the proxy");
        PROXY_FIREWALL_REPAIRS = Counter("kelson_proxy_firewall_repairs", &[],
            "Repairs of changed firewall rules");
        PROXY_HELD_REQUESTS = Gauge("kelson_proxy_held_requests", &[],
            "Requests that wait for a task");
        PROXY_HOLDS = Counter("kelson_proxy_holds", &[], "Requests that began to wait for a task");
        PROXY_HOLD_OVERFLOWS = Counter("kelson_proxy_hold_overflows", &[],
            "Requests rejected at the limits on held requests");
        PROXY_HOLD_TIMEOUTS = Counter("kelson_proxy_hold_timeouts", &[],
            "Requests that timed out while waiting for a task");
        DNS_QUERIES = Counter("kelson_dns_queries", &[], "DNS queries");
        DNS_FORWARDED = Counter("kelson_dns_forwarded", &[], "DNS queries for outside names");
        DNS_FAILURES = Counter("kelson_dns_failures", &[],
            "SERVFAIL responses that the proxy generated");
        INGRESS_REQUESTS = Counter("kelson_ingress_requests", &[], "Requests to the ingress");
        INGRESS_RETRIES = Counter("kelson_ingress_retries", &[], "Retries by the ingress");
        INGRESS_FAILURES = Counter("kelson_ingress_failures", &[], "Failures of the ingress");
        INGRESS_ACCESS_LOG_DROPPED = Counter("kelson_ingress_access_log_dropped", &[],
            "Dropped lines of the access log");
    }

    "Routes",
    "The proxy of each ingress node also serves these. `protocol` is `http` or `tcp`, and is the \
     only label of requests that match no Route. No label comes from a request. A Route has \
     series for at most 16 generations of a workload, and a series expires after at most an idle \
     hour." {
        ROUTE_REQUESTS = Counter("kelson_route_requests",
            &["namespace", "route", "protocol", "kind", "workload", "generation", "outcome"],
            "Requests and TCP connections");
        ROUTE_ERRORS = Counter("kelson_route_errors", ROUTE,
            "Requests and TCP connections whose outcome is an error");
        ROUTE_RETRIES = Counter("kelson_route_retries", ROUTE,
            "Attempts that failed at this generation and were repeated");
        ROUTE_ACTIVE_REQUESTS = Gauge("kelson_route_active_requests", ROUTE,
            "Requests in flight, and open WebSockets and TCP connections");
        ROUTE_LATENCY_SECONDS = Histogram("kelson_route_latency_seconds", ROUTE,
            "Time to the response headers, with 15 bounds from 1 ms to 60 s");
    }
}
