//! A fleet: many agents that pretend, with one board.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::board::Board;
use crate::enrol::{Admission, Joined, join};
use crate::error::FleetError;
use crate::plan::Plan;
use crate::rack::Rack;
use crate::session::Wish;

/// Racks that join at the same time.
const JOINING: usize = 32;
/// Agents that attach at the same time. They are one process, in which more of them would keep the
/// others from their heartbeats.
const ATTACHING: usize = 512;

/// Agents that pretend, and their connections.
///
/// *Guarantees*: all of them end when this is dropped. *Caveats*: an agent that pretends waits
/// between attempts as a real one does, and looks for another member when its lease is not renewed;
/// it keeps nothing on a disk.
#[derive(Debug)]
pub struct Fleet {
    board: Arc<Board>,
    wishes: watch::Sender<Wish>,
    work: JoinSet<()>,
}

impl Fleet {
    /// Lets all agents join, and begins to attach them. It wants a runtime of several threads.
    ///
    /// # Errors
    /// The cluster does not let them in.
    pub async fn raise(plan: Plan, admission: Admission) -> Result<Self, FleetError> {
        let (plan, admission) = (Arc::new(plan), Arc::new(admission));
        let board = Arc::new(Board::new(plan.agents));
        let (wishes, wished) = watch::channel(Wish::default());
        let mut racks = 0..plan.racks();
        let mut joining: JoinSet<Result<(usize, Joined), FleetError>> = JoinSet::new();
        let mut all = Vec::new();
        loop {
            if joining.len() < JOINING
                && let Some(rack) = racks.next()
            {
                let (plan, admission) = (Arc::clone(&plan), Arc::clone(&admission));
                joining.spawn(async move { Ok((rack, join(&plan, &admission, rack).await?)) });
                continue;
            }
            match joining.join_next().await {
                Some(Ok(joined)) => all.push(joined?),
                // It was ended together with the runtime.
                Some(Err(_)) => return Err(FleetError::Nobody),
                None => break,
            }
        }
        let mut work = JoinSet::new();
        let attaching = Arc::new(Semaphore::new(ATTACHING));
        for (rack, joined) in all {
            Rack::begin(rack, joined, &plan, &board, &wished, &attaching, &mut work);
        }
        Ok(Self {
            board,
            wishes,
            work,
        })
    }

    /// How the agents do.
    #[must_use]
    pub fn board(&self) -> &Board {
        &self.board
    }

    /// Lets all agents end and start again, as their processes would: their tasks go on.
    pub fn restart(&self) {
        self.wishes.send_modify(|wish| wish.restarts += 1);
    }

    /// Lets all agents say that they leave: they are offered nothing more.
    pub fn leave(&self) {
        self.wishes.send_modify(|wish| wish.leaves = true);
    }

    /// Waits until the kernel has ended the sessions of all agents that leave, which it does once
    /// they are declared gone; whether that was so in time.
    pub async fn ended(&mut self, patience: Duration) -> bool {
        let ended = async { while self.work.join_next().await.is_some() {} };
        timeout(patience, ended).await.is_ok()
    }
}
