//! Authorizes and registers an agent at the start of its session.

use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_model::session::SessionEnd;
use kelson_proto::v1;
use kelson_state::authz::Requester;
use kelson_state::command::{AgentCommand, RegisterAgent};
use kelson_state::{Reply, State};
use tonic::Status;
use tracing::info;

use crate::api::auth::access_control::deny;
use crate::handle::kernel::Kernel;
use crate::sessions::{CloseReason, SessionId};

/// An agent that may begin its session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attached {
    pub(crate) agent: AgentId,
    pub(crate) id: SessionId,
    /// The index up to which the agent has received its assignments.
    pub(crate) assignment_index: Index,
    /// Whether the agent supports shared task templates.
    pub(crate) supports_templates: bool,
    /// The cluster version, if it is too old to record the agent's full description.
    pub(crate) limiting_version: Option<u32>,
}

/// The agents that a connection may act for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AgentScope {
    /// Any agent: the caller is local or a member.
    AnyAgent,
    /// This one, and those that have joined with its key.
    Agent(AgentId),
}

impl AgentScope {
    /// Returns the agents that a caller may act for.
    ///
    /// # Errors
    /// The caller is not an agent.
    fn for_caller(who: &Requester) -> Result<Self, Status> {
        match who {
            Requester::Local => Ok(Self::AnyAgent),
            Requester::Known(known) if known.node_role() == Some(Role::Member) => {
                Ok(Self::AnyAgent)
            }
            Requester::Known(known) => {
                known.name.parse().map(Self::Agent).map_err(|_| {
                    Status::permission_denied(format!("{} is not an agent", known.name))
                })
            }
            Requester::Anonymous(_) => Err(Status::unauthenticated("cannot identify the agent")),
        }
    }

    /// Checks that the caller may act for `agent`.
    ///
    /// # Errors
    /// The reason for the denial.
    fn check(self, state: &State, agent: AgentId) -> Result<(), String> {
        let Self::Agent(own) = self else {
            return Ok(());
        };
        let speaker = state.agents.get(&agent).and_then(|agent| agent.speaker);
        if own == agent || speaker == Some(own) {
            return Ok(());
        }
        Err(format!(
            "this connection is authenticated as {own}, which cannot act for {agent}"
        ))
    }
}

/// Denies an Attach on `route` if the caller may not act for that agent.
pub(crate) fn authorize_attach(
    kernel: &Kernel,
    who: &Requester,
    attach: &v1::Attach,
    route: &str,
) -> Result<(), Status> {
    let allowed = AgentScope::for_caller(who)?.check(&kernel.state(), AgentId(attach.agent));
    allowed.map_err(|why| deny(kernel, who, route, why))
}

/// Attaches an agent.
///
/// *Guarantees:* a ready agent whose registration is unchanged attaches after a read barrier,
/// without a log entry. The local state is then at least as new as anything that another member
/// sent it. Every other attach writes an entry.
///
/// # Errors
/// The reason for closing the session.
pub(crate) async fn attach_agent(
    kernel: &Kernel,
    attach: v1::Attach,
) -> Result<Attached, CloseReason> {
    let attaching = &kernel.sessions().attach_limiter;
    let _permit = attaching.acquire(AgentId(attach.agent)).await?;
    let protocol_error = |message: String| CloseReason::new(SessionEnd::Misspoken, message);
    let description = attach
        .description
        .ok_or_else(|| protocol_error("the agent's description is missing".to_owned()))?;
    let description = description
        .try_into()
        .map_err(|error: kelson_proto::ConvertError| protocol_error(error.to_string()))?;
    let command = RegisterAgent {
        agent: (attach.agent > 0).then_some(AgentId(attach.agent)),
        token: attach.token,
        incarnation: attach.incarnation,
        description,
        cluster: attach.cluster,
    };
    if !command.is_supported_by(kernel.state().cluster_version) {
        // A new or lagging member may see an old cluster version and would drop parts of the
        // agent's description.
        catch_up(kernel).await?;
    }
    let version = kernel.state().cluster_version;
    let limiting_version = (!command.is_supported_by(version)).then_some(version);
    let command = command.restricted_to(version);
    let (agent, since) = match existing_registration(kernel, &command).await? {
        Some(known) => known,
        None => match propose_for_agent(kernel, AgentCommand::Register(command)).await? {
            Reply::Attached { agent, session } => {
                info!(%agent, incarnation = attach.incarnation, "an agent has attached");
                (agent, session)
            }
            reply => return Err(protocol_error(format!("unexpected reply {reply:?}"))),
        },
    };
    let number = attach.session;
    Ok(Attached {
        agent,
        id: SessionId { since, number },
        assignment_index: Index(attach.index),
        supports_templates: attach.reads_kin,
        limiting_version,
    })
}

/// Returns the agent and its session index if registering again would change nothing.
async fn existing_registration(
    kernel: &Kernel,
    command: &RegisterAgent,
) -> Result<Option<(AgentId, Index)>, CloseReason> {
    if unchanged_registration(&kernel.state(), command).is_none() {
        return Ok(None);
    }
    kernel.sessions().attach_limiter.wait_for_batch().await;
    catch_up(kernel).await?;
    Ok(unchanged_registration(&kernel.state(), command))
}

/// Waits for a read barrier, since this member may be lagging or partitioned.
async fn catch_up(kernel: &Kernel) -> Result<(), CloseReason> {
    let barrier = kernel.member().read_barrier().await;
    barrier.map_err(|error| CloseReason::new(SessionEnd::Unavailable, error.to_string()))
}

fn unchanged_registration(state: &State, command: &RegisterAgent) -> Option<(AgentId, Index)> {
    let agent = state.agents.get(&command.agent?)?;
    let is_same = agent.state == AgentState::Ready
        && agent.incarnation == command.incarnation
        && *agent.token == *command.token
        && *agent.description == command.description
        && (command.cluster.is_empty() || command.cluster == state.cluster);
    is_same.then_some((agent.id, agent.session))
}

/// Proposes an agent's command. An error is the reason for closing the session.
pub(crate) async fn propose_for_agent(
    kernel: &Kernel,
    command: AgentCommand,
) -> Result<Reply, CloseReason> {
    match kernel.propose_batched(command).await {
        Ok(Reply::SessionOver { end, refusal }) => {
            let message = format!("{refusal}; {}", refusal.hint);
            Err(CloseReason::new(end, message))
        }
        Ok(Reply::Refused(refusal)) => {
            Err(CloseReason::new(SessionEnd::Misspoken, refusal.to_string()))
        }
        Ok(reply) => Ok(reply),
        Err(why) => Err(CloseReason::new(SessionEnd::Unavailable, why)),
    }
}
