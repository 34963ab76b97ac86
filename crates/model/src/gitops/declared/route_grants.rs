//! What a source needs a grant for in a Route.

use super::{ENVIRONMENT, SourcePermissions, Tenancy, has_prefix, source_name};
use crate::object::{Namespace, ObjectKey};
use crate::route::{ROUTE, RouteSpec};
use crate::route_validation::RouteError;
use crate::spec::Spec;

/// Whether a declaration has the Route grants of the source that declares it. That holds for an
/// Environment without `may` that reads the same repository, whose authors have them anyway.
pub(super) fn is_inherited(key: &ObjectKey, spec: &Spec) -> bool {
    key.kind == ENVIRONMENT
        && ["/may", "/source"]
            .iter()
            .all(|it| spec.pointer(it).is_none())
}

impl Tenancy {
    /// Makes every source of the chain need Route grants of its own.
    pub fn revoke_inherited_routes(&mut self) {
        for (_, permissions) in &mut self.chain {
            permissions.inherits_routes = false;
        }
    }

    /// The declarations that limit its Routes.
    fn route_limits(&self) -> impl Iterator<Item = &(ObjectKey, SourcePermissions)> {
        self.chain.iter().filter(|(_, it)| !it.inherits_routes)
    }

    /// Why it may not set objects of the built-in kind Route. That kind is not among
    /// [`super::RESERVED_KINDS`], because `*` covers a framework's kind of the same name.
    pub fn route_denial(&self) -> Option<String> {
        let mut chain = self.route_limits();
        let (declaring, _) = chain.find(|(_, it)| !it.kinds.iter().any(|kind| kind == ROUTE))?;
        Some(format!(
            "{} has no grant for Routes",
            source_name(declaring)
        ))
    }

    /// The first host, TCP listener or authentication URL of a Route for which it has no grant.
    pub fn route_field_denial(
        &self,
        namespace: &Namespace,
        spec: &RouteSpec,
    ) -> Option<RouteError> {
        self.route_limits().find_map(|(declaring, may)| {
            let name = source_name(declaring);
            let is_foreign = |host: &String| may.hosts.as_ref().is_some_and(|it| !it.contains(host));
            if let Some((at, host)) = spec.hosts.iter().enumerate().find(|it| is_foreign(it.1)) {
                return Some(RouteError {
                    pointer: format!("/hosts/{at}"),
                    message: format!("{name} has no grant for the host {host:?}"),
                    hint: "a preview gets only the hosts with $(each.name) that its overlay has on the tracked branch; commit this one there first",
                });
            }
            let may_listen = |port| may.tcp_ports.iter().any(|it| [0, port].contains(it));
            let mut listeners = spec.tcp.iter().enumerate();
            if let Some((at, rule)) = listeners.find(|(_, it)| !may_listen(it.listen)) {
                return Some(RouteError {
                    pointer: format!("/tcp/{at}/listen"),
                    message: format!("{name} has no grant for TCP port {}", rule.listen),
                    hint: "list the port in `spec.may.tcpPorts` where the source is declared",
                });
            }
            let (pointer, _) = spec.foreign_auth_urls(namespace).into_iter().find(|&(_, url)| {
                let base = url.split_once('?').map_or(url, |it| it.0);
                !may.auth_urls.iter().any(|it| it == "*" || it == url || has_prefix(base, it))
            })?;
            Some(RouteError {
                pointer,
                message: format!("{name} has no grant for this authentication URL"),
                hint: "list it in `spec.may.authUrls` where the source is declared, or use a service of the Route's namespace",
            })
        })
    }
}
