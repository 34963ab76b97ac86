//! Leases: an agent of which nobody tells for longer than its lease is unreachable.

use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_state::command::{Command, OfAgent, SetAgentState, Together};
use kelson_state::{RowKey, State};
use tokio::time::{Instant, sleep, sleep_until};

use crate::attendance::Roll;
use crate::leader::Tenure;
use crate::proposing::SubmitError;
use crate::sessions::SessionId;

/// The part of a lease by which this side waits longer: clocks of machines differ by less.
const MARGIN: u32 = 10;
/// How often in a lease new agents are looked for, at most.
const LOOKS: u32 = 4;
/// Agents that one entry marks.
const AT_ONCE: usize = 1_000;
/// One look takes less than this.
const BEAT: Duration = Duration::from_secs(30);

/// Marks the agents that are missed, while this member leads.
///
/// *Flow:* the roll says who is overdue; whoever is ready by the log and attached to nobody is
/// missed from the moment when that is seen. *Guarantees:* an agent's own lease is over before it
/// is marked, also where it was given under another leader; one that attaches before the mark is
/// committed is not marked, whichever process of it. *Caveats:* while all is well it wakes about
/// once in a lease, however many agents there are.
///
/// # Errors
/// The log has stopped.
pub async fn run_leases(kernel: Tenure) -> Result<(), SubmitError> {
    let lease = kernel.config().lease;
    let patience = lease + lease / MARGIN;
    let heart = kernel.hearts().start("leases");
    let mut view = kernel.watch();
    let mut seen = None;
    loop {
        heart.works("looks who is missed", BEAT);
        let state = view.borrow_and_update().clone();
        let now = Instant::now();
        let (overdue, next) = {
            let mut roll = kernel.roll();
            let Some(roll) = roll.as_mut().filter(|roll| roll.term == kernel.term()) else {
                // The term is over, and this loop with it.
                return Ok(());
            };
            expect_ready(roll, &state, seen, now);
            (roll.overdue(now, patience), roll.next(patience))
        };
        seen = Some(state.index);
        for some in overdue.chunks(AT_ONCE) {
            mark(&kernel, some).await?;
        }
        heart.waits("for a lease to end", None);
        let changed = async {
            sleep(lease / LOOKS).await;
            view.changed().await
        };
        let over = async {
            match next {
                Some(next) => sleep_until(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = changed => if changed.is_err() {
                // The log has stopped.
                return Ok(());
            },
            () = over => {}
        }
    }
}

/// Notes the agents that are ready by the log, as far as that is news.
fn expect_ready(roll: &mut Roll, state: &State, seen: Option<Index>, now: Instant) {
    let mut expect = |id: AgentId| {
        let agent = state.agents.get(&id);
        if let Some(agent) = agent.filter(|agent| agent.state == AgentState::Ready) {
            roll.expect(id, agent.session, now);
        }
    };
    match seen.and_then(|seen| state.noted_since(seen)) {
        Some(noted) => {
            for key in noted {
                if let RowKey::Agent(id) = key {
                    expect(*id);
                }
            }
        }
        None => state.agents.keys().copied().for_each(expect),
    }
}

/// Marks agents, many in one entry.
async fn mark(kernel: &Tenure, overdue: &[(AgentId, SessionId)]) -> Result<(), SubmitError> {
    let state = kernel.state();
    let missed = overdue.iter().filter_map(|(agent, session)| {
        let known = state.agents.get(agent)?;
        // One that has said itself that it ends is none that is missed.
        (known.state == AgentState::Ready).then_some(OfAgent::State(SetAgentState {
            agent: *agent,
            incarnation: known.incarnation,
            session: Some(session.since),
            state: AgentState::Unreachable,
            is_leaving: false,
        }))
    });
    let commands: Vec<OfAgent> = missed.collect();
    let outcome = if commands.is_empty() {
        Ok(())
    } else {
        let together = Command::Together(Together { commands });
        kernel.propose(together).await.map(drop)
    };
    if let Err(error) = &outcome {
        let agents = overdue.len();
        tracing::warn!(agents, %error, "agents could not be marked as unreachable");
    }
    if let Some(roll) = kernel.roll().as_mut() {
        for (agent, session) in overdue {
            match &outcome {
                Ok(()) => roll.settle(*agent, *session),
                Err(_) => roll.spare(*agent, *session, Instant::now()),
            }
        }
    }
    outcome.or_else(|error| {
        if error.has_stopped() {
            Err(error)
        } else {
            Ok(())
        }
    })
}
