//! The ownership of DNS aliases within a namespace.

use kelson_model::code::Code;
use kelson_model::discovery::ScopedName;
use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;
use kelson_model::request::Refusal;

use super::State;
use crate::reply::refusal;

/// The entries of a service in the index of aliases.
pub(super) fn claims<'a>(
    service: &'a ScopedName,
    aliases: &'a [String],
) -> impl Iterator<Item = (ScopedName, String)> + 'a {
    aliases
        .iter()
        .map(|it| (service.sibling(it), service.name.clone()))
}

impl State {
    fn claimants<'a>(&'a self, alias: &'a ScopedName) -> impl Iterator<Item = ScopedName> + 'a {
        let from = self
            .service_index
            .aliases()
            .range((alias.clone(), String::new())..);
        from.take_while(move |it| it.0 == *alias)
            .map(|it| alias.sibling(&it.1))
    }

    /// The service that a name is an alias of. A service's own name wins, then the oldest claimant.
    pub fn alias_target(&self, alias: &ScopedName) -> Option<ScopedName> {
        let oldest = self
            .claimants(alias)
            .min_by_key(|it| self.services.get(it).map(|it| it.workload))?;
        self.service(alias)
            .is_none_or(|it| it.is_removed)
            .then_some(oldest)
    }

    /// Describes a name or alias of an object that another service has too.
    pub(crate) fn alias_conflict(&self, key: &ObjectKey) -> Option<String> {
        let object = self.objects.get(key).filter(|it| self.is_service(it))?;
        let own = ScopedName::from_key(key);
        object
            .aliases()
            .iter()
            .chain([&key.name])
            .find_map(|label| {
                let name = own.sibling(label);
                let others = self
                    .claimants(&name)
                    .chain([name.clone()])
                    .filter(|it| *it != own);
                let other = others
                    .filter_map(|it| self.service(&it))
                    .find(|it| !it.is_removed)?;
                Some(format!(
                    "the DNS name {label:?} is also used by {}",
                    other.key
                ))
            })
    }

    /// Checks the objects that a command has just written, so one revision can move an alias.
    ///
    /// # Errors
    /// Two services of a namespace would have the same name.
    pub(crate) fn check_aliases<'a>(
        &mut self,
        written: impl Iterator<Item = &'a ObjectKey>,
    ) -> Result<(), Refusal> {
        if !self.has(Feature::Aliases) {
            return Ok(());
        }
        self.settle_services();
        for key in written.take_while(|_| !self.service_index.aliases().is_empty()) {
            if let Some(why) = self.alias_conflict(key) {
                let hint = "remove it from `network.aliases`, or use separate namespaces";
                return Err(refusal(Code::BadNetwork, format!("{key}: {why}"), hint));
            }
        }
        Ok(())
    }
}
