//! The stored record of an object: its desired and active specification, generations and scheduler
//! status.

pub(crate) mod blame;
pub(crate) mod policy_history;
mod releases;
mod rollback;
mod scale;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::Vector;
use kelson_model::drift::{ManualChanges, ManualField, is_within};
use kelson_model::id::{Digest, Index, Revision, WorkloadId};
use kelson_model::object::{Health, Lifecycle, ObjectKey, Origin, RolloutState, Sync};
use kelson_model::principal::Principal;
use kelson_model::spec::Spec;
use kelson_model::template::TaskTemplate;
use kelson_model::template_reader::TemplateReader;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::workload_record::GenerationInfo;
use kelson_scheduler_api::WorkloadRow;
use serde::Deserialize;
use serde_json::{Map, Value};

pub use self::rollback::Rollback;
pub use self::scale::ScaleState;

/// One object.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Object {
    /// Its kind, namespace and name.
    pub key: ObjectKey,
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// `metadata.lifecycle`.
    pub lifecycle: Lifecycle,
    /// The location of its manifest in git.
    pub origin: Option<Origin>,
    /// The active, normalised specification.
    pub spec: Spec,
    /// The digest of the last specification accepted from git. It differs from that of `spec` after
    /// a manual edit. `None` if there is no desired state, or it is unknown.
    pub desired: Option<Digest>,
    /// The source that owns it.
    pub source: Option<String>,
    /// The revision that it was last accepted from.
    pub revision: Option<Revision>,
    /// Starts at 1 and increases with each change of `spec`.
    pub generation: u64,
    /// When `generation` was created or, for a Cluster, last retried.
    pub generation_since: ClusterTime,
    /// Its workload ID, if a framework handles its kind.
    pub workload: Option<WorkloadId>,
    /// The newest generations, oldest first.
    pub history: Vector<Arc<Generation>>,
    /// The generation that its scheduler last declared good; 0: none.
    pub good_generation: u64,
    /// A generation that its scheduler has rolled back.
    pub quarantine: Option<Quarantine>,
    /// The status that its scheduler last reported.
    pub status: Status,
    /// Who changed `spec` last.
    pub changed_by: Principal,
    /// When `spec` last changed, for display.
    pub changed_at: WallTime,
    /// No manifest declares it any more. It is deleted once its tasks have terminated.
    pub is_removed: bool,
    /// Manual edits since the last specification was accepted from git.
    #[serde(default)]
    pub by_hand: Option<Arc<ManualChanges>>,
    /// The digest of the specification as written in git, before normalisation, if known.
    #[serde(default)]
    pub written: Option<Digest>,
    /// The entry that last changed the row that its scheduler sees; 0 if the whole row is new to
    /// the scheduler.
    #[serde(default)]
    pub row_changed: Index,
    /// A rollback, which lasts until git has a new release.
    #[serde(skip)]
    pub rollback: Option<Arc<Rollback>>,
    /// Present while the autoscaler sets its count.
    #[serde(skip)]
    pub scale: Option<Arc<ScaleState>>,
}

/// One generation of a specification.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Generation {
    /// Its number.
    pub number: u64,
    /// The normalised specification.
    pub spec: Spec,
    /// The task templates in it, in the order of the kind's description.
    pub templates: Vec<Arc<TaskTemplate>>,
    /// Their content ids.
    pub template_ids: Vec<u64>,
    /// Present once the workload has been restarted, or a pull secret rotated.
    #[serde(skip)]
    pub restart: Option<Restart>,
    /// Its origin and outcome; recorded for workloads from cluster version 4 on.
    #[serde(skip)]
    pub info: Option<GenerationInfo>,
    /// 0 below cluster version 5; see [`Generation::release`].
    #[serde(skip)]
    pub(crate) release: u64,
    /// Whether its scheduler has quarantined it in favour of another release.
    #[serde(skip)]
    pub(crate) has_failed: bool,
}

impl Generation {
    /// The specification that schedulers read and that the template IDs come from.
    pub fn effective_spec(&self) -> &Spec {
        self.restart.as_ref().map_or(&self.spec, |it| &it.spec)
    }
}

/// Marks the templates of a restarted workload. Every scheduler sees an ordinary change of the
/// environment, while the specification that is compared with git stays the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restart {
    /// How often the workload has been restarted.
    pub count: u64,
    /// The generation's specification, with `count` as `KELSON_RESTART` in every template unless
    /// it is 0, and with the first digest of each pull secret.
    pub spec: Spec,
}

impl Restart {
    fn new(count: u64, spec: &Spec, reader: TemplateReader<'_>) -> Self {
        let mut spec = spec.value();
        for place in reader.pointers(&spec) {
            if let Some(Value::Object(run)) = spec.pointer_mut(&format!("{place}/run"))
                && let Value::Object(env) = run.entry("env").or_insert(Value::Object(Map::new()))
            {
                env.insert("KELSON_RESTART".to_owned(), count.to_string().into());
            }
        }
        Self {
            count,
            spec: spec.into(),
        }
    }
}

/// A specification that was marked failed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Quarantine {
    /// Its generation.
    pub generation: u64,
    /// Its digest: the same specification under a new number stays quarantined.
    pub spec: Digest,
    /// Its digest as written in git, so that a change of defaults does not lift the quarantine.
    #[serde(default)]
    pub written: Option<Digest>,
    /// Why it failed.
    pub reason: String,
}

/// The status that a scheduler reported for a workload.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Status {
    /// The observed generation.
    pub generation: u64,
    /// The workload's health.
    pub health: Health,
    /// The state of its rollout.
    pub rollout: RolloutState,
    /// A one-word reason; may be empty.
    pub reason: String,
    /// A one-sentence explanation; may be empty.
    pub message: String,
}

impl Object {
    /// The generation with this number, if it is still retained.
    pub fn generation_of(&self, number: u64) -> Option<&Arc<Generation>> {
        self.history
            .iter()
            .rev()
            .find(|generation| generation.number == number)
    }

    /// Whether its newest or its last good generation has ports, which makes it a service.
    pub fn has_ports(&self) -> bool {
        let current = self
            .history
            .last()
            .into_iter()
            .chain(self.generation_of(self.good_generation));
        let mut templates = current.flat_map(|it| &it.templates);
        self.workload.is_some() && templates.any(|it| !it.ports.is_empty())
    }

    /// The templates of its newest generation.
    pub fn newest_templates(&self) -> impl Iterator<Item = &Arc<TaskTemplate>> {
        self.history.last().into_iter().flat_map(|it| &it.templates)
    }

    /// The DNS aliases that it asks for.
    pub fn aliases(&self) -> Vec<String> {
        let all = self.newest_templates().flat_map(|it| &it.network.aliases);
        all.filter(|it| !self.is_removed && **it != self.key.name)
            .cloned()
            .collect()
    }

    /// Whether the active specification matches git and is not quarantined.
    pub fn sync(&self) -> Sync {
        match &self.desired {
            _ if self.is_removed || self.rollback.is_some() => Sync::OutOfSync,
            None => Sync::Unknown,
            Some(_) if self.by_hand.is_none() && self.quarantine.is_none() => Sync::Synced,
            Some(_) => Sync::OutOfSync,
        }
    }

    /// The specification accepted from git, without later manual edits.
    pub fn accepted_spec(&self) -> &Spec {
        match &self.by_hand {
            Some(edits) => &edits.accepted,
            None => &self.spec,
        }
    }

    /// Records the desired state from git and clears manual edits. A quarantine is lifted unless
    /// the specification equals the quarantined one, as written or after normalisation.
    pub(crate) fn accept_desired(&mut self, digest: Digest, written: Option<Digest>) {
        self.by_hand = None;
        self.quarantine = self.quarantine.take().filter(|quarantine| {
            quarantine.spec == digest || written.is_some() && quarantine.written == written
        });
        if let Some(quarantine) = &mut self.quarantine {
            quarantine.spec = digest.clone();
        }
        self.desired = Some(digest);
        self.written = written;
    }

    /// Records who edited a field, after [`Object::put_spec`] has replaced `before`. If the desired
    /// state is unknown, there is no baseline and nothing is recorded.
    pub(crate) fn record_manual_edit(&mut self, before: &Spec, field: ManualField) {
        if self.desired.is_none() {
            return;
        }
        let known = self.by_hand.take().map(Arc::unwrap_or_clone);
        let mut edits = known.unwrap_or_else(|| ManualChanges {
            accepted: before.clone(),
            fields: Vec::new(),
        });
        if edits.accepted == self.spec {
            return;
        }
        let at = |spec: &Spec, path: &str| spec.pointer(path.strip_prefix("/spec")?);
        let differs =
            |field: &ManualField| at(&edits.accepted, &field.path) != at(&self.spec, &field.path);
        let mut fields: Vec<ManualField> = std::mem::take(&mut edits.fields);
        fields.retain(|known| !is_within(&known.path, &field.path));
        fields.push(field);
        fields.retain(differs);
        let surplus = fields.len().saturating_sub(ManualChanges::MAX_FIELDS);
        edits.fields = fields.split_off(surplus);
        self.by_hand = Some(Arc::new(edits));
    }

    /// Treats the value that the owner of an ignored field has set as if it came from git.
    pub(crate) fn accept_ignored_field(&mut self, accepted: Spec, path: &str) {
        let Some(edits) = self.by_hand.take() else {
            return;
        };
        self.desired = Some(accepted.digest());
        if accepted != self.spec {
            let mut fields = edits.fields.clone();
            fields.retain(|field| !is_within(&field.path, path));
            self.by_hand = Some(Arc::new(ManualChanges { accepted, fields }));
        }
    }

    /// Backfills the manual edits of a record stored before they were tracked, by finding the
    /// accepted specification among its generations. If it is not there, the desired state and
    /// later edits are unknown until the object is accepted again. `None` if the record is
    /// complete.
    pub(crate) fn backfilled(&self) -> Option<Self> {
        if self.desired.is_none() && self.by_hand.is_some() && !self.is_removed {
            return Some(Self {
                by_hand: None,
                ..self.clone()
            });
        }
        let desired = self.desired.as_ref().filter(|_| self.by_hand.is_none())?;
        if *desired == self.spec.digest() {
            return None;
        }
        let mut kept = self.history.iter().rev();
        let Some(accepted) = kept.find(|kept| kept.spec.digest() == *desired) else {
            return Some(Self {
                desired: None,
                ..self.clone()
            });
        };
        let edits = ManualChanges {
            accepted: accepted.spec.clone(),
            fields: vec![ManualField {
                path: "/spec".to_owned(),
                by: self.changed_by.clone(),
                at: self.changed_at,
            }],
        };
        Some(Self {
            by_hand: Some(Arc::new(edits)),
            ..self.clone()
        })
    }

    /// The quarantined generation; 0: none.
    pub fn quarantined_generation(&self) -> u64 {
        self.quarantine
            .as_ref()
            .map_or(0, |quarantine| quarantine.generation)
    }

    /// Whether the newest generation has a separate copy of the active specification, as after
    /// reading a snapshot.
    pub(crate) fn has_duplicate_spec(&self) -> bool {
        self.history
            .last()
            .is_some_and(|newest| newest.spec == self.spec && !newest.spec.ptr_eq(&self.spec))
    }

    /// Makes the newest generation share the allocation of the active specification.
    pub(crate) fn share_spec(&mut self) {
        if let Some(newest) = self.history.back_mut() {
            Arc::make_mut(newest).spec = self.spec.clone();
        }
    }

    /// Activates a specification as the next generation, unless it equals the current one. Returns
    /// whether anything changed.
    pub(crate) fn put_spec(
        &mut self,
        spec: &Spec,
        reader: TemplateReader<'_>,
        now: ClusterTime,
        by: &Principal,
        at: WallTime,
    ) -> bool {
        if self.generation > 0 && self.spec == *spec {
            return false;
        }
        self.spec = spec.clone();
        self.generation += 1;
        self.generation_since = now;
        self.changed_by = by.clone();
        self.changed_at = at;
        let digest = spec.digest();
        if let Some(quarantine) = &mut self.quarantine
            && quarantine.spec == digest
        {
            quarantine.generation = self.generation;
        }
        self.bind_templates(reader);
        true
    }

    /// Parses the templates of the newest generation again. Called when the generation or the
    /// kind's description changes.
    pub(crate) fn bind_templates(&mut self, reader: TemplateReader<'_>) {
        self.bind_restarted(reader, self.restarts());
    }

    /// Starts a generation with the same specification and different templates.
    pub(crate) fn restart(&mut self, reader: TemplateReader<'_>, now: ClusterTime) {
        self.generation += 1;
        self.generation_since = now;
        self.bind_restarted(reader, self.restarts() + 1);
    }

    fn restarts(&self) -> u64 {
        self.history.last().map_or(0, |it| it.restarts())
    }

    fn bind_restarted(&mut self, reader: TemplateReader<'_>, restarts: u64) {
        let mut restart = (restarts > 0).then(|| Restart::new(restarts, &self.spec, reader));
        // Templates are identified by index, so if one cannot be parsed, none is used.
        let parse = |spec: &Value| -> Vec<Arc<TaskTemplate>> {
            let templates = reader.read(spec).into_iter().map(|it| it.map(Arc::new));
            templates.collect::<Result<_, _>>().unwrap_or_default()
        };
        let mut spec = restart.as_ref().map_or(&self.spec, |it| &it.spec).value();
        let templates = parse(&spec);
        let mut identified = templates.clone();
        if let Some(last) = self.history.last()
            && crate::pull_secrets::hide_rotation(&mut spec, last.effective_spec(), reader)
        {
            identified = parse(&spec);
            restart = Some(Restart {
                count: restarts,
                spec: spec.into(),
            });
        }
        let template_ids = identified.iter().map(|it| it.content_id()).collect();
        let number = self.generation;
        let known = self.generation_of(number).cloned();
        self.history
            .retain(|generation| generation.number != number);
        self.history.push_back(Arc::new(Generation {
            number,
            spec: self.spec.clone(),
            templates,
            template_ids,
            restart,
            info: known.as_ref().and_then(|it| it.info.clone()),
            release: known.as_ref().map_or(0, |it| it.release),
            has_failed: known.is_some_and(|it| it.has_failed),
        }));
        self.assign_releases(reader);
        self.prune_history(reader.version);
    }
}

/// The scheduler's row for an object. `kind` is the index of its kind in the framework's
/// description.
pub fn row_of(object: &Object, kind: u32) -> Option<WorkloadRow> {
    let template_id = |number: u64| {
        object
            .generation_of(number)
            .and_then(|generation| generation.template_ids.first().copied())
    };
    Some(WorkloadRow {
        id: object.workload?,
        generation: object.generation,
        good_generation: object.good_generation,
        quarantined_generation: object.quarantined_generation(),
        template_id: template_id(object.generation).unwrap_or(0),
        good_template_id: template_id(object.good_generation).unwrap_or(0),
        generation_since: object.generation_since,
        kind,
        is_gone: object.is_removed,
    })
}

/// Whether a Framework references this component.
pub(crate) fn references_component(object: &Object, component: &Digest) -> bool {
    let named = object.spec.pointer("/digest");
    named.is_some_and(|named| named.as_str() == Some(component.to_string().as_str()))
}

#[cfg(test)]
pub(crate) mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::object::Namespace;
    use kelson_scheduler_api::RETAINED_GENERATIONS;
    use serde_json::json;

    /// A Service as it was accepted from git.
    pub(crate) fn object(spec: Spec) -> Object {
        let by = Principal::reconciler();
        let mut object = Object {
            key: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
            labels: BTreeMap::new(),
            lifecycle: Lifecycle::default(),
            origin: None,
            spec: Spec::default(),
            desired: Some(spec.digest()),
            source: None,
            revision: None,
            generation: 0,
            generation_since: ClusterTime(0),
            workload: None,
            history: Vector::new(),
            good_generation: 0,
            quarantine: None,
            status: Status::default(),
            changed_by: by.clone(),
            changed_at: WallTime(0),
            is_removed: false,
            by_hand: None,
            written: None,
            row_changed: Index(0),
            rollback: None,
            scale: None,
        };
        object.put_spec(
            &spec,
            TemplateReader::newest(None),
            ClusterTime(0),
            &by,
            WallTime(0),
        );
        object
    }

    #[test]
    fn manual_edits_of_a_legacy_record_are_backfilled_from_its_generations() {
        let mut object = object(json!({"instances": 1}).into());
        assert!(object.backfilled().is_none(), "nothing was changed");
        let alice = Principal::new("alice", "cli");
        let edits = json!({"instances": 2}).into();
        object.put_spec(
            &edits,
            TemplateReader::newest(None),
            ClusterTime(1),
            &alice,
            WallTime(1),
        );
        let completed = object.backfilled().unwrap();
        assert_eq!(completed.accepted_spec().value(), json!({"instances": 1}));
        let who = completed
            .by_hand
            .as_ref()
            .unwrap()
            .author_of("/spec/instances");
        assert_eq!(who, Some(&alice));
        assert!(completed.backfilled().is_none());
    }

    #[test]
    fn desired_state_is_unknown_if_no_generation_matches_it() {
        let mut object = object(json!({"instances": 1}).into());
        let alice = Principal::new("alice", "cli");
        for n in 2..=2 + u64::try_from(RETAINED_GENERATIONS).unwrap() {
            let edits = json!({"instances": n}).into();
            object.put_spec(
                &edits,
                TemplateReader::newest(None),
                ClusterTime(n),
                &alice,
                WallTime(n),
            );
        }
        assert!(object.generation_of(1).is_none());
        let completed = object.backfilled().unwrap();
        assert_eq!(completed.sync(), Sync::Unknown);
        assert!(completed.backfilled().is_none());
        // Later manual edits are dropped from the record, because their baseline is unknown.
        let mut noted = completed.clone();
        noted.by_hand = Some(Arc::new(ManualChanges {
            accepted: json!({"instances": 3}).into(),
            fields: Vec::new(),
        }));
        assert_eq!(noted.backfilled().unwrap().by_hand, None);
        // A manual edit does not establish a desired state either.
        let mut changed = completed.clone();
        let edits = json!({"instances": 99}).into();
        changed.put_spec(
            &edits,
            TemplateReader::newest(None),
            ClusterTime(99),
            &alice,
            WallTime(99),
        );
        let field = ManualField {
            path: "/spec/instances".to_owned(),
            by: alice,
            at: WallTime(99),
        };
        changed.record_manual_edit(&completed.spec, field);
        assert_eq!((&changed.by_hand, changed.sync()), (&None, Sync::Unknown));
        // Accepting a specification from git does.
        let mut accepted = completed.clone();
        let digest = accepted.spec.digest();
        accepted.accept_desired(digest, None);
        assert_eq!(accepted.sync(), Sync::Synced);
    }
}
