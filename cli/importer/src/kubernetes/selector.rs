//! Label selectors.

use crate::tree::Node;

fn has_all(wanted: &Node, label: &dyn Fn(&str) -> Option<String>) -> bool {
    wanted
        .entries()
        .all(|(key, value)| label(key) == value.peek())
}

/// The selector of a Service, which matches nothing if it is empty.
pub(super) fn selects(selector: &Node, labels: &Node) -> bool {
    selector.has_entries() && has_all(selector, &|it| labels.key(it).peek())
}

/// Whether a selector has no condition, and so matches everything.
pub(super) fn is_empty(selector: &Node) -> bool {
    selector
        .children()
        .all(|it| it.children().count() == 0 && it.peek().is_none())
}

pub(super) fn matches(selector: &Node, labels: &Node) -> bool {
    matches_with(selector, &|it| labels.key(it).peek())
}

/// Evaluates `matchLabels` and `matchExpressions`.
pub(super) fn matches_with(selector: &Node, label: &dyn Fn(&str) -> Option<String>) -> bool {
    selector.accept();
    let holds = |term: &Node| {
        let value = term.get("key").text().and_then(|it| label(&it));
        let is_listed = value
            .as_ref()
            .is_some_and(|it| term.get("values").texts().contains(it));
        match term.get("operator").text().as_deref() {
            Some("In") => is_listed,
            Some("NotIn") => !is_listed,
            Some("Exists") => value.is_some(),
            Some("DoesNotExist") => value.is_none(),
            _ => false,
        }
    };
    has_all(&selector.get("matchLabels"), label)
        && selector.get("matchExpressions").items().iter().all(holds)
}

/// Whether a string anywhere in a value passes a test.
pub(super) fn has_text(node: &Node, test: &dyn Fn(&str) -> bool) -> bool {
    node.peek().is_some_and(|it| test(&it)) || node.children().any(|it| has_text(it, test))
}
