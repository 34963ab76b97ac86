//! Names outside the cluster. The upstream server is a second one, with a `mesos` zone.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};

use hickory_proto::op::{Message, ResponseCode};
use kelson_agent_proxy::dns::Upstreams;
use kelson_testkit::containers;

use crate::fixture::{Running, query, receive, sample, settings, summary, udp_socket};
use crate::resolvers::{launcher, run};

#[test]
fn other_names_fail_over_to_the_next_upstream_server() {
    let silent = udp_socket();
    let upstream = Running::sample("127.0.0.1:0");
    let settings = settings(&[silent.local_addr().unwrap(), upstream.address]);
    let server = Running::at("127.0.0.1:0", sample(), settings);
    assert_eq!(server.ask("web.shop.mesos", "A"), "127.0.1.1");
    assert!(server.udp(&query("many.shop.mesos", "A")).truncation);
    assert_eq!(
        server.tcp(&query("many.shop.mesos", "A")).answers.len(),
        100
    );
}

#[test]
fn cluster_names_stay_local_and_only_a_matching_response_is_relayed() {
    let upstream = udp_socket();
    let settings = settings(&[upstream.local_addr().unwrap()]);
    let server = Running::at("127.0.0.1:0", sample(), settings);
    assert_eq!(server.ask("none.shop.kelson.internal", "A"), "NXDOMAIN");
    assert_eq!(server.ask("1.0.214.10.in-addr.arpa", "PTR"), "NXDOMAIN");
    let client = server.send(&query("outside.test", "A"));
    let mut packet = [0; 512];
    let (length, from) = upstream.recv_from(&mut packet).unwrap();
    assert_eq!(server.ask("web.shop.kelson.internal", "A"), "10.214.0.1");
    let mut right = Message::from_vec(&packet[..length])
        .unwrap()
        .into_response();
    assert_eq!(right.queries[0].name.to_ascii(), "outside.test.");
    let (mut other_id, mut other_name) = (right.clone(), right.clone());
    other_id.metadata.id ^= 1;
    other_name.queries = query("other.test", "A").queries;
    right.metadata.response_code = ResponseCode::NXDomain;
    for response in [other_id, other_name, right] {
        upstream.send_to(&response.to_vec().unwrap(), from).unwrap();
    }
    assert_eq!(summary(&receive(&client)), "NXDOMAIN");
}

#[test]
fn the_servers_of_resolv_conf_are_used_for_local_clients_only() {
    if !containers::enter() {
        return;
    }
    let (Some(ip), Some(dig)) = (launcher("ip"), launcher("dig")) else {
        return;
    };
    run(&format!(
        "mount -t tmpfs none /run
        {ip} netns add remote
        {ip} link add near type veth peer name far netns remote
        {ip} address add 192.0.2.1/24 dev near; {ip} link set near up
        {ip} -n remote address add 192.0.2.2/24 dev far; {ip} -n remote link set far up"
    ));
    let file = tempfile::NamedTempFile::new().unwrap();
    let content = b"# caf\xe9\r\nnameserver 192.0.2.1\nnameserver x\nnameserver\t127.0.0.9;y\r\n";
    std::fs::write(&file, content).unwrap();
    let mut settings = settings(&[]);
    settings.upstreams = Upstreams::File {
        path: file.path().to_owned(),
        own: "192.0.2.1:53".parse().unwrap(),
    };
    let _upstream = Running::sample("127.0.0.9:53");
    let _server = Running::at("192.0.2.1:53", sample(), settings);
    let local = format!("{dig} @192.0.2.1");
    let remote = format!("nsenter --net=/run/netns/remote {local}");
    assert_eq!(run(&format!("{local} +short web.shop.mesos")), "127.0.1.1");
    assert!(run(&format!("{remote} web.shop.mesos")).contains("status: REFUSED"));
    assert_eq!(
        run(&format!("{remote} +short web.shop.kelson.internal")),
        "10.214.0.1"
    );
}

#[test]
fn one_failure_does_not_demote_the_first_server() {
    let (first, second) = (udp_socket(), Running::sample("127.0.0.1:0"));
    let settings = settings(&[first.local_addr().unwrap(), second.address]);
    let server = Running::at("127.0.0.1:0", sample(), settings);
    let request = query("web.shop.mesos", "A");
    assert_eq!(summary(&server.tcp(&request)), "127.0.1.1");
    server.send(&request);
    assert_eq!(receive(&first).id, request.id);
}

#[test]
fn a_client_at_its_quota_does_not_block_another() {
    let upstream = udp_socket();
    let settings = settings(&[upstream.local_addr().unwrap()]);
    let server = Running::at("127.0.0.1:0", sample(), settings);
    for _ in 0..256 {
        server.send(&query("slow.test", "A"));
        receive(&upstream);
    }
    assert_eq!(summary(&server.udp(&query("excess.test", "A"))), "SERVFAIL");
    let other = std::net::UdpSocket::bind("127.0.0.2:0").unwrap();
    let packet = query("other.test", "A").to_vec().unwrap();
    other.send_to(&packet, server.address).unwrap();
    assert_eq!(receive(&upstream).queries[0].name.to_ascii(), "other.test.");
}

#[test]
fn a_slow_server_may_answer_after_the_next_one_was_asked() {
    let (first, second, third) = (udp_socket(), udp_socket(), udp_socket());
    let settings = settings(&[&first, &second, &third].map(|it| it.local_addr().unwrap()));
    let server = Running::at("127.0.0.1:0", sample(), settings);
    let client = server.send(&query("slow.test", "A"));
    let (_, from) = first.recv_from(&mut [0; 512]).unwrap();
    let mut response = receive(&second).into_response();
    response.metadata.response_code = ResponseCode::NXDomain;
    first.send_to(&response.to_vec().unwrap(), from).unwrap();
    assert_eq!(summary(&receive(&client)), "NXDOMAIN");
}

#[test]
fn a_pipelined_query_overtakes_one_that_waits() {
    let upstream = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = settings(&[upstream.local_addr().unwrap()]);
    let server = Running::at("127.0.0.1:0", sample(), settings);
    let mut stream = TcpStream::connect(server.address).unwrap();
    for name in ["slow.test", "web.shop.kelson.internal"] {
        let packet = query(name, "A").to_vec().unwrap();
        let length = u16::try_from(packet.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length[..], &packet].concat()).unwrap();
    }
    stream.shutdown(Shutdown::Write).unwrap();
    let mut next = || {
        let mut length = [0; 2];
        stream.read_exact(&mut length).unwrap();
        let mut packet = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut packet).unwrap();
        summary(&Message::from_vec(&packet).unwrap())
    };
    assert_eq!(next(), "10.214.0.1");
    drop(upstream);
    assert_eq!(next(), "SERVFAIL");
}
