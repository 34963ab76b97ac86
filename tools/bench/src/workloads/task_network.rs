//! `task-network`: TCP between containers on two hosts beside a hand-configured VXLAN, the cost of
//! policy rules, and the time until a policy is enforced.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, Container, ImageBuilder, LanCluster, LanHost, in_network};
use serde_json::{Value, json};

use crate::{Measure, Options, Report, Series};

/// The length of one throughput sample.
const LOAD: Duration = Duration::from_millis(500);
/// The rules of one workload.
const LIST: usize = 250;

pub(super) fn main() -> Result<()> {
    let sizes = [("rules", 10_000, LIST), ("runs", 15, 3), ("changes", 20, 4)];
    let (options, [rules, runs, changes]) = Options::with_sizes(sizes)?;
    containers::isolate_process()?;
    let hosts = <[LanHost; 4]>::try_from(LanHost::create(4)?);
    let [one, two, left, right] = hosts.ok().context("too few hosts")?;
    let manual = [configure(left, 1, right, 2)?, configure(right, 2, left, 1)?];
    let cluster = LanCluster::start(&[one, two])?;
    let image = ImageBuilder::busybox()?
        .push(&cluster.registry, "web:1")?
        .reference;
    let write = |name: &str, host: u8, network: Value| {
        let spec = json!({
            "run": {"image": image, "command": "httpd", "args": ["-f"]},
            "resources": {"cpus": "10m", "memory": "32Mi"},
            "placement": {"constraints": [{"attribute": "machine", "is": format!("machine-{host}")}]},
            "network": network,
        });
        cluster.write("Service", "default", name, &spec)
    };
    write("client", 0, json!({}))?;
    write("server-0", 1, json!({}))?;
    cluster.settle(&cluster.repo.commit("deploy")?)?;
    let find = |name| {
        Container::list(&cluster.cli, "default", name)?
            .pop()
            .context("no container")
    };
    let (client, server) = (find("client")?, find("server-0")?);

    let what = format!("one TCP stream between two hosts; {runs} alternating runs; {rules} rules");
    let mut report = Report::new("task-network", what, options);
    let mut compare = |name: &str| {
        let ([from, to], [mut ours, mut theirs]) = (&manual, <[Series; 2]>::default());
        for _ in 0..runs {
            ours.push_value(throughput(
                &client.network,
                &server.network,
                server.address,
            )?);
            theirs.push_value(throughput(from, to, [10, 9, 2, 2].into())?);
        }
        let theirs = Measure::of_unit(format!("VXLAN by hand, {name}"), "Gbit/s", &theirs);
        let ours = Measure::of_unit(name, "Gbit/s", &ours).against(&theirs);
        report.measures.push(ours.ratio_at_least(0.95));
        report.reference.push(theirs);
        anyhow::Ok(())
    };
    compare("without rules")?;
    for number in 0..rules.div_ceil(LIST) {
        write(&format!("server-{number}"), 1, allow_list(true))?;
    }
    cluster.settle(&cluster.repo.commit("add rules")?)?;
    compare("with rules")?;

    let (target, mut times) = (SocketAddr::new(server.address, 80), Series::default());
    for is_allowed in [false, true].into_iter().cycle().take(changes) {
        write("server-0", 1, allow_list(is_allowed))?;
        let (revision, since) = (cluster.repo.commit("change a rule")?, Instant::now());
        times.push(in_network(&client.network, || {
            loop {
                let elapsed = since.elapsed();
                if TcpStream::connect_timeout(&target, Duration::from_millis(20)).is_ok()
                    == is_allowed
                {
                    return Ok(elapsed);
                }
                ensure!(
                    elapsed < Duration::from_secs(30),
                    "the rule is not enforced"
                );
                std::thread::sleep(Duration::from_millis(5));
            }
        })?);
        cluster.settle(&revision)?;
    }
    report
        .measures
        .push(Measure::of("commit to enforcement", &times).p99_at_most(200.0));
    report.publish_times()
}

/// Ranges that cannot be merged, and optionally the client.
fn allow_list(has_client: bool) -> Value {
    let ranges = (0xC612_0000..)
        .step_by(2)
        .take(LIST - 1)
        .map(|it| json!({"cidr": format!("{}/32", Ipv4Addr::from_bits(it))}));
    let client = has_client.then(|| json!({"workload": "Service/client"}));
    json!({"allowFrom": Value::from_iter(ranges.chain(client))})
}

/// Routes a namespace at 10.9.N.2 over VXLAN, without a firewall or connection tracking.
fn configure(host: LanHost, own: u8, peer: LanHost, other: u8) -> Result<PathBuf> {
    host.run(&format!(
        "echo 1 >/proc/sys/net/ipv4/ip_forward
        ip link add tunnel up mtu 1450 type vxlan id 1 remote {} dstport 4789 dev eth0
        ip address add 10.9.0.{own}/24 dev tunnel
        ip route add 10.9.{other}.0/24 via 10.9.0.{other}
        ip netns add inner{own}
        ip link add inner up mtu 1450 type veth peer eth0 mtu 1450 netns inner{own}
        ip address add 10.9.{own}.1/24 dev inner
        ip -n inner{own} address add 10.9.{own}.2/24 dev eth0
        ip -n inner{own} link set eth0 up
        ip -n inner{own} route add default via 10.9.{own}.1",
        peer.address()
    ))?;
    Ok(format!("/run/netns/inner{own}").into())
}

/// In Gbit/s.
fn throughput(client: &Path, server: &Path, address: IpAddr) -> Result<f64> {
    let listener = in_network(server, || Ok(TcpListener::bind((address, 0))?))?;
    let mut sender = in_network(client, || Ok(TcpStream::connect(listener.local_addr()?)?))?;
    let (mut receiver, since) = (listener.accept()?.0, Instant::now());
    let (block, mut buffer, mut bytes) = (vec![0; 1 << 17], vec![0; 1 << 17], 0);
    std::thread::spawn(move || while since.elapsed() < LOAD && sender.write_all(&block).is_ok() {});
    while let count @ 1.. = receiver.read(&mut buffer)? {
        bytes += count;
    }
    Ok(bytes as f64 * 8e-9 / since.elapsed().as_secs_f64())
}
