//! How each fault is injected and repaired, and what must be true while it lasts.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_package_tester::{Host, drop_packets, pass_packets, power_off};
use kelson_testkit::bounds::{self, Bound};

use crate::application::WEB_INSTANCES;
use crate::cluster::{AGENTS, Cluster, GIT_PORT, MEMBERS, items};
use crate::episode::Drill;
use crate::prediction::Prediction;
use crate::schedule::Fault;

/// Patterns for command lines. The brackets keep them from matching the script that searches.
const WEB: &str = "^[h]ttpd.-f";
const DATABASE: &str = "^[r]edis-server";
const WORKER: &str = "[d]rill-worker.$";
const FILLER: &str = "[d]rill-filler.$";

type Check = Box<dyn Fn(&Cluster) -> Result<()>>;
type Repair = Box<dyn FnOnce(&mut Cluster) -> Result<()>>;

/// When writes may fail.
#[derive(Clone, Copy)]
pub(crate) enum Outage {
    Never,
    AfterFault(Bound),
    /// The only copy of the data is out of reach, and then needs this long.
    UntilRepaired(Bound),
}

/// What a fault can do to the replicated databases.
#[derive(Clone, Copy)]
pub(crate) enum Impact {
    Unaffected,
    Switchover,
    Failover,
    Restart,
}

/// An injected fault.
pub(crate) struct Active {
    pub(crate) since: Instant,
    pub(crate) outage: Outage,
    pub(crate) impact: Impact,
    /// The minimum time until its repair.
    pub(crate) lasts: Duration,
    /// What must become true within a bound.
    pub(crate) expected: Option<(&'static str, Bound, Check)>,
    pub(crate) repair: Option<Repair>,
}

impl Active {
    fn new(outage: Outage, seconds: u64) -> Self {
        Self {
            since: Instant::now(),
            outage,
            impact: Impact::Unaffected,
            lasts: Duration::from_secs(seconds),
            expected: None,
            repair: None,
        }
    }

    fn expecting(
        mut self,
        what: &'static str,
        bound: Bound,
        check: impl Fn(&Cluster) -> Result<()> + 'static,
    ) -> Self {
        self.expected = Some((what, bound, Box::new(check)));
        self
    }

    fn repaired_by(mut self, repair: impl FnOnce(&mut Cluster) -> Result<()> + 'static) -> Self {
        self.repair = Some(Box::new(repair));
        self
    }
}

/// The main process of the oldest matching task.
fn find(host: &Host, pattern: &str) -> Option<u32> {
    find_all(host, pattern).into_iter().min()
}

fn find_all(host: &Host, pattern: &str) -> Vec<u32> {
    // A child with its parent's command line is a fork that serves one request.
    let script = format!(
        r"for it in $(grep -lsa '{pattern}' /proc/[0-9]*/cmdline); do
            parent=$(sed -n 's/^PPid:\s//p' ${{it%cmdline}}status) || continue
            grep -qsa '{pattern}' /proc/$parent/cmdline || echo $it
        done"
    );
    let found = host
        .is_on()
        .then(|| host.run(&script).ok())
        .flatten()
        .unwrap_or_default();
    found
        .lines()
        .filter_map(|it| it.split('/').nth(2)?.parse().ok())
        .collect()
}

impl Drill {
    pub(crate) fn inject(&mut self, fault: Fault) -> Result<Active> {
        let impact = match fault {
            Fault::Drain => Impact::Switchover,
            Fault::PowerLoss => Impact::Restart,
            Fault::NodeLoss
            | Fault::ZoneLoss
            | Fault::DatabaseNodeLoss
            | Fault::CutFromPeers
            | Fault::DatabaseCutFromPeers
            | Fault::FirewallFlush
            | Fault::FirewallDropsForwarding
            | Fault::FirewallDropsInput
            | Fault::PrimaryCrash
            | Fault::FrozenPrimary => Impact::Failover,
            Fault::WebCrash
            | Fault::DatabaseCrash
            | Fault::WorkerCrash
            | Fault::FrozenProcess
            | Fault::CutFromMembers
            | Fault::DatabaseCutFromMembers
            | Fault::QuorumLoss
            | Fault::BriefQuorumLoss
            | Fault::FullDisk
            | Fault::RegistryDown
            | Fault::GitDown
            | Fault::Rollout
            | Fault::Upgrade => Impact::Unaffected,
        };
        Ok(Active {
            impact,
            ..self.begin(fault)?
        })
    }

    fn begin(&mut self, fault: Fault) -> Result<Active> {
        let database = self.application.database;
        let disconnected = match self.is_moving {
            true => Outage::AfterFault(bounds::MISSED_CHANGE),
            false => Outage::Never,
        };
        match fault {
            Fault::WebCrash => self.signal(WEB, "KILL", bounds::TASK_CRASH),
            Fault::DatabaseCrash => {
                // The second makes it exit by itself.
                let signal = self.dice.one_of(&["KILL", "TERM"]).unwrap();
                self.signal(DATABASE, signal, bounds::TASK_CRASH)
            }
            Fault::WorkerCrash => Ok(Active {
                outage: Outage::Never,
                ..self.signal(WORKER, "ABRT", bounds::TASK_CRASH)?
            }),
            Fault::FrozenProcess => self.signal(WEB, "STOP", bounds::FROZEN_TASK),
            Fault::PrimaryCrash => self.signal_primaries("KILL", 0),
            Fault::FrozenPrimary => self.signal_primaries("STOP", 40),
            Fault::NodeLoss => {
                let node = self.web_node(|_| true)?;
                self.lose_node(node)
            }
            Fault::DatabaseNodeLoss => self.lose_node(database),
            Fault::ZoneLoss => {
                let spared = self.cluster.hosts[database].zone;
                let node = self.web_node(|it| it.zone != spared)?;
                let zone = self.cluster.hosts[node].zone;
                self.lose(&format!("zone={zone}"), |it| it.zone == zone)
            }
            Fault::CutFromMembers => {
                let node = self.web_node(|_| true)?;
                self.cluster.partition(node, MEMBERS)?;
                // Long enough for its tasks to be replaced.
                Ok(Active::new(disconnected, 80).repaired_by(|_| pass_packets("forward")))
            }
            Fault::DatabaseCutFromMembers => {
                self.cluster.partition(database, MEMBERS)?;
                Ok(Active::new(disconnected, 50).repaired_by(|_| pass_packets("forward")))
            }
            Fault::CutFromPeers => {
                let node = self.web_node(|_| true)?;
                self.cut_from_peers(node, Outage::AfterFault(bounds::BROKEN_PATH))
            }
            Fault::DatabaseCutFromPeers => {
                self.cut_from_peers(database, Outage::UntilRepaired(bounds::BROKEN_PATH))
            }
            Fault::QuorumLoss => self.lose_quorum(150),
            Fault::BriefQuorumLoss => self.lose_quorum(20),
            Fault::FullDisk => self.fill_disk(),
            Fault::FirewallFlush => self.change_firewall(0, "flush ruleset"),
            // As Docker does when it starts.
            Fault::FirewallDropsForwarding => self.change_firewall(
                0,
                "add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }",
            ),
            Fault::FirewallDropsInput => self.change_firewall(
                4321,
                "add chain ip filter INPUT { type filter hook input priority 0; }; \
                 add rule ip filter INPUT iifname eth0 th dport 20000-31999 drop",
            ),
            Fault::RegistryDown => {
                self.cluster.registry.stop();
                Ok(Active::new(Outage::Never, 15).repaired_by(|it| it.registry.restart()))
            }
            Fault::GitDown => {
                drop_packets("input", &format!("tcp dport {GIT_PORT}"))?;
                Ok(Active::new(Outage::Never, 15).repaired_by(|_| pass_packets("input")))
            }
            Fault::PowerLoss => {
                self.power_off(Outage::UntilRepaired(bounds::POWER_RETURNS), 5, |_| true)
            }
            Fault::Rollout => {
                self.application.roll_out(&self.cluster)?;
                Ok(Active::new(Outage::Never, 0))
            }
            Fault::Upgrade => {
                crate::upgrade::roll_through(&self.cluster)?;
                Ok(Active::new(Outage::Never, 0))
            }
            Fault::Drain => {
                let node = self.web_node(|_| true)?;
                let name = self.cluster.hosts[node].name.clone();
                self.cluster.cli.ok(&["agents", "drain", &name])?;
                self.drained = Some(name);
                // Long enough for a switchover.
                Ok(Active::new(Outage::Never, 15))
            }
        }
    }

    /// Chooses a node without Redis, if possible one with a primary, or else with a web task.
    fn web_node(&mut self, is_eligible: impl Fn(&Host) -> bool) -> Result<usize> {
        let hosts = &self.cluster.hosts;
        let others = AGENTS.filter(|it| *it != self.application.database);
        let mut nodes: Vec<_> = others
            .filter(|it| hosts[*it].is_on() && is_eligible(&hosts[*it]))
            .collect();
        self.dice.shuffle(&mut nodes);
        let primaries = |node| self.databases.iter().filter(move |it| it.primary == node);
        nodes.sort_by_cached_key(|it| {
            (
                primaries(*it).next().is_none(),
                find(&hosts[*it], WEB).is_none(),
            )
        });
        let node = *nodes.first().context("no node is eligible")?;
        let names = Vec::from_iter(primaries(node).map(|it| it.database.package));
        println!("    on {}, with the primaries {names:?}", hosts[node].name);
        Ok(node)
    }

    fn signal(&mut self, pattern: &'static str, signal: &str, bound: Bound) -> Result<Active> {
        let hosts = &self.cluster.hosts;
        let all: Vec<_> = AGENTS
            .filter_map(|it| Some((it, find(&hosts[it], pattern)?)))
            .collect();
        let (node, pid) = self.dice.one_of(&all).context("no such process runs")?;
        println!("    on {}", hosts[node].name);
        let active = Active::new(Outage::AfterFault(bound), 0);
        // A rollout may have stopped it meanwhile.
        hosts[node].run(&format!("kill -{signal} {pid} || ! test -e /proc/{pid}"))?;
        // A web task that is being replaced anyway need not return.
        let needed = if pattern == WEB {
            WEB_INSTANCES - usize::from(self.is_moving)
        } else {
            1
        };
        Ok(
            active.expecting("the task runs again", bound, move |cluster| {
                let hosts = &cluster.hosts;
                ensure!(
                    !find_all(&hosts[node], pattern).contains(&pid),
                    "its process remains"
                );
                let running = hosts[AGENTS]
                    .iter()
                    .flat_map(|it| find_all(it, pattern))
                    .count();
                ensure!(running >= needed, "{running} of {needed} run");
                Ok(())
            }),
        )
    }

    /// Signals all processes in their sandboxes.
    fn signal_primaries(&self, signal: &str, seconds: u64) -> Result<Active> {
        ensure!(
            !self.databases.is_empty(),
            "this fault needs a seeded drill"
        );
        let (active, mut signalled) = (Active::new(Outage::Never, seconds), Vec::new());
        for log in &self.databases {
            // A drain may have moved it.
            let current = self
                .drained
                .as_ref()
                .and_then(|_| log.database.primary(&self.cluster).ok());
            let (node, process) = (current.unwrap_or(log.primary), log.database.process);
            let pids = self.cluster.hosts[node].run(&format!(
                "pids=$(pgrep -d ' ' --nslist pid --ns $(pgrep -of '{process}'))
                kill -{signal} $pids || :; echo $pids"
            ))?;
            signalled.push((node, format!("kill -CONT {} || :", pids.trim())));
        }
        Ok(active.repaired_by(move |it| {
            signalled
                .iter()
                .try_for_each(|(node, resume)| it.hosts[*node].run(resume).map(drop))
        }))
    }

    fn power_off(
        &mut self,
        outage: Outage,
        seconds: u64,
        is_lost: impl Fn(&Host) -> bool,
    ) -> Result<Active> {
        let active = Active::new(outage, seconds);
        power_off(
            self.cluster
                .hosts
                .iter_mut()
                .filter(|it| it.is_on() && is_lost(it))
                .collect(),
        )?;
        Ok(active.repaired_by(Cluster::boot))
    }

    fn lose_quorum(&mut self, seconds: u64) -> Result<Active> {
        let survivor = self.cluster.hosts[self.dice.below(3) as usize].zone;
        self.power_off(Outage::Never, seconds, |it| {
            it.service[0] == "kernel" && it.zone != survivor
        })
    }

    fn lose_node(&mut self, node: usize) -> Result<Active> {
        let name = self.cluster.hosts[node].name.clone();
        self.lose(&format!("machine={name}"), |it| it.name == name)
    }

    fn lose(&mut self, selector: &str, is_lost: impl Fn(&Host) -> bool) -> Result<Active> {
        let database = self.application.database;
        let outage = match is_lost(&self.cluster.hosts[database]) {
            true => Outage::UntilRepaired(bounds::POWER_RETURNS),
            false => Outage::AfterFault(bounds::NODE_LOSS),
        };
        if !self.has_quorum() {
            return self.power_off(outage, 10, is_lost);
        }
        let prediction = Prediction::ask(&self.cluster, selector)?;
        if !self.is_moving {
            prediction.check_lost(&self.cluster, &is_lost)?;
        }
        let active = self.power_off(outage, 40, is_lost)?;
        Ok(active.expecting(
            "lost tasks are replaced as predicted",
            bounds::REPLACEMENT,
            move |cluster| {
                let ready = cluster.ready("web")?.len();
                ensure!(ready >= WEB_INSTANCES, "{ready} web tasks are ready");
                prediction.check(cluster, database)
            },
        ))
    }

    fn has_quorum(&self) -> bool {
        self.cluster.hosts[MEMBERS]
            .iter()
            .filter(|it| it.is_on())
            .count()
            > 1
    }

    fn cut_from_peers(&mut self, node: usize, outage: Outage) -> Result<Active> {
        let active = Active::new(outage, 40).repaired_by(|_| pass_packets("forward"));
        self.cluster.partition(node, AGENTS)?;
        Ok(active.expecting(
            "only that node has a condition",
            bounds::STATUS,
            move |it| check_blamed(it, node),
        ))
    }

    fn change_firewall(&mut self, user: u32, rules: &str) -> Result<Active> {
        // Behind a firewall that stays broken, PostgreSQL's primary still reaches etcd.
        let (cluster, spared) = (&self.cluster, self.application.database);
        let hosts =
            Vec::from_iter(AGENTS.filter(|it| *it != spared && cluster.hosts[*it].user == user));
        let primary = match self.databases.first_mut().filter(|_| user != 0) {
            Some(postgresql) => postgresql.move_primary(cluster, &hosts)?,
            None => None,
        };
        let name = primary.map(|it| cluster.hosts[it].name.clone());
        let node = self
            .web_node(|it| it.user == user && name.as_ref().is_none_or(|name| it.name == *name))?;
        let active = Active::new(Outage::AfterFault(bounds::BROKEN_PATH), 35);
        self.cluster.hosts[node].run(&format!("nft 'add table ip filter; {rules}'"))?;
        let active = active.repaired_by(move |it| {
            it.hosts[node]
                .run("nft 'add table ip filter; delete table ip filter'")
                .map(drop)
        });
        // Only a root agent can repair a firewall.
        Ok(match user {
            0 => active.expecting(
                "the node's firewall is repaired",
                bounds::BROKEN_PATH,
                move |it| {
                    it.hosts[node]
                        .run(
                            "nft list tables | grep kelson
                    ! nft list chain ip filter FORWARD || nft list table ip filter | grep kelson",
                        )
                        .map(drop)
                },
            ),
            _ => active.expecting(
                "only that node has a condition",
                bounds::STATUS,
                move |it| check_blamed(it, node),
            ),
        })
    }

    fn fill_disk(&mut self) -> Result<Active> {
        let (node, has_quorum) = (self.application.database, self.has_quorum());
        let host = &self.cluster.hosts[node];
        let pid = find(host, FILLER).context("the filler does not run")?;
        let database = find(host, DATABASE);
        // Leaves it 400 MiB, which last about ten seconds.
        host.run(
            "cd /run/disk; fallocate -l $(($(df -m --output=avail . | tail -1) - 400))M ballast",
        )?;
        host.run(&format!("kill -USR1 {pid}"))?;
        let active = Active::new(Outage::Never, 0)
            .repaired_by(move |it| it.hosts[node].run("rm /run/disk/ballast").map(drop));
        Ok(
            active.expecting("the filler is evicted", bounds::STATUS, move |cluster| {
                let host = &cluster.hosts[node];
                ensure!(find(host, FILLER) != Some(pid), "it still runs");
                ensure!(find(host, DATABASE) == database, "the database has exited");
                if has_quorum {
                    let agents = cluster.cli.json(&["agents"])?.to_string();
                    ensure!(agents.contains("filler.0"), "no condition names it");
                }
                Ok(())
            }),
        )
    }
}

fn check_blamed(cluster: &Cluster, node: usize) -> Result<()> {
    let agents = cluster.cli.json(&["agents"])?;
    for agent in items(&agents["items"]) {
        let (name, conditions) = (&agent["name"], &agent["conditions"]);
        ensure!(
            items(conditions).is_empty() != (*name == cluster.hosts[node].name),
            "{name}: {conditions}"
        );
    }
    Ok(())
}
