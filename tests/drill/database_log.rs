//! Writes to one replicated database, and judges its pauses and its data after each episode.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::bounds;

use crate::client::{Answer, Client};
use crate::cluster::{Cluster, eventually};
use crate::databases::Database;
use crate::faults::{Active, Impact, Outage};
use crate::verdict;

const WRITE_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct DatabaseLog {
    pub(crate) database: &'static Database,
    pub(crate) client: Client,
    /// The host of its primary at the start of the episode.
    pub(crate) primary: usize,
    /// When writes may fail in this episode.
    allowed: Vec<Range<Instant>>,
    /// When acknowledged writes may be lost.
    at_risk: Vec<Range<Instant>>,
    /// How many switchovers this episode may have.
    switchovers: usize,
    is_draining: bool,
    /// Writes that earlier episodes have lost.
    lost: BTreeSet<u64>,
    judged: Instant,
}

impl DatabaseLog {
    pub(crate) fn start(database: &'static Database, cluster: &Cluster) -> Result<Self> {
        eventually("the database answers", || database.stored(cluster))?;
        Ok(Self {
            database,
            primary: database.primary(cluster)?,
            judged: Instant::now(),
            client: Client::start(cluster.ingresses(), database.name, WRITE_INTERVAL),
            allowed: Vec::new(),
            at_risk: Vec::new(),
            switchovers: 0,
            is_draining: false,
            lost: BTreeSet::new(),
        })
    }

    /// Moves PostgreSQL's primary to one of these hosts, and returns it. They may have no member.
    pub(crate) fn move_primary(
        &mut self,
        cluster: &Cluster,
        hosts: &[usize],
    ) -> Result<Option<usize>> {
        if hosts.contains(&self.primary) {
            return Ok(Some(self.primary));
        }
        let members = self.database.members(cluster)?;
        let Some((host, member)) = members.iter().find(|it| hosts.contains(&it.0)) else {
            return Ok(None);
        };
        let name = self.database.name;
        let request = serde_json::json!({"name": name, "member": member["name"]}).to_string();
        cluster
            .cli
            .ok(&["framework", "call", "stateful", "promote", &request])?;
        self.switchovers += 1;
        eventually("both standbys follow the new primary", || {
            self.primary = self.database.primary(cluster)?;
            ensure!(self.primary == *host, "it is not promoted");
            let list =
                cluster
                    .cli
                    .ok(&["exec", name, "--", "bash", "patroni.sh", "ctl", "list"])?;
            ensure!(
                list.matches("Quorum Standby | streaming").count() == 2,
                "{list}"
            );
            Ok(Some(*host))
        })
    }

    /// Records what a fault allows, once it is repaired.
    pub(crate) fn allow(&mut self, fault: &Active) -> Result<()> {
        let (since, failover) = (fault.since, self.database.failover.read()?);
        // Its clients are the web containers.
        if let Outage::AfterFault(bound) = fault.outage {
            self.allowed.push(since..since + bound.read()?);
        }
        let end = match fault.impact {
            Impact::Unaffected => return Ok(()),
            Impact::Switchover => {
                self.switchovers += 1;
                self.is_draining = true;
                return Ok(());
            }
            Impact::Failover => {
                // The member on the drained node can win, and then hands over again.
                self.switchovers += usize::from(self.is_draining);
                since + failover
            }
            Impact::Restart => Instant::now() + bounds::POWER_RETURNS.read()? + failover,
        };
        self.allowed.push(since..end);
        if let Some(loss) = self.database.loss {
            self.at_risk
                .push(since - loss.read()?..since + loss.read()?);
        }
        Ok(())
    }

    pub(crate) fn judge(&mut self, cluster: &Cluster, origin: Instant) -> [Result<()>; 2] {
        let name = self.database.package;
        [
            self.check_pauses(origin).context(name),
            self.check_data(cluster, origin).context(name),
        ]
    }

    fn check_pauses(&mut self, origin: Instant) -> Result<()> {
        let mut answers = self.client.answers();
        answers.retain(|it| it.received > self.judged);
        self.judged = answers.iter().map(|it| it.received).max().unwrap();
        let (name, pause) = (self.database.package, longest_pause(&answers));
        println!("  {name}: at most {pause:.1?} between acknowledged writes");
        let mut allowed = std::mem::take(&mut self.allowed);
        self.is_draining = false;
        for _ in 0..std::mem::take(&mut self.switchovers) {
            let unexplained = |it: &&Answer| it.error.is_some() && !it.overlaps(&allowed);
            if let Some(first) = answers.iter().find(unexplained) {
                allowed.push(first.sent..first.sent + bounds::SWITCHOVER.read()?);
            }
        }
        verdict::check_outages(&answers, &allowed, origin)
    }

    fn check_data(&mut self, cluster: &Cluster, origin: Instant) -> Result<()> {
        let mut missing = self.client.answers();
        let stored = eventually("the database answers", || self.database.stored(cluster))?;
        self.primary = self.database.primary(cluster)?;
        let stored = BTreeSet::from_iter(stored);
        missing
            .retain(|it| it.error.is_none() && !stored.contains(&it.id) && self.lost.insert(it.id));
        let times = Vec::from_iter(missing.iter().map(|it| it.sent - origin));
        if !missing.is_empty() {
            println!("  {} lost the writes of {times:.1?}", self.database.package);
        }
        let at_risk = std::mem::take(&mut self.at_risk);
        ensure!(
            missing.iter().all(|it| it.overlaps(&at_risk)),
            "acknowledged writes are lost"
        );
        Ok(())
    }
}

fn longest_pause(answers: &[Answer]) -> Duration {
    let stored = answers.iter().filter(|it| it.error.is_none());
    let mut times = Vec::from_iter(stored.map(|it| it.received));
    times.sort();
    times
        .windows(2)
        .map(|it| it[1] - it[0])
        .max()
        .unwrap_or_default()
}
