//! Detects namespaces whose guarantees or reservations exceed what they can provide. The same rule
//! applies to commits and manual changes.

use std::collections::BTreeMap;
use std::fmt;

use crate::namespace::{NamespaceSpec, describe_amount};
use crate::object::Namespace;

/// The containment rule that is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// Guarantees in a limit.
    GuaranteesInLimit,
    /// Guarantees in the nearest enclosing guarantee.
    GuaranteesInGuarantee,
    /// Reservations, on all their agents together, in a limit.
    ReservationsInLimit,
}

/// One bound on one resource of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bound<'a> {
    /// Its path.
    pub namespace: &'a str,
    /// The name of the resource.
    pub resource: &'a str,
    /// The containment rule.
    pub fit: Fit,
}

/// A violated bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess<'a> {
    /// The bound.
    pub bound: Bound<'a>,
    /// The available amount, in thousandths or bytes.
    pub available: u64,
    /// The promised total.
    pub sum: u64,
    /// The namespaces that it is promised to.
    pub parts: Vec<&'a Namespace>,
}

impl Excess<'_> {
    /// The amount by which the bound is exceeded.
    pub fn amount(&self) -> u64 {
        self.sum.saturating_sub(self.available)
    }
}

impl fmt::Display for Excess<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (namespace, resource) = (self.bound.namespace, self.bound.resource);
        let (has, sum) = (
            describe_amount(resource, self.available),
            describe_amount(resource, self.sum),
        );
        let is = match self.bound.fit {
            Fit::GuaranteesInGuarantee => "is guaranteed",
            Fit::GuaranteesInLimit | Fit::ReservationsInLimit => "is limited to",
        };
        let what = match (self.bound.fit, self.parts.as_slice()) {
            (Fit::ReservationsInLimit, [only]) => format!("reservations of {only}"),
            (Fit::ReservationsInLimit, _) => "its reservations".to_owned(),
            (Fit::GuaranteesInLimit | Fit::GuaranteesInGuarantee, _) => {
                "the guarantees within it".to_owned()
            }
        };
        write!(
            f,
            "namespace {namespace} {is} {has}, but {what} total {sum}"
        )
    }
}

/// Finds all overcommitted bounds among these namespaces.
///
/// A guarantee must fit its own namespace's limit, and the bounds of its ancestors up to the first
/// one with a guarantee, which is checked against the rest itself. Reservations must fit every
/// enclosing limit.
pub fn excesses<'a>(all: &BTreeMap<&'a Namespace, &'a NamespaceSpec>) -> Vec<Excess<'a>> {
    let paths = all.iter().map(|(&own, &spec)| (own.as_str(), spec));
    let by_path: BTreeMap<&'a str, &'a NamespaceSpec> = paths.collect();
    let mut sums: BTreeMap<Bound<'a>, Excess<'a>> = BTreeMap::new();
    for (&own, &spec) in all {
        let mut count =
            |namespace: &'a str, resource: &'a str, fit: Fit, available: u64, more: u64| {
                let bound = Bound {
                    namespace,
                    resource,
                    fit,
                };
                let known = sums.entry(bound).or_insert_with(|| Excess {
                    bound,
                    available,
                    sum: 0,
                    parts: Vec::new(),
                });
                known.sum = known.sum.saturating_add(more);
                if known.parts.last() != Some(&own) {
                    known.parts.push(own);
                }
            };
        let ancestors = own.ancestors();
        let ancestors = ancestors.filter_map(|path| Some((path, *by_path.get(path)?)));
        let ancestors: Vec<(&'a str, &'a NamespaceSpec)> = ancestors.collect();
        for (resource, amount) in spec.guarantee.iter() {
            for &(path, other) in ancestors.iter().rev() {
                let guaranteed = other.guarantee.get(resource);
                if let Some(available) = guaranteed.filter(|_| path != own.as_str()) {
                    count(
                        path,
                        resource,
                        Fit::GuaranteesInGuarantee,
                        available,
                        amount,
                    );
                    break;
                }
                if let Some(available) = other.limit.get(resource) {
                    count(path, resource, Fit::GuaranteesInLimit, available, amount);
                }
            }
        }
        for reservation in &spec.reservations {
            for (resource, each) in reservation.resources.iter().filter(|(_, each)| *each > 0) {
                let amount = each.saturating_mul(u64::from(reservation.agents));
                for &(path, other) in &ancestors {
                    if let Some(available) = other.limit.get(resource) {
                        count(path, resource, Fit::ReservationsInLimit, available, amount);
                    }
                }
            }
        }
    }
    sums.into_values().filter(|it| it.amount() > 0).collect()
}
