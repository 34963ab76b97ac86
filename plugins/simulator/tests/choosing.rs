//! A scheduler that chooses among agents, through the whole scheduler API.

#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::agent::Devices;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_sim_components::{Components, guest};
use kelson_simulator::{Cluster, object};
use serde_json::json;

#[test]
fn shares_of_gpus_go_where_they_fill_one_up() {
    let components = Components::new().unwrap();
    let mut cluster = Cluster::new(components.host.clone());
    let component = guest("kelson-example-scheduler-pack").unwrap();
    cluster.install("pack", &component).unwrap();
    let gpus = Devices::from([("gpus".to_owned(), vec!["0".to_owned()])]);
    for name in ["a", "b", "c", "d"] {
        let has = Resources::new(MilliCpus(16_000), Bytes(64 << 30), Bytes(0));
        cluster.attach_with(name, has, gpus.clone()).unwrap();
    }
    for (number, share) in ["0.6", "0.5", "0.4", "0.5"].into_iter().enumerate() {
        let spec = json!({
            "run": {"command": "train"},
            "resources": {"cpus": "1", "memory": "1Gi", "disk": "0", "gpus": share}
        });
        let training = object("Training", "default", &format!("t{number}"), spec).unwrap();
        cluster.accept(vec![training], Vec::new()).unwrap();
        cluster.settle().unwrap();
    }
    let agents = cluster.state.agents.values();
    let used: Vec<u64> = agents
        .map(|agent| agent.used.custom.get("gpus").0)
        .collect();
    assert_eq!(used, [1000, 1000, 0, 0]);
}
