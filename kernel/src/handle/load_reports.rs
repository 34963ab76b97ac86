//! Hands the load reports of all proxies to the leader's autoscaler.
//!
//! An idle proxy sends nothing, so each member also lists the agents that would report through it.
//! [`LoadFeed::coverage`] compares those lists with the state.
//!
//! *Guarantees*: nothing is stored without a subscriber, and a dropped report shows as a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::discovery::ScopedName;
use kelson_model::id::AgentId;
use kelson_model::load::LoadReport;
use kelson_state::State;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

const QUEUE: usize = 8192;
/// How long a member's list of reporters, a report or a loss of reports stays current.
const CURRENT: Duration = Duration::from_secs(3);
/// How long the services of an unreachable agent's last report may still have its traffic. Its
/// proxy outlives it, but a dead node must not prevent scale-down forever.
const UNREACHABLE: Duration = Duration::from_secs(300);

/// A report with its authenticated sender.
#[derive(Debug)]
pub(crate) struct AgentLoad {
    pub(crate) agent: AgentId,
    pub(crate) report: LoadReport,
}

/// What a member passes on.
#[derive(Default)]
pub(crate) struct MemberLoad {
    pub(crate) reports: Vec<AgentLoad>,
    /// The agents whose proxies report all of their load through it.
    pub(crate) reporters: Option<BTreeSet<AgentId>>,
    /// Whether it has dropped reports.
    pub(crate) has_gap: bool,
}

/// Why a service may have more load than was reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gap {
    /// This agent's proxy is disconnected, too old, hung, or cannot measure everything.
    Agent(AgentId),
    /// Reports were dropped on their way.
    Dropped,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(agent) => {
                write!(f, "the network proxy of {agent} does not report its load")
            }
            Self::Dropped => f.write_str("load reports were dropped on their way to the leader"),
        }
    }
}

/// Which services have complete reports at one moment.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    all: Option<Gap>,
    services: BTreeMap<ScopedName, AgentId>,
}

impl Coverage {
    /// `None` if the absence of reports means that the service is idle.
    pub(crate) fn gap(&self, service: &ScopedName) -> Option<Gap> {
        self.services
            .get(service)
            .copied()
            .map(Gap::Agent)
            .or(self.all)
    }
}

/// The hub of a member. It is in use only on the leader.
#[derive(Default)]
pub(crate) struct LoadReports(Mutex<Weak<Mutex<Sources>>>);

struct Sources {
    queue: mpsc::Sender<AgentLoad>,
    reporters: BTreeMap<u64, (Instant, BTreeSet<AgentId>)>,
    /// The services of each agent's last report.
    active: BTreeMap<AgentId, (Instant, Vec<ScopedName>)>,
    dropped_at: Option<Instant>,
}

/// The autoscaler's end of the hub.
pub(crate) struct LoadFeed {
    /// In order for each agent. It stays open as long as the feed.
    pub(crate) reports: mpsc::Receiver<AgentLoad>,
    sources: Arc<Mutex<Sources>>,
}

impl LoadReports {
    /// Starts a feed, which replaces any earlier one.
    pub(crate) fn subscribe(&self) -> LoadFeed {
        let (queue, reports) = mpsc::channel(QUEUE);
        let sources = Arc::new(Mutex::new(Sources {
            queue,
            reporters: BTreeMap::new(),
            active: BTreeMap::new(),
            dropped_at: None,
        }));
        *self.0.lock() = Arc::downgrade(&sources);
        LoadFeed { reports, sources }
    }

    /// Returns `false` if there is no feed.
    pub(crate) fn deliver(&self, member: u64, load: MemberLoad) -> bool {
        let Some(sources) = self.0.lock().upgrade() else {
            return false;
        };
        let (mut sources, now, mut has_gap) = (sources.lock(), Instant::now(), load.has_gap);
        sources
            .reporters
            .extend(load.reporters.map(|it| (member, (now, it))));
        for one in load.reports {
            let names = one.report.services.iter().map(|it| it.service.clone());
            sources.active.insert(one.agent, (now, names.collect()));
            has_gap |= sources.queue.try_send(one).is_err();
        }
        if has_gap {
            sources.dropped_at = Some(now);
        }
        true
    }
}

impl LoadFeed {
    /// Finds the proxies that do not report. Its cost grows with the number of agents.
    pub(crate) fn coverage(&self, state: &State) -> Coverage {
        let agents = state.agents.values();
        let expected = agents.filter(|it| it.state == AgentState::Ready && it.proxy.is_some());
        self.coverage_of(expected.map(|it| it.id), |id| {
            state
                .agents
                .get(&id)
                .is_some_and(|it| it.state == AgentState::Unreachable)
        })
    }

    fn coverage_of(
        &self,
        mut expected: impl Iterator<Item = AgentId>,
        is_unreachable: impl Fn(AgentId) -> bool,
    ) -> Coverage {
        let Sources {
            reporters,
            active,
            dropped_at,
            ..
        } = &mut *self.sources.lock();
        reporters.retain(|_, it| it.0.elapsed() < CURRENT);
        active.retain(|_, (at, names)| !names.is_empty() && at.elapsed() < UNREACHABLE);
        let is_missing = |agent: &AgentId| !reporters.values().any(|it| it.1.contains(agent));
        let dropped = dropped_at
            .filter(|it| it.elapsed() < CURRENT)
            .map(|_| Gap::Dropped);
        let silent = active
            .iter()
            .filter(|it| is_missing(it.0) && is_unreachable(*it.0));
        Coverage {
            all: expected.find(is_missing).map(Gap::Agent).or(dropped),
            services: silent
                .flat_map(|(agent, (_, names))| names.iter().map(|it| (it.clone(), *agent)))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::load::{Load, ServiceLoad};

    use super::*;

    const AGENT: AgentId = AgentId(7);

    fn web() -> ScopedName {
        ScopedName {
            namespace: "shop".parse().unwrap(),
            name: "web".to_owned(),
        }
    }

    fn busy() -> MemberLoad {
        let load = ServiceLoad {
            service: web(),
            total: Load::default(),
            held: 1,
            tasks: Vec::new(),
        };
        let report = LoadReport {
            services: vec![load],
            ..LoadReport::default()
        };
        MemberLoad {
            reports: vec![AgentLoad {
                agent: AGENT,
                report,
            }],
            reporters: Some([AGENT].into()),
            has_gap: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_idleness_only_while_every_proxy_is_listed() {
        let hub = LoadReports::default();
        assert!(!hub.deliver(1, busy()));
        let feed = hub.subscribe();
        let ready = || feed.coverage_of([AGENT].into_iter(), |_| false).gap(&web());
        assert_eq!(ready(), Some(Gap::Agent(AGENT)));
        assert!(hub.deliver(1, busy()));
        assert_eq!(ready(), None);
        assert!((0..QUEUE).all(|_| hub.deliver(1, busy())));
        assert_eq!(ready(), Some(Gap::Dropped));
        tokio::time::advance(CURRENT).await;
        assert_eq!(ready(), Some(Gap::Agent(AGENT)));

        let unreachable = || feed.coverage_of(std::iter::empty(), |_| true);
        assert_eq!(unreachable().gap(&web()), Some(Gap::Agent(AGENT)));
        assert_eq!(unreachable().gap(&web().sibling("other")), None);
        tokio::time::advance(UNREACHABLE).await;
        assert_eq!(unreachable().gap(&web()), None);
    }
}
