//! Substitutes overlay variables, `$(vars.NAME)`, and the `$(each.NAME)` of a fleet's instance in
//! values. Keys cannot contain them.
//!
//! `${NAME}` and `$$` are expanded for the task later, and are left unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;

use super::percentage::Percentage;
use super::render::{Budget, overlay_error};
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::diagnostics::suggestions::nearest;
use crate::manifest::yaml::tree::{Content, Entry, Node, Position, Scalar, truncate};

pub(super) const VARIABLE_PREFIX: &str = "$(vars.";
const EACH_PREFIX: &str = "$(each.";

fn has_reference(text: &str) -> bool {
    text.contains(VARIABLE_PREFIX) || text.contains(EACH_PREFIX)
}

/// Whether a variable's value is not written in an overlay.
fn is_external(value: &Node) -> bool {
    value.position == Position::default()
}

/// The variables in scope, each with its value and position.
#[derive(Debug, Clone, Default)]
pub(super) struct Variables(BTreeMap<String, Arc<(Node, Scalar)>>);

impl Variables {
    /// Sets a variable from outside the overlays, and resolves its references to `each`.
    pub(super) fn define(&mut self, name: &str, value: &Node) -> Result<(), SpanError> {
        let mut node = value.clone();
        self.substitute(&mut node, &mut BTreeSet::new(), &mut Budget::default())?;
        (node.position, node.end, node.alias_range) = Default::default();
        if let Content::Scalar(scalar) = node.content.clone() {
            self.0.insert(name.to_owned(), Arc::new((node, scalar)));
        }
        Ok(())
    }

    /// A variable of an overlay that a value of another type overrides from outside, and that
    /// value.
    pub(super) fn external_mismatch<'a>(
        &'a self,
        overlay: &'a Node,
    ) -> Option<(&'a Entry, &'a Node)> {
        let own = overlay.at("/spec/vars")?.as_mapping()?;
        own.iter().find_map(|entry| {
            let (node, given) = &**self.0.get(&entry.key)?;
            let Content::Scalar(default) = &entry.value.content else {
                return None;
            };
            let differs = discriminant(&given.scalar_type) != discriminant(&default.scalar_type);
            (differs && is_external(node)).then_some((entry, node))
        })
    }

    /// Adds the variables of an inner overlay. Outer values take precedence.
    pub(super) fn with_defaults_from(&self, overlay: &Node) -> Result<Self, SpanError> {
        let mut all = self.clone();
        let own = overlay.at("/spec/vars").and_then(Node::as_mapping);
        let (mut literals, mut derived) = (Vec::new(), Vec::new());
        for entry in own.unwrap_or_default() {
            let Content::Scalar(scalar) = &entry.value.content else {
                continue;
            };
            match Percentage::parse(&scalar.text) {
                Some(percentage) => derived.push((entry, scalar, Some(percentage))),
                None if scalar.text.contains(VARIABLE_PREFIX) => {
                    let message = format!("vars.{} refers to another variable", entry.key);
                    let hint = "use a literal value, or for a size, N% of $(vars.NAME)";
                    return Err(overlay_error(&entry.value, message, hint));
                }
                None => literals.push((entry, scalar, None)),
            }
        }
        for (entry, scalar, percentage) in literals.into_iter().chain(derived) {
            let (mut node, mut own) = (entry.value.clone(), scalar.clone());
            if let Some(percentage) = percentage {
                own.text = all.evaluate(percentage, &node)?;
                node.content = Content::Scalar(own.clone());
            } else if own.text.contains(EACH_PREFIX) && !all.0.contains_key(&entry.key) {
                all.substitute(&mut node, &mut BTreeSet::new(), &mut Budget::default())?;
                if let Content::Scalar(resolved) = &node.content {
                    own = resolved.clone();
                }
            }
            let value = || Arc::new((node, own));
            let (node, given) = &**all.0.entry(entry.key.clone()).or_insert_with(value);
            if discriminant(&given.scalar_type) != discriminant(&scalar.scalar_type) {
                let (name, is, was) = (&entry.key, node.describe(), entry.value.describe());
                let message = format!("vars.{name} is {is}, but overrides {was}");
                let error = overlay_error(
                    node,
                    message,
                    "a variable keeps its type; quotes make a string",
                );
                return Err(error.with_related(entry.value.position, "its type is set here"));
            }
        }
        Ok(all)
    }

    fn evaluate(&self, percentage: Percentage<'_>, node: &Node) -> Result<String, SpanError> {
        let name = percentage.variable;
        let (value, given) = &**self.0.get(name).ok_or_else(|| self.unknown(name, node))?;
        percentage.of(&given.text).ok_or_else(|| {
            let message = format!("vars.{name} is not a size");
            overlay_error(value, message, "write a whole number and a unit: 512Mi")
                .with_related(node.position, "a percentage of it is taken here")
        })
    }

    /// Substitutes variables in a tree, and records which were used.
    pub(super) fn substitute(
        &self,
        node: &mut Node,
        used: &mut BTreeSet<String>,
        budget: &mut Budget,
    ) -> Result<(), SpanError> {
        let scalar = match &mut node.content {
            Content::Scalar(scalar) if has_reference(&scalar.text) => scalar.clone(),
            Content::Scalar(_) => return Ok(()),
            Content::Sequence(items) => {
                let mut items = items.iter_mut();
                return items.try_for_each(|item| self.substitute(item, used, budget));
            }
            Content::Mapping(entries) => {
                return entries.iter_mut().try_for_each(|entry| {
                    if has_reference(&entry.key) {
                        let mut key = entry.value.clone();
                        (key.position, key.end) = (entry.key_range.start, entry.key_range.end);
                        let message =
                            format!("the key {} refers to a variable", truncate(&entry.key));
                        return Err(overlay_error(
                            &key,
                            message,
                            "variables are allowed only in values",
                        ));
                    }
                    self.substitute(&mut entry.value, used, budget)
                });
            }
        };
        let mut text = String::new();
        let mut rest = scalar.text.as_str();
        while let Some((before, from)) = rest.find('$').and_then(|at| rest.split_at_checked(at)) {
            text.push_str(before);
            let each = from
                .strip_prefix("$(")
                .filter(|_| from.starts_with(EACH_PREFIX));
            let Some(inside) = from.strip_prefix(VARIABLE_PREFIX).or(each) else {
                let sign = if from.starts_with("$$") { "$$" } else { "$" };
                text.push_str(sign);
                rest = from.strip_prefix(sign).unwrap_or_default();
                continue;
            };
            let Some((name, after)) = inside.split_once(')') else {
                let message = format!("{} has no closing bracket", truncate(from));
                return Err(overlay_error(node, message, "write $(vars.NAME)"));
            };
            let (value, given) = &**self.0.get(name).ok_or_else(|| self.unknown(name, node))?;
            budget.charge_copy(value, node)?;
            used.insert(name.to_owned());
            // An unquoted scalar that is only a reference takes the variable's type and position.
            if scalar.is_plain && from.len() == scalar.text.len() && after.is_empty() {
                match is_external(value) {
                    true => node.content = value.content.clone(),
                    false => *node = value.clone(),
                }
                return Ok(());
            }
            text.push_str(&given.text);
            rest = after;
        }
        text.push_str(rest);
        node.content = Content::Scalar(Scalar {
            text,
            is_plain: false,
            ..scalar
        });
        Ok(())
    }

    fn unknown(&self, name: &str, node: &Node) -> SpanError {
        let name = truncate(name);
        let hint = match nearest(&name, self.0.keys().map(String::as_str)) {
            Some(suggestion) => format!("did you mean {}?", suggestion.word),
            None if name.starts_with("each.") && self.0.contains_key("each.name") => {
                "an instance has each.name and each.commit; add others to `vars`".to_owned()
            }
            None if name.starts_with("each.") => {
                "only an Environment with `each` sets each.name and each.commit".to_owned()
            }
            None => "give it a value in spec.vars of the overlay".to_owned(),
        };
        overlay_error(node, format!("there is no variable {name}"), &hint)
    }
}
