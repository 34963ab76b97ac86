//! Answers in the cluster's zones.

use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use hickory_proto::op::{Edns, OpCode};
use kelson_agent_catalog::Ejection;
use kelson_agent_proxy::dns::Router;

use crate::fixture::{
    Running, endpoint, name, query, receive, sample, settings, summary, udp_socket,
};

const CASES: &str = r"
web.shop.kelson.internal A 10.214.0.1
WeB.sHoP.KELSON.internal ANY 10.214.0.1
web.shop.kelson.internal AAAA NODATA
web.shop.kelson.internal TXT NODATA
none.shop.kelson.internal A NXDOMAIN
web\.shop.kelson.internal A NXDOMAIN
kelson.internal A NODATA
kelson.internal NS localhost.
data.kelson.internal A NODATA
dat.kelson.internal A NXDOMAIN
eu.data.kelson.internal A NODATA
my-db.eu.data.kelson.internal AAAA ::1
my-db.eu.data.kelson.internal A NODATA
_http._tcp.web.shop.kelson.internal SRV 0 1 20001 tsk-1.web.shop.kelson-task.internal.
_http._tcp.web.shop.kelson.internal A NODATA
_tcp.web.shop.kelson.internal SRV NODATA
_http._udp.web.shop.kelson.internal SRV NXDOMAIN
_other._tcp.web.shop.kelson.internal SRV NXDOMAIN
tsk-1.web.shop.kelson-task.internal A 127.0.1.1
0.web.shop.kelson-task.internal A 127.0.1.1
1.web.shop.kelson-task.internal A 127.0.1.2
2.web.shop.kelson-task.internal A NXDOMAIN
_http._tcp.1.web.shop.kelson-task.internal SRV 0 1 20002 tsk-2.web.shop.kelson-task.internal.
web.shop.kelson-task.internal A NODATA
kelson-task.internal A NODATA
primary.web.shop.kelson-task.internal A 10.214.0.2
primary.web.shop.kelson.internal A 10.214.0.3
web.shop.mesos A 127.0.1.1
web-shop.marathon.slave.mesos A 127.0.1.1
my-db-eu-data.marathon.mesos AAAA ::1
_web-shop._tcp.marathon.mesos SRV 0 1 20001 tsk-1.web.shop.kelson-task.internal.
_http._web._tcp.shop.mesos SRV 0 1 20001 tsk-1.web.shop.kelson-task.internal.
marathon.mesos A NODATA
web.marathon.mesos A NXDOMAIN
kelson.internal AXFR REFUSED
outside.test A NXDOMAIN";

#[test]
fn each_name_has_its_records_and_nodata_differs_from_nxdomain() {
    let server = Running::sample("127.0.0.1:0");
    for case in CASES.trim().lines() {
        let fields: Vec<_> = case.splitn(3, ' ').collect();
        assert_eq!(server.ask(fields[0], fields[1]), fields[2], "{case}");
    }
    let negative = server.udp(&query("none.shop.kelson.internal", "A"));
    assert!(negative.authoritative);
    assert_eq!(negative.authorities[0].name.to_ascii(), "kelson.internal.");
    let targets = server.udp(&query("_http._tcp.web.shop.kelson.internal", "SRV"));
    assert_eq!(targets.additionals[0].data.to_string(), "127.0.1.1");
}

#[test]
fn a_large_answer_is_truncated_to_the_clients_limit_and_complete_over_tcp() {
    let server = Running::sample("127.0.0.1:0");
    for (prefix, kind) in [("", "A"), ("_http._tcp.", "SRV")] {
        let mut request = query(&format!("{prefix}many.shop.kelson.internal"), kind);
        assert!(server.send(&request).recv(&mut [0; 4096]).unwrap() <= 512);
        let plain = server.udp(&request);
        assert!(plain.truncation && plain.edns.is_none() && !plain.answers.is_empty());
        request.edns.insert(Edns::new()).set_max_payload(4096);
        let extended = server.udp(&request);
        assert!(extended.truncation && extended.edns.is_some());
        assert!(extended.answers.len() > plain.answers.len());
        let complete = server.tcp(&request);
        assert_eq!((complete.truncation, complete.answers.len()), (false, 100));
    }
}

#[test]
fn invalid_requests_get_an_error_and_responses_are_ignored() {
    let server = Running::sample("127.0.0.1:0");
    let mut request = query("web.shop.kelson.internal", "A");
    let (packet, socket) = (request.to_vec().unwrap(), udp_socket());
    let response = server.udp(&request).to_vec().unwrap();
    socket.send_to(&response, server.address).unwrap();
    for length in 0..packet.len() {
        socket.send_to(&packet[..length], server.address).unwrap();
        if length >= 12 {
            assert_eq!(summary(&receive(&socket)), "FORMERR");
        }
    }
    request.edns.insert(Edns::new()).set_version(1);
    assert_eq!(u16::from(server.udp(&request).response_code), 16, "BADVERS");
    request.queries.clear();
    assert_eq!(summary(&server.udp(&request)), "FORMERR");
    request.metadata.op_code = OpCode::Update;
    assert_eq!(summary(&server.udp(&request)), "NOTIMP");
}

#[derive(Debug, Default)]
struct Switch(AtomicBool);

impl Router for Switch {
    fn is_routed(&self, _: Ipv4Addr) -> bool {
        false
    }

    fn route(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async { self.0.load(SeqCst) })
    }
}

#[test]
fn a_virtual_ip_is_withheld_while_it_cannot_be_routed() {
    let (mut settings, switch) = (settings(&[]), Arc::new(Switch::default()));
    settings.router = Some(switch.clone());
    let server = Running::at("127.0.0.1:0", sample(), settings);
    assert_eq!(server.ask("web.shop.kelson.internal", "A"), "SERVFAIL");
    switch.0.store(true, SeqCst);
    assert_eq!(server.ask("web.shop.kelson.internal", "A"), "10.214.0.1");
}

#[test]
fn answers_omit_ejected_endpoints_unless_all_are() {
    let (catalog, db) = (sample(), name("data/eu/my-db"));
    catalog
        .apply([4, 5].map(|it| endpoint("data/eu/my-db", it, it, &format!("127.0.1.{it}"), true)));
    let server = Running::at("127.0.0.1:0", catalog.clone(), settings(&[]));
    let ask = |prefix: &str, kind: &str| {
        receive(&server.send(&query(
            &format!("{prefix}my-db.eu.data.kelson.internal"),
            kind,
        )))
    };
    for (port, count) in [("127.0.1.4:20004", 1), ("127.0.1.5:20005", 2)] {
        catalog.set_ejections([(&db, port.parse().unwrap(), Some(Ejection::Dead))]);
        for (response, live) in [
            (ask("", "A"), "127.0.1.5"),
            (ask("_http._tcp.", "SRV"), "tsk-5"),
        ] {
            assert_eq!(response.answers.len(), count);
            assert!(summary(&response).contains(live));
        }
    }
}
