//! Issues the certificates of tasks, and tells agents which of them are outdated.
//!
//! *Guarantees*: an agent gets certificates only for its own live tasks, with the names that the
//! state gives them. Each is issued after a read barrier, so it is of the latest phase of the CA
//! that the agent has heard of, or of a later one.

use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::{AgentId, Digest, Index, TaskId};
use kelson_model::quantity::Millis;
use kelson_proto::v1;
use kelson_state::State;
use kelson_state::authz::Requester;
use kelson_state::certificate_names::{CertificateNames, names_of};
use kelson_state::command::ChangeWorkloadCa;
use kelson_state::record::WorkloadCa;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

use crate::api::auth::access_control::deny;
use crate::handle::kernel::Kernel;
use crate::replication::workload_ca::{generate, open, propose};

const LIFETIME: Millis = Millis(30 * 24 * 60 * 60 * 1000);
/// Also the longest delay until a change of a task's names is noticed.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// Cheaper than waking every poll for every log entry.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct CertificateService {
    kernel: Kernel,
    /// Held while the first CA is created.
    creating: Mutex<()>,
}

impl CertificateService {
    pub(crate) fn new(kernel: Kernel) -> Self {
        Self {
            kernel,
            creating: Mutex::default(),
        }
    }

    async fn catch_up(&self) -> Result<(), Status> {
        let caught_up = self.kernel.member().read_barrier().await;
        caught_up.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// The cluster's workload CA. The first request creates it.
    async fn ca(&self) -> Result<Arc<WorkloadCa>, Status> {
        let (kernel, _creating) = (&self.kernel, self.creating.lock().await);
        if kernel.state().workload_ca.is_none() {
            let ca = generate(kernel).await.map_err(Status::unavailable)?;
            let created = propose(kernel, ChangeWorkloadCa::Create(ca)).await;
            created.map_err(Status::unavailable)?;
            self.catch_up().await?;
        }
        let ca = kernel.state().workload_ca.clone();
        ca.ok_or_else(|| Status::unavailable("the workload CA does not exist yet"))
    }
}

#[tonic::async_trait]
impl v1::certificates_server::Certificates for CertificateService {
    async fn issue(
        &self,
        request: Request<v1::CertificateRequest>,
    ) -> Result<Response<v1::TaskCertificate>, Status> {
        let (kernel, who) = (&self.kernel, caller(&request));
        let v1::CertificateRequest { task, csr } = request.into_inner();
        let task = TaskId(task);
        self.catch_up().await?;
        let of = |agent| names_of(&kernel.state(), agent, task);
        let names = match &who {
            Requester::Local => of(None),
            Requester::Known(known) => known.agent().and_then(|agent| of(Some(agent))),
            Requester::Anonymous(_) => None,
        };
        let Some(names) = names else {
            let message = format!("{task} is not a live task of this agent with a certificate");
            return Err(deny(kernel, &who, "/kelson.v1.Certificates/Issue", message));
        };
        let ca = self.ca().await?;
        let issuer = match (open(kernel, &ca.issuer).await, &ca.next) {
            // Otherwise a rotation could not replace a CA whose key is lost.
            (Err(_), Some(next)) => open(kernel, next).await,
            (opened, _) => opened,
        };
        let issuer = issuer.map_err(|why| {
            Status::unavailable(format!(
                "cannot decrypt the workload CA: {why}; restore the secret keys, or run `kelson workload-ca rotate`"
            ))
        })?;
        let version = version(&ca, &names);
        let CertificateNames {
            common_name,
            hosts,
            addresses,
        } = names;
        let validity = (kernel.wall(), LIFETIME);
        let signed = issuer.sign_csr(&csr, &common_name, hosts, addresses, validity);
        Ok(Response::new(v1::TaskCertificate {
            certificate: signed.map_err(|error| Status::invalid_argument(error.to_string()))?,
            authorities: ca.trusted().map(|it| it.1).collect(),
            version,
            lifetime_ms: LIFETIME.0,
        }))
    }

    async fn poll(
        &self,
        request: Request<v1::CertificatePoll>,
    ) -> Result<Response<v1::CertificateUpdate>, Status> {
        let (kernel, who) = (&self.kernel, caller(&request));
        let poll = request.into_inner();
        let agent = AgentId(poll.agent);
        let is_own = match &who {
            Requester::Local => true,
            Requester::Known(known) => known.agent() == Some(agent),
            Requester::Anonymous(_) => false,
        };
        if !is_own {
            let message = format!("the caller is not {agent}");
            return Err(deny(kernel, &who, "/kelson.v1.Certificates/Poll", message));
        }
        let update = compare(&kernel.state(), &poll);
        if update.phase != poll.phase || !update.outdated.is_empty() {
            return Ok(Response::new(update));
        }
        let ca = || kernel.state().workload_ca.clone();
        if ca().is_some_and(|it| !it.acknowledged.contains(&agent.0)) {
            let change = ChangeWorkloadCa::Acknowledge(agent, Index(poll.phase));
            propose(kernel, change).await.map_err(Status::unavailable)?;
        }
        let deadline = Instant::now() + POLL_TIMEOUT;
        while ca().map_or(0, |it| it.phase.0) == poll.phase && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        Ok(Response::new(compare(&kernel.state(), &poll)))
    }
}

fn caller<T>(request: &Request<T>) -> Requester {
    let who = request.extensions().get::<Requester>().cloned();
    who.unwrap_or(Requester::Anonymous(None))
}

/// Finds the certificates that would be issued differently now.
fn compare(state: &State, poll: &v1::CertificatePoll) -> v1::CertificateUpdate {
    let ca = state.workload_ca.as_deref();
    let outdated = poll.versions.iter().filter(|(task, installed)| {
        names_of(state, Some(AgentId(poll.agent)), TaskId(**task))
            .is_some_and(|names| ca.is_none_or(|ca| version(ca, &names) != **installed))
    });
    v1::CertificateUpdate {
        phase: ca.map_or(0, |it| it.phase.0),
        outdated: outdated.map(|it| *it.0).collect(),
    }
}

fn version(ca: &WorkloadCa, names: &CertificateNames) -> String {
    let trusted = Vec::from_iter(ca.trusted().map(|it| it.1));
    let content = serde_json::json!([trusted, names.common_name, names.hosts, names.addresses]);
    Digest::of(content.to_string().as_bytes()).to_string()
}
