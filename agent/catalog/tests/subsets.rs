//! Which endpoints get the traffic of a subset.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_agent_catalog::{Catalog, Entry, KnownClaim};
use kelson_model::discovery::{
    Change, Endpoint, EndpointPort, Reachability, ScopedName, Service, Subset,
};
use kelson_model::id::TaskId;
use kelson_model::roles::{Claim, Election, RoleReport};
use kelson_model::template::Protocol;

/// A ready, a presumed and an unreachable endpoint, in slots 0 to 2.
fn entry() -> Entry {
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
        role_port: Some(31_999),
        probe_port: None,
    });
    let name = ScopedName {
        namespace: "shop".parse().unwrap(),
        name: "db".to_owned(),
    };
    Entry {
        service: Service {
            names: Default::default(),
            autoscaled: None,
            name,
            kind: "Stateful".to_owned(),
            virtual_ip: None,
        },
        endpoints: endpoints.collect(),
        subsets: Vec::new(),
    }
}

fn members(slots: &[&str]) -> Vec<String> {
    let entry = entry();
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

/// Selects by these claims, while the kernel has 0 as the primary of epoch 5 and 1 as a follower.
fn elected(prefers_followers: bool, claims: &[(u64, &str, bool)]) -> String {
    let (
        catalog,
        Entry {
            service, endpoints, ..
        },
    ) = (Catalog::default(), entry());
    let (name, election) = (
        service.name.clone(),
        Election {
            prefers_followers,
            candidates: vec![0, 1, 2],
            primary: Some(0),
            epoch: 5,
            followers: vec![1],
        },
    );
    let subset = Subset {
        label: "some".to_owned(),
        virtual_ip: None,
        slots: Vec::new(),
        includes_unready: false,
        election: Some(election.into()),
    };
    catalog.apply([Change::PutService(service)]);
    catalog.apply(
        endpoints
            .into_iter()
            .map(|it| Change::PutEndpoint(name.clone(), it)),
    );
    let claims = claims.iter().map(|&(task, line, is_live)| {
        let claim = Claim {
            report: RoleReport::parse(line).unwrap(),
            is_ready: true,
            port: None,
        };
        (TaskId(task), KnownClaim { claim, is_live })
    });
    catalog.set_claims(&name, claims.collect());
    catalog.apply([Change::PutSubset(name.clone(), subset)]);
    let entry = catalog.service(&name).unwrap();
    entry
        .members(entry.subsets.first().unwrap())
        .map(|it| it.slot.as_str())
        .collect()
}

#[test]
fn the_highest_epoch_wins_and_an_agent_knows_better_than_the_kernel() {
    for (claims, primary, followers) in [
        (&[][..], "0", "1"),
        (&[(2, "primary 6", true)], "2", "1"),
        (&[(2, "primary 4", true)], "0", "1"),
        (&[(2, "primary 5", true)], "2", "1"),
        (&[(0, "none", true)], "", "1"),
        (&[(0, "none", false)], "0", "1"),
        (&[(0, "primary 5", true), (1, "primary 6", false)], "1", "1"),
        (&[(0, "follower", true), (2, "primary 1", true)], "2", "01"),
    ] {
        assert_eq!(
            [false, true].map(|it| elected(it, claims)),
            [primary, followers],
            "{claims:?}"
        );
    }
}
