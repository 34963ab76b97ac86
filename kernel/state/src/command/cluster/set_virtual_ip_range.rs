//! SetVirtualIpRange: changes the range from which virtual IPs are allocated.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::request::SetVirtualIpRange;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::default_range_beside;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(SetVirtualIpRange { range });

impl ClientCommand for SetVirtualIpRange {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Admin, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.range.to_string())
    }
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &SetVirtualIpRange) -> Reply {
    let (old, new) = (state.virtual_ip_range(), command.range);
    let tasks = state.network_settings().range;
    let overlaps = state.has_task_addresses() && new.overlaps(tasks);
    let mut blocks = state.block_leases.values().flat_map(|it| &it.blocks);
    if overlaps && let Some(network) = default_range_beside(state, new) {
        state.put_task_network(network);
    } else if overlaps
        || blocks.any(|it| new.contains(it.node_address()) || it.contains(new.parts().0.into()))
    {
        let message = format!("{new} overlaps the task addresses, whose range is {tasks}");
        return Reply::Refused(refusal(Code::BadNetwork, message, "choose another range"));
    }
    if old != new {
        state.set_virtual_ip_range(new);
        let message = format!("the range of virtual IPs changed from {old} to {new}");
        state.push_event(context.event("VirtualIpRangeSet", None, message));
    }
    context.done(None)
}
