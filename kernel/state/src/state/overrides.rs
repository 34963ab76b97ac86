//! Finds the overrides that apply to a source or an object, including inherited ones.

use kelson_model::code::Code;
use kelson_model::declared;
use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, Override};
use kelson_model::request::Refusal;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::State;
use crate::object::Object;
use crate::reply::refusal;

impl State {
    /// The record of the source whose repository an Environment reads, and whose suspension it
    /// obeys. For an instance of a suspended fleet, that of the fleet.
    pub fn parent_source(&self, source: &str) -> Option<&SourceRecord> {
        if let Some(fleet) = self.suspended_fleet(source) {
            return Some(fleet);
        }
        let parent = declared::parent_of(source, |key| {
            let object = self.objects.get(key)?;
            Some((&object.spec, object.source.as_deref()))
        });
        let parent = parent.filter(|_| self.has(Feature::SourceTracking))?;
        self.sources.get(&parent).map(AsRef::as_ref)
    }

    /// The override that suspends an object, its source or that source's parent.
    pub(crate) fn suspension_of(&self, object: &Object, now: WallTime) -> Option<&Override> {
        let record = self.sources.get(object.source.as_ref()?)?;
        let own = record.suspension(Some(&object.key), now);
        own.or_else(|| record.suspension(None, now))
            .or_else(|| record.inherited_suspension(self.parent_source(&record.name)?, now))
    }

    /// Refuses a change by a principal with only a namespace role, if a cluster-wide operator has
    /// pinned or suspended the object or its source.
    ///
    /// # Errors
    /// There is such an override.
    pub fn check_team_change(&self, key: &ObjectKey, now: WallTime) -> Result<(), Refusal> {
        match self.objects.get(key).and_then(|it| it.source.as_deref()) {
            Some(source) => self.check_team_override(source, Some(key), now),
            None => Ok(()),
        }
    }

    /// Like [`Self::check_team_change`], for a source or one of its objects.
    pub(crate) fn check_team_override(
        &self,
        source: &str,
        object: Option<&ObjectKey>,
        now: WallTime,
    ) -> Result<(), Refusal> {
        let record = self.sources.get(source);
        let Some(record) = record.filter(|_| self.has(Feature::SourceTracking)) else {
            return Ok(());
        };
        let own = record.active_overrides(now).filter(
            |it| !matches!(&it.order, Order::Suspend(Some(other)) if Some(other) != object),
        );
        let parent = self.parent_source(source);
        let inherited = parent.and_then(|it| Some((&it.name, it.suspension(None, now)?)));
        let mut all = own.map(|it| (&record.name, it)).chain(inherited);
        match all.find(|(_, it)| it.binds_team()) {
            Some((source, binding)) => Err(binding_denial(source, binding)),
            None => Ok(()),
        }
    }
}

/// The refusal of a team's request that a cluster-wide operator's override rules out.
pub(crate) fn binding_denial(source: &str, binding: &Override) -> Refusal {
    let message = match &binding.order {
        Order::Suspend(Some(_)) => format!("permission denied: {binding}"),
        Order::Suspend(None) | Order::Pin(_) | Order::Promote(_) | Order::Approve(_) => {
            format!("permission denied: {source} is {binding}")
        }
    };
    let hint = "ask a cluster-wide operator: a namespace role cannot lift their override, or \
                change what it covers";
    refusal(Code::Denied, message, hint)
}
