//! The chains, sets and elements that the compiler adds to the table, and their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use kelson_agent_network::nftables::Transaction;
use kelson_model::id::Digest;

use super::counted::Counted;

/// A part of the table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Set(String),
    Chain(String),
    /// A set or a map, and a key.
    Element(String, String),
}

/// With the type of a set, the rules of a chain, or the value of a map's element.
pub(super) type Item = (Slot, String);

/// Names a set or a chain after what it stands for. No text of a manifest reaches a script.
pub(super) fn name_for(prefix: &str, meaning: &impl Debug) -> String {
    let digest = Digest::of(format!("{meaning:?}").as_bytes()).to_string();
    format!(
        "{prefix}_{}",
        String::from_iter(digest.chars().rev().take(20))
    )
}

/// What the table contains, besides its fixed part.
#[derive(Debug, Default)]
pub(super) struct Installed(BTreeMap<Slot, String>);

impl Installed {
    /// Returns the transaction that installs the changes of `wanted`.
    pub(super) fn advance<H: Ord>(&mut self, wanted: &mut Counted<H, Item>) -> Transaction {
        let slots: BTreeSet<Slot> = wanted.take_changed().into_iter().map(|it| it.0).collect();
        let mut change = Transaction::default();
        for slot in &slots {
            // Of two values for one key, such as a host port that two agents claim, one wins.
            let first = wanted.items().range((slot.clone(), String::new())..).next();
            let new = first.filter(|(it, _)| it.0 == *slot).map(|(it, _)| &it.1);
            let old = match new {
                Some(value) => self.0.insert(slot.clone(), value.clone()),
                None => self.0.remove(slot),
            };
            match (slot, new) {
                _ if old.as_ref() == new => {}
                (Slot::Set(name), Some(kind)) => change.add_set(name, kind),
                (Slot::Set(name), None) => change.delete_set(name),
                (Slot::Chain(name), _) => {
                    match old {
                        Some(_) => change.flush_chain(name),
                        None => change.add_chain(name),
                    }
                    match new {
                        Some(rules) => rules.lines().for_each(|it| change.append_rule(name, it)),
                        None => change.delete_chain(name),
                    }
                }
                (Slot::Element(set, key), _) => {
                    if old.is_some() {
                        change.delete_element(set, key);
                    }
                    match new {
                        Some(value) if value.is_empty() => change.add_element(set, key),
                        Some(value) => change.add_mapping(set, key, value),
                        None => {}
                    }
                }
            }
        }
        change
    }
}
