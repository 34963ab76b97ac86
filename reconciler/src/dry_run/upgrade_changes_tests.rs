//! Each change lists the objects that it applies to, and not those that chose a behaviour.
#![expect(clippy::unwrap_used, reason = "tests")]

use kelson_model::framework::Description;
use kelson_reconciler_core::observed::ObservedObject;

use super::*;

/// The objects in the warning that contains `words`.
fn listed(words: &str, objects: &[(&str, Value)]) -> String {
    let described = |text| serde_json::from_str::<Description>(text).unwrap();
    let service = described(include_str!(
        "../../../plugins/service/golden/description.json"
    ));
    let daemon = described(include_str!(
        "../../../plugins/daemon/golden/description.json"
    ));
    let (kinds, _) = Kinds::new([("service", &service), ("daemon", &daemon)]);
    let object = |(name, spec): &(&str, Value)| {
        let (kind, name) = name.split_once('/').unwrap();
        let (source, namespace) = match name {
            "tenant" => ("Source/default/shop", "shop"),
            _ => ("dev", "default"),
        };
        let key = ObjectKey::new(kind, namespace.parse().unwrap(), name);
        ObservedObject::assumed(key, spec.clone().into(), source)
    };
    let mut live = Mirror::default();
    live.assume(objects.iter().map(object).collect());
    let found = warnings(&live, &kinds);
    let warning = found.iter().find(|it| it.message.contains(words));
    let names = warning.and_then(|it| it.message.rsplit_once(": "));
    names.map_or(String::new(), |it| it.1.replace(" default/", "/"))
}

fn task(fields: Value) -> Value {
    let mut spec = json!({"instances": 1, "run": {"command": "a"}, "update": {"maxSurge": 1}});
    let Value::Object(fields) = fields else {
        return spec;
    };
    spec.as_object_mut().unwrap().extend(fields);
    spec
}

#[test]
fn a_change_of_workloads_lists_only_those_that_it_affects() {
    let port = json!([{"name": "http"}]);
    let mount = |read_only| json!({"command": "a", "mounts": [{"sharedVolume": "v", "path": "v", "readOnly": read_only}]});
    let unique = |across| json!({"constraints": [{"attribute": "machine", "unique": true}], "acrossVersions": across});
    let step = |share| json!({"steps": [{"share": share, "keepOld": true}]});
    let data = |copies| json!({"run": {"image": "a"}, "volumes": [{"name": "d", "size": "1Mi", "path": "/d", "copyImage": copies}]});
    let saved =
        |backup| json!({"volumes": [{"name": "d", "size": "1Mi", "path": "d", "backup": backup}]});
    for (words, affected, unaffected) in [
        (
            "taken daily",
            saved(json!({"store": "s"})),
            saved(json!({"store": "s", "schedule": "@hourly"})),
        ),
        (
            "`keep` omits",
            saved(json!({"store": "s", "keep": {"yearly": 5}})),
            saved(json!({"store": "s"})),
        ),
        (
            "tested each week",
            saved(json!({"store": "s"})),
            saved(json!({"store": ""})),
        ),
        ("empty volume", data(None), data(Some(false))),
        (
            "dynamic ports",
            json!({"ports": port}),
            json!({"ports": [{"name": "http", "port": 80}]}),
        ),
        ("are isolated", json!({}), json!({"run": {"image": "a"}})),
        (
            "once it listens",
            json!({"ports": port}),
            json!({"ports": port, "health": {"tcp": {"port": "http"}}}),
        ),
        (
            "only writer",
            json!({"run": mount(false)}),
            json!({"run": mount(true)}),
        ),
        (
            "`unique`",
            json!({"placement": unique(None)}),
            json!({"placement": unique(Some(false))}),
        ),
        (
            "blue-green",
            json!({"update": step("100%")}),
            json!({"update": step("50%")}),
        ),
        (
            "scale-down",
            json!({"ports": port, "autoscale": {"max": 2}}),
            json!({"ports": port}),
        ),
        (
            "init steps",
            json!({"init": [{"name": "i", "run": {"command": "a"}}]}),
            json!({}),
        ),
    ] {
        let objects = [
            ("Service/a", task(affected)),
            ("Service/b", task(unaffected)),
        ];
        assert_eq!(listed(words, &objects), "Service/a", "{words}");
    }
}

#[test]
fn a_route_makes_one_of_several_ports_checked() {
    let web = task(json!({"ports": [{"name": "http"}, {"name": "admin"}]}));
    let route =
        json!({"hosts": ["a.test"], "rules": [{"path": "/", "service": "a", "port": "http"}]});
    let objects = [
        ("Service/a", web.clone()),
        ("Service/b", web),
        ("Route/a", route),
    ];
    assert_eq!(listed("once it listens", &objects), "Service/a");
}

#[test]
fn a_change_of_other_kinds_lists_only_those_that_it_affects() {
    let git = |url| json!({"git": {"url": url}});
    let pool = |ingress| json!({"select": {"edge": "yes"}, "ingress": ingress});
    let route = |allows| json!({"hosts": ["a.test"], "rules": [], "tls": {"acme": true, "allowHttp": allows}, "access": {"basicAuth": {"secretRef": "users"}}});
    for (words, kind, affected, unaffected) in [
        (
            "rolled back",
            "Daemon",
            task(json!({})),
            task(json!({"update": {"onFailure": "pause"}})),
        ),
        ("passwords", "Route", route(true), route(false)),
        (
            "ingress pool",
            "AgentPool",
            pool(json!({})),
            pool(json!({"agents": ["agt_1"]})),
        ),
        ("as CEL", "Policy", json!({}), json!({"language": "cel"})),
        (
            "plain HTTP",
            "Source",
            git("http://git.test/a"),
            git("https://git.test/a"),
        ),
    ] {
        let [a, b] = ["a", "b"].map(|name| format!("{kind}/{name}"));
        assert_eq!(
            listed(words, &[(&a, affected), (&b, unaffected)]),
            a,
            "{words}"
        );
    }
}

#[test]
fn only_a_tenant_needs_the_new_grants() {
    let git = json!({"url": "https://git.test/a"});
    let unconfined = task(json!({"run": {"command": "a", "sandbox": "none"}}));
    let objects = [
        (
            "Source/shop",
            json!({"git": git, "may": {"namespaces": ["shop"]}}),
        ),
        ("Source/tenant", json!({"git": git})),
        ("Service/tenant", unconfined.clone()),
        ("Service/a", unconfined),
    ];
    assert_eq!(listed("`hostPath`", &objects), "Service shop/tenant");
    assert_eq!(listed("URL is granted", &objects), "Source shop/tenant");
}
