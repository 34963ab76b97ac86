//! One run: a cluster is started, faults are injected one after another while clients and commits
//! continue, and then everything must converge.
//!
//! *Guarantees*: one seed gives one sequence of choices; their targets also depend on which
//! processes run and lead at that moment. Each kind of fault happens before one repeats. However
//! short it is, a run sees a fail-point hit, a change of leader, a truncated log and an installed
//! snapshot: what the random faults did not cause is provoked afterwards, on the recovered cluster.
//! *Caveats*: a run on a busy host is milder, and no two runs are the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::deposition;
use super::dice::Dice;
use super::faults::{self, DECK, Fault, Ongoing};
use super::load::{Calls, Load, SERVICES};
use super::nodes::{NodeKind, Nodes};
use super::verdict::{self, Wanted};
use crate::TestRepo;
use crate::manifest::service;

/// What the services with tasks are called.
const WITH_TASKS: [&str; 3] = ["api", "shop", "web"];
/// The longest pause between two faults, in milliseconds.
const PAUSE: u64 = 1_500;
/// How many faults may be injected after the random ones, to provoke the required events.
const PROVOCATIONS: usize = 20;
/// How many faults may be active simultaneously.
const MAX_CONCURRENT: usize = 2;
/// Clients that write and read.
const CLIENTS: u64 = 4;

/// The parameters of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Decides what happens.
    pub seed: u64,
    /// For how long faults are injected.
    pub length: Duration,
    /// How many members the cluster has.
    pub members: u8,
    /// How many agents.
    pub agents: u8,
    /// Adds a round trip of 200 ± 50 ms, with the default Raft timers and longer faults.
    pub is_wan: bool,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// The count of each event: faults, fail-points that were hit, changes of leader.
    pub happened: BTreeMap<String, u32>,
    /// What cannot happen on this host, and why.
    pub impossible: BTreeMap<String, &'static str>,
    /// What clients did.
    pub calls: Calls,
    /// Tasks that were started.
    pub starts: usize,
    /// The time from the last fault until every process answered and a write succeeded.
    pub live_after: Duration,
}

impl Report {
    /// What never happened although it could.
    #[must_use]
    pub fn missing(&self) -> Vec<&str> {
        let never = self.happened.iter().filter(|(_, count)| **count == 0);
        never.map(|(name, _)| name.as_str()).collect()
    }
}

/// Runs a storm in a folder, which is kept for inspection; `log` is called for each event.
///
/// # Errors
/// An invariant is violated; see [`verdict`](super::verdict).
pub fn run_storm(plan: Plan, folder: &Path, mut log: impl FnMut(&str)) -> Result<Report> {
    let mut storm = Storm::begin(plan, folder)?;
    let began = Instant::now();
    let outcome = storm.run(began, &mut log);
    if outcome.is_err() {
        storm.nodes.keep_disks();
    }
    outcome
}

struct Storm {
    plan: Plan,
    dice: Dice,
    repo: TestRepo,
    nodes: Nodes,
    starts: PathBuf,
    wanted: Wanted,
    deck: Vec<Fault>,
    points: Vec<String>,
    ongoing: Vec<Ongoing>,
    /// What had been noted when the storm began.
    before: BTreeMap<String, u32>,
    report: Report,
}

impl Storm {
    fn begin(plan: Plan, folder: &Path) -> Result<Self> {
        let starts = folder.join("starts");
        fs::write(&starts, "")?;
        let repo = TestRepo::init_at(folder.join("repo"))?;
        for number in 0..SERVICES {
            let register = format!(
                "apiVersion: kelson/v1\nkind: Service\n\
                 metadata: {{name: register-{number}, namespace: chaos, lifecycle: {{drift: report}}}}\n\
                 spec: {{run: {{command: \"true\", env: {{A: \"0\"}}}}, instances: 0}}\n"
            );
            repo.write(&format!("kelson/register-{number}.yaml"), register)?;
        }
        let wanted: Wanted = WITH_TASKS.iter().map(|name| (*name, (2, 0))).collect();
        for (name, (instances, version)) in &wanted {
            write(&repo, &starts, name, *instances, *version)?;
        }
        repo.commit("the first services")?;
        let nodes = Nodes::build(folder, repo.path(), plan)?;
        Ok(Self {
            plan,
            dice: Dice::new(plan.seed),
            repo,
            nodes,
            starts,
            wanted,
            deck: Vec::new(),
            points: Vec::new(),
            ongoing: Vec::new(),
            before: BTreeMap::new(),
            report: Report::default(),
        })
    }

    fn run(&mut self, began: Instant, log: &mut impl FnMut(&str)) -> Result<Report> {
        let mut report =
            |what: &str| log(&format!("{:6.1} s  {what}", began.elapsed().as_secs_f32()));
        verdict::settle(&mut self.nodes, &self.wanted, &self.repo.head()?)?;
        report("the cluster is up");
        report(&self.nodes.links.describe());
        self.expect()?;
        for (fault, why) in &self.report.impossible {
            report(&format!("no {fault}: {why}"));
        }
        self.before = self.nodes.noted();
        let Plan { seed, length, .. } = self.plan;
        let load = Load::start(&self.nodes, seed, CLIENTS)?;
        let storm = Instant::now();
        while storm.elapsed() < length {
            self.nodes.supervise()?;
            self.repair(false)?;
            if let Some(happened) = self.strike()? {
                report(&happened);
            }
            verdict::check_use(&self.nodes)?;
            let pause = Duration::from_millis(self.dice.below(PAUSE));
            std::thread::sleep(self.nodes.scaled(pause));
        }
        self.repair(true)?;
        self.report.live_after = verdict::revive(&mut self.nodes)?;
        report(&format!(
            "everybody answers after {:?}",
            self.report.live_after
        ));
        self.provoke_required_events(&mut report)?;
        self.report.calls = load.end()?;
        report("what clients were told can have happened");
        verdict::settle(&mut self.nodes, &self.wanted, &self.repo.head()?)?;
        verdict::check_hashes(&mut self.nodes)?;
        self.report.starts = verdict::check_starts(&self.starts)?;
        report("everything is as git says, and all members have one state");
        for (place, count) in self.noted() {
            *self.report.happened.entry(place).or_default() += count;
        }
        Ok(std::mem::take(&mut self.report))
    }

    /// Writes down what should happen at least once.
    fn expect(&mut self) -> Result<()> {
        let members = self.nodes.of(NodeKind::Member);
        let first = members.first().context("a cluster has a member")?;
        let points = fs::read_to_string(self.nodes.unit(*first)?.faults().join("points"))?;
        self.points = points.lines().map(str::to_owned).collect();
        if self.points.is_empty() {
            bail!("this kelson was not built with the feature `faults`");
        }
        let happened = &mut self.report.happened;
        happened.extend(self.points.iter().map(|point| (point.clone(), 0)));
        happened.extend(["commits", "led"].map(|name| (name.to_owned(), 0)));
        if members.len() > 1 {
            happened.extend(["installed", "truncated"].map(|name| (name.to_owned(), 0)));
        }
        for fault in DECK.into_iter().collect::<BTreeSet<_>>() {
            let name = format!("{fault:?}");
            match fault.objection(&self.nodes) {
                Some(why) => drop(self.report.impossible.insert(name, why)),
                None => drop(happened.insert(name, 0)),
            }
        }
        self.dice.shuffle(&mut self.points);
        Ok(())
    }

    /// What has been noted since the storm began.
    fn noted(&self) -> BTreeMap<String, u32> {
        let mut noted = self.nodes.noted();
        for (place, before) in &self.before {
            if let Some(count) = noted.get_mut(place) {
                *count = count.saturating_sub(*before);
            }
        }
        noted
    }

    /// The fault that provokes a required event which this run has not seen.
    fn lacking(&self) -> Option<Fault> {
        let noted = self.noted();
        let is_seen = |what: &str| noted.get(what).is_some_and(|count| *count > 0);
        let needs = [
            (
                self.points.iter().any(|point| is_seen(point)),
                Fault::LeaderStruck,
            ),
            (is_seen("led") && is_seen("truncated"), Fault::LeaderCutOff),
            (is_seen("installed"), Fault::MemberReplaced),
        ];
        let can = |fault: Fault| fault.objection(&self.nodes).is_none();
        let mut lacking = needs.into_iter().filter(|(is_met, _)| !is_met);
        lacking.find_map(|(_, fault)| can(fault).then_some(fault))
    }

    /// Injects one fault at a time until every required event has occurred.
    fn provoke_required_events(&mut self, report: &mut impl FnMut(&str)) -> Result<()> {
        for _ in 0..PROVOCATIONS {
            let Some(fault) = self.lacking() else {
                return Ok(());
            };
            if fault == Fault::LeaderCutOff {
                report(&deposition::depose(&mut self.nodes)?);
                self.count(&format!("{fault:?}"));
            } else if let Some(happened) = self.inject(fault)? {
                report(&happened);
            }
            while !self.ongoing.is_empty() && self.lacking() == Some(fault) {
                self.nodes.supervise()?;
                self.repair(false)?;
                std::thread::sleep(Duration::from_millis(50));
            }
            self.repair(true)?;
            verdict::revive(&mut self.nodes)?;
        }
        match self.lacking() {
            Some(fault) => bail!("{fault:?} did not cause its events; saw {:?}", self.noted()),
            None => Ok(()),
        }
    }

    /// A fail-point that was not hit, although a leader was to crash at each.
    fn missed(&mut self) -> Option<String> {
        let struck = format!("{:?}", Fault::LeaderStruck);
        let tried = usize::try_from(*self.report.happened.get(&struck)?).ok()?;
        if tried < self.points.len() {
            return None;
        }
        let noted = self.noted();
        let is_missed = |point: &&String| noted.get(*point).is_none_or(|count| *count == 0);
        let missed: Vec<&String> = self.points.iter().filter(is_missed).collect();
        self.dice.one_of(&missed).cloned()
    }

    fn count(&mut self, name: &str) {
        *self.report.happened.entry(name.to_owned()).or_default() += 1;
    }

    /// Injects the next fault, and describes it.
    fn strike(&mut self) -> Result<Option<String>> {
        if self.dice.below(4) == 0 {
            return self.commit().map(Some);
        }
        if self.ongoing.len() >= MAX_CONCURRENT {
            return Ok(None);
        }
        let Some(fault) = self.deck.pop() else {
            self.deck = DECK.to_vec();
            self.deck
                .retain(|fault| fault.objection(&self.nodes).is_none());
            self.dice.shuffle(&mut self.deck);
            return Ok(None);
        };
        self.inject(fault)
    }

    /// Injects a fault and describes it, unless it has no possible target now.
    fn inject(&mut self, fault: Fault) -> Result<Option<String>> {
        let (fault, point) = match (fault == Fault::LeaderStruck)
            .then(|| self.missed())
            .flatten()
        {
            Some(point) => (Fault::MembersStruck, point),
            None => (fault, self.points.last().cloned().unwrap_or_default()),
        };
        let (nodes, ongoing) = (&mut self.nodes, &mut self.ongoing);
        let done = faults::strike(fault, &point, nodes, ongoing, &mut self.dice)?;
        let Some((what, repair)) = done else {
            // It comes again with the next deck.
            return Ok(None);
        };
        if fault == Fault::LeaderStruck {
            self.points.rotate_right(1);
        }
        let now = Instant::now();
        self.ongoing.extend(repair.map(|fault| Ongoing {
            until: now + self.nodes.scaled(fault.until - now),
            ..fault
        }));
        self.count(&format!("{fault:?}"));
        Ok(Some(what))
    }

    fn commit(&mut self) -> Result<String> {
        let name = self
            .dice
            .one_of(&WITH_TASKS)
            .context("there are services")?;
        let (instances, version) = self.wanted.get_mut(name).context("no such service")?;
        if self.dice.below(2) == 0 {
            *version += 1;
        } else {
            *instances = 1 + u32::try_from(self.dice.below(4))?;
        }
        write(&self.repo, &self.starts, name, *instances, *version)?;
        let message = format!("{name}: {instances} of version {version}");
        self.repo.commit(&message)?;
        self.count("commits");
        Ok(format!("commit {message}"))
    }

    /// Repairs the faults whose time is up, or all.
    fn repair(&mut self, all: bool) -> Result<()> {
        let now = Instant::now();
        let (over, rest): (Vec<Ongoing>, _) = std::mem::take(&mut self.ongoing)
            .into_iter()
            .partition(|fault| all || fault.until <= now);
        self.ongoing = rest;
        for fault in over {
            faults::repair(&fault.repair, &mut self.nodes)?;
        }
        Ok(())
    }
}

/// Writes the manifest of a service whose tasks note their id before they become the example
/// server. They are replaced as early as can be, and those of the first service are fenced.
fn write(repo: &TestRepo, starts: &Path, name: &str, instances: u32, version: u32) -> Result<()> {
    let is_fenced = WITH_TASKS.first() == Some(&name);
    let tasks = if is_fenced { "fence" } else { "keep" };
    let manifest = service(name)
        .spec_line(&format!(
            "unreachable: {{replaceAfter: 10s, tasks: {tasks}}}"
        ))
        .instances(instances)
        .text(&format!("{name} {version}"))
        .noting_starts_in(starts);
    repo.write(&format!("kelson/{name}.yaml"), manifest.yaml())
}
