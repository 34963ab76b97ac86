//! Answers which cluster this is, and whether it may deploy an Environment.

use std::collections::BTreeSet;

use kelson_model::config::ConfigKind;
use kelson_model::declared::{self, SourceSpec};
use kelson_model::feature::Feature;
use kelson_model::ownership::{ClusterRole, Ownership, SELF_FIELD};
use kelson_model::route::ROUTE;
use kelson_model::source::SourceRecord;

use super::State;
use crate::object::Object;
use crate::record::ConfigRecord;

fn is_self(record: &ConfigRecord) -> bool {
    record.content.fields.contains_key(SELF_FIELD)
}

impl State {
    /// The name by which Environments select this cluster.
    pub fn own_cluster(&self) -> Option<&str> {
        let mut all = self.config_of(ConfigKind::Cluster);
        all.find(|it| is_self(it.1)).map(|it| it.0)
    }

    /// The names of the other clusters that are configured.
    pub fn other_clusters(&self) -> impl Iterator<Item = &str> {
        let all = self.config_of(ConfigKind::Cluster);
        all.filter(|it| !is_self(it.1)).map(|it| it.0)
    }

    /// The cluster that an Environment names for itself.
    pub fn declared_cluster(&self, source: &str) -> Option<String> {
        let spec = &self.objects.get(&declared::source_key(source)?)?.spec;
        if !self.has(Feature::Clusters) || !spec.text().contains("\"cluster\"") {
            return None;
        }
        let spec = SourceSpec::from_spec(spec).ok()?;
        spec.own_cluster().map(str::to_owned)
    }

    /// The ownership of an Environment, once it has had a `cluster`.
    pub fn ownership(&self, source: &str) -> Option<&Ownership> {
        self.sources.get(source)?.ownership.as_deref()
    }

    /// The other cluster that runs an Environment or, while none is known to, that it names.
    pub(crate) fn deploying_cluster(&self, source: &str) -> Option<String> {
        let record = self.sources.get(source).filter(|it| it.is_remote())?;
        let named = self.declared_cluster(source);
        let named = named.filter(|it| Some(it.as_str()) != self.own_cluster());
        record.remote().map(|it| it.cluster.clone()).or(named)
    }

    /// The objects that a source owns.
    pub fn objects_of_source<'a>(&'a self, source: &'a str) -> impl Iterator<Item = &'a Object> {
        let all = self.objects.values().map(|it| &**it);
        all.filter(move |it| it.source.as_deref() == Some(source))
    }

    /// Whether an Environment has been deployed here, also by a declaration that was removed since.
    pub(crate) fn has_deployed(&self, source: &str) -> bool {
        let is_applied = self
            .sources
            .get(source)
            .is_some_and(|it| it.applied.is_some());
        is_applied
            || self
                .objects_of_source(source)
                .any(|it| it.key.kind != ROUTE)
    }

    /// The role that an Environment's declaration gives this cluster, which it may not have yet.
    pub(crate) fn due_role(&self, source: &str, is_owner: bool) -> ClusterRole {
        let declared = self.declared_cluster(source);
        let is_named = declared.is_none() || declared.as_deref() == self.own_cluster();
        match (is_owner, is_named) {
            (true, true) => ClusterRole::Owner,
            (true, false) => ClusterRole::Leaving,
            (false, true) => ClusterRole::Claiming,
            (false, false) => ClusterRole::Elsewhere,
        }
    }

    /// The clusters that must have answered before this one claims an Environment: those that may
    /// run it. `None` until the reconciler has read its history.
    pub(crate) fn possible_owners(&self, record: &SourceRecord) -> Option<BTreeSet<String>> {
        let earlier = record.outlook.earlier_clusters.as_ref()?;
        let candidates = record.ownership.iter().flat_map(|it| &it.candidates);
        let mut all: BTreeSet<String> = candidates.chain(&earlier.names).cloned().collect();
        if earlier.was_everywhere || !earlier.is_complete {
            all.extend(self.other_clusters().map(str::to_owned));
        }
        all.retain(|it| Some(it.as_str()) != self.own_cluster());
        Some(all)
    }

    /// Whether an Environment may run in a cluster that is not even known by name.
    pub(crate) fn may_have_unknown_owner(&self, record: &SourceRecord) -> bool {
        let earlier = record.outlook.earlier_clusters.as_ref();
        earlier.is_some_and(|it| it.was_everywhere) && self.other_clusters().next().is_none()
    }

    /// Why this cluster must not apply a revision of a source, if so.
    pub(crate) fn deployment_denial(&self, source: &str) -> Option<String> {
        let is_allowed = match self.ownership(source) {
            None => self.declared_cluster(source).is_none() || self.has_deployed(source),
            Some(ownership) => ownership.role.is_owner() && !ownership.is_stopped(),
        };
        (!is_allowed).then(|| format!("{source} does not run in this cluster"))
    }

    /// Writes an ownership, and announces a change of its fence, its pause or its forwarding.
    pub(crate) fn put_ownership(&mut self, source: &str, ownership: Ownership) {
        let known = self.sources.get(source).map(|it| SourceRecord::clone(it));
        let mut record = known.unwrap_or_default();
        if record.ownership.as_deref() == Some(&ownership) {
            return;
        }
        let before = record.ownership.take().unwrap_or_default();
        let is_announced = before.is_stopped() != ownership.is_stopped()
            || before.is_paused() != ownership.is_paused()
            || before.forward_to != ownership.forward_to;
        self.put_source(SourceRecord {
            name: source.to_owned(),
            ownership: Some(Box::new(ownership)),
            ..record
        });
        if is_announced {
            for key in Vec::from_iter(self.objects_of_source(source).map(|it| it.key.clone())) {
                let at = self.records.index;
                self.journal.touch_object(at, &key);
                self.note_schedule(&key);
                self.resend_to_scheduler(&key);
                self.touch_shared_volume(&key);
            }
            self.next_capacity_version();
        }
    }
}
