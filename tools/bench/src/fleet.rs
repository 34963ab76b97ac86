//! A fleet of simulated agents, for sequential workloads.

use std::time::{Duration, Instant};

use anyhow::Result;
use kelson_load_generator::{Admission, FleetMetrics, Plan};
use kelson_testkit::{Look, Members, wait_for};
use kelson_trust::Token;
use tokio::runtime::{Builder, Runtime};

/// No agent moves for a lease after a member has come back: so long, and some heartbeats.
const AT_REST: Duration = Duration::from_secs(15);

/// The timeout for attaching.
const PATIENCE: Duration = Duration::from_secs(300);

/// Agents that have joined members. They end when it is dropped.
#[derive(Debug)]
pub struct Fleet {
    // Before the runtime, on which it ends.
    fleet: kelson_load_generator::Fleet,
    _runtime: Runtime,
}

impl Fleet {
    /// Lets all agents join, and begins to attach them.
    ///
    /// # Errors
    /// The cluster does not admit them.
    pub fn join(members: &Members, plan: Plan) -> Result<Fleet> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let (count, uses) = plan.tokens();
        let uses = uses.to_string();
        let mut tokens: Vec<Token> = Vec::new();
        for _ in 0..count {
            let token = members.token(&["--role", "agent", "--uses", &uses])?;
            tokens.push(token.parse()?);
        }
        let admission = Admission::ByToken {
            addresses: members.addresses().parse()?,
            tokens,
        };
        Ok(Fleet {
            fleet: runtime.block_on(kelson_load_generator::Fleet::start(plan, admission))?,
            _runtime: runtime,
        })
    }

    /// The status of the agents.
    #[must_use]
    pub fn board(&self) -> &FleetMetrics {
        self.fleet.metrics()
    }

    /// Restarts all agents; their tasks keep running.
    pub fn restart(&self) {
        self.fleet.restart();
    }

    /// Waits until all agents have a lease that was renewed after `since`, and have opened their
    /// first discovery streams.
    ///
    /// # Errors
    /// It times out; the error has the number of agents that have.
    pub fn settle(&self, since: Instant) -> Result<()> {
        wait_for("all agents are attached", PATIENCE, || {
            let tally = self.board().tally(since);
            let has_discovered = self.board().discovery_batches() >= u64::try_from(tally.agents)?;
            Ok(if tally.renewed == tally.agents && has_discovered {
                Look::Found(())
            } else {
                Look::NotYet(format!("{tally:?}"))
            })
        })
    }

    /// Waits until all members are up and the agents have spread over them, and returns the leader.
    /// It logs if agents keep moving.
    ///
    /// # Errors
    /// The members elect no leader.
    pub fn rest(&self, members: &Members) -> Result<usize> {
        members.settle()?;
        let spread = wait_for("the agents have spread", PATIENCE, || {
            let since = Instant::now();
            std::thread::sleep(AT_REST);
            Ok(match self.board().attaches(since).len() {
                0 => Look::Found(()),
                moved => Look::NotYet(format!("{moved} have moved")),
            })
        });
        if let Err(error) = spread {
            eprintln!("{error:#}");
        }
        members.settle()
    }
}
