//! Random histories of commits, rows, kinds and rights.

use std::sync::atomic::Ordering;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

use crate::world::{Follower, World, document};

const PATHS: [&str; 6] = [
    "0.yaml",
    "a/1.yaml",
    "a/2.yaml",
    "a/b/3.yaml",
    "c/4.yaml",
    "c/5.yaml",
];

#[derive(Debug, Clone)]
enum Event {
    Write(&'static str, Option<String>),
    Rename(&'static str, &'static str),
    /// Back to the files of an earlier commit.
    Revert(Index),
    Kinds(usize),
    Refuses(u64),
    Declare(Value),
    /// Fields of a row are others.
    Row(Index, Value),
    RowGoes(Index),
}

/// An object, mostly of the name that belongs to its file.
fn object(file: usize) -> impl Strategy<Value = String> {
    let name = prop_oneof![12 => Just(file), 1 => 0..PATHS.len()];
    let on = (0..PATHS.len()).prop_map(|n| format!("dependsOn: [{{kind: Service, name: s{n}}}]"));
    let alone = select(vec!["", "", "wave: 1", "prune: never", "prune: confirm"]);
    let lifecycle = prop_oneof![2 => alone.prop_map(str::to_owned), 1 => on];
    let kind = prop_oneof![8 => Just("Service"), 1 => Just("Bird"), 1 => Just("Job")];
    let more = prop_oneof![
        20 => select(vec!["", "", "instances: 2", "instances: 3", "priority: 5"]),
        1 => Just("typo: 1"),
    ];
    let files = select(vec!["", "", "files: [{path: f, source: site/f.txt}]"]);
    (name, kind, lifecycle, more, files).prop_map(|(name, kind, lifecycle, more, files)| {
        let lifecycle = if kind == "Job" {
            "hook: before"
        } else {
            &lifecycle
        };
        let metadata = format!("s{name}, namespace: shop, lifecycle: {{{lifecycle}}}");
        document(
            kind,
            &metadata,
            &format!("run: {{command: a, {files}}}, {more}"),
        )
    })
}

fn manifest(file: usize) -> impl Strategy<Value = Event> {
    let two = (object(file), object(file + PATHS.len())).prop_map(|(a, b)| format!("{a}---\n{b}"));
    let text = prop_oneof![4 => object(file), 1 => two];
    text.prop_map(move |text| Event::Write(PATHS[file], Some(text)))
}

/// A file that affects others.
fn around() -> impl Strategy<Value = Event> {
    let policy = |action| {
        let rule = "rule: 'object.spec.instances < 3', message: few, match: {kinds: [Service]}";
        document("Policy", "few", &format!("{rule}, action: {action}"))
    };
    let birds = |more| {
        let spec = format!("component: {{path: site/f.txt}}, {more}");
        document("Framework", "birds", &spec)
    };
    let texts = vec![
        ("site/f.txt", "one".to_owned()),
        ("site/f.txt", "two".to_owned()),
        ("a/site/f.txt", "beside".to_owned()),
        ("a/.kelsonignore", "b".to_owned()),
        ("shop.yaml", document("Namespace", "shop", "maxPriority: 1")),
        ("shop.yaml", document("Namespace", "shop", "maxPriority: 9")),
        (
            "shop.yaml",
            document("Namespace", "shop", "security: {allowRoot: false}"),
        ),
        ("policy.yaml", policy("deny")),
        ("policy.yaml", policy("warn")),
        ("birds.yaml", birds("")),
        ("birds.yaml", birds("namespaces: [default/in]")),
        (
            "prod.yaml",
            document("Overlay", "prod", "bases: [a], labels: {a: b}"),
        ),
        ("0.yaml", "kind: [".to_owned()),
    ];
    let written = (select(texts), proptest::bool::weighted(0.6));
    written.prop_map(|((path, text), is_there)| Event::Write(path, is_there.then_some(text)))
}

fn event() -> impl Strategy<Value = Event> {
    let path = || select(&PATHS[..]);
    let declarations = vec![
        json!({}),
        json!({"approve": "manual"}),
        json!({"approve": "manual", "apply": "atomic"}),
        json!({"may": {"namespaces": ["other"]}}),
        json!({"overlay": "prod"}),
    ];
    let fields = vec![
        json!({"health": "Degraded"}),
        json!({"health": "Progressing"}),
        json!({"health": "Healthy"}),
        json!({"source": "dev"}),
        json!({"source": "Source/gone"}),
        json!({"isRemoved": true}),
        json!({"quarantine": {"generation": 1, "reason": "it failed"}}),
        json!({"byHand": {"accepted": {"instances": 9}, "fields": []}}),
    ];
    prop_oneof![
        10 => (0..PATHS.len()).prop_flat_map(manifest),
        8 => around(),
        2 => path().prop_map(|path| Event::Write(path, None)),
        1 => (path(), path()).prop_map(|(from, to)| Event::Rename(from, to)),
        3 => any::<Index>().prop_map(Event::Revert),
        1 => (0..3_usize).prop_map(Event::Kinds),
        1 => (2..5_u64).prop_map(Event::Refuses),
        2 => select(declarations).prop_map(Event::Declare),
        3 => (any::<Index>(), select(fields)).prop_map(|(which, it)| Event::Row(which, it)),
        1 => any::<Index>().prop_map(Event::RowGoes),
    ]
}

/// Whether it is valid depends on its bases: on a name, a variable, a kind or a Namespace.
fn prod() -> impl Strategy<Value = Event> {
    let bases = select(vec![
        "a, c",
        "a/b, a, c, 0.yaml, shop.yaml",
        ".",
        "c, inner.yaml",
        "inner.yaml, a, c",
    ]);
    let patch = select(vec![
        "",
        "{target: {}, merge: {metadata: {labels: {n: 'n$(vars.n)'}}}}",
        "{target: {name: s1}, merge: {spec: {instances: 3}}}",
        "{target: {name: s2}, merge: {metadata: {name: s7}}}",
        "{target: {name: s4}, merge: {spec: {priority: 5}}}",
        "{target: {name: s5}, json: [{op: test, path: /kind, value: Service}]}",
    ]);
    (bases, patch).prop_map(|(bases, patch)| {
        let spec = format!("bases: [{bases}], vars: {{n: 2}}, patches: [{patch}]");
        Event::Write("prod.yaml", Some(document("Overlay", "prod", &spec)))
    })
}

/// An overlay that may be a base of the other.
fn inner() -> impl Strategy<Value = Event> {
    let specs = select(vec![
        "bases: [a]",
        "bases: [a], namespace: other",
        "bases: [a], namespace: other, vars: {n: 1}",
        "bases: [a/b, 0.yaml], patches: [{target: {name: s3}, merge: {}}]",
    ]);
    specs.prop_map(|spec| Event::Write("inner.yaml", Some(document("Overlay", "inner", spec))))
}

/// Overlays with `deploy`, which may share bases, extend each other or be invalid.
fn deployed() -> impl Strategy<Value = Event> {
    let path = select(vec!["one.yaml", "two.yaml", "c/three.yaml"]);
    let spec = select(vec![
        "bases: [a], namespace: other, vars: {n: 2}",
        "bases: [a], namespace: shop, vars: {n: many}",
        "bases: [a/b, 0.yaml]",
        "bases: [c], labels: {a: b}",
        "bases: [., ../a/b]",
        "bases: [one.yaml], patches: [{target: {name: s1}, merge: {spec: {instances: 3}}}]",
        "bases: [missing]",
    ]);
    (path, spec, proptest::bool::weighted(0.8)).prop_map(|(path, spec, deploy)| {
        let name = path.replace(['/', '.'], "-");
        let text = document("Overlay", &name, &format!("deploy: {deploy}, {spec}"));
        Event::Write(path, Some(text))
    })
}

fn event_with_deployed() -> impl Strategy<Value = Event> {
    let removed = select(vec!["one.yaml", "two.yaml", "c/three.yaml"]);
    prop_oneof![
        6 => event().prop_map(with_variable),
        6 => (0..PATHS.len()).prop_flat_map(manifest).prop_map(with_variable),
        3 => deployed(),
        2 => removed.prop_map(|path| Event::Write(path, None)),
        1 => prod(),
    ]
}

fn with_variable(event: Event) -> Event {
    let Event::Write(path, Some(text)) = event else {
        return event;
    };
    let text = text.replace("instances: 2", "instances: $(vars.n)");
    Event::Write(path, Some(text))
}

fn event_with_overlays() -> impl Strategy<Value = Event> {
    let broken = select(vec![
        ("prod.yaml", "kind: Overlay\nspec: ["),
        ("inner.yaml", "kind: Overlay\nspec: ["),
        ("a/2.yaml", "kind: ["),
        ("c/5.yaml", ""),
    ]);
    let selected = select(vec!["prod", "prod", "inner"]);
    prop_oneof![
        16 => event().prop_map(with_variable),
        8 => (0..PATHS.len()).prop_flat_map(manifest).prop_map(with_variable),
        2 => prod(),
        1 => inner(),
        1 => broken.prop_map(|(path, text)| Event::Write(path, Some(text.to_owned()))),
        2 => selected.prop_map(|name| Event::Declare(json!({"overlay": name}))),
    ]
}

fn happen(event: Event, world: &mut World, commits: &[Vec<(String, String)>]) {
    let rows = world.rows.keys().filter(|key| !key.starts_with("Source"));
    let rows: Vec<String> = rows.cloned().collect();
    match event {
        Event::Write(path, Some(text)) => drop(world.files.insert(path.to_owned(), text)),
        Event::Write(path, None) => drop(world.files.remove(path)),
        Event::Rename(from, to) => {
            let text = world.files.remove(from);
            world.files.extend(text.map(|text| (to.to_owned(), text)));
        }
        Event::Revert(to) => world.files = to.get(commits).iter().cloned().collect(),
        Event::Kinds(kinds) => world.kinds = kinds,
        Event::Refuses(count) => world.judge.refuses.store(count, Ordering::Relaxed),
        Event::Declare(spec) => world.declare(spec),
        Event::Row(..) | Event::RowGoes(_) if rows.is_empty() => {}
        Event::Row(which, fields) => {
            let row = world.rows.get_mut(which.get(&rows)).unwrap();
            for (name, value) in fields.as_object().unwrap() {
                row[name] = value.clone();
            }
        }
        Event::RowGoes(which) => drop(world.rows.remove(which.get(&rows))),
    }
}

fn follow(first: Vec<Event>, history: Vec<(Event, bool)>) -> Result<(), TestCaseError> {
    let mut world = World::new();
    world
        .files
        .insert("site/f.txt".to_owned(), "one".to_owned());
    world.files.insert(
        "shop.yaml".to_owned(),
        document("Namespace", "shop", "maxPriority: 9"),
    );
    first
        .into_iter()
        .for_each(|event| happen(event, &mut world, &[]));
    let mut follower = Follower::of(&world);
    let mut commits = Vec::new();
    for (event, is_carried_out) in history {
        commits.push(world.files.clone().into_iter().collect());
        happen(event, &mut world, &commits);
        let revision = world.commit();
        let (kept, plan) = follower.plan(&world, &revision);
        let mut new = Follower::of(&world);
        let (made, new_plan) = new.plan(&world, &revision);
        let (a, b) = (&kept.loaded, &made.loaded);
        prop_assert_eq!((&a.faults, &kept.warnings), (&b.faults, &made.warnings));
        prop_assert_eq!(
            (&a.invalid_files, &a.in_invalid_files),
            (&b.invalid_files, &b.in_invalid_files)
        );
        prop_assert_eq!((&a.waiting, &a.awaited), (&b.waiting, &b.awaited));
        prop_assert_eq!(
            (a.files, &a.referenced_files, &a.overlays),
            (b.files, &b.referenced_files, &b.overlays)
        );
        prop_assert!(a.objects.iter().eq(b.objects.iter()) && a.frameworks == b.frameworks);
        prop_assert_eq!(
            follower.mirror.manually_changed(),
            new.mirror.manually_changed()
        );
        prop_assert_eq!(&plan, &new_plan);
        if is_carried_out {
            world.carry_out(&kept, &plan);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..ProptestConfig::with_cases(32) })]

    #[test]
    fn after_any_history_the_incremental_plan_equals_one_from_scratch(
        first in (0..PATHS.len()).map(manifest).collect::<Vec<_>>(),
        history in proptest::collection::vec((event(), any::<bool>()), 24),
    ) {
        follow(first, history)?;
    }

    #[test]
    fn so_it_is_with_overlays_that_deploy_themselves(
        mut first in (0..PATHS.len()).map(manifest).collect::<Vec<_>>(),
        overlay in deployed(),
        history in proptest::collection::vec((event_with_deployed(), any::<bool>()), 24),
    ) {
        first.push(overlay);
        follow(first, history)?;
    }

    #[test]
    fn so_it_is_under_overlays(
        bases in (0..PATHS.len()).map(manifest).collect::<Vec<_>>(),
        overlays in (prod(), inner()),
        history in proptest::collection::vec((event_with_overlays(), any::<bool>()), 24),
    ) {
        let mut first: Vec<Event> = bases.into_iter().map(with_variable).collect();
        first.extend([overlays.0, overlays.1, Event::Declare(json!({"overlay": "prod"}))]);
        follow(first, history)?;
    }
}
