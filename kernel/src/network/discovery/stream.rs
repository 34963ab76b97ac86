//! The gRPC service: reads an agent's interests and sends its changes in bounded messages.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kelson_model::discovery::{Change, Interest, ScopedName};
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, Index, TaskId};
use kelson_proto::PAGE;
use kelson_proto::v1::discovery_server::Discovery;
use kelson_proto::v1::{
    Acknowledged, DiscoveryBatch, DiscoveryRequest, LoadAccepted, LoadBatch, Removal,
    ServiceVersion,
};
use kelson_state::authz::Requester;
use parking_lot::Mutex;
use tokio::sync::{SemaphorePermit, mpsc, watch};
use tokio::time::{interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::hub::{Hub, current_index};
use super::load::{self, Reporter};
use super::removal::await_removal;
use super::subscription::Subscription;
use crate::handle::kernel::Kernel;
use crate::network::ingress::{IngressNode, RouteView, password_changes, tls_changes};

/// The time between two empty batches, by which an agent detects a dead member.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How long an agent may take to open its stream, or to accept one message.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How soon an idle stream notices that its ingress has joined or left an AgentPool.
const POOL_CHECK: Duration = Duration::from_millis(500);
/// How long a batch of several pages keeps its permit while the agent does not read.
const SLOW_PAGE: Duration = Duration::from_millis(250);

type Batches = mpsc::Sender<Result<DiscoveryBatch, Status>>;

/// Serves `kelson.v1.Discovery`.
pub(crate) struct DiscoveryService {
    kernel: Kernel,
    /// The streams own the hub.
    hub: Mutex<Weak<Hub>>,
    /// Its sender is dropped when the API shuts down, which waits for all streams to end.
    serving: watch::Receiver<()>,
}

impl DiscoveryService {
    pub(crate) fn new(kernel: Kernel, serving: watch::Receiver<()>) -> Self {
        Self {
            kernel,
            hub: Mutex::default(),
            serving,
        }
    }

    /// Bounds a wait for acknowledgements, which must not delay a shutdown.
    async fn bounded(
        &self,
        wait: impl Future<Output = Result<u64, Status>>,
    ) -> Result<Response<Acknowledged>, Status> {
        let mut serving = self.serving.clone();
        tokio::select! {
            waited = timeout(TIMEOUT, wait) => match waited {
                Ok(proxies) => Ok(Response::new(Acknowledged { proxies: proxies? })),
                Err(_) => Err(Status::deadline_exceeded("not all proxies have answered")),
            },
            _ = serving.changed() => Err(Status::unavailable("this member is shutting down")),
        }
    }

    fn hub(&self) -> Arc<Hub> {
        let mut shared = self.hub.lock();
        let running = shared.upgrade().filter(|it| it.is_running());
        let hub = running.unwrap_or_else(|| Arc::new(Hub::start(self.kernel.clone())));
        *shared = Arc::downgrade(&hub);
        hub
    }
}

#[tonic::async_trait]
impl Discovery for DiscoveryService {
    type WatchStream = ReceiverStream<Result<DiscoveryBatch, Status>>;

    async fn await_removal(
        &self,
        request: Request<Removal>,
    ) -> Result<Response<Acknowledged>, Status> {
        let (hub, task) = (self.hub(), TaskId(request.into_inner().task));
        self.bounded(await_removal(&self.kernel, &hub, task)).await
    }

    async fn await_proxies(
        &self,
        request: Request<ServiceVersion>,
    ) -> Result<Response<Acknowledged>, Status> {
        let ServiceVersion {
            namespace,
            name,
            index,
        } = request.into_inner();
        let namespace = namespace
            .parse()
            .map_err(|_| Status::invalid_argument("invalid namespace"))?;
        let name = ScopedName { namespace, name };
        let hub = self.hub.lock().upgrade();
        match hub {
            Some(hub) => self.bounded(hub.acknowledged(&name, Index(index))).await,
            None => Ok(Response::new(Acknowledged { proxies: 0 })),
        }
    }

    async fn forward_load(
        &self,
        request: Request<LoadBatch>,
    ) -> Result<Response<LoadAccepted>, Status> {
        load::accept(&self.kernel, request.into_inner()).map(|()| Response::new(LoadAccepted {}))
    }

    async fn watch(
        &self,
        request: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let who = request
            .extensions()
            .get::<Requester>()
            .cloned()
            .unwrap_or(Requester::Anonymous(None));
        let mut requests = request.into_inner();
        let first = timeout(TIMEOUT, requests.message())
            .await
            .unwrap_or(Ok(None))?;
        let first = first.ok_or_else(|| Status::invalid_argument("the stream has no request"))?;
        let Interest::Open {
            services,
            is_ingress,
            known_nodes,
            route_version,
            ..
        } = interest_of(&first)?
        else {
            return Err(Status::invalid_argument("the first request must be `open`"));
        };
        // It would ignore the restrictions of a Route.
        if is_ingress && route_version < Some(Feature::ExtendedRoutes.since()) {
            return Err(Status::failed_precondition(
                "this ingress is more than one release behind; upgrade its agent",
            ));
        }
        // Such a proxy serves its stored catalog meanwhile, and no outside client.
        if known_nodes.is_some() && !is_ingress {
            let limit = self.kernel.config().lease / 2;
            let attaches = &self.kernel.sessions().attach_limiter;
            attaches.yield_to_attaches(limit).await;
        }
        let index = current_index(&self.kernel).await?;
        let hub = self.hub();
        let mut subscription = Subscription::new(
            Arc::clone(&hub).register(index, is_ingress).await?,
            first.host,
            (first.agent != 0).then_some(AgentId(first.agent)),
            known_nodes.and_then(|it| hub.nodes_with(it)),
        );
        for name in services {
            subscription.add(name)?;
        }
        let kernel = self.kernel.clone();
        let reporter = hub.load.reporter(&who, AgentId(first.agent));
        let node = is_ingress.then(|| IngressNode::new(who, AgentId(first.agent)));
        let (batches, receiver) = mpsc::channel(1);
        let mut serving = self.serving.clone();
        tokio::spawn(async move {
            let outcome = tokio::select! {
                outcome = serve(subscription, reporter, requests, &kernel, node, &batches) => outcome,
                _ = serving.changed() => Err(Status::unavailable("this member is shutting down")),
            };
            if let Err(status) = outcome {
                tracing::debug!(reason = status.message(), "a discovery stream failed");
                // An agent that has gone or does not read sees only the end of the stream.
                let _ = batches.send_timeout(Err(status), TIMEOUT).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

fn interest_of(request: &DiscoveryRequest) -> Result<Interest, Status> {
    serde_json::from_slice(&request.interest)
        .map_err(|error| Status::invalid_argument(format!("invalid interest: {error}")))
}

/// Runs until the agent closes either direction.
async fn serve(
    mut subscription: Subscription,
    reporter: Option<Reporter>,
    mut requests: Streaming<DiscoveryRequest>,
    kernel: &Kernel,
    node: Option<IngressNode>,
    batches: &Batches,
) -> Result<(), Status> {
    let mut keep_alive = interval(KEEP_ALIVE);
    keep_alive.reset();
    let mut secrets = stream::pending().boxed();
    if let Some(node) = &node {
        let certificates = tls_changes(kernel.clone(), node.clone()).fuse();
        let passwords = password_changes(kernel.clone(), node.clone());
        secrets = stream::select(certificates, passwords).boxed();
    }
    let mut routes = node.map(RouteView::new);
    let permits = Arc::clone(&subscription.registration.hub.batch_permits);
    loop {
        let permit = permits.acquire().await.ok();
        let mut changes = subscription.changes()?;
        if let Some(routes) = &mut routes {
            changes = routes.adapt(changes, &kernel.state());
        }
        match changes.is_empty() {
            true => drop(permit),
            false => send(batches, changes, permit).await?,
        }
        tokio::select! {
            () = subscription.registration.changed() => {}
            request = requests.message() => match request?.as_ref().map(interest_of).transpose()? {
                Some(Interest::Add(name)) => subscription.add(name)?,
                Some(Interest::Remove(name)) => subscription.registration.set(name, false),
                Some(Interest::Applied(barrier)) => subscription.acknowledge(barrier),
                Some(Interest::Load(report)) => reporter.iter().try_for_each(|it| it.send(&report))?,
                Some(Interest::Open { .. }) => {
                    return Err(Status::invalid_argument("the stream is already open"));
                }
                None => return Ok(()),
            },
            Some(changes) = secrets.next() => send(batches, changes, None).await?,
            () = sleep(POOL_CHECK), if routes.is_some() => {}
            _ = keep_alive.tick() => send(batches, Vec::new(), None).await?,
            () = batches.closed() => return Ok(()),
        }
    }
}

/// Sends one JSON list, or several if the changes exceed a page. The permit is held until the last
/// page is encoded, which bounds the memory of snapshots, but not for an agent that is slow.
async fn send(
    batches: &Batches,
    changes: Vec<Change>,
    mut permit: Option<SemaphorePermit<'_>>,
) -> Result<(), Status> {
    let mut changes = changes.into_iter();
    loop {
        let mut json = vec![b'['];
        while json.len() < PAGE
            && let Some(change) = changes.next()
        {
            if json.len() > 1 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, &change)
                .map_err(|error| Status::internal(error.to_string()))?;
        }
        json.push(b']');
        let is_last = changes.as_slice().is_empty();
        permit.take_if(|_| is_last);
        let page = Ok(DiscoveryBatch {
            changes: json.into(),
        });
        let mut sending = pin!(batches.send_timeout(page, TIMEOUT));
        let sent = match timeout(SLOW_PAGE, &mut sending).await {
            Ok(sent) => sent,
            Err(_) => {
                permit = None;
                sending.await
            }
        };
        sent.map_err(|_| Status::deadline_exceeded("the agent does not read its stream"))?;
        if is_last {
            return Ok(());
        }
    }
}
