//! A simulated node that can crash at any moment. Its disk then keeps the synced data and possibly
//! part of the rest.

use std::io;
use std::sync::Arc;

use futures_util::stream;
use kelson_model::framework::Ceiling;
use kelson_model::id::MemberId;
use kelson_proto::v1::agents_server::AgentsServer;
use kelson_proto::v1::relay_server::RelayServer;
use kelson_state::authz::Requester;
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::transport::Server;

use super::agents::LEASE;
use super::network::{SimNetwork, address};
use super::scheduler::SimScheduler;
use crate::api::agents::agent_service::{AgentService, run_dispatch};
use crate::api::relay_service::RelayService;
use crate::handle::config::{BuiltIn, KernelConfig, MemberIdentity};
use crate::handle::kernel::Kernel;
use crate::leader::{LeaderLoop, run_leader};
use crate::{run_component_loader, run_heartbeats, run_self_registration};
use kelson_kernel_raft::{BootstrapMode, ClusterId};
use kelson_kernel_runtime::simulation::disk::{self, DiskSpace};

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

/// A kernel that runs.
pub(super) struct Running {
    pub(super) kernel: Kernel,
    /// Set on a crash, which cancels pending requests.
    pub(super) is_dead: watch::Sender<bool>,
    parts: JoinSet<()>,
}

/// One node.
pub(super) struct SimNode {
    pub(super) number: u8,
    /// Its id as a member.
    pub(super) member: MemberId,
    network: SimNetwork,
    disk: TempDir,
    pub(super) running: Option<Running>,
}

impl SimNode {
    pub(super) fn new(number: u8, member: MemberId, network: &SimNetwork) -> Self {
        Self {
            number,
            member,
            network: network.clone(),
            disk: disk::empty(),
            running: None,
        }
    }

    /// Starts the kernel, on whatever is on the disk.
    pub(super) async fn start(&mut self, loops: Vec<LeaderLoop>) {
        let (life, connections) = self.network.plug(self.number);
        let place = MemberIdentity {
            member: self.member,
            name: format!("m{}", self.number),
            address: address(self.number),
            cluster: Some(CLUSTER),
            bootstrap_mode: match self.member {
                MemberId(1) => BootstrapMode::Bootstrap,
                MemberId(_) => BootstrapMode::Join,
            },
            dialer: self.network.dialer(life),
        };
        let config = KernelConfig {
            data_dir: self.disk.path().to_owned(),
            lease: LEASE,
            built_in: vec![BuiltIn::new("keeper", b"keeper")],
            ceiling: Ceiling::default(),
            repository: None,
            seal: None,
            own_seal: None,
            registries: Default::default(),
            timers: crate::raft::Timers::LAN,
            identity: place,
        };
        let kernel = Kernel::start(config, Arc::new(SimScheduler::default()))
            .await
            .unwrap();
        let mut parts = JoinSet::new();
        parts.spawn(serve(kernel.clone(), connections));
        let own = kernel.clone();
        parts.spawn(async move {
            run_leader(own, loops).await.unwrap();
        });
        parts.spawn(run_heartbeats(kernel.clone()));
        parts.spawn(run_component_loader(kernel.clone()));
        parts.spawn(run_dispatch(kernel.clone()));
        parts.spawn(run_self_registration(kernel.clone()));
        self.running = Some(Running {
            kernel,
            is_dead: watch::Sender::new(false),
            parts,
        });
    }

    /// Sets the disk's free space.
    pub(super) fn set_disk_space(&self, space: DiskSpace) {
        disk::set_space(self.disk.path(), space);
    }

    /// Simulates a power failure.
    pub(super) fn kill(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        self.network.unplug(self.number);
        running.is_dead.send_replace(true);
        running.parts.abort_all();
        let durable = running.kernel.member().durable_log();
        let was_full = disk::space_at(self.disk.path()).is_full();
        self.set_disk_space(DiskSpace::Enough);
        self.disk = disk::after_power_cut(self.disk.path(), durable);
        if was_full {
            self.set_disk_space(DiskSpace::Full);
        }
        // The old member is harmless now, but stopping it saves work.
        tokio::spawn(async move { running.kernel.member().shutdown().await });
    }
}

/// Serves other members and agents.
async fn serve(kernel: Kernel, mut connections: mpsc::UnboundedReceiver<DuplexStream>) {
    let mut served = JoinSet::new();
    while let Some(connection) = connections.recv().await {
        let authenticate = |mut request: tonic::Request<()>| {
            request.extensions_mut().insert(Requester::Local);
            Ok(request)
        };
        let agents = AgentService::new(kernel.clone());
        let server = Server::builder()
            .add_service(AgentsServer::with_interceptor(agents, authenticate))
            .add_service(kernel.member().service())
            .add_service(RelayServer::new(RelayService::new(kernel.clone())));
        served.spawn(async move {
            let connections = stream::iter([Ok::<_, io::Error>(connection)]);
            // The client sees the error as a broken connection.
            let _ = server.serve_with_incoming(connections).await;
        });
        while served.try_join_next().is_some() {}
    }
}
