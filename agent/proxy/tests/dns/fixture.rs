//! A sample catalog, a server and a client.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::Name;
use kelson_agent_catalog::Catalog;
use kelson_agent_proxy::dns::{Server, Settings, Upstreams};
use kelson_model::discovery::{Change, Endpoint, EndpointPort, ScopedName, Service, Subset};
use kelson_model::id::TaskId;
use kelson_model::template::Protocol;
use tokio::runtime::Runtime;

pub(crate) fn name(path: &str) -> ScopedName {
    let (namespace, name) = path.rsplit_once('/').unwrap();
    ScopedName {
        namespace: namespace.parse().unwrap(),
        name: name.to_owned(),
    }
}

pub(crate) fn service(path: &str, virtual_ip: &str) -> Change {
    Change::PutService(Service {
        names: Default::default(),
        autoscaled: None,
        name: name(path),
        kind: "Service".to_owned(),
        virtual_ip: virtual_ip.parse().ok(),
    })
}

pub(crate) fn endpoint(path: &str, task: u16, slot: u16, address: &str, is_ready: bool) -> Change {
    let port = EndpointPort {
        container_port: None,
        name: "http".to_owned(),
        protocol: Protocol::Tcp,
        host_port: 20_000 + task,
        service_port: Some(80),
    };
    let endpoint = Endpoint {
        task_address: None,
        task: TaskId(task.into()),
        slot: slot.to_string(),
        generation: 1,
        address: address.parse().unwrap(),
        ports: vec![port],
        is_ready,
        reachability: Default::default(),
        role_port: None,
        probe_port: None,
    };
    Change::PutEndpoint(name(path), endpoint)
}

pub(crate) fn synced(is_complete: bool) -> Change {
    Change::Synced {
        index: 1,
        is_complete,
        range: ([10, 214, 0, 0].into(), 16),
    }
}

pub(crate) fn sample() -> Catalog {
    let primary = Subset {
        election: None,
        label: "primary".to_owned(),
        virtual_ip: Some([10, 214, 0, 2].into()),
        slots: vec!["0".to_owned()],
        includes_unready: false,
    };
    let catalog = Catalog::default();
    catalog.apply([
        service("shop/web", "10.214.0.1"),
        endpoint("shop/web", 1, 0, "127.0.1.1", true),
        endpoint("shop/web", 2, 1, "127.0.1.2", false),
        endpoint("shop/web", 3, 0, "127.0.1.3", false),
        Change::PutSubset(name("shop/web"), primary),
        service("shop/web/primary", "10.214.0.3"),
        service("data/eu/my-db", ""),
        endpoint("data/eu/my-db", 4, 0, "::1", true),
        service("shop/many", ""),
        synced(true),
    ]);
    let many = |it| endpoint("shop/many", it, it, &format!("127.0.2.{it}"), true);
    catalog.apply((100..200).map(many));
    catalog
}

pub(crate) fn settings(upstreams: &[SocketAddr]) -> Settings {
    Settings {
        upstreams: Upstreams::Fixed(upstreams.to_vec()),
        mesos_domain: None,
        router: None,
    }
}

pub(crate) fn query(name: &str, kind: &str) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(
        Name::from_ascii(name).unwrap(),
        kind.parse().unwrap(),
    ));
    message
}

pub(crate) fn udp_socket() -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    socket
}

pub(crate) fn receive(socket: &UdpSocket) -> Message {
    let mut packet = [0; 1232];
    let length = socket.recv(&mut packet).unwrap();
    Message::from_vec(&packet[..length]).unwrap()
}

/// The sorted answers, `NODATA`, or the error code.
pub(crate) fn summary(response: &Message) -> String {
    let mut data: Vec<_> = response
        .answers
        .iter()
        .map(|it| it.data.to_string())
        .collect();
    data.sort();
    match response.response_code {
        ResponseCode::NoError if data.is_empty() => "NODATA".to_owned(),
        ResponseCode::NoError => data.join(", "),
        code => format!("{code:?}").to_uppercase(),
    }
}

pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) runtime: Runtime,
}

impl Running {
    /// Serves the sample, also with Mesos-DNS names.
    pub(crate) fn sample(address: &str) -> Self {
        let mesos_domain = Some("mesos".to_owned());
        Self::at(
            address,
            sample(),
            Settings {
                mesos_domain,
                ..settings(&[])
            },
        )
    }

    pub(crate) fn at(address: &str, catalog: Catalog, settings: Settings) -> Self {
        let bind = |_| {
            let tcp = TcpListener::bind(address).unwrap();
            Some((UdpSocket::bind(tcp.local_addr().unwrap()).ok()?, tcp))
        };
        let (udp, tcp) = (0..10).find_map(bind).unwrap();
        let (address, runtime) = (tcp.local_addr().unwrap(), Runtime::new().unwrap());
        let server = Server::new(catalog, settings);
        runtime.spawn(async move { server.serve(udp, tcp, std::future::pending()).await });
        Self { address, runtime }
    }

    pub(crate) fn send(&self, request: &Message) -> UdpSocket {
        let socket = udp_socket();
        socket
            .send_to(&request.to_vec().unwrap(), self.address)
            .unwrap();
        socket
    }

    pub(crate) fn udp(&self, request: &Message) -> Message {
        receive(&self.send(request))
    }

    pub(crate) fn tcp(&self, request: &Message) -> Message {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let mut packet = request.to_vec().unwrap();
        let mut length = u16::try_from(packet.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length[..], &packet].concat()).unwrap();
        stream.read_exact(&mut length).unwrap();
        packet.resize(u16::from_be_bytes(length).into(), 0);
        stream.read_exact(&mut packet).unwrap();
        Message::from_vec(&packet).unwrap()
    }

    /// Asks over both transports, which must agree.
    pub(crate) fn ask(&self, name: &str, kind: &str) -> String {
        let answer = summary(&self.udp(&query(name, kind)));
        assert_eq!(summary(&self.tcp(&query(name, kind))), answer);
        answer
    }
}
