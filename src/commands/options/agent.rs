//! Agents by ID or name.

use std::collections::{BTreeMap, BTreeSet};

use kelson_api_client::Client;
use kelson_model::agent::AgentState;
use kelson_model::view::{AgentView, List};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Output, sanitize};

/// The agent with this ID or unique name. A node often has the name of the one that it replaces, so
/// agents that are gone count only if no other matches.
pub(crate) async fn find_agent(client: &Client, name: &str) -> Result<AgentView, Failure> {
    let list: List<AgentView> = client.get_as("/v1/agents", &[("agent", name)]).await?;
    let (gone, current): (Vec<_>, Vec<_>) = list
        .items
        .into_iter()
        .filter(|it| it.id == name || it.name == name)
        .partition(|it| it.state == AgentState::Gone);
    let mut found = if current.is_empty() { gone } else { current }.into_iter();
    match (found.next(), found.next()) {
        (Some(agent), None) => Ok(agent),
        (Some(_), Some(_)) => {
            let message = format!("several agents are named \"{}\"", sanitize(name));
            Err(Failure::usage(message).with_hint("use its ID from `kelson agents`"))
        }
        (None, _) => {
            let message = format!("agent \"{}\" not found", sanitize(name));
            Err(Failure::new(Exit::Refused, message).with_hint("see `kelson agents`"))
        }
    }
}

/// `agt_1 (node-1)`, or only the ID. Not for tables, which scripts split on whitespace.
pub(crate) fn agent_label(id: &str, name: Option<&str>) -> String {
    name.map_or_else(|| id.to_owned(), |name| format!("{id} ({name})"))
}

/// Agent names by ID.
pub(crate) type AgentNames = BTreeMap<String, String>;

/// The names of these agents, for text output. There are none if the caller may not list agents.
pub(crate) async fn agent_names(
    client: &Client,
    context: &Context,
    ids: BTreeSet<&str>,
) -> AgentNames {
    /// For more agents, one request for all is cheaper.
    const MAX_LOOKUPS: usize = 8;
    let mut names = AgentNames::new();
    if !matches!(context.common.output, Output::Table | Output::Wide) {
        return names;
    }
    let queries = match ids.len() {
        ..=MAX_LOOKUPS => Vec::from_iter(ids.into_iter().map(|it| Some(("agent", it)))),
        _ => vec![None],
    };
    for query in queries {
        let list = client.get_as::<List<AgentView>>("/v1/agents", query.as_slice());
        let Ok(list) = list.await else { break };
        names.extend(list.items.into_iter().map(|it| (it.id, it.name)));
    }
    names
}
