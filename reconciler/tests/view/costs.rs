//! What a change costs, counted in files and objects that are looked at.

use std::sync::atomic::Ordering;

use kelson_reconciler_core::manifest::MAX_DIAGNOSTICS;
use serde_json::json;

use crate::world::{Follower, World, document};

const SIZE: u64 = 200;

/// A Service with a file of its own, in a wave, that depends on the first.
fn service(n: u64, more: &str) -> String {
    let lifecycle = match n {
        0 => "",
        _ => "wave: 1, dependsOn: [{kind: Service, name: s0}]",
    };
    let metadata = format!("s{n}, namespace: shop, lifecycle: {{{lifecycle}}}");
    let run = format!("run: {{command: a, files: [{{path: f, source: site/{n}.txt}}]}}, {more}");
    document("Service", &metadata, &run)
}

/// Many Services with approval and a Policy, all carried out.
fn settled() -> (World, Follower) {
    let mut world = World::new();
    world.declare(json!({"approve": "manual"}));
    let policy = document("Policy", "any", "rule: 'true', message: never");
    world.files.insert("policy.yaml".to_owned(), policy);
    for n in 0..SIZE {
        let files = [
            ("s/{}.yaml", service(n, "")),
            ("site/{}.txt", n.to_string()),
        ];
        let files = files.map(|(path, text)| (path.replace("{}", &n.to_string()), text));
        world.files.extend(files);
    }
    let (mut follower, revision) = (Follower::of(&world), world.commit());
    for _ in 0..3 {
        let (desired, plan) = follower.plan(&world, &revision);
        assert_eq!(desired.loaded.faults, []);
        world.carry_out(&desired, &plan);
    }
    (world, follower)
}

/// How many files a plan parses and checks, and how many objects it has judged and compares; and
/// its steps.
fn cost(world: &World, follower: &mut Follower) -> ([u64; 4], usize) {
    let counts = |it: &Follower| {
        let asked = world.judge.asked.load(Ordering::Relaxed);
        let (parsed, checked) = (it.loader.parsed(), it.loader.checked());
        [parsed, checked, asked, it.compared.compared()]
    };
    let before = counts(follower);
    let (_, plan) = follower.plan(world, &world.commit());
    let after = counts(follower);
    let cost = std::array::from_fn(|at| after[at] - before[at]);
    (cost, plan.all_steps().count())
}

#[test]
fn a_plan_evaluates_only_changed_objects() {
    let (mut world, mut follower) = settled();
    // The Policy is always checked, and with a Service the one that it depends on.
    assert_eq!(cost(&world, &mut follower), ([0, 1, 0, 0], 0));
    world.rows.get_mut("Service shop/s5").unwrap()["labels"] = json!({"by": "hand"});
    assert_eq!(cost(&world, &mut follower), ([0, 1, 0, 1], 1));
    let mut write = |path: &str, text: Option<String>| {
        match text {
            Some(text) => world.files.insert(path.to_owned(), text),
            None => world.files.remove(path),
        };
        cost(&world, &mut follower)
    };
    let scaled = Some(service(7, "instances: 2"));
    assert_eq!(write("s/7.yaml", scaled), ([1, 3, 1, 1], 2));
    assert_eq!(write("site/8.txt", Some("new".into())), ([0, 3, 1, 1], 3));
    assert_eq!(write("s/9.yaml", None), ([0, 1, 0, 1], 4));
    assert_eq!(write("s/9.yaml", Some("kind: [".into())), ([1, 2, 0, 0], 3));
}

#[test]
fn another_kind_or_namespace_has_nothing_parsed_or_judged_again() {
    let (mut world, mut follower) = settled();
    world.kinds = 0;
    assert_eq!(cost(&world, &mut follower), ([0, SIZE + 1, 0, 0], 0));
    let namespace = document("Namespace", "shop", "");
    world.files.insert("shop.yaml".to_owned(), namespace);
    let ([parsed, _, judged, compared], _) = cost(&world, &mut follower);
    assert_eq!([parsed, judged, compared], [1, 1, 1]);
}

#[test]
fn foreign_files_beyond_the_error_limit_give_one_line_for_each_type_and_are_read_once() {
    let mut world = World::new();
    for app in 0..MAX_DIAGNOSTICS {
        for version in ["argoproj.io/v1alpha1", "helm.toolkit.fluxcd.io/v2"] {
            let path = format!("apps/{}/{app}-{}.yaml", app % 10, version.len());
            world.files.insert(path, format!("apiVersion: {version}\n"));
        }
    }
    let mut follower = Follower::of(&world);
    let (desired, plan) = follower.plan(&world, &world.commit());
    assert_eq!((desired.loaded.faults.len(), plan.steps.len()), (2, 0));
    let ([parsed, ..], _) = cost(&world, &mut follower);
    assert_eq!(parsed, 0);
}

#[test]
fn a_base_costs_no_more_than_a_plain_file_and_an_overlay_still_knows_what_all_bases_use() {
    let (mut world, mut follower) = settled();
    let patch = "{target: {name: s3}, merge: {spec: {instances: 3}}}";
    let spec = format!("bases: [s], vars: {{n: 2}}, patches: [{patch}]");
    let using = |n| Some(service(n, "instances: $(vars.n)"));
    // How many files are parsed and checked, and what is wrong.
    let mut write = |world: &mut World, path: &str, text: Option<String>| {
        match text {
            Some(text) => world.files.insert(path.to_owned(), text),
            None => world.files.remove(path),
        };
        let ([parsed, checked, ..], _) = cost(world, &mut follower);
        let (desired, _) = follower.plan(world, &world.commit());
        let faults = desired.loaded.faults.into_iter().map(|it| it.message);
        ([parsed, checked], faults.collect::<String>())
    };
    let good = |cost: [u64; 2]| (cost, String::new());
    let world = &mut world;
    write(world, "prod.yaml", Some(document("Overlay", "prod", &spec)));
    // The Policy and the Overlay are always checked, also when the plain objects are selected.
    assert_eq!(write(world, "s/1.yaml", using(1)), good([1, 3]));
    world.declare(json!({"overlay": "prod"}));
    write(world, "s/2.yaml", using(2));
    let scaled = Some(service(7, "instances: 2"));
    assert_eq!(write(world, "s/7.yaml", scaled), good([1, 4]));
    assert_eq!(write(world, "s/1.yaml", None), good([0, 2]));
    assert_eq!(write(world, "s/9.yaml", Some("a: [".into())).0, [1, 3]);
    assert_eq!(write(world, "s/9.yaml", None), good([0, 2]));
    let other = Some(document("Overlay", "test", "bases: [s]"));
    assert_eq!(write(world, "test.yaml", other), good([1, 3]));
    let (_, unused) = write(world, "s/2.yaml", None);
    assert_eq!(unused, "nothing uses the variable n");
    assert_eq!(write(world, "s/2.yaml", using(2)).1, "");
    let (_, unmatched) = write(world, "s/3.yaml", None);
    assert_eq!(unmatched, "this patch matches no object of the bases");
}
