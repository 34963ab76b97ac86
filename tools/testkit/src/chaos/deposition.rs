//! Replaces a leader that holds an uncommitted entry, so that its log is truncated.
//!
//! A partition of random length does that only by chance: it may end before an election, and no
//! client may write to the leader in time.

use std::time::Duration;

use anyhow::Result;

use super::links::LinkState;
use super::nodes::Nodes;
use super::verdict;
use crate::deadline::{Look, wait_for};

/// How long a healthy cluster may take to name its leader.
const PATIENCE: Duration = Duration::from_secs(60);

/// Partitions the leader until a write to it has timed out, which takes many election timeouts.
pub(super) fn depose(nodes: &mut Nodes) -> Result<String> {
    let (leader, request) = wait_for("a leader answers", PATIENCE, || {
        nodes.supervise()?;
        let Some(leader) = nodes.leader() else {
            return Ok(Look::NotYet("no leader".to_owned()));
        };
        Ok(match verdict::harmless_request(nodes, leader) {
            Ok(request) => Look::Found((leader, request)),
            Err(error) => Look::NotYet(format!("{error:#}")),
        })
    })?;
    nodes.set_links(leader, [LinkState::Held; 2]);
    let answer = nodes.post(leader, "/v1/requests", &request);
    nodes.links.heal();
    let (name, status) = (nodes.name(leader), answer.map(|it| it.status).ok());
    Ok(format!(
        "cut off the leader {name} during a write: status {status:?}"
    ))
}
