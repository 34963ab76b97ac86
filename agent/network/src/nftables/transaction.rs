//! Changes to a table, and their syntax for `nft`.

use std::collections::BTreeMap;
use std::fmt::Display;

/// A script of this size stays within the netlink buffer of an unprivileged user.
const ROOTLESS_SCRIPT_BYTES: usize = 24_000;
/// Keeps each command far below that size.
const ROOTLESS_ELEMENTS_PER_COMMAND: usize = 100;
/// What a command takes for the family and name of its table, and for separators.
const TABLE_NAME_BYTES: usize = 28;

/// What precedes the table's name in a command, and what follows it.
type Command = (&'static str, String);

/// Changes that take effect together.
///
/// They are applied in the order of their dependencies, whatever the order of the calls: new and
/// flushed sets and chains, rules, deleted elements, added elements, and deleted sets and chains.
#[derive(Debug, Default)]
pub struct Transaction {
    declarations: Vec<Command>,
    rules: Vec<Command>,
    /// By the name of their set or map.
    deleted: BTreeMap<String, Vec<String>>,
    added: BTreeMap<String, Vec<String>>,
    removals: Vec<Command>,
}

impl Transaction {
    /// Returns whether it changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.declarations.is_empty()
            && self.rules.is_empty()
            && self.deleted.is_empty()
            && self.added.is_empty()
            && self.removals.is_empty()
    }

    /// Adds an empty set with elements of this type.
    pub fn add_set(&mut self, set: &str, element_type: &str) {
        let set = format!("{set} {{ type {element_type}; }}");
        self.declarations.push(("add set", set));
    }

    /// Deletes a set that no rule uses any longer.
    pub fn delete_set(&mut self, set: &str) {
        self.removals.push(("delete set", set.to_owned()));
    }

    /// Adds an empty chain that only other chains lead to.
    pub fn add_chain(&mut self, chain: &str) {
        self.declarations.push(("add chain", chain.to_owned()));
    }

    /// Adds an empty base chain of the type `filter`.
    pub(super) fn add_filter_chain(&mut self, chain: &str, hook: &str, priority: i32) {
        let chain = format!("{chain} {{ type filter hook {hook} priority {priority}; }}");
        self.declarations.push(("add chain", chain));
    }

    /// Deletes the rules of a chain, except those that this transaction adds.
    pub fn flush_chain(&mut self, chain: &str) {
        self.declarations.push(("flush chain", chain.to_owned()));
    }

    /// Deletes a chain that nothing leads to any longer.
    pub fn delete_chain(&mut self, chain: &str) {
        self.removals.push(("delete chain", chain.to_owned()));
    }

    /// Adds a rule at the end of a chain.
    pub fn append_rule(&mut self, chain: &str, rule: &str) {
        self.rules.push(("add rule", format!("{chain} {rule}")));
    }

    /// Adds a rule at the start of a chain.
    pub(super) fn prepend_rule(&mut self, chain: &str, rule: &str) {
        self.rules.push(("insert rule", format!("{chain} {rule}")));
    }

    /// Adds an element to a set.
    pub fn add_element(&mut self, set: &str, element: impl Display) {
        let elements = self.added.entry(set.to_owned()).or_default();
        elements.push(element.to_string());
    }

    /// Adds an element to a map. To change a value, also delete its key.
    pub fn add_mapping(&mut self, map: &str, key: impl Display, value: impl Display) {
        self.add_element(map, format_args!("{key} : {value}"));
    }

    /// Deletes an element of a set or a map, which must exist.
    pub fn delete_element(&mut self, set: &str, key: impl Display) {
        let keys = self.deleted.entry(set.to_owned()).or_default();
        keys.push(key.to_string());
    }

    /// Splits it into transactions that need no privilege on the host. From the first to the last
    /// of several, the otherwise empty chain `gate` drops packets, so that none meets half of the
    /// change.
    #[must_use]
    pub fn split(self, gate: &str) -> Vec<Self> {
        let size = |(verb, rest): &Command| verb.len() + TABLE_NAME_BYTES + rest.len();
        let commands = Vec::from_iter(self.commands(ROOTLESS_ELEMENTS_PER_COMMAND));
        if commands.iter().map(size).sum::<usize>() <= ROOTLESS_SCRIPT_BYTES {
            return vec![self];
        }
        let close = ("add rule", format!("{gate} drop"));
        let open = ("flush chain", gate.to_owned());
        let (mut parts, mut part, mut bytes) = (Vec::new(), Self::default(), 0);
        for command in [close].into_iter().chain(commands).chain([open]) {
            if bytes + size(&command) > ROOTLESS_SCRIPT_BYTES {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
            bytes += size(&command);
            // The commands are already in order, and one list keeps them so.
            part.declarations.push(command);
        }
        parts.push(part);
        parts
    }

    /// Returns the script for a table, which is given with its family.
    pub(super) fn render(&self, table: &str) -> String {
        let mut script = String::new();
        for (verb, rest) in self.commands(usize::MAX) {
            script.extend([verb, " ", table, " ", &rest, "\n"]);
        }
        script
    }

    fn commands(&self, elements_per_command: usize) -> impl Iterator<Item = Command> {
        let mut elements = Vec::new();
        for (verb, sets) in [
            ("delete element", &self.deleted),
            ("add element", &self.added),
        ] {
            for (set, all) in sets {
                for part in all.chunks(elements_per_command) {
                    elements.push((verb, format!("{set} {{ {} }}", part.join(",\n"))));
                }
            }
        }
        let first = self.declarations.iter().chain(&self.rules).cloned();
        first.chain(elements).chain(self.removals.iter().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_follow_their_dependencies_whatever_the_order_of_the_calls() {
        let mut change = Transaction::default();
        change.delete_chain("old");
        change.add_mapping("servers", "10.0.0.1", "jump new");
        change.delete_element("servers", "10.0.0.1");
        change.append_rule("new", "drop");
        change.add_chain("new");
        assert_eq!(
            change.render("ip t"),
            "add chain ip t new\n\
             add rule ip t new drop\n\
             delete element ip t servers { 10.0.0.1 }\n\
             add element ip t servers { 10.0.0.1 : jump new }\n\
             delete chain ip t old\n"
        );
    }

    #[test]
    fn only_a_large_change_is_split_and_the_gate_is_closed_meanwhile() {
        let scripts = |count| {
            let mut change = Transaction::default();
            (0..count).for_each(|it| change.add_element("tasks", format_args!("e{it}")));
            let parts = change.split("gate");
            Vec::from_iter(
                parts
                    .iter()
                    .map(|it| it.render("ip kelson_policy_01234567")),
            )
        };
        assert!(matches!(&scripts(300)[..], [only] if !only.contains("gate")));
        let parts = scripts(20_000);
        assert!(parts.iter().all(|it| it.len() <= ROOTLESS_SCRIPT_BYTES));
        let all = parts.concat();
        assert!(all.starts_with("add rule ip kelson_policy_01234567 gate drop\n"));
        assert!(all.ends_with("flush chain ip kelson_policy_01234567 gate\n"));
        let is_element = |it: &&str| it.starts_with('e') && *it != "element";
        assert_eq!(all.split_whitespace().filter(is_element).count(), 20_000);
    }
}
