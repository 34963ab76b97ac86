//! A cluster with the environments `staging` and `prod`, driven as their reconcilers would.

use kelson_model::id::Revision;
use kelson_model::object::{DesiredObject, Health, ObjectKey};
use kelson_model::overrides::{Automatic, Order, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::request::{RecordFate, SourceReport};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_state::command::Command;
use serde_json::json;

use crate::support::sources::{accept, declaring, order};
use crate::support::world::{World, desired, revision, service, spec};

pub(crate) const STAGING: &str = "Environment/staging";
pub(crate) const PROD: &str = "Environment/prod";
pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const SOAK: Millis = Millis(60 * MINUTE);

pub(crate) fn running(name: &str, version: &str) -> DesiredObject {
    desired(&service(name), spec(version, 1))
}

impl World {
    /// Staging has just become healthy with `web` and `api` at `v1`.
    pub(crate) fn pipeline() -> Self {
        let mut world = Self::new();
        let environments = [
            ("staging", json!({})),
            ("prod", json!({"after": "staging", "soak": "1h"})),
        ];
        let environments = environments.map(|(name, it)| declaring("Environment", name, it));
        world.commit(environments.into(), Vec::new());
        world.done(Command::ReportSource(SourceReport {
            source: PROD.to_owned(),
            ..SourceReport::default()
        }));
        world.release(vec![running("web", "v1"), running("api", "v1")]);
        world
    }

    pub(crate) fn wall(&self) -> WallTime {
        WallTime(1_700_000_000_000 + self.now.0)
    }

    pub(crate) fn source(&self, name: &str) -> &SourceRecord {
        &self.state.sources[name]
    }

    /// Applies a new commit in staging, which is healthy immediately.
    pub(crate) fn release(&mut self, objects: Vec<DesiredObject>) -> Revision {
        accept(self, STAGING, objects);
        self.staging_is(Health::Healthy, None);
        self.applied(STAGING).unwrap()
    }

    pub(crate) fn staging_is(&mut self, health: Health, object: Option<ObjectKey>) {
        self.done(Command::RecordFate(RecordFate {
            source: STAGING.to_owned(),
            revision: self.applied(STAGING).unwrap(),
            health,
            message: String::new(),
            object,
        }));
    }

    /// Applies a given revision.
    pub(crate) fn accept_at(&mut self, source: &str, at: &Revision, objects: Vec<DesiredObject>) {
        let next = self.revisions;
        let number = (1..=next).find(|it| revision(*it) == *at);
        self.revisions = number.unwrap() - 1;
        accept(self, source, objects);
        self.revisions = next;
    }

    /// The newest revision that has completed its soak in staging.
    pub(crate) fn soaked(&self) -> Option<Revision> {
        let soak = self.source(STAGING).soak();
        let found = soak.due(SOAK).rfind(|(_, due)| *due <= self.wall());
        found.map(|(revision, _)| revision.clone())
    }
}

pub(crate) fn promotion(revision: &Revision, automatic: Automatic) -> Command {
    Command::SetOverride(SetOverride {
        soak: Some(SOAK),
        automatic: Some(automatic),
        ..order(PROD, Order::Promote(revision.clone()))
    })
}
