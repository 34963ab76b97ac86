//! Plays episodes: inject the faults, check what they promise, repair them, and let all settle.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::chaos::Dice;
use kelson_testkit::{bounds, status};

use crate::application::{self, Application, check_settled};
use crate::client::Client;
use crate::cluster::{AGENTS, Cluster, by, eventually};
use crate::database_log::DatabaseLog;
use crate::databases::DATABASES;
use crate::faults::{Active, Outage};
use crate::pager::{self, Pager};
use crate::schedule::{Episode, Fault};
use crate::status_log::StatusLog;
use crate::{total_loss, verdict};

const WRITE_INTERVAL: Duration = Duration::from_millis(125);

pub(crate) struct Drill {
    client: Client,
    status: StatusLog,
    pager: Option<Pager>,
    pub(crate) databases: Vec<DatabaseLog>,
    pub(crate) cluster: Cluster,
    pub(crate) application: Application,
    pub(crate) dice: Dice,
    /// The agent that this episode drains.
    pub(crate) drained: Option<String>,
    /// Whether this episode moves tasks between nodes on purpose.
    pub(crate) is_moving: bool,
    /// The start of the episode.
    origin: Instant,
    /// Answers before this time have been judged.
    judged: Instant,
    violations: usize,
}

pub(crate) fn play_all(seed: u64, episodes: &[Episode], psql: Option<&Path>) -> Result<()> {
    // Loads the manual while the checkout is still visible.
    bounds::STATUS.read()?;
    let is_upgraded = episodes.iter().any(|it| it.contains(&Fault::Upgrade));
    let released = is_upgraded
        .then(|| std::env::var("KELSON_RELEASED_BINARY").context("set KELSON_RELEASED_BINARY"));
    let cluster = Cluster::start(released.transpose()?.map(Into::into), psql.is_some())?;
    let pager = psql.map(|_| Pager::start(&cluster)).transpose()?;
    let application =
        Application::deploy(&cluster, AGENTS.start + seed as usize % AGENTS.len(), psql)
            .inspect_err(|_| cluster.save_state("deployment"))?;
    if episodes.iter().any(|it| it.contains(&Fault::FullDisk)) {
        application.add_disk_filler(&cluster)?;
    }
    println!(
        "seed {seed}, database on {}",
        cluster.hosts[application.database].name
    );
    let databases = DATABASES.iter().filter(|_| psql.is_some());
    let databases = databases
        .map(|it| DatabaseLog::start(it, &cluster))
        .collect::<Result<_>>()?;
    let mut drill = Drill {
        judged: Instant::now(),
        client: Client::start(cluster.ingresses(), "write", WRITE_INTERVAL),
        databases,
        status: StatusLog::start(cluster.cli.clone()),
        pager,
        cluster,
        application,
        dice: Dice::new(seed),
        drained: None,
        is_moving: false,
        origin: Instant::now(),
        violations: 0,
    };
    for (number, episode) in episodes.iter().enumerate() {
        println!(
            "episode {number} at {:.1}: {episode:?}",
            jiff::Timestamp::now()
        );
        let before = drill.violations;
        let played = drill.play(episode);
        if played.is_err() || drill.violations > before {
            drill.cluster.save_state(&format!("episode-{number}"));
        }
        drill.save_evidence(number)?;
        played?;
    }
    for host in &drill.cluster.hosts {
        let log = String::from_utf8_lossy(&std::fs::read(host.log())?).into_owned();
        ensure!(!log.contains("panicked at"), "{} panicked", host.name);
    }
    if episodes.iter().any(|it| it.contains(&Fault::Rollout)) {
        for task in drill.cluster.ready("web")? {
            ensure!(
                task["taskAddress"].is_string(),
                "not on the task network: {task}"
            );
        }
    }
    let answers = drill.client.answers();
    let stored = answers.iter().filter(|it| it.error.is_none()).count();
    println!(
        "{stored} of {} writes were acknowledged, and none of those is lost",
        answers.len()
    );
    drop((drill.client, drill.status, drill.databases));
    if let Some(store) = &drill.application.store {
        total_loss::play(&mut drill.cluster, store)
            .inspect_err(|_| drill.cluster.save_state("total-loss"))?;
    }
    ensure!(
        drill.violations == 0,
        "{} violations with seed {seed}",
        drill.violations
    );
    drill.cluster.folder.disable_cleanup(false);
    Ok(())
}

impl Drill {
    fn play(&mut self, episode: &Episode) -> Result<()> {
        self.origin = Instant::now();
        self.is_moving = matches!(episode[0], Fault::Rollout | Fault::Drain);
        let mut faults = Vec::new();
        for fault in episode {
            sleep(Duration::from_millis(1000 + self.dice.below(5000)));
            println!("  {:.1?}: {fault:?}", self.origin.elapsed());
            faults.push(self.inject(*fault)?);
        }
        self.check_expectations(&mut faults)?;
        let allowed = self.repair(faults)?;
        self.settle(episode)?;
        let without_quorum = [Fault::QuorumLoss, Fault::BriefQuorumLoss, Fault::PowerLoss];
        if !without_quorum.iter().any(|it| episode.contains(it)) {
            let mut claims = self.status.claims();
            claims.retain(|it| it.0 >= self.origin);
            self.record(verdict::check_availability(
                &claims,
                bounds::ELECTION.read()?,
            ));
        }
        self.judge_alerts(episode)?;
        self.judge(&allowed)
    }

    fn judge_alerts(&mut self, episode: &Episode) -> Result<()> {
        let Some(pager) = &self.pager else {
            return Ok(());
        };
        let incidents = eventually("every alert is resolved", || pager.incidents())?;
        for it in incidents.iter().filter(|it| it.open.end > self.origin) {
            let [from, to] = [it.open.start, it.open.end].map(|it| it - self.origin);
            println!("  alert from {from:.1?} to {to:.1?}: {}", it.text);
        }
        // An outage can then end unobserved. The Prometheus rule for the quorum covers that time.
        let is_blind = |it: &Fault| matches!(it, Fault::QuorumLoss | Fault::BriefQuorumLoss);
        let detection = match episode.iter().any(is_blind) {
            true => Duration::MAX,
            false => bounds::ALERT.read()?,
        };
        let outcomes = self.clients().map(|(name, client)| {
            pager::check_alerts(name, &client.answers(), &incidents, detection, self.origin)
        });
        for outcome in Vec::from_iter(outcomes) {
            self.record(outcome);
        }
        Ok(())
    }

    fn clients(&self) -> impl Iterator<Item = (&str, &Client)> {
        let databases = self
            .databases
            .iter()
            .map(|it| (it.database.name, &it.client));
        databases.chain([("db", &self.client)])
    }

    fn record(&mut self, outcome: Result<()>) {
        if let Err(error) = outcome {
            println!("  VIOLATION: {error:#}");
            self.violations += 1;
        }
    }

    fn check_expectations(&mut self, faults: &mut [Active]) -> Result<()> {
        let mut all = Vec::new();
        for fault in faults {
            if let Some((what, bound, check)) = fault.expected.take() {
                all.push((fault.since + bound.read()?, fault.since, what, check));
            }
        }
        all.sort_by_key(|it| it.0);
        for (deadline, since, what, check) in all {
            let met = by(deadline, what, || check(&self.cluster));
            self.record(met.inspect(|()| println!("  {what}, seen after {:.1?}", since.elapsed())));
        }
        Ok(())
    }

    /// Returns the times at which writes were allowed to fail.
    fn repair(&mut self, faults: Vec<Active>) -> Result<Vec<Range<Instant>>> {
        let mut allowed = Vec::new();
        for fault in &faults {
            sleep(fault.lasts.saturating_sub(fault.since.elapsed()));
        }
        println!("  {:.1?}: repair", self.origin.elapsed());
        for mut fault in faults {
            if let Some(repair) = fault.repair.take() {
                repair(&mut self.cluster)?;
            }
            self.databases
                .iter_mut()
                .try_for_each(|it| it.allow(&fault))?;
            match fault.outage {
                Outage::Never => {}
                Outage::AfterFault(bound) => allowed.push(fault.since..fault.since + bound.read()?),
                Outage::UntilRepaired(bound) => {
                    allowed.push(fault.since..Instant::now() + bound.read()?);
                    // The second fault of a pair lasts through this recovery.
                    let serving =
                        eventually("writes succeed", || self.client.check_serving(fault.since));
                    self.record(serving);
                }
            }
        }
        Ok(allowed)
    }

    fn settle(&mut self, episode: &Episode) -> Result<()> {
        let repaired = Instant::now();
        let cli = self.cluster.cli.clone();
        let answers = by(
            repaired + bounds::ELECTION.read()?,
            "the control plane answers",
            || cli.status(),
        );
        self.record(answers.map(drop));
        if let Some(agent) = self.drained.take() {
            eventually("the drain ends", || cli.ok(&["agents", "resume", &agent]))?;
        }
        // Kelson cannot distinguish these faults from a bad release.
        let may_roll_back = episode
            .iter()
            .any(|it| matches!(it, Fault::WebCrash | Fault::FrozenProcess));
        eventually("status reports no problem", || {
            let is_rolled_back = |it: &serde_json::Value| it["rollout"]["state"] == "rolledBack";
            if may_roll_back
                && status::object(&cli.status()?, "Service/web").is_some_and(is_rolled_back)
            {
                self.application.roll_out(&self.cluster)?;
            }
            check_settled(&self.cluster)
        })?;
        eventually("writes succeed", || {
            self.clients()
                .try_for_each(|it| it.1.check_serving(repaired))
        })?;
        // Gives a returned zone its tasks back, for the next episode.
        cli.ok(&["rebalance"])?;
        eventually("the tasks are rebalanced", || check_settled(&self.cluster))
    }

    fn judge(&mut self, allowed: &[Range<Instant>]) -> Result<()> {
        let (all, origin) = (self.client.answers(), self.origin);
        let answers: Vec<_> = all
            .iter()
            .filter(|it| it.received > self.judged)
            .cloned()
            .collect();
        self.judged = all.iter().map(|it| it.received).max().unwrap();
        for span in allowed {
            let failed = answers
                .iter()
                .filter(|it| it.error.is_some() && span.contains(&it.sent));
            let last = failed
                .clone()
                .next_back()
                .map(|it| it.sent - span.start)
                .unwrap_or_default();
            let (start, count) = (span.start - origin, failed.count());
            println!(
                "  the fault at {start:.1?} failed {count} writes, the last sent after {last:.1?}"
            );
        }
        self.record(verdict::check_outages(&answers, allowed, origin));
        self.record(verdict::check_status(
            &answers,
            &self.status.claims(),
            bounds::STATUS.read()?,
            origin,
        ));
        let databases = self
            .databases
            .iter_mut()
            .flat_map(|it| it.judge(&self.cluster, origin));
        for outcome in Vec::from_iter(databases) {
            self.record(outcome);
        }
        eventually("the worker has processed every acknowledged write", || {
            verdict::check_writes(&all, &application::stored(&self.cluster, "done")?)
        })
    }

    fn save_evidence(&self, episode: usize) -> Result<()> {
        let mut evidence = String::new();
        for (name, client) in self.clients() {
            for answer in client.answers().iter().filter(|it| it.sent >= self.origin) {
                let outcome = answer.error.as_deref().unwrap_or("stored");
                writeln!(
                    evidence,
                    "{:.1?} +{:.1?} {name}: {outcome}",
                    answer.sent - self.origin,
                    answer.received - answer.sent
                )?;
            }
        }
        for (at, claim) in self.status.claims().iter().filter(|it| it.0 >= self.origin) {
            writeln!(evidence, "{:.1?} status: {claim:?}", *at - self.origin)?;
        }
        let file = self
            .cluster
            .folder
            .path()
            .join(format!("episode-{episode}.txt"));
        Ok(std::fs::write(file, evidence)?)
    }
}
