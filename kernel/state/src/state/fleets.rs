//! Answers queries about fleets and their instances.

use std::collections::BTreeSet;

use kelson_model::declared::{self, ENVIRONMENT, Git, Instance, SourceSpec};
use kelson_model::feature::Feature;
use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::Order;
use kelson_model::quantity::Millis;
use kelson_model::secret::SecretName;
use kelson_model::source::SourceRecord;

use super::State;
use crate::object::Object;

impl State {
    pub(super) fn declaring_object(&self, source: &str) -> Option<&Object> {
        let object = self.objects.get(&declared::source_key(source)?)?;
        self.has(Feature::Fleets).then_some(&**object)
    }

    /// Whether a source is an Environment with `each`.
    pub fn is_fleet(&self, source: &str) -> bool {
        let object = self.declaring_object(source);
        object.is_some_and(|it| declared::is_fleet(&it.key, &it.spec))
    }

    /// How long a Source, or a fleet of one, may take to notice a push. With a webhook, that is at
    /// most the default interval.
    pub(crate) fn fetch_delay(&self, source: &str) -> Option<Millis> {
        let repository = if self.is_fleet(source) {
            self.parent_source(source)?.name.as_str()
        } else if declared::source_key(source)?.kind == declared::SOURCE {
            source
        } else {
            return None;
        };
        let git = self.declaration(repository)?.git?;
        let interval = git.interval.unwrap_or(Git::DEFAULT_INTERVAL);
        Some(
            match git.webhook.is_some() || git.webhook_secret.is_some() {
                true => interval.min(Git::DEFAULT_INTERVAL),
                false => interval,
            },
        )
    }

    /// The fleet of a source that is an instance, and what the fleet has set. Manual edits are
    /// ignored, because only a fleet's permissions to set it are checked.
    pub fn instance(&self, source: &str) -> Option<(&str, Instance)> {
        let object = self.declaring_object(source)?;
        let instance = Instance::of(&object.key, object.accepted_spec())?;
        Some((object.source.as_deref()?, instance))
    }

    /// The record of an instance's fleet, if that has a suspension.
    pub(super) fn suspended_fleet(&self, source: &str) -> Option<&SourceRecord> {
        let owner = self.declaring_object(source)?.source.as_ref()?;
        let record = self.sources.get(owner)?;
        let mut orders = record.overrides.iter().map(|it| &it.order);
        let is_suspended = orders.any(|it| *it == Order::Suspend(None));
        (is_suspended && self.is_fleet(owner)).then_some(&**record)
    }

    /// The revision that an instance is about to read. Its status describes an earlier one.
    pub(crate) fn unread_revision(&self, record: &SourceRecord) -> Option<Revision> {
        let (_, instance) = self.instance(&record.name)?;
        let is_free = record.overrides.is_empty() && record.holds.is_empty();
        let known = [record.observed.as_ref(), record.applied.as_ref()];
        (instance.revision).filter(|it| is_free && !known.contains(&Some(it)))
    }

    /// The object whose backups fill the new volumes of a preview's object, while its fleet may
    /// manage that object's namespace.
    pub fn seed_of(&self, key: &ObjectKey) -> Option<ObjectKey> {
        let (fleet, instance) = self.instance(self.objects.get(key)?.source.as_ref()?)?;
        let from = instance.restore_from?;
        let is_allowed = from.objects.contains(&format!("{}/{}", key.kind, key.name))
            && self.tenancy(fleet)?.covers(&from.namespace);
        is_allowed.then(|| ObjectKey::new(&key.kind, from.namespace, &key.name))
    }

    /// The secret of the same name that a fleet shares with the instance in a secret's namespace.
    pub fn shared_secret(&self, secret: &SecretName) -> Option<SecretName> {
        let index = &self.directory.environments;
        let candidates = index.deploying_to(secret.namespace.as_str())?;
        let namespace = candidates.iter().find_map(|key| {
            let spec = SourceSpec::from_spec(self.objects.get(key)?.accepted_spec()).ok()?;
            spec.instance?.shared_secrets
        })?;
        let name = secret.name.clone();
        Some(SecretName { namespace, name })
    }

    /// A superset of the Environments that have, or had, a `cluster`.
    pub(crate) fn placement_candidates(&self) -> BTreeSet<ObjectKey> {
        let owned = self.sources.iter().filter(|it| it.1.ownership.is_some());
        let owned = owned.filter_map(|it| declared::source_key(it.0));
        let owned = owned.filter(|it| it.kind == ENVIRONMENT && self.objects.contains_key(it));
        let declaring = self.directory.environments.placed.iter().cloned();
        owned.chain(declaring).collect()
    }
}
