//! etcd, kube-apiserver and kube-scheduler, with Node objects that have no kubelet.

use std::collections::BTreeSet;
use std::fs;
use std::io::BufRead;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kelson_testkit::http::Client;
use serde_json::{Value, json};

use super::daemon::{DEADLINE, Daemon, Directory, post};

pub(super) const SERVER: &str = "https://127.0.0.1:6443";
/// Concurrent clients that create objects before the clock starts.
const CLIENTS: usize = 16;

const ETCD: &[&str] = &[
    "--data-dir=etcd",
    "--listen-client-urls=http://127.0.0.1:2379",
    "--advertise-client-urls=http://127.0.0.1:2379",
    "--listen-peer-urls=http://127.0.0.1:2380",
    "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    "--initial-cluster=default=http://127.0.0.1:2380",
];

const API_SERVER: &[&str] = &[
    "--etcd-servers=http://127.0.0.1:2379",
    "--bind-address=127.0.0.1",
    "--advertise-address=127.0.0.1",
    "--secure-port=6443",
    "--external-hostname=localhost",
    "--endpoint-reconciler-type=none",
    "--service-cluster-ip-range=10.96.0.0/24",
    "--tls-cert-file=server.crt",
    "--tls-private-key-file=server.key",
    "--client-ca-file=ca.crt",
    "--service-account-issuer=https://localhost",
    "--service-account-key-file=server.crt",
    "--service-account-signing-key-file=server.key",
    "--authorization-mode=AlwaysAllow",
    // Both depend on controllers that do not run.
    "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
    "--enable-priority-and-fairness=false",
    "--max-requests-inflight=0",
    "--max-mutating-requests-inflight=0",
];

const SCHEDULER: &[&str] = &[
    "--kubeconfig=kubeconfig",
    "--secure-port=0",
    "--leader-elect=false",
    "--kube-api-qps=100000",
    "--kube-api-burst=100000",
];

/// etcd and the API server.
pub(super) struct ControlPlane {
    pub(super) client: Client,
    server: Daemon,
    _etcd: Daemon,
    /// Last, so that it is dropped after the daemons.
    pub(super) directory: Directory,
}

impl ControlPlane {
    pub(super) fn start(binaries: &Path, scratch: &Path) -> Result<Self> {
        let directory = Directory::new(scratch)?;
        let client = write_credentials(directory.path())?;
        let etcd = Daemon::start(binaries, "etcd", ETCD, &directory)?;
        etcd.wait_until_ready(&Client::default(), "http://127.0.0.1:2379/health", |_| true)?;
        let server = Daemon::start(binaries, "kube-apiserver", API_SERVER, &directory)?;
        let namespace = format!("{SERVER}/api/v1/namespaces/default");
        server.wait_until_ready(&client, &format!("{SERVER}/readyz"), |_| true)?;
        server.wait_until_ready(&client, &namespace, |_| true)?;
        Ok(Self {
            client,
            server,
            _etcd: etcd,
            directory,
        })
    }
}

/// Returns the time from the first to the last pod binding on a new control plane.
///
/// The scheduler starts after all objects exist, so their creation does not compete with it.
pub(crate) fn first_to_last_binding(
    binaries: &Path,
    scratch: &Path,
    nodes: usize,
    pods: usize,
) -> Result<Duration> {
    let ControlPlane {
        client,
        server,
        directory,
        ..
    } = &ControlPlane::start(binaries, scratch)?;
    let namespace = format!("{SERVER}/api/v1/namespaces/default");
    create(client, &format!("{SERVER}/api/v1/nodes"), nodes, node)
        .and_then(|()| create(client, &format!("{namespace}/pods"), pods, pod))
        .with_context(|| server.log_tail())?;
    rustix::fs::sync();
    let bound = "watch=true&resourceVersion=0&fieldSelector=spec.nodeName%21%3D";
    let watch = client.follow(&format!("{namespace}/pods?{bound}"), DEADLINE)?;
    let scheduler = Daemon::start(binaries, "kube-scheduler", SCHEDULER, directory)?;
    time_bindings(watch, pods).with_context(|| scheduler.log_tail())
}

/// Writes the certificates and the scheduler's kubeconfig, and returns an authenticated client.
fn write_credentials(directory: &Path) -> Result<Client> {
    let output = Command::new("sh")
        .args(["-c", include_str!("certificates.sh")])
        .current_dir(directory)
        .output()?;
    ensure!(
        output.status.success(),
        "cannot create certificates with OpenSSL 3: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "bench",
        "clusters": [{"name": "bench", "cluster": {"server": SERVER, "certificate-authority": "ca.crt"}}],
        "users": [{"name": "bench", "user": {"client-certificate": "client.crt", "client-key": "client.key"}}],
        "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": "bench"}}],
    });
    fs::write(directory.join("kubeconfig"), kubeconfig.to_string())?;
    let read = |name: &str| fs::read_to_string(directory.join(name));
    let authorities = read("ca.crt")?;
    let certificate = [read("client.crt")?, read("client.key")?].concat();
    let credentials = json!({"authorities": authorities, "certificate": certificate});
    let file = directory.join("credentials.json");
    fs::write(&file, credentials.to_string())?;
    Client::with_credentials(&file)
}

/// A node with the capacity of a simulated agent.
fn node(number: usize) -> Value {
    let capacity = json!({"cpu": "8", "memory": "30Gi", "pods": "1000"});
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": format!("n{number}")},
        "status": {"capacity": capacity, "allocatable": capacity},
    })
}

fn pod(number: usize) -> Value {
    let resources = json!({"requests": {"cpu": "20m", "memory": "15Mi"}});
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("p{number}")},
        "spec": {"containers": [{"name": "main", "image": "serve", "resources": resources}]},
    })
}

fn create(client: &Client, url: &str, count: usize, object: fn(usize) -> Value) -> Result<()> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for first in 0..CLIENTS {
            threads.push(scope.spawn(move || {
                (first..count)
                    .step_by(CLIENTS)
                    .try_for_each(|number| post(client, url, &object(number).to_string()))
            }));
        }
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a client panicked"))??;
        }
        Ok(())
    })
}

/// Reads a watch until `pods` distinct pods are bound.
fn time_bindings(watch: impl BufRead, pods: usize) -> Result<Duration> {
    let mut bound = BTreeSet::new();
    let mut first = None;
    for line in watch.lines() {
        let now = Instant::now();
        let line =
            line.with_context(|| format!("only {} of {pods} pods are bound", bound.len()))?;
        let event: Value = serde_json::from_str(&line)?;
        let name = event.pointer("/object/metadata/name");
        let name = name
            .and_then(Value::as_str)
            .filter(|_| event.pointer("/object/spec/nodeName").is_some())
            .with_context(|| format!("expected a bound pod, but the watch sent {line}"))?;
        bound.insert(name.to_owned());
        let since = *first.get_or_insert(now);
        if bound.len() == pods {
            return Ok(now.duration_since(since));
        }
    }
    bail!("the watch closed with {} of {pods} pods bound", bound.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distinct_bound_pods_count() {
        let time = |events: &[Value]| {
            let lines: Vec<String> = events.iter().map(Value::to_string).collect();
            time_bindings(lines.join("\n").as_bytes(), 2).is_ok()
        };
        let bound = |name: &str| json!({"object": {"metadata": {"name": name}, "spec": {"nodeName": "n0"}}});
        assert!(time(&[bound("a"), bound("b")]));
        assert!(!time(&[bound("a"), bound("a")]));
        assert!(!time(&[bound("a"), json!({"object": pod(1)})]));
    }
}
