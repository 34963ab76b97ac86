//! Receives the cluster's alerts over HTTPS, and compares them with the clients' outages.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_package_tester::output;
use kelson_testkit::command;
use kelson_testkit::containers::LanHost;
use parking_lot::Mutex;
use serde_json::Value;

use crate::client::{Answer, TIMEOUT};
use crate::cluster::Cluster;

/// The file in the drill's folder that members trust.
pub(crate) const CERTIFICATE: &str = "receiver.pem";
pub(crate) const SOURCE_SPEC: &str = "{notify: [{to: pager, on: [firing, resolved]}]}";

/// An alert, from the arrival of its firing to that of its resolution.
#[derive(Debug)]
pub(crate) struct Incident {
    name: String,
    is_critical: bool,
    pub(crate) text: String,
    pub(crate) open: Range<Instant>,
}

pub(crate) struct Pager {
    server: Child,
    /// By notification number, since delivery is at least once.
    received: Arc<Mutex<BTreeMap<u64, (Instant, Value)>>>,
}

pub(crate) fn create_certificate(folder: &Path) -> Result<()> {
    let request = format!(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=pager -keyout receiver.key -out {CERTIFICATE} \
         -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{}",
        LanHost::BRIDGE
    );
    let mut openssl = command("openssl");
    output(openssl.args(request.split(' ')).current_dir(folder)).map(drop)
}

impl Pager {
    pub(crate) fn start(cluster: &Cluster) -> Result<Self> {
        let mut server = command("setpriv")
            .args(["--pdeathsig", "KILL", "/usr/bin/python3", "-uc"])
            .args([include_str!("receiver.py"), &LanHost::BRIDGE.to_string()])
            .args([CERTIFICATE, "receiver.key"])
            .current_dir(cluster.folder.path())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(
                cluster.folder.path().join("receiver.log"),
            )?)
            .spawn()?;
        let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
        let port = lines.next().context("the receiver did not start")??;
        let received = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let all = Arc::clone(&received);
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let row = serde_json::from_str::<Value>(&line).unwrap()["happening"].take();
                let number = row["number"].as_u64().unwrap();
                let mut all = all.lock();
                all.entry(number).or_insert((Instant::now(), row));
            }
        });
        let endpoint = format!("endpoint=https://{}:{port}/", LanHost::BRIDGE);
        let set = ["config", "set", "receiver", "pager", &endpoint, "sources=*"];
        cluster.cli.ok(&set)?;
        Ok(Self { server, received })
    }

    /// Fails unless each alert has fired once and resolved once.
    pub(crate) fn incidents(&self) -> Result<Vec<Incident>> {
        let (mut firing, mut incidents) = (BTreeMap::new(), Vec::new());
        for (at, row) in self.received.lock().values() {
            let alert = &row["alert"];
            // The drill may crash one task twice. That warning outlasts the episode by design.
            if alert["reason"] == "Restarting" {
                continue;
            }
            let key = format!("{} {}", alert["object"], alert["severity"]);
            if row["outcome"] == "firing" {
                let before = firing.insert(key, (*at, row["message"].to_string()));
                ensure!(before.is_none(), "it fired twice: {row}");
                continue;
            }
            let (fired, text) =
                (firing.remove(&key)).with_context(|| format!("not fired: {row}"))?;
            incidents.push(Incident {
                name: alert["object"]["name"].as_str().unwrap().to_owned(),
                is_critical: alert["severity"] == "critical",
                text,
                open: fired..*at,
            });
        }
        ensure!(firing.is_empty(), "still firing: {firing:?}");
        Ok(incidents)
    }
}

impl Drop for Pager {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Each period longer than `detection` in which all writes to a workload failed has one alert.
pub(crate) fn check_alerts(
    name: &str,
    answers: &[Answer],
    incidents: &[Incident],
    detection: Duration,
    origin: Instant,
) -> Result<()> {
    for failed in answers.split(|it| it.error.is_none() || it.received < origin) {
        let [first, .., last] = failed else { continue };
        let alerts = incidents.iter().filter(|it| {
            let overlaps = it.open.start < last.received + TIMEOUT && it.open.end > first.sent;
            it.is_critical && it.name == name && overlaps
        });
        let (alerts, lasted) = (alerts.count(), last.sent - first.sent);
        let outage = format!(
            "{name} was down for {lasted:.1?} at {:.1?}",
            first.sent - origin
        );
        if lasted > Duration::from_secs(1) {
            println!("  {outage}; alerts: {alerts}");
        }
        ensure!(
            alerts == 1 || alerts == 0 && lasted <= detection,
            "{outage}, with {alerts} alerts"
        );
    }
    Ok(())
}

#[test]
fn an_outage_needs_exactly_one_alert() {
    let origin = Instant::now();
    let at = |second| origin + Duration::from_secs(second);
    let answers = Vec::from_iter((0..100).map(|id| Answer {
        id,
        sent: at(id),
        received: at(id),
        error: (10..50).contains(&id).then(String::new),
    }));
    let incidents = [70, 12, 30].map(|fired| Incident {
        name: "db".to_owned(),
        is_critical: true,
        text: String::new(),
        open: at(fired)..at(fired + 10),
    });
    let check = |count| check_alerts("db", &answers, &incidents[..count], TIMEOUT, origin).is_ok();
    assert_eq!([1, 2, 3].map(check), [false, true, false]);
}
