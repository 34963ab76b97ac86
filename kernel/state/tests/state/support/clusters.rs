//! Clusters that declare one Environment and read each other.

use std::sync::Arc;

use kelson_model::cluster_move::Preflight;
use kelson_model::declared::ENVIRONMENT;
use kelson_model::outlook::Outlook;
use kelson_model::ownership::{ClusterRole, EarlierClusters};
use kelson_model::request::{Confirm, SourceReport};
use kelson_model::soak::SoakClock;
use kelson_model::time::WallTime;
use kelson_state::clusters::{Reading, Readings, cluster_report, next_steps};
use kelson_state::command::{Command, OwnershipStep, SetConfig, UpdateOwnership};
use kelson_state::record::ConfigContent;
use serde_json::json;

use super::sources::declaring;
use super::world::{World, revision};

pub(crate) const PROD: &str = "Environment/prod";

pub(crate) fn update(steps: Vec<(String, OwnershipStep)>) -> Command {
    Command::UpdateOwnership(UpdateOwnership { steps })
}

/// Sets an entry of kind `cluster` with one field.
pub(crate) fn entry(name: &str, field: &str) -> Command {
    let content = ConfigContent {
        fields: [(field.to_owned(), "true".to_owned())]
            .into_iter()
            .collect(),
        ..ConfigContent::default()
    };
    Command::SetConfig(SetConfig {
        key: format!("cluster/{name}"),
        replaces: None,
        content: Some(Arc::new(content)),
    })
}

/// A cluster, and what its leader has in memory.
pub(crate) struct Site {
    pub(crate) name: &'static str,
    pub(crate) world: World,
    pub(crate) readings: Readings,
}

impl Site {
    pub(crate) fn new(name: &'static str, others: &[&str]) -> Self {
        let mut world = World::new();
        world.done(entry(name, "self"));
        others.iter().for_each(|it| world.done(entry(it, "url")));
        let readings = Readings::new();
        Self {
            name,
            world,
            readings,
        }
    }

    /// Applies a commit that assigns `prod` to a cluster.
    pub(crate) fn assign(&mut self, cluster: &str) {
        let spec = json!({"overlay": "prod", "cluster": cluster});
        let declaration = declaring(ENVIRONMENT, "prod", spec);
        self.world.commit(vec![declaration], Vec::new());
    }

    /// Reports as the reconciler does: the hold, the earlier values of `cluster`, and that an
    /// arriving revision could start.
    pub(crate) fn report_history(&mut self, names: &[&str]) {
        let observed = Some(revision(1));
        let ownership = self.world.state.ownership(PROD);
        let hold = ownership.and_then(|it| it.hold(PROD, observed.as_ref()));
        let arriving = ownership.filter(|it| it.arrival.is_some());
        let remote = arriving.and_then(|it| it.observation.remote.as_ref());
        let running = remote.and_then(|it| it.deployment.applied.clone());
        let preflight = running.map(|revision| Preflight {
            revision,
            obstacle: None,
            is_failure: false,
        });
        let earlier = EarlierClusters {
            names: names.iter().map(ToString::to_string).collect(),
            was_everywhere: false,
            is_complete: true,
        };
        self.world.done(Command::ReportSource(SourceReport {
            source: PROD.to_owned(),
            observed,
            holds: Vec::from_iter(hold),
            outlook: Outlook {
                earlier_clusters: Some(earlier),
                preflight,
                ..Outlook::default()
            },
            ..SourceReport::default()
        }));
    }

    pub(crate) fn confirm(&mut self) {
        self.report_history(&[]);
        self.world.done(Command::Confirm(Confirm {
            source: PROD.to_owned(),
            revision: revision(1).to_string(),
            hold: String::new(),
        }));
    }

    /// What a request to another cluster, sent and answered now, gives.
    pub(crate) fn reading_of(&self, other: &Self) -> Reading {
        let state = &other.world.state;
        let now = SoakClock {
            wall: WallTime(1_700_000_000_000 + other.world.now.0),
            cluster: other.world.now,
        };
        // As on the wire, which omits some fields.
        let json = serde_json::to_string(&cluster_report(state, now)).unwrap();
        Reading {
            began: self.world.state.index,
            answer: Ok(serde_json::from_str(&json).unwrap()),
        }
    }

    pub(crate) fn read(&mut self, other: &Self) {
        let reading = self.reading_of(other);
        self.readings.insert(other.name.to_owned(), reading);
    }

    pub(crate) fn fail_to_read(&mut self, other: &str) {
        let reading = Reading {
            began: self.world.state.index,
            answer: Err("connection refused".to_owned()),
        };
        self.readings.insert(other.to_owned(), reading);
    }

    pub(crate) fn due_steps(&self) -> Vec<(String, OwnershipStep)> {
        let now = WallTime(1_700_000_000_000 + self.world.now.0);
        next_steps(&self.world.state, &self.readings, now)
    }

    /// Takes the steps that are due. Returns whether there were any.
    pub(crate) fn step(&mut self) -> bool {
        let steps = self.due_steps();
        let is_due = !steps.is_empty();
        if is_due {
            self.world.done(update(steps));
        }
        is_due
    }

    /// Takes steps until none is due, which must be soon.
    pub(crate) fn settle(&mut self) {
        assert!((0..8).any(|_| !self.step()), "{}", self.message());
    }

    pub(crate) fn role(&self) -> ClusterRole {
        self.world.state.ownership(PROD).unwrap().role
    }

    pub(crate) fn message(&self) -> &str {
        &self
            .world
            .state
            .ownership(PROD)
            .unwrap()
            .observation
            .message
    }
}

/// Lets two clusters read each other until neither has a step left.
pub(crate) fn converse(one: &mut Site, other: &mut Site) {
    for _ in 0..4 {
        one.read(other);
        one.settle();
        other.read(one);
        other.settle();
    }
}

/// `eu` owns `prod`, and `us` knows that.
pub(crate) fn eu_and_us() -> (Site, Site) {
    let (mut eu, mut us) = (Site::new("eu", &["us"]), Site::new("us", &["eu"]));
    eu.assign("eu");
    us.assign("eu");
    eu.report_history(&["eu"]);
    converse(&mut eu, &mut us);
    assert_eq!(
        (eu.role(), us.role()),
        (ClusterRole::Owner, ClusterRole::Elsewhere)
    );
    (eu, us)
}
