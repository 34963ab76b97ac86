//! Services of different priorities on a cluster that is too small for all of them.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::task::StopReason;
use kelson_sim_components::Components;
use kelson_simulator::{Cluster, object, service};
use serde_json::json;

/// Machines of four cpus, on which `urgent` comes first.
fn cluster(components: &Components, agents: u32) -> Cluster {
    let mut cluster = Cluster::new(components.host.clone());
    let component = kelson_plugins_bundle::component("service").unwrap();
    cluster.install("service", component).unwrap();
    for number in 0..agents {
        cluster.attach(&format!("agent-{number}"), 4).unwrap();
    }
    let allowed = json!({"maxPriority": 100, "preempts": true});
    let urgent = object("Namespace", "default", "urgent", allowed).unwrap();
    cluster.accept(vec![urgent], Vec::new()).unwrap();
    cluster
}

/// A Service of one-cpu tasks, of which so many may be away.
fn ranked(namespace: &str, instances: u32, priority: i32, away: u32) -> DesiredObject {
    let mut web = service(namespace, "web", instances, "app").unwrap();
    let mut spec = web.spec.value();
    spec["priority"] = json!(priority);
    spec["update"]["maxUnavailable"] = json!(away);
    web.spec = spec.into();
    web
}

fn key(namespace: &str) -> ObjectKey {
    ObjectKey::new("Service", namespace.parse().unwrap(), "web")
}

fn count(cluster: &Cluster, namespace: &str) -> usize {
    cluster.running(&key(namespace)).len()
}

#[test]
fn what_is_left_over_is_filled_and_given_back_when_somebody_needs_it() {
    let components = Components::new().unwrap();
    let mut cluster = cluster(&components, 3);
    let batch = ranked("batch", 12, -10, 0);
    cluster.accept(vec![batch], Vec::new()).unwrap();
    cluster.settle().unwrap();
    assert_eq!(count(&cluster, "batch"), 12);
    let shop = ranked("shop", 5, 0, 0);
    // Whoever plans it is told who has to go.
    let preview = cluster.preview(vec![shop.clone()], Vec::new()).unwrap();
    let stops = preview.steps.iter().flat_map(|step| &step.stops);
    let gone = stops.filter(|stop| stop.reason == StopReason::Preempted);
    assert_eq!(gone.count(), 5);
    let launches = preview.steps.iter().flat_map(|step| &step.launches);
    let new = launches.filter(|launch| launch.workload == key("shop"));
    assert_eq!(new.count(), 5);
    cluster.accept(vec![shop], Vec::new()).unwrap();
    cluster.settle().unwrap();
    assert_eq!((count(&cluster, "shop"), count(&cluster, "batch")), (5, 7));
    cluster.accept(Vec::new(), vec![key("shop")]).unwrap();
    cluster.settle().unwrap();
    assert_eq!(count(&cluster, "batch"), 12);
}

#[test]
fn a_service_keeps_as_many_tasks_as_it_says_whatever_is_more_urgent() {
    let components = Components::new().unwrap();
    let mut cluster = cluster(&components, 2);
    let shop = ranked("shop", 8, 0, 2);
    cluster.accept(vec![shop], Vec::new()).unwrap();
    cluster.settle().unwrap();
    let urgent = ranked("urgent", 8, 100, 0);
    cluster.accept(vec![urgent], Vec::new()).unwrap();
    for _ in 0..300 {
        while cluster.round(None) > 0 {}
        cluster.run_leader_loops();
        let workload = cluster.state.objects[&key("shop")].workload.unwrap();
        let live = cluster.state.live_tasks_of(workload);
        let serving = live.filter(|task| task.is_ready() && task.stop().is_none());
        assert!(serving.count() >= 6);
        cluster.run_agents();
        cluster.pass(Millis(1000));
    }
    cluster.settle().unwrap();
    assert_eq!((count(&cluster, "urgent"), count(&cluster, "shop")), (2, 6));
}
