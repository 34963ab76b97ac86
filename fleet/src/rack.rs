//! A rack: agents that share one connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_proto::v1;
use kelson_trust::{Address, Dialer};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

use crate::board::Board;
use crate::enrol::Joined;
use crate::plan::Plan;
use crate::session::{Pretender, Wish};
use crate::wire::Way;

/// The first pause before a member is looked for, and the longest; half of each is drawn.
const PAUSES: (u64, u64) = (100, 5000);
/// How long a connection may take.
const CONNECTING: Duration = Duration::from_secs(10);
/// How often a silent connection is tried, and how long it may take to answer.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Bytes of one stream that may come without being read, and of all together.
const WINDOWS: (u32, u32) = (1 << 20, 64 << 20);

/// A connection, and which one it is.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    pub(crate) number: u64,
    pub(crate) way: Way,
    /// When in their interval all its agents beat, in thousandths of it: together, as behind a
    /// relay, and not with those of other racks.
    pub(crate) phase: u32,
}

/// What an agent says of a line.
#[derive(Debug)]
pub(crate) enum Complaint {
    /// It is of no use any more.
    Useless,
    /// Its member has more than its share of agents.
    Crowded(v1::Elsewhere),
}

/// Agents that share one connection.
pub(crate) struct Rack {
    dialer: Dialer,
    lines: watch::Sender<Option<Line>>,
    /// Each with the number of its line.
    complaints: mpsc::Receiver<(u64, Complaint)>,
    seed: u64,
    agents: usize,
}

impl Rack {
    /// Begins to keep a connection and the sessions of its agents; all of that ends with `work`, or
    /// when all agents have left.
    pub(crate) fn begin(
        number: usize,
        joined: Joined,
        plan: &Plan,
        board: &Arc<Board>,
        wishes: &watch::Receiver<Wish>,
        attaching: &Arc<Semaphore>,
        work: &mut JoinSet<()>,
    ) {
        let agents = joined.agents.len();
        let (complain, complaints) = mpsc::channel(agents.max(1));
        let dialer = match agents > 1 {
            true => joined.dialer.gathering(),
            false => joined.dialer,
        };
        let lines = watch::Sender::new(None);
        for (place, agent) in joined.agents {
            let pretender = Pretender::new(agent, place, plan, Arc::clone(board), wishes.clone());
            let attaching = Arc::clone(attaching);
            work.spawn(pretender.run(lines.subscribe(), complain.clone(), attaching));
        }
        let rack = Self {
            dialer,
            lines,
            complaints,
            agents,
            seed: u64::try_from(number).unwrap_or_default(),
        };
        work.spawn(rack.run());
    }

    /// Keeps a line to some member until nobody is there who needs it.
    async fn run(mut self) {
        let mut number = 0;
        let mut attempts = 0_u32;
        let mut next = None;
        while self.lines.receiver_count() > 0 {
            let begun = Instant::now();
            if next.is_none() {
                next = connect(self.dialer.clone()).await.ok();
            }
            if let Some(channel) = next.take() {
                number += 1;
                let phase = u32::try_from(self.draw(1000)).unwrap_or_default();
                let (way, carry) = Way::over(channel, self.agents > 1);
                self.lines.send_replace(Some(Line { number, way, phase }));
                next = tokio::select! {
                    next = self.keep(number) => next,
                    _ = carry => None,
                };
                self.lines.send_replace(None);
                if next.is_some() {
                    continue;
                }
                self.dialer.turn_away();
            }
            if begun.elapsed() > Duration::from_millis(PAUSES.1) {
                attempts = 0;
            }
            sleep(self.pause(attempts)).await;
            attempts += 1;
        }
    }

    /// Keeps a line while it is of use, or until there is a connection to a member with fewer
    /// agents; gives that.
    async fn keep(&mut self, number: u64) -> Option<Channel> {
        let mut reaching = JoinSet::new();
        loop {
            tokio::select! {
                complaint = self.complaints.recv() => match complaint? {
                    (line, _) if line != number => {}
                    (_, Complaint::Useless) => return None,
                    (_, Complaint::Crowded(to)) => {
                        let fits = u32::try_from(self.agents).is_ok_and(|all| all <= to.room);
                        if fits && reaching.is_empty() && let Ok(at) = to.address.parse::<Address>() {
                            let connecting = connect(self.dialer.at(at.clone()));
                            reaching.spawn(async move { (at, connecting.await) });
                        }
                    }
                },
                Some(reached) = reaching.join_next() => if let Ok((at, Ok(channel))) = reached {
                    self.dialer.prefer(&at);
                    return Some(channel);
                },
            }
        }
    }

    /// A number below `limit`: good enough to spread racks, and the same in each run.
    fn draw(&mut self, limit: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.seed >> 33) % limit
    }

    fn pause(&mut self, attempts: u32) -> Duration {
        let whole = PAUSES.0.saturating_mul(1 << attempts.min(6)).min(PAUSES.1);
        let half = whole / 2;
        Duration::from_millis(half + self.draw(half + 1))
    }
}

async fn connect(dialer: Dialer) -> Result<Channel, tonic::transport::Error> {
    // Where it goes is for the dialer to say.
    Endpoint::from_static("http://members.kelson.internal")
        .connect_timeout(CONNECTING)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .connect_with_connector(dialer)
        .await
}
