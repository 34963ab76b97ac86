//! Which endpoints get the traffic of a subset.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_agent_catalog::Entry;
use kelson_model::discovery::{Endpoint, EndpointPort, Reachability, ScopedName, Service, Subset};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;

/// Selects among a ready, a presumed and an unreachable endpoint, in slots 0 to 2.
fn members(slots: &[&str]) -> Vec<String> {
    let states = [
        Reachability::Reachable,
        Reachability::Presumed,
        Reachability::Unreachable,
    ];
    let endpoints = (0..).zip(states).map(|(slot, reachability)| Endpoint {
        task_address: None,
        task: TaskId(slot),
        slot: slot.to_string(),
        generation: 1,
        address: [127, 0, 0, 1].into(),
        ports: vec![EndpointPort {
            container_port: None,
            name: "sql".to_owned(),
            protocol: Protocol::Tcp,
            host_port: 20_000,
            service_port: Some(5432),
        }],
        is_ready: reachability == Reachability::Reachable,
        reachability,
        role_port: None,
        probe_port: None,
    });
    let name = ScopedName {
        namespace: "shop".parse().unwrap(),
        name: "db".to_owned(),
    };
    let entry = Entry {
        service: Service {
            names: Default::default(),
            name,
            kind: "Stateful".to_owned(),
            virtual_ip: None,
        },
        endpoints: endpoints.collect(),
        subsets: Vec::new(),
    };
    let subset = Subset {
        election: None,
        label: "some".to_owned(),
        virtual_ip: None,
        slots: slots.iter().map(|it| (*it).to_owned()).collect(),
        includes_unready: false,
    };
    entry.members(&subset).map(|it| it.slot.clone()).collect()
}

#[test]
fn a_lost_lease_alone_removes_no_endpoint_from_a_subset() {
    assert_eq!(members(&["0", "1", "2"]), ["0", "1"]);
    assert_eq!(members(&["1", "2"]), ["1"]);
}
