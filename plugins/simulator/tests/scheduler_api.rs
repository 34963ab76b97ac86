//! The scheduler API alone is enough: a scheduler without the SDK, and numbers that it does not
//! list.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::id::TaskId;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_sim_components::{Components, guest};
use kelson_simulator::{Cluster, Fault, object, service};
use serde_json::json;

/// Two agents of two cpus, and both frameworks.
fn cluster(components: &Components) -> Cluster {
    let mut cluster = Cluster::new(components.host.clone());
    let service = kelson_plugins_bundle::component("service").unwrap();
    cluster.install("service", service).unwrap();
    let crew = guest("kelson-test-crew").unwrap();
    cluster.install("crew", &crew).unwrap();
    for name in ["a", "b"] {
        cluster.attach(name, 2).unwrap();
    }
    cluster
}

fn crew(size: u32) -> DesiredObject {
    let resources = json!({"cpus": "1", "memory": "128Mi"});
    let spec = json!({"size": size, "run": {"command": "train"}, "resources": resources});
    object("Crew", "data", "training", spec).unwrap()
}

fn live(cluster: &Cluster, key: &ObjectKey) -> Vec<TaskId> {
    let tasks = cluster.state.tasks.iter();
    let live = tasks.filter(|task| task.object() == key && !task.state().is_terminal());
    live.map(|task| task.id()).collect()
}

#[test]
fn a_crew_starts_whole_again_after_a_failure_and_never_once_it_is_done() {
    let faults = [
        Fault::Trap,
        Fault::LostProposal,
        Fault::LostReply,
        Fault::Twice,
    ];
    let components = Components::new().unwrap();
    for fault in faults {
        let mut cluster = cluster(&components);
        let key = crew(3).key;
        // Every other round goes wrong, and at no time does a part of the crew start.
        let go_on = |cluster: &mut Cluster| {
            for round in 0..8 {
                cluster.round((round % 2 == 0).then_some(fault));
                let tasks = cluster.state.tasks.iter();
                let new = tasks.filter(|task| *task.object() == key && task.sequence() == 0);
                assert!(matches!(new.count(), 0 | 3), "{fault:?}");
            }
            cluster.settle().unwrap();
        };
        let web = service("shop", "web", 2, "app").unwrap();
        cluster.accept(vec![web.clone()], Vec::new()).unwrap();
        cluster.settle().unwrap();
        cluster.accept(vec![crew(3)], Vec::new()).unwrap();
        go_on(&mut cluster);
        assert_eq!(live(&cluster, &key), [], "two have a place");
        cluster.accept(Vec::new(), vec![web.key]).unwrap();
        cluster.run_agents();
        go_on(&mut cluster);
        let first = live(&cluster, &key);
        assert_eq!(first.len(), 3, "{fault:?}");
        cluster.exit(first[0], 1);
        go_on(&mut cluster);
        let second = live(&cluster, &key);
        assert!(second.len() == 3 && second[0] > first[2], "{second:?}");
        second.iter().for_each(|task| cluster.exit(*task, 0));
        go_on(&mut cluster);
        cluster.restart();
        cluster.attach("c", 4).unwrap();
        go_on(&mut cluster);
        assert_eq!(cluster.state.last_task, second[2]);
        assert_eq!(cluster.state.objects[&key].status.reason, "Done");
    }
}

#[test]
fn numbers_and_flags_that_the_scheduler_api_does_not_list_change_nothing_with_the_sdk_or_without() {
    let [known, unknown] = [false, true].map(|unknown| {
        let mut cluster = cluster(&Components::showing(unknown).unwrap());
        let mut seen = Vec::new();
        for command in ["one", "two"] {
            let objects = vec![crew(2), service("shop", "web", 1, command).unwrap()];
            let keys: Vec<ObjectKey> = objects.iter().map(|one| one.key.clone()).collect();
            cluster.accept(objects, Vec::new()).unwrap();
            cluster.settle().unwrap();
            seen.extend(keys.iter().map(|key| cluster.running(key)));
        }
        assert!(cluster.memory().pauses().is_empty());
        (seen, cluster.state.last_task)
    });
    assert_eq!(known.1, TaskId(4));
    assert_eq!(unknown, known);
}
