//! Formats the scope of a change of access for the audit log.

use kelson_model::object::Namespace;

/// The suffix ` in NAMESPACE`; empty for the whole cluster.
pub(super) fn in_namespace(namespace: Option<&Namespace>) -> String {
    namespace.map(|it| format!(" in {it}")).unwrap_or_default()
}
