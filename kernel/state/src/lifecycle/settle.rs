//! Updates the stored data that follows from other rows, once at the end of an entry.
//!
//! A command writes its own rows. Each owner below then finds its work from marks that the writes
//! left, or from the state before the entry. These steps cannot run at each write, because an entry
//! may remove a row and add it again, and only its net effect counts. In-memory indexes need no
//! such step: the functions that write a row update them.
//!
//! | Derived data | Owner | Finds its work from |
//! |---|---|---|
//! | Network settings and block leases | `lifecycle/task_network.rs` | marks |
//! | Deletion of unused frameworks | `lifecycle/frameworks.rs` | the index of terminating ones |
//! | Service records and virtual IPs | `state/virtual_ips.rs` | marks |
//! | Singletons that a restore awaits | `state/restored_singletons.rs` | the state before |
//! | Assignments after a hold or a policy change | `state/assignments.rs` | the state before |
//! | The start and end of a mass failure | `state/agent_loss.rs` | the state before |

use kelson_model::request::Refusal;

use super::frameworks::settle_frameworks;
use super::task_network::settle_task_network;
use crate::context::Context;
use crate::state::State;

/// Runs each owner once. The order determines that of the events, so old logs depend on it.
///
/// # Errors
/// The entry declares network settings that would break the cluster. The caller discards the state.
pub(crate) fn settle(state: &mut State, before: &State, context: &Context) -> Result<(), Refusal> {
    settle_task_network(state, context)?;
    settle_frameworks(state, context);
    state.settle_services();
    state.track_unaccounted(before);
    state.settle_assignments(before);
    state.settle_losses(before, context);
    Ok(())
}
