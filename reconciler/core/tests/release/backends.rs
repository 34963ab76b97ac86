//! A Route keeps its old backend until the new one is ready.

use kelson_model::object::Health;

use super::world::{NOTHING, World, load_texts};

type File = (String, String);

fn file(kind: &str, name: &str, lifecycle: &str, spec: &str) -> File {
    let metadata = format!("{{name: {name}, lifecycle: {{{lifecycle}}}}}");
    let text =
        format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {metadata}\nspec: {{{spec}}}\n");
    (format!("{name}.yaml"), text)
}

fn service(name: &str, instances: u32, lifecycle: &str) -> File {
    let spec = format!("instances: {instances}, run: {{command: a}}, ports: [{{name: http}}]");
    file("Service", name, lifecycle, &spec)
}

fn rules(rules: &str, lifecycle: &str) -> File {
    file(
        "Route",
        "shop",
        lifecycle,
        &format!("hosts: [shop.example], rules: [{rules}]"),
    )
}

fn route(to: &str, lifecycle: &str) -> File {
    rules(
        &format!("{{path: /, service: {to}, port: http}}"),
        lifecycle,
    )
}

fn serve(world: &mut World, name: &str) {
    world.live(name).served_ports = vec!["http".to_owned()];
}

/// Commits these files while the Route forwards to `blue`.
fn switching(files: &[File]) -> World {
    let mut world = World::default();
    world.commit_loaded(load_texts(&[service("blue", 1, ""), route("blue", "")]));
    world.finish();
    serve(&mut world, "blue");
    world.commit_loaded(load_texts(files));
    assert_eq!(world.loaded.faults, []);
    world
}

#[test]
fn the_old_backend_is_deleted_or_scaled_to_zero_after_the_switch() {
    for (blue, last) in [(None, "-blue"), (Some(service("blue", 0, "")), "blue")] {
        for wave in ["", "wave: 1"] {
            let mut files = vec![service("green", 2, wave), route("green", "")];
            files.extend(blue.clone());
            let mut world = switching(&files);
            assert_eq!(world.pass(), ["green"]);
            serve(&mut world, "green");
            assert_eq!(world.pass(), NOTHING);
            assert_eq!(
                world.why("shop"),
                "waits for Service default/green (its new backend), which is Progressing; \
                 it forwards to blue until port \"http\" of green is ready"
            );
            assert_eq!(world.finish(), ["shop", last]);
        }
    }
}

#[test]
fn nothing_waits_once_the_old_backend_is_down() {
    let mut world = switching(&[service("green", 1, ""), route("green", "")]);
    world.pass();
    world.live("blue").health = Health::Degraded;
    assert_eq!(world.pass(), NOTHING, "it still serves");
    world.live("blue").served_ports.clear();
    assert_eq!(world.pass(), ["shop", "-blue"]);
}

#[test]
fn a_backend_that_is_scaled_to_zero_is_not_awaited() {
    let mut world = switching(&[service("green", 0, ""), route("green", "")]);
    assert_eq!(world.finish(), ["green", "shop", "-blue"]);
}

#[test]
fn a_new_path_or_weight_waits_for_its_backend_too() {
    let (blue, green) = ("service: blue, port: http", "service: green, port: http");
    let split = |weight| {
        format!("{{path: /, backends: [{{{blue}, weight: 1}}, {{{green}, weight: {weight}}}]}}")
    };
    let api = format!("{{path: /, {blue}}}, {{path: /api, {green}}}");
    for (text, waits) in [(api, true), (split(1), true), (split(0), false)] {
        let world = switching(&[
            service("blue", 1, ""),
            service("green", 1, ""),
            rules(&text, ""),
        ]);
        assert_eq!(!world.why("shop").is_empty(), waits, "{text}");
    }
}

#[test]
fn a_misspelled_backend_takes_no_traffic() {
    for to in ["service: gren, port: http", "service: blue, port: htp"] {
        let mut world = switching(&[
            service("blue", 1, ""),
            rules(&format!("{{path: /, {to}}}"), ""),
        ]);
        assert_eq!(world.finish(), NOTHING);
        assert!(
            world
                .why("shop")
                .ends_with("no manifest declares that port")
        );
    }
}

#[test]
fn explicit_dependencies_and_renames_take_precedence() {
    let on = |object| format!("dependsOn: [{{{object}, until: accepted}}]");
    let early = route("green", &on("kind: Service, name: green"));
    let mut world = switching(&[service("green", 1, ""), early]);
    assert_eq!([world.pass(), world.pass()], [["green"], ["shop"]]);
    let late = service("green", 1, &on("kind: Route, name: shop"));
    assert_eq!(switching(&[late, route("green", "")]).pass(), ["shop"]);
    let renamed = service("green", 1, "movedFrom: {name: blue}");
    assert_eq!(switching(&[renamed, route("green", "")]).plan().later, []);
}

#[test]
fn tcp_listeners_narrow_matches_and_authentication_wait_for_their_new_backend() {
    for spec in [
        "tcp: [{listen: 5432, service: blue, port: http}]",
        "hosts: [a.test], rules: [{methods: [PUT], service: blue, port: http}, {redirect: {path: /a}}]",
        "hosts: [a.test], rules: [{pathType: exact, service: blue, port: http}, {redirect: {path: /}}]",
        "hosts: [a.test], rules: [{redirect: {path: /a}}], access: {forwardAuth: {service: blue, port: http}}",
    ] {
        let files = |to| {
            load_texts(&[
                service(to, 1, ""),
                file("Route", "shop", "", &spec.replace("blue", to)),
            ])
        };
        let mut world = World::default();
        world.commit_loaded(files("blue"));
        world.finish();
        serve(&mut world, "blue");
        world.commit_loaded(files("green"));
        assert_eq!(world.pass(), ["green"], "{spec}");
        serve(&mut world, "green");
        assert_eq!(world.finish(), ["shop", "-blue"]);
    }
}

fn protected(name: &str, list: &str) -> File {
    let spec = "run: {image: a}, ports: [{name: http, containerPort: 80}]";
    file(
        "Service",
        name,
        "",
        &format!("{spec}, network: {{allowFrom: [{list}]}}"),
    )
}

#[test]
fn a_backend_takes_traffic_only_if_it_admits_every_ingress() {
    for (list, admits) in [
        ("", false),
        ("{namespace: default}", false),
        ("{ingress: true, ports: [81, 80/udp]}", false),
        ("{cidr: 192.0.2.1/32}", false),
        ("{cidr: 192.0.2.0/24}", true),
        ("{ingress: true, ports: [80]}", true),
        ("{ingress: true, ports: [http]}", true),
    ] {
        let mut world = switching(&[protected("green", list), route("green", "")]);
        world.live("shop").ingress_addresses = [1, 2].map(|it| vec![[192, 0, 2, it].into()]).into();
        let why = world.why("shop");
        assert_eq!(
            why.contains("green denies the ingress"),
            !admits,
            "{list}: {why}"
        );
        assert_eq!(world.pass(), ["green"]);
        serve(&mut world, "green");
        if !admits {
            assert_eq!(world.finish(), NOTHING, "{list}");
            world.commit_loaded(load_texts(&[
                protected("green", "{ingress: true}"),
                route("green", ""),
            ]));
            assert_eq!(world.pass(), ["green"]);
        }
        assert_eq!(world.finish(), ["shop", "-blue"], "{list}");
    }
}

#[test]
fn a_namespace_list_holds_a_switch_unless_it_denies_the_old_backend_too() {
    for (list, waits) in [("{ingress: true, ports: [http]}", true), ("", false)] {
        let files = |port| {
            load_texts(&[
                file(
                    "Namespace",
                    "default",
                    "",
                    &format!("network: {{allowFrom: [{list}]}}"),
                ),
                file(
                    "Service",
                    "blue",
                    "",
                    "run: {image: a}, ports: [{name: http}, {name: next}]",
                ),
                rules(&format!("{{path: /, service: blue, port: {port}}}"), ""),
            ])
        };
        let mut world = World::default();
        world.commit_loaded(files("http"));
        assert_eq!(world.loaded.faults, []);
        world.finish();
        world.live("blue").served_ports = vec!["http".to_owned(), "next".to_owned()];
        world.commit_loaded(files("next"));
        assert_eq!(world.why("shop").contains("allowFrom of Namespace"), waits);
        assert_eq!(world.finish().is_empty(), waits);
    }
}

#[test]
fn a_volume_does_not_wait_for_the_hook_that_may_mount_it() {
    let mut world = World::default();
    let hook = file("Job", "migrate", "hook: before", "run: {command: a}");
    world.commit_loaded(load_texts(&[
        hook,
        file("Volume", "data", "", "size: 1Gi"),
        service("web", 1, ""),
    ]));
    assert_eq!(world.loaded.faults, []);
    let mut first = world.pass();
    first.sort();
    assert_eq!(first, ["data", "migrate"]);
}
