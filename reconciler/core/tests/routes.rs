//! The checks of Routes.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::framework::{Description, KindDescription};
use kelson_model::spec::Spec;
use kelson_reconciler_core::manifest::{
    Kinds, LiveRoutes, LoadedCommit, ParseCache, check_pools, check_routes, commit_warnings,
    missing_backends,
};
use serde_json::json;

use crate::support::{accepted_all, kinds, load_with};

const SPEC: &str = "hosts: [a.test], rules: [{path: /, service: web, port: http}]";

fn manifest(kind: &str, namespace: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: web, namespace: {namespace}}}\nspec: {{{spec}}}\n"
    )
}

fn route(namespace: &str) -> String {
    manifest("Route", namespace, SPEC)
}

fn check(files: &[String], kinds: &Kinds, tenancy: &Tenancy, live: &LiveRoutes) -> LoadedCommit {
    let names = ["0.yaml", "1.yaml"].into_iter();
    let commit: Vec<_> = names.zip(files.iter().map(String::as_bytes)).collect();
    let mut loaded = load_with(&commit, kinds, &mut ParseCache::default());
    check_routes(&mut loaded, kinds, tenancy, live);
    loaded
}

fn load(files: &[String]) -> LoadedCommit {
    check(files, &kinds(), &Tenancy::default(), &LiveRoutes::default())
}

#[test]
fn an_invalid_route_is_rejected_at_its_line() {
    for (from, to, message) in [
        ("a.test", "'https://a.test'", "not a valid host"),
        ("a.test", "'a.*.test'", "not a valid host"),
        ("[a.test]", "['*.a.test'], tls: {acme: true}", "by ACME"),
        ("[a.test]", "[a.test], tls: {}", "either `secretRef`"),
        ("path: /", "path: /api/*", "not a path prefix"),
        (", port: http", "", "either `service`"),
        ("}]", "}, {service: b, port: b}]", "two rules"),
        (
            "service: web, port: http",
            "backends: [{service: a, port: a, weight: 0}]",
            "weight 0",
        ),
        ("port: http", "port: 8080", "the name of a port"),
        ("rules", "rulez", "rulez"),
        ("hosts: [a.test], ", "", "hosts"),
        (
            "hosts",
            "tcp: [{listen: 1, service: a, port: a}], hosts",
            "cannot have `hosts`",
        ),
        (
            "path: /",
            "redirect: {host: b.test}",
            "cannot have `service`",
        ),
        ("path: /", "rewrite: {path: /$1}", "not a path"),
        ("path: /", "methods: [get]", "not a method"),
        (
            "path: /",
            "requestHeaders: {remove: [Content-Length]}",
            "manages the header",
        ),
        (
            "path: /",
            "access: {sourceRanges: [10.0.0.0/33]}",
            "not a network",
        ),
        ("path: /", "access: {forwardAuth: {service: a}}", "or `url`"),
    ] {
        let faults = load(&[route("shop").replace(from, to)]).faults;
        assert!(
            faults
                .iter()
                .any(|it| it.message.contains(message) && it.line == 5),
            "{faults:?}"
        );
    }
}

#[test]
fn a_host_stays_with_its_namespace_until_that_releases_it() {
    let observed = accepted_all(&load(&[route("shop")]));
    let rejected = |files: &[String], is_own: bool| {
        let live = LiveRoutes::from_observed(&observed, |_| is_own);
        Vec::from_iter(check(files, &kinds(), &Tenancy::default(), &live).invalid_files)
    };
    assert_eq!(rejected(&[route("bank")], false), ["0.yaml"]);
    assert_eq!(rejected(&[route("bank"), route("shop")], true), ["0.yaml"]);
    assert!(rejected(&[route("bank")], true).is_empty());
    let moved = |host| [route("bank"), route("shop").replace("a.test", host)];
    assert!(rejected(&moved("b.test"), true).is_empty());
    assert_eq!(rejected(&moved("INVALID"), true), ["0.yaml", "1.yaml"]);
}

#[test]
fn the_built_in_kind_needs_a_grant_and_a_frameworks_kind_does_not() {
    let declaration = Spec::from(json!({}));
    let tenant = Tenancy::resolve("Source/shop/own", |_| Some((&declaration, None))).unwrap();
    let faults = |kinds: &Kinds, spec| {
        check(
            &[manifest("Route", "shop", spec)],
            kinds,
            &tenant,
            &LiveRoutes::default(),
        )
        .faults
    };
    assert_eq!(faults(&kinds(), SPEC)[0].code, Code::BeyondRights);
    let kind = KindDescription {
        kind: "Route".to_owned(),
        schema: json!({"type": "object", "properties": {"stops": {"type": "integer"}}}),
        templates: Vec::new(),
        count: None,
    };
    let buses = Description {
        name: "buses".to_owned(),
        version: "1".to_owned(),
        kinds: vec![kind],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("buses", &buses)]);
    assert_eq!(errors, []);
    assert_eq!(faults(&kinds, "stops: 3"), []);
    let waiting = load(&[
        manifest("Framework", "shop", "component: {path: buses.wasm}"),
        manifest("Route", "shop", "stops: 3"),
    ]);
    assert!(
        !waiting.invalid_files.contains("1.yaml"),
        "{:?}",
        waiting.faults
    );
}

#[test]
fn missing_backends_and_shadowed_rules_are_reported() {
    let service = |port| {
        let spec = format!(
            "run: {{command: web}}, resources: {{cpus: 1, memory: 1Gi}}, ports: [{{name: {port}}}]"
        );
        manifest("Service", "shop", &spec)
    };
    let warnings = |other: String| commit_warnings(&load(&[route("shop"), other]), &kinds());
    assert_eq!(warnings(service("http")), []);
    assert_eq!(warnings(service("www"))[0].hint, "its TCP ports are: www");
    assert!(
        warnings(String::new())[0]
            .message
            .contains("service \"web\", which is not declared")
    );
    let twin = route("shop").replace("name: web", "name: www") + &service("http");
    assert!(
        warnings(twin)[0]
            .message
            .contains("Route shop/web takes precedence")
    );

    let observed = accepted_all(&load(&[route("shop"), service("http")]));
    let services = observed
        .keys()
        .filter(|it| it.kind == "Service")
        .cloned()
        .collect();
    let planned =
        |files: &[String], removed| missing_backends(&load(files), &kinds(), &observed, removed);
    let nothing = Default::default();
    assert_eq!(planned(&[route("shop")], &nothing), []);
    for found in [
        planned(&[route("shop")], &services),
        planned(&[], &services),
        planned(&[service("www")], &nothing),
    ] {
        assert!(
            found[0].message.ends_with("this change removes"),
            "{found:?}"
        );
    }
}

#[test]
fn a_pool_that_selects_ingress_nodes_must_list_their_ids() {
    for (spec, is_valid) in [
        ("select: {role: edge}, ingress: {}", false),
        ("select: {role: edge}, ingress: {agents: [agt_1]}", true),
        ("select: {role: edge}", true),
        ("ingress: {}", true),
    ] {
        let mut loaded = load(&[manifest("AgentPool", "default", spec)]);
        check_pools(&mut loaded);
        assert_eq!(loaded.faults.is_empty(), is_valid, "{spec}");
    }
}
