//! Aliases, headless names, host names and reverse lookups.

use kelson_model::discovery::Change;
use serde_json::json;

use crate::fixture::{Running, sample, settings, udp_socket};

const CASES: &str = "\
web_app.shop.kelson.internal A 10.214.0.1
chat.example.test A 10.214.0.1
chat.example.test AAAA NODATA
web_app.data.kelson.internal A NXDOMAIN
_http._tcp.web_app.shop.kelson.internal SRV 0 1 20001 tsk-1.web.shop.kelson-task.internal.
db.shop.kelson.internal A 10.216.1.2, 10.216.2.2
all.shop.kelson.internal A 10.216.1.9
far.shop.kelson.internal A 10.214.0.9
idle.shop.kelson.internal A 10.214.0.9
db-1.shop.kelson.internal A 10.216.1.3
mq.shop.svc.cluster.local A 10.214.0.9
mq.shop.svc.kelson.internal A 10.214.0.9
peers.shop.svc.cluster.local A 10.216.1.7
peers.shop.kelson.internal A 10.216.1.7
mq-1.peers.shop.svc.cluster.local A 10.216.1.8
mq-1.peers.shop.kelson.internal A 10.216.1.8
mq-1.peers.shop.svc.kelson.internal A 10.216.1.8
mq-2.peers.shop.svc.cluster.local A NXDOMAIN
mq-1.other.shop.kelson.internal A NXDOMAIN
web.shop.svc.kelson.internal A NXDOMAIN
db-7.shop.kelson.internal A NXDOMAIN
far-0.shop.kelson.internal A NXDOMAIN
3.1.216.10.in-addr.arpa PTR db-1.shop.kelson.internal.
3.2.216.10.in-addr.arpa PTR 10-216-2-3.far.shop.kelson-task.internal.
10-216-2-3.far.shop.kelson-task.internal A 10.216.2.3
10-216-1-3.far.shop.kelson-task.internal A NXDOMAIN
9.9.217.10.in-addr.arpa PTR NXDOMAIN
1.0.0.127.in-addr.arpa PTR localhost.
localhost A 127.0.0.1
app.localhost AAAA ::1
localhost MX NODATA";

#[test]
fn the_names_of_task_addresses_resolve_without_an_upstream_server() {
    let name = |name| json!({"namespace": "shop", "name": name});
    let service = |it, names| json!({"putService": {"name": name(it), "kind": "Service", "virtualIp": "10.214.0.9", "names": names}});
    let node = |id| {
        json!({"putNode": {
            "agent": id, "name": "", "address": format!("192.0.2.{id}"), "host": format!("{id}"),
            "blocks": [format!("10.216.{id}.0")], "isRouted": false, "isReady": true,
            "ports": {"first": 1, "last": 2}, "staticPorts": [],
        }})
    };
    let port = json!({"name": "a", "protocol": "tcp", "hostPort": 1});
    let endpoint = |it, slot, address| {
        json!({"putEndpoint": [name(it), {
            "task": slot, "slot": format!("{slot}"), "generation": 1, "address": "192.0.2.1",
            "ports": Vec::from_iter((it == "far").then_some(&port)),
            "isReady": slot != 1, "taskAddress": address,
        }]})
    };
    let client = json!({
        "task": 9, "workload": {"kind": "Service", "namespace": "shop", "name": "db"}, "agent": 1,
        "address": "127.0.0.1", "ports": [], "owners": [], "isProtected": false,
    });
    let mut idle = service("idle", json!({"isHeadless": true}));
    idle["putService"]["autoscaled"] = json!({});
    let changes = json!([
        idle,
        {"network": {"settings": {}, "id": 1, "agent": 1}}, node(1), node(2),
        {"policy": {"putTask": client}}, service("chat.example.test", json!({"aliasOf": "web"})),
        service("web_app", json!({"aliasOf": "web"})),
        service("mq", json!({"hasHostNames": true, "kubernetes": {"subdomain": "peers", "headless": ["peers"]}})),
        service("peers", json!({"aliasOf": "mq"})),
        endpoint("mq", 0, "10.216.1.7"), endpoint("mq", 1, "10.216.1.8"),
        service("db", json!({"isHeadless": true, "hasHostNames": true})),
        endpoint("db", 0, "10.216.1.2"), endpoint("db", 1, "10.216.1.3"),
        endpoint("db", 2, "10.216.2.2"),
        service("all", json!({"isHeadless": true, "includesUnready": true})), endpoint("all", 1, "10.216.1.9"),
        service("far", json!({"isHeadless": true})), endpoint("far", 0, "10.216.2.3"), endpoint("far", 2, "10.216.1.4"),
    ]);
    let (catalog, silent) = (sample(), udp_socket());
    catalog.apply(serde_json::from_value::<Vec<Change>>(changes).unwrap());
    assert_eq!(
        catalog.alias_for([10, 216, 9, 9].into(), "chat.example.test"),
        None
    );
    let server = Running::at(
        "127.0.0.1:0",
        catalog,
        settings(&[silent.local_addr().unwrap()]),
    );
    for case in CASES.lines() {
        let (name, rest) = case.split_once(' ').unwrap();
        let (kind, expected) = rest.split_once(' ').unwrap();
        assert_eq!(server.ask(name, kind), expected, "{case}");
    }
}
