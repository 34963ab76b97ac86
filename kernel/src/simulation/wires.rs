//! The network: buffers with a wire between them, which can be slow, held up or cut.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

use kelson_kernel_raft::{DialError, Dialer, Lane};
use kelson_kernel_runtime::simulation::context::{below, take_time};

/// How much a connection holds.
const BUFFER: usize = 64 << 10;
/// The longest that a piece is on its way on a good wire.
const LATENCY: Duration = Duration::from_millis(10);
/// How much longer it may be on a slow one.
const SLOWNESS: u64 = 30;
/// One piece of so many is lost on a lossy wire.
const LOSS: u64 = 10;
/// How long it takes until what was lost is sent again, as TCP has it.
const AGAIN: Duration = Duration::from_millis(200);

/// What a wire does to what goes one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Wire {
    #[default]
    Good,
    /// It waits until the wire is good.
    Held,
    /// It takes longer.
    Slow,
    /// Some of it is lost, and sent again.
    Lossy,
    /// What carries entries waits, as where only short messages get through.
    Narrow,
    /// What is no answer waits, as behind a firewall that lets nobody else begin.
    Answers,
}

/// What goes over a connection one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Speech {
    /// Of whoever has dialed.
    Call,
    /// The same, with entries.
    Entries,
    /// Of whoever was dialed.
    Answer,
}

/// Which life of which machine: one that died is never reached again.
pub(super) type Life = (u8, u32);

/// The network, and what has gone over it.
#[derive(Clone)]
pub(super) struct Wires {
    shared: Arc<Shared>,
}

struct Shared {
    began: Instant,
    /// Ways that are not good, by who sends and who is meant.
    spoiled: watch::Sender<BTreeMap<(u8, u8), Wire>>,
    /// Who takes connections, by machine.
    doors: Mutex<BTreeMap<u8, (u32, mpsc::UnboundedSender<DuplexStream>)>>,
    /// Changes with each death.
    lives: watch::Sender<BTreeMap<u8, u32>>,
    trace: Mutex<DefaultHasher>,
    /// Whether what is noted is also said, for whoever compares two runs.
    has_steps: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `m2:1` is the second machine.
pub(super) fn address(machine: u8) -> String {
    format!("m{machine}:1")
}

fn machine_at(address: &str) -> Option<u8> {
    address.strip_prefix('m')?.strip_suffix(":1")?.parse().ok()
}

impl Wires {
    pub(super) fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                began: Instant::now(),
                spoiled: watch::Sender::default(),
                doors: Mutex::default(),
                lives: watch::Sender::default(),
                trace: Mutex::default(),
                has_steps: std::env::var_os("KELSON_STEPS").is_some(),
            }),
        }
    }

    /// Begins a life of a machine; gives who dials from it, and what others dial to it.
    pub(super) fn plug(&self, machine: u8) -> (Life, mpsc::UnboundedReceiver<DuplexStream>) {
        let (door, connections) = mpsc::unbounded_channel();
        let mut life = 0;
        self.shared.lives.send_modify(|lives| {
            let now = lives.entry(machine).or_default();
            *now += 1;
            life = *now;
        });
        lock(&self.shared.doors).insert(machine, (life, door));
        ((machine, life), connections)
    }

    /// Ends the life of a machine: every connection of it breaks.
    pub(super) fn unplug(&self, machine: u8) {
        lock(&self.shared.doors).remove(&machine);
        self.shared
            .lives
            .send_modify(|lives| *lives.entry(machine).or_default() += 1);
    }

    pub(super) fn dialer(&self, life: Life) -> Arc<dyn Dialer> {
        Arc::new(Dials {
            wires: self.clone(),
            life,
        })
    }

    pub(super) fn set(&self, from: u8, to: u8, wire: Wire) {
        self.shared.spoiled.send_modify(|spoiled| {
            spoiled.insert((from, to), wire);
        });
    }

    fn at(&self, from: u8, to: u8) -> Wire {
        let spoiled = self.shared.spoiled.borrow();
        spoiled.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(super) fn heal(&self) {
        self.shared.spoiled.send_modify(BTreeMap::clear);
    }

    /// Notes that something has happened, at this moment of virtual time.
    pub(super) fn note(&self, what: impl Hash + fmt::Debug) {
        let at = self.shared.began.elapsed();
        (at, &what).hash(&mut *lock(&self.shared.trace));
        if self.shared.has_steps {
            println!("| {at:?} {what:?}");
        }
    }

    /// What tells one run from another.
    pub(super) fn trace(&self) -> u64 {
        lock(&self.shared.trace).finish()
    }

    fn is_alive(&self, (machine, life): Life) -> bool {
        self.shared.lives.borrow().get(&machine) == Some(&life)
    }

    async fn connect(self, from: Life, to: u8, lane: Lane) -> io::Result<DuplexStream> {
        // A connection is made by a message and its answer.
        self.pass(from.0, to, Speech::Call).await;
        self.pass(to, from.0, Speech::Answer).await;
        let door = lock(&self.shared.doors).get(&to).cloned();
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let (life, door) = door.filter(|_| self.is_alive(from)).ok_or_else(refused)?;
        let (near, near_wire) = duplex(BUFFER);
        let (far, far_wire) = duplex(BUFFER);
        door.send(far).map_err(|_| refused())?;
        let ends = (from, (to, life));
        let call = match lane {
            Lane::Bulk => Speech::Entries,
            Lane::Urgent | Lane::Api => Speech::Call,
        };
        tokio::spawn(self.carry(ends, call, near_wire, far_wire));
        Ok(near)
    }

    /// Carries bytes both ways until either end is dead.
    async fn carry(
        self,
        (near, far): (Life, Life),
        call: Speech,
        one: DuplexStream,
        other: DuplexStream,
    ) {
        let (one_out, one_in) = split(one);
        let (other_out, other_in) = split(other);
        let mut lives = self.shared.lives.subscribe();
        let is_cut = |lives: &BTreeMap<u8, u32>| {
            lives.get(&near.0) != Some(&near.1) || lives.get(&far.0) != Some(&far.1)
        };
        tokio::select! {
            biased;
            _ = lives.wait_for(is_cut) => {}
            ((), ()) = async { tokio::join!(
                self.pump((near.0, far.0), call, one_out, other_in),
                self.pump((far.0, near.0), Speech::Answer, other_out, one_in),
            ) } => {}
        }
    }

    async fn pump(
        &self,
        (from, to): (u8, u8),
        speech: Speech,
        mut source: ReadHalf<DuplexStream>,
        mut sink: WriteHalf<DuplexStream>,
    ) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(length @ 1..) = source.read(&mut buffer).await {
            self.pass(from, to, speech).await;
            self.note((from, to));
            let bytes = buffer.get(..length).unwrap_or_default();
            if sink.write_all(bytes).await.is_err() {
                return;
            }
        }
        let _ = sink.shutdown().await;
    }

    async fn pass(&self, from: u8, to: u8, speech: Speech) {
        take_time(LATENCY).await;
        match self.at(from, to) {
            Wire::Slow => sleep(moment(SLOWNESS)).await,
            Wire::Lossy if below(LOSS) == 0 => sleep(AGAIN).await,
            Wire::Good | Wire::Held | Wire::Lossy | Wire::Narrow | Wire::Answers => {}
        }
        let mut spoiled = self.shared.spoiled.subscribe();
        let is_good = |ways: &BTreeMap<(u8, u8), Wire>| match ways.get(&(from, to)) {
            Some(Wire::Held) => false,
            Some(Wire::Narrow) => speech != Speech::Entries,
            Some(Wire::Answers) => speech == Speech::Answer,
            Some(Wire::Good | Wire::Slow | Wire::Lossy) | None => true,
        };
        // The sender lives as long as this.
        let _ = spoiled.wait_for(is_good).await;
    }
}

/// Dials from one life of a machine.
struct Dials {
    wires: Wires,
    life: Life,
}

impl fmt::Debug for Dials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "machine {:?}", self.life)
    }
}

impl Dialer for Dials {
    fn dial(&self, _member: u64, address: &str, lane: Lane) -> Result<Channel, DialError> {
        let error = |reason: &str| DialError {
            address: address.to_owned(),
            reason: reason.to_owned(),
        };
        let to = machine_at(address).ok_or_else(|| error("no such machine"))?;
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|_| error("no address"))?;
        let connector = Connector {
            wires: self.wires.clone(),
            from: self.life,
            to,
            lane,
        };
        Ok(endpoint.connect_with_connector_lazy(connector))
    }
}

struct Connector {
    wires: Wires,
    from: Life,
    to: u8,
    lane: Lane,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _address: Uri) -> Self::Future {
        let connecting = self.wires.clone().connect(self.from, self.to, self.lane);
        Box::pin(async move { Ok(TokioIo::new(connecting.await?)) })
    }
}

/// A moment of a machine's own.
pub(super) fn moment(longest: u64) -> Duration {
    Duration::from_millis(below(longest))
}
