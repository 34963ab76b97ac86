//! Polls agents for CPU usage, and Prometheus servers for the values of queries.
//!
//! *Guarantees:* each poll is a task with a deadline, and at most one runs per agent and per query,
//! so a slow node or server delays only its own samples.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel_runtime::blocking::blocking;
use kelson_model::autoscale::ScaleQuery;
use kelson_model::config::{ConfigKind, ConfigValues, covers_namespace};
use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_proto::v1::stream_request::Request;
use kelson_proto::{StreamError, v1};
use kelson_scheduling::autoscale::ReadyTask;
use kelson_state::State;
use kelson_state::record::ConfigRecord;
use prost::Message as _;
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::configuration::prometheus::{Prometheus, QUERY_TIMEOUT};
use crate::handle::kernel::Kernel;

/// Ends before the next tick.
const CPU_INTERVAL_MS: u32 = 900;
const CPU_TIMEOUT: Duration = Duration::from_secs(3);
/// Well below the streams of a connection between members.
const MAX_CPU_POLLS: usize = 512;
const MAX_QUERIES_PER_SERVER: usize = 32;

/// A value in thousandths, or why there is none.
type Sample = Result<u64, String>;

pub(super) enum Polled {
    Cpu(AgentId, Vec<(WorkloadId, ReadyTask, Sample)>),
    Query(WorkloadId, ScaleQuery, Sample),
}

/// One version of a configuration entry.
struct Server {
    key: String,
    record: ConfigRecord,
    /// The fields that need no decryption.
    public: ConfigValues,
    client: OnceCell<Prometheus>,
    permits: Semaphore,
}

impl Server {
    async fn query(&self, kernel: Kernel, expr: &str) -> Sample {
        let _permit = self.permits.acquire().await;
        let create = || async {
            let (key, record) = (self.key.clone(), self.record.clone());
            let created = blocking(move || Prometheus::new(&kernel.open_config(&key, &record)));
            created.await.map_err(|it| it.to_string())?
        };
        self.client.get_or_try_init(create).await?.query(expr).await
    }
}

/// The polls in flight, which end when this is dropped.
pub(super) struct Polls {
    running: JoinSet<Polled>,
    agents: BTreeSet<AgentId>,
    cpu_permits: Arc<Semaphore>,
    queries: BTreeSet<WorkloadId>,
    servers: BTreeMap<String, Arc<Server>>,
}

impl Default for Polls {
    fn default() -> Self {
        Self {
            running: JoinSet::new(),
            agents: BTreeSet::new(),
            cpu_permits: Arc::new(Semaphore::new(MAX_CPU_POLLS)),
            queries: BTreeSet::new(),
            servers: BTreeMap::new(),
        }
    }
}

impl Polls {
    /// The next result, or `None` if no poll is running. It is cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Polled> {
        let polled = self.running.join_next().await?.ok()?;
        match &polled {
            Polled::Cpu(agent, _) => self.agents.remove(agent),
            Polled::Query(workload, ..) => self.queries.remove(workload),
        };
        Some(polled)
    }

    pub(super) fn measure_cpu(
        &mut self,
        kernel: &Kernel,
        tasks: impl Iterator<Item = (WorkloadId, ReadyTask)>,
    ) {
        let mut by_agent = BTreeMap::<AgentId, Vec<_>>::new();
        for it in tasks.filter(|it| !self.agents.contains(&it.1.agent)) {
            by_agent.entry(it.1.agent).or_default().push(it);
        }
        for (agent, tasks) in by_agent {
            let (kernel, permits) = (kernel.clone(), Arc::clone(&self.cpu_permits));
            let ids = Vec::from_iter(tasks.iter().map(|it| it.1.id.0));
            self.agents.insert(agent);
            self.running.spawn(async move {
                let _permit = permits.acquire().await;
                let usage = timeout(CPU_TIMEOUT, measure(&kernel, agent, ids)).await;
                let sample = |task: ReadyTask| match &usage {
                    Ok(Ok(usage)) => usage
                        .get(&task.id.0)
                        .copied()
                        .flatten()
                        .ok_or_else(|| format!("{agent} cannot measure {}", task.id)),
                    Ok(Err(error)) => Err(error.message.clone()),
                    Err(_) => Err(format!("{agent} did not answer within {CPU_TIMEOUT:?}")),
                };
                Polled::Cpu(
                    agent,
                    tasks
                        .into_iter()
                        .map(|(id, task)| (id, task, sample(task)))
                        .collect(),
                )
            });
        }
    }

    pub(super) fn query(
        &mut self,
        kernel: &Kernel,
        state: &State,
        (workload, namespace): (WorkloadId, &Namespace),
        query: ScaleQuery,
    ) {
        if !self.queries.insert(workload) {
            return;
        }
        let (kernel, server) = (kernel.clone(), self.server(state, &query.server, namespace));
        self.running.spawn(async move {
            let value = timeout(QUERY_TIMEOUT, async {
                server?.query(kernel, &query.expr).await
            })
            .await
            .unwrap_or_else(|_| Err(format!("no answer within {QUERY_TIMEOUT:?}")))
            .map_err(|error| format!("Prometheus server {:?}: {error}", query.server));
            Polled::Query(workload, query, value)
        });
    }

    /// The server of this name, if the namespace may query it.
    fn server(
        &mut self,
        state: &State,
        name: &str,
        namespace: &Namespace,
    ) -> Result<Arc<Server>, String> {
        self.drop_stale_clients(state);
        let key = ConfigKind::Prometheus.key(name);
        let record = state.config.get(&key).ok_or(
            "it is not configured; an administrator adds it with `kelson config set prometheus`",
        )?;
        let server = self.servers.entry(key.clone()).or_insert_with(|| {
            let fields = record.content.fields.clone().into_iter().collect();
            Arc::new(Server {
                key,
                record: record.clone(),
                public: ConfigValues {
                    fields,
                    error: None,
                },
                client: OnceCell::new(),
                permits: Semaphore::new(MAX_QUERIES_PER_SERVER),
            })
        });
        if !server
            .public
            .list("namespaces")
            .any(|it| covers_namespace(it, namespace.as_str()))
        {
            return Err(format!(
                "namespace \"{namespace}\" may not query it; an administrator can extend its `namespaces`"
            ));
        }
        Ok(Arc::clone(server))
    }

    /// Drops the connections and credentials of entries that were changed or deleted.
    pub(super) fn drop_stale_clients(&mut self, state: &State) {
        self.servers.retain(|key, server| {
            state
                .config
                .get(key)
                .is_some_and(|it| it.version == server.record.version)
        });
    }
}

/// The usage of these tasks. Rows about other tasks are ignored.
async fn measure(
    kernel: &Kernel,
    agent: AgentId,
    tasks: Vec<u64>,
) -> Result<BTreeMap<u64, Option<u64>>, StreamError> {
    let mut usage = BTreeMap::from_iter(tasks.iter().map(|it| (*it, None)));
    let request = v1::UsageRequest {
        tasks,
        interval_ms: CPU_INTERVAL_MS,
    };
    let stream = kernel.open_stream(agent, Request::Usage(request)).await?;
    while let Some(message) = stream.recv().await? {
        for row in v1::UsageReport::decode(message)
            .map_err(StreamError::failed)?
            .tasks
        {
            usage
                .entry(row.task)
                .and_modify(|it| *it = Some(row.milli_cpus));
        }
    }
    Ok(usage)
}
