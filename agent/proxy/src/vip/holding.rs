//! Which connections to a virtual IP wait for a task.

use std::net::SocketAddrV4;

use kelson_agent_catalog::{Caller, Catalog, Entry};

/// Whether a new task of the service would serve this caller at this address. With
/// `any_port`, that includes the undeclared ports of a container.
pub(crate) fn may_hold(
    catalog: &Catalog,
    entry: &Entry,
    caller: Caller,
    dialed: SocketAddrV4,
    any_port: bool,
) -> bool {
    let service = &entry.service;
    // A new task need not join a subset.
    let Some(autoscaled) = service
        .autoscaled
        .as_ref()
        .filter(|_| service.virtual_ip == Some(*dialed.ip()))
    else {
        return false;
    };
    let declared = autoscaled
        .ports
        .iter()
        .find(|it| it.service == Some(dialed.port()));
    let port = declared
        .map(|it| it.bound)
        .or((any_port && autoscaled.has_task_addresses).then_some(dialed.port()));
    port.is_some_and(|it| catalog.may_hold(caller, service, it))
}
