//! SetVirtualIpRange: changes the range from which virtual IPs are allocated.

use kelson_model::request::SetVirtualIpRange;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

pub(crate) fn apply(state: &mut State, context: &Context, command: &SetVirtualIpRange) -> Reply {
    let (old, new) = (state.virtual_ip_range(), command.range);
    if old != new {
        state.set_virtual_ip_range(new);
        let message = format!("the range of virtual IPs changed from {old} to {new}");
        state.push_event(context.event("VirtualIpRangeSet", None, message));
    }
    context.done(None)
}
