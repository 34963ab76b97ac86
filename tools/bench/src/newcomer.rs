//! A client that repeatedly requests one more task, beside the cluster's other load.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::request::{Request, SetField};
use kelson_testkit::http;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::series::Series;
use crate::service::service;
use crate::watch::Watch;

/// Where the tasks are that are waited for.
const ELSEWHERE: &str = "elsewhere";
/// How long one may take until it runs.
const PATIENCE: Duration = Duration::from_secs(60);
/// A sample that takes longer is logged.
const SLOW: Duration = Duration::from_secs(1);
/// Between two of them.
const PAUSE: Duration = Duration::from_millis(100);

/// Scales one Service after another from zero to one, in an otherwise empty namespace, and watches
/// for its task to run.
#[derive(Debug)]
pub struct Newcomer {
    /// The member that it connects to.
    pub cluster: Cluster,
    watch: Watch,
    /// How many Services have their task.
    asked: usize,
}

impl Newcomer {
    /// Makes so many Services without tasks.
    ///
    /// # Errors
    /// They are refused.
    pub fn new(mut cluster: Cluster, services: usize) -> Result<Newcomer> {
        let address = cluster.address()?;
        let objects = (0..services).map(|number| {
            let namespace = ELSEWHERE.parse()?;
            anyhow::Ok(service(namespace, &name(number), 0))
        });
        let objects: Vec<DesiredObject> = objects.collect::<Result<_>>()?;
        cluster.client.accept(&address, &objects)?;
        let http = http::Client::with_credentials(&cluster.members.credentials())?;
        let query = format!("kinds=task&namespace={ELSEWHERE}");
        Ok(Newcomer {
            watch: Watch::open(&http, &format!("https://{address}"), &query)?,
            cluster,
            asked: 0,
        })
    }

    /// Repeatedly requests one more task, and returns how long each takes to run.
    ///
    /// # Errors
    /// A task does not run, or there is no Service left.
    pub fn take(&mut self, samples: usize) -> Result<Series> {
        let elections = self.cluster.elections();
        Series::take(samples, |sample| {
            std::thread::sleep(PAUSE);
            let name = name(self.asked);
            self.asked += 1;
            let one = Request::SetField(SetField {
                object: ObjectKey::new("Service", ELSEWHERE.parse()?, &name),
                path: "/spec/instances".to_owned(),
                value: json!(1),
            });
            let address = self.cluster.address()?;
            let begun = Instant::now();
            self.cluster.client.change(&address, one)?;
            let name = Value::from(name);
            let runs = |task: &Value| {
                let is_it = task.pointer("/workload/name") == Some(&name);
                is_it && task.get("state").is_some_and(|state| state == "running")
            };
            loop {
                let batch = self.watch.next(PATIENCE)?;
                let took = batch.at.saturating_duration_since(begun);
                if batch.rows_of("task").any(runs) {
                    if took > SLOW || sample + 1 == samples {
                        let elections = self.cluster.elections() - elections;
                        eprintln!("sample {sample} took {took:?}; {elections} elections so far");
                    }
                    return anyhow::Ok(took);
                }
                // Earlier samples keep restarting, so the watch itself never times out.
                ensure!(took < PATIENCE, "{name} is not running after {took:?}");
            }
        })
    }
}

/// The Service that gets a task.
fn name(number: usize) -> String {
    format!("newcomer-{number}")
}
