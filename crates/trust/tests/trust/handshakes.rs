//! TLS handshakes: which peers can connect to which.

use std::time::Duration;

use kelson_model::access::Role;
use kelson_model::id::MemberId;
use kelson_model::time::WallTime;
use kelson_trust::{
    Address, Addresses, ClientTls, Dialer, Listener, ListenerLimits, NODE_CERT_LIFETIME,
    PortAcceptor, Protocol, ServerTls,
};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use crate::stage::{DEADLINE, Stage, authority, client, issue, issue_at, long_ago, now};

#[tokio::test]
async fn a_node_is_identified_by_its_certificate() {
    let authority = authority();
    let mut stage = Stage::of(&authority).await;
    let own = issue(&authority, Role::Agent, "agt_7");
    stage.reach(client(&authority, Some(&own))).await.unwrap();
    let peer = stage.peer().await;
    assert!(peer.is_secure);
    assert_eq!(peer.certified.as_ref(), Some(own.info()));
    assert_eq!(own.info().identity.name, "agt_7");
}

#[tokio::test]
async fn a_client_without_a_certificate_connects_as_anonymous() {
    let authority = authority();
    let mut stage = Stage::of(&authority).await;
    let _open = stage.reach(client(&authority, None)).await.unwrap();
    assert_eq!(stage.peer().await.certified, None);
}

#[tokio::test]
async fn a_certificate_of_another_ca_is_refused_on_both_sides() {
    let (authority, other) = (crate::stage::authority(), crate::stage::authority());
    let mut stage = Stage::of(&authority).await;
    // A client that was certified by another CA and trusts this one.
    let foreign = issue(&other, Role::Admin, "admin");
    let why = stage
        .reach(client(&authority, Some(&foreign)))
        .await
        .unwrap_err();
    assert!(why.contains("from another cluster"), "{why}");
    // A client that trusts another CA.
    let own = issue(&authority, Role::Admin, "admin");
    let why = stage.reach(client(&other, Some(&own))).await.unwrap_err();
    assert!(why.contains("not from the CA of this cluster"), "{why}");
    assert!(!stage.has_new_client());
}

#[tokio::test]
async fn a_certificate_that_has_expired_is_refused_on_both_sides() {
    let authority = authority();
    let mut stage = Stage::of(&authority).await;
    let old = issue_at(&authority, Role::Agent, "agt_7", long_ago());
    let why = stage
        .reach(client(&authority, Some(&old)))
        .await
        .unwrap_err();
    assert!(why.contains("this certificate has expired"), "{why}");
    assert!(!stage.has_new_client());
    let old = issue_at(&authority, Role::Member, "mbr_1", long_ago());
    let bundle = authority.bundle().unwrap();
    let stage = Stage::new(&old, &bundle, ListenerLimits::default()).await;
    let why = stage.reach(client(&authority, None)).await.unwrap_err();
    assert!(why.contains("its certificate has expired"), "{why}");
}

#[tokio::test]
async fn a_connection_closes_before_its_certificate_expires() {
    let authority = authority();
    let stage = Stage::of(&authority).await;
    let half_a_minute_left = WallTime(now().0 + 30_000 - NODE_CERT_LIFETIME.0);
    let old = issue_at(&authority, Role::Agent, "agt_7", half_a_minute_left);
    let tls = client(&authority, Some(&old));
    let mut standing = stage.reach(tls).await.unwrap();
    let mut byte = [0; 1];
    let ended = tokio::time::timeout(DEADLINE, standing.read(&mut byte)).await;
    assert!(!matches!(ended.expect("it is closed"), Ok(1)));
}

#[tokio::test]
async fn an_agent_cannot_impersonate_a_member() {
    let authority = authority();
    let bundle = authority.bundle().unwrap();
    for role in [Role::Agent, Role::Admin] {
        let own = issue(&authority, role, "mbr_1");
        let stage = Stage::new(&own, &bundle, ListenerLimits::default()).await;
        let trusting = client(&authority, None);
        let pinned = ClientTls::pinned(&bundle.fingerprints()[0], Protocol::Http2).unwrap();
        for tls in [trusting, pinned] {
            let why = stage.reach(tls).await.unwrap_err();
            assert!(why.contains("not that of a member"), "{role}: {why}");
        }
    }
}

#[tokio::test]
async fn a_client_with_the_fingerprint_of_the_ca_trusts_only_its_members() {
    let (authority, other) = (crate::stage::authority(), crate::stage::authority());
    let stage = Stage::of(&authority).await;
    let pinned = |of: &kelson_trust::CertificateAuthority| {
        let fingerprints = of.bundle().unwrap().fingerprints();
        ClientTls::pinned(&fingerprints[0], Protocol::Http2).unwrap()
    };
    stage.reach(pinned(&authority)).await.unwrap();
    let why = stage.reach(pinned(&other)).await.unwrap_err();
    assert!(why.contains("not the one that the token names"), "{why}");
}

#[tokio::test]
async fn a_renewed_certificate_and_a_new_ca_count_from_the_next_handshake_on() {
    let (old, new) = (authority(), authority());
    let mut stage = Stage::of(&old).await;
    let agent = issue(&old, Role::Agent, "agt_7");
    let tls = client(&old, Some(&agent));
    let mut before = stage.reach(tls.clone()).await.unwrap();
    stage.peer().await;
    // First all trust both, then the new one signs, then the old one is removed.
    let both = old.bundle().unwrap().with(&new.bundle().unwrap()).unwrap();
    let member = issue(&new, Role::Member, "mbr_1");
    stage.tls.replace(&member, &both).unwrap();
    let why = stage.reach(tls.clone()).await.unwrap_err();
    assert!(why.contains("not from the CA of this cluster"), "{why}");
    tls.replace(&both, Some(&agent)).unwrap();
    stage.reach(tls.clone()).await.unwrap();
    let renewed = issue(&new, Role::Agent, "agt_7");
    tls.replace(&both, Some(&renewed)).unwrap();
    stage.reach(tls.clone()).await.unwrap();
    let last = both
        .without(&old.bundle().unwrap().fingerprints()[0])
        .unwrap();
    stage.tls.replace(&member, &last).unwrap();
    stage.reach(tls.clone()).await.unwrap();
    tls.replace(&both, Some(&agent)).unwrap();
    stage.reach(tls).await.unwrap_err();
    // Connections with a certificate of the old CA are closed.
    let mut byte = [0; 1];
    let ended = tokio::time::timeout(DEADLINE, before.read(&mut byte)).await;
    assert!(!matches!(ended.expect("it is closed"), Ok(1)));
}

#[tokio::test]
async fn stalled_handshakes_block_no_other_peer() {
    let authority = authority();
    let own = issue(&authority, Role::Member, "mbr_1");
    let limits = ListenerLimits {
        handshake: Duration::from_secs(3600),
        handshakes: 2,
        evict_after: Duration::ZERO,
        ..ListenerLimits::default()
    };
    let stage = Stage::new(&own, &authority.bundle().unwrap(), limits).await;
    let mut silent = Vec::new();
    for _ in 0..6 {
        silent.push(TcpStream::connect(stage.address.authority()).await.unwrap());
    }
    stage.reach(client(&authority, None)).await.unwrap();
    // The oldest of them was evicted.
    let mut byte = [0; 1];
    let ended = tokio::time::timeout(DEADLINE, silent[0].read(&mut byte)).await;
    assert!(!matches!(ended.expect("it is closed"), Ok(1)));
}

#[tokio::test]
async fn a_slow_handshake_times_out() {
    let authority = authority();
    let own = issue(&authority, Role::Member, "mbr_1");
    let limits = ListenerLimits {
        handshake: Duration::from_millis(10),
        ..ListenerLimits::default()
    };
    let stage = Stage::new(&own, &authority.bundle().unwrap(), limits).await;
    let mut silent = TcpStream::connect(stage.address.authority()).await.unwrap();
    let mut byte = [0; 1];
    let ended = tokio::time::timeout(DEADLINE, silent.read(&mut byte)).await;
    assert!(!matches!(ended.expect("it is closed"), Ok(1)));
}

#[tokio::test]
async fn only_unauthenticated_connections_count_towards_their_limit() {
    let authority = authority();
    let own = issue(&authority, Role::Member, "mbr_1");
    let limits = ListenerLimits {
        unauthenticated: 1,
        ..ListenerLimits::default()
    };
    let mut stage = Stage::new(&own, &authority.bundle().unwrap(), limits).await;
    let first = stage.reach(client(&authority, None)).await.unwrap();
    stage.reach(client(&authority, None)).await.unwrap_err();
    let agent = issue(&authority, Role::Agent, "agt_7");
    stage.reach(client(&authority, Some(&agent))).await.unwrap();
    drop(first);
    // The slot is free once the member has seen the close.
    while stage.reach(client(&authority, None)).await.is_err() {
        tokio::task::yield_now().await;
    }
    stage.peer().await;
}

#[tokio::test]
async fn addresses_are_tried_in_turn_and_the_one_that_worked_comes_first() {
    let authority = authority();
    let stage = Stage::of(&authority).await;
    let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let unused = free.local_addr().unwrap();
    drop(free);
    let addresses: Addresses = format!("{unused},{}", stage.address).parse().unwrap();
    let dialer = Dialer::secure(addresses, client(&authority, None));
    assert_eq!(dialer.preferred().unwrap().port(), unused.port());
    let (_open, address) = dialer.connect().await.unwrap();
    assert_eq!(address, stage.address);
    assert_eq!(dialer.preferred(), Some(stage.address.clone()));
    dialer.skip_preferred();
    assert_eq!(dialer.preferred().unwrap().port(), unused.port());
    drop(stage);
    let addresses: Addresses = unused.to_string().parse().unwrap();
    let error = Dialer::plain(addresses).connect().await.unwrap_err();
    assert!(!error.is_trust_failure());
    assert!(
        error.to_string().starts_with(&format!("{unused}: ")),
        "{error}"
    );
}

#[tokio::test]
async fn an_address_with_credentials_is_never_contacted_without_tls() {
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses: Addresses = plain.local_addr().unwrap().to_string().parse().unwrap();
    let authority = authority();
    let own = issue(&authority, Role::Admin, "admin");
    let dialer = Dialer::secure(addresses, client(&authority, Some(&own)));
    let serving = async {
        let (mut stream, _) = plain.accept().await.unwrap();
        let mut head = [0; 5];
        stream.read_exact(&mut head).await.unwrap();
        // The response of a server without TLS.
        tokio::io::AsyncWriteExt::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        head
    };
    let (connected, head) = tokio::join!(dialer.connect(), serving);
    // The first byte of a handshake.
    assert_eq!(head[0], 22);
    let error = connected.unwrap_err();
    assert!(error.is_trust_failure());
    assert!(error.to_string().contains("does not speak TLS"), "{error}");
}

#[tokio::test]
async fn plaintext_connections_stay_on_this_host() {
    let addresses: Addresses = "192.0.2.1:7460".parse().unwrap();
    let error = Dialer::plain(addresses).connect().await.unwrap_err();
    assert!(
        error.to_string().contains("requires credentials"),
        "{error}"
    );
    let everywhere = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let error = Listener::plain(everywhere).unwrap_err();
    assert!(error.to_string().contains("requires TLS"), "{error}");
}

#[tokio::test]
async fn hundreds_of_simultaneous_connections_are_queued_and_need_no_retry() {
    let authority = authority();
    let tls = ServerTls::new(
        &issue(&authority, Role::Member, "mbr_1"),
        &authority.bundle().unwrap(),
    );
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap();
    // None of them is accepted yet.
    let _entrance = PortAcceptor::new(tcp, tls.unwrap(), ListenerLimits::default()).unwrap();
    let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
    for _ in 0..allowed.trim().parse::<usize>().unwrap().min(400) {
        std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10)).unwrap();
    }
}

#[tokio::test]
async fn raft_connections_are_recognized_and_accepted_first() {
    let authority = authority();
    let tls = ServerTls::new(
        &issue(&authority, Role::Member, "mbr_1"),
        &authority.bundle().unwrap(),
    );
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Addresses::from(Address::from(tcp.local_addr().unwrap()));
    let (entrance, mut listener) =
        PortAcceptor::new(tcp, tls.unwrap(), ListenerLimits::default()).unwrap();
    let (sender, mut members) = tokio::sync::mpsc::unbounded_channel();
    // The listener is not served yet, and members still connect.
    let serve = move |member, connection| sender.send((member, connection)).unwrap();
    let work = tokio::spawn(entrance.run(serve));
    let way = |role, name, protocol| {
        let own = issue(&authority, role, name);
        let tls = client(&authority, Some(&own));
        Dialer::secure_to("mbr_1", address.clone(), tls, protocol)
    };
    let agent = way(Role::Agent, "agt_7", Protocol::Http2);
    let agent = tokio::spawn(async move { agent.connect().await.map(drop) });
    let member = way(Role::Member, "mbr_2", Protocol::Raft);
    let _open = member.connect().await.unwrap();
    let came = tokio::time::timeout(DEADLINE, members.recv()).await;
    let (came, _served) = came.expect("the member is let in").unwrap();
    assert_eq!(came, MemberId(2));
    let (_, peer) = tokio::time::timeout(DEADLINE, listener.accept())
        .await
        .unwrap();
    let name = peer.certified.map(|certified| certified.identity.name);
    assert_eq!(name.as_deref(), Some("agt_7"));
    agent.await.unwrap().unwrap();
    // An agent does not open a Raft connection.
    let (mut sent_away, _) = way(Role::Agent, "agt_7", Protocol::Raft)
        .connect()
        .await
        .unwrap();
    let mut byte = [0; 1];
    let ended = tokio::time::timeout(DEADLINE, sent_away.read(&mut byte)).await;
    assert!(!matches!(ended.expect("it is closed"), Ok(1)));
    assert!(members.try_recv().is_err());
    work.abort();
}

#[tokio::test]
async fn a_member_refuses_tls_1_2() {
    let authority = authority();
    let own = issue(&authority, Role::Member, "mbr_1");
    let tls = ServerTls::new(&own, &authority.bundle().unwrap()).unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(tcp.local_addr().unwrap()).await.unwrap();
    let mut listener = Listener::secure(tcp, tls, ListenerLimits::default());
    tokio::spawn(async move { listener.accept().await });
    let provider = rustls::crypto::ring::default_provider();
    let config = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let handshake = connector.connect("localhost".try_into().unwrap(), stream);
    let error = tokio::time::timeout(DEADLINE, handshake)
        .await
        .unwrap()
        .unwrap_err();
    assert!(error.to_string().contains("ProtocolVersion"), "{error}");
}
