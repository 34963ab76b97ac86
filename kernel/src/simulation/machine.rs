//! A machine with a kernel on it, which can die at any moment, and its disk, which then has what
//! was synced and perhaps a part of the rest.

use std::io;
use std::sync::Arc;

use futures_util::stream;
use kelson_model::framework::Ceiling;
use kelson_model::id::MemberId;
use kelson_proto::v1::agents_server::AgentsServer;
use kelson_proto::v1::relay_server::RelayServer;
use kelson_state::access::Who;
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::transport::Server;

use super::agents::LEASE;
use super::keeper::Keeper;
use super::wires::{Wires, address};
use crate::api::{AgentService, run_dispatch};
use crate::kernel::{BuiltIn, Kernel, KernelConfig, Place};
use crate::leader::{Duty, run_leader};
use crate::relay::RelayService;
use crate::{run_attendance, run_components, run_record};
use kelson_kernel_raft::{Beginning, ClusterId};
use kelson_kernel_runtime::simulation::disk::{self, Room};

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);

/// A kernel that runs.
pub(super) struct Running {
    pub(super) kernel: Kernel,
    /// Set when it dies: whoever waits for an answer of it gets none.
    pub(super) is_dead: watch::Sender<bool>,
    parts: JoinSet<()>,
}

/// One machine.
pub(super) struct Machine {
    pub(super) number: u8,
    /// Its id as a member.
    pub(super) member: MemberId,
    wires: Wires,
    disk: TempDir,
    pub(super) running: Option<Running>,
}

impl Machine {
    pub(super) fn new(number: u8, member: MemberId, wires: &Wires) -> Self {
        Self {
            number,
            member,
            wires: wires.clone(),
            disk: disk::empty(),
            running: None,
        }
    }

    /// Starts the kernel, on whatever is on the disk.
    pub(super) async fn start(&mut self, duties: Vec<Duty>) {
        let (life, connections) = self.wires.plug(self.number);
        let place = Place {
            member: self.member,
            name: format!("m{}", self.number),
            address: address(self.number),
            cluster: Some(CLUSTER),
            beginning: match self.member {
                MemberId(1) => Beginning::Found,
                MemberId(_) => Beginning::Join,
            },
            dialer: self.wires.dialer(life),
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
            place,
        };
        let kernel = Kernel::start(config, Arc::new(Keeper::default()))
            .await
            .unwrap();
        let mut parts = JoinSet::new();
        parts.spawn(serve(kernel.clone(), connections));
        let own = kernel.clone();
        parts.spawn(async move {
            run_leader(own, duties).await.unwrap();
        });
        parts.spawn(run_attendance(kernel.clone()));
        parts.spawn(run_components(kernel.clone()));
        parts.spawn(run_dispatch(kernel.clone()));
        parts.spawn(run_record(kernel.clone()));
        self.running = Some(Running {
            kernel,
            is_dead: watch::Sender::new(false),
            parts,
        });
    }

    /// Says how much room its disk has from now on.
    pub(super) fn set_room(&self, room: Room) {
        disk::set_room(self.disk.path(), room);
    }

    /// Ends it as a power cut does.
    pub(super) fn kill(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        self.wires.unplug(self.number);
        running.is_dead.send_replace(true);
        running.parts.abort_all();
        let durable = running.kernel.member().durable_log();
        let was_full = disk::room_at(self.disk.path()).is_full();
        self.set_room(Room::Enough);
        self.disk = disk::after_power_cut(self.disk.path(), durable);
        if was_full {
            self.set_room(Room::Full);
        }
        // What is left of it does no harm any more, and costs less when it is over.
        tokio::spawn(async move { running.kernel.member().shutdown().await });
    }
}

/// Answers what other members ask, and agents.
async fn serve(kernel: Kernel, mut connections: mpsc::UnboundedReceiver<DuplexStream>) {
    let mut served = JoinSet::new();
    while let Some(connection) = connections.recv().await {
        let let_in = |mut request: tonic::Request<()>| {
            request.extensions_mut().insert(Who::Local);
            Ok(request)
        };
        let agents = AgentService::new(kernel.clone());
        let server = Server::builder()
            .add_service(AgentsServer::with_interceptor(agents, let_in))
            .add_service(kernel.member().service())
            .add_service(RelayServer::new(RelayService::new(kernel.clone())));
        served.spawn(async move {
            let connections = stream::iter([Ok::<_, io::Error>(connection)]);
            // Whoever called hears that it broke.
            let _ = server.serve_with_incoming(connections).await;
        });
        while served.try_join_next().is_some() {}
    }
}
