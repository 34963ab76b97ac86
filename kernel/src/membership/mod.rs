//! Which nodes belong to the cluster: adding, promoting and removing members, and the heartbeats of
//! agents.

pub(crate) mod heartbeats;
pub(crate) mod member_changes;
pub(crate) mod removal_quorum_check;
