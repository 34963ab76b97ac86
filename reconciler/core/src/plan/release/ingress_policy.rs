//! Whether the allow lists of a backend admit an ingress. It reads only specifications, so it also
//! covers a backend that does not run yet.

use core::net::IpAddr;

use kelson_model::namespace::{NAMESPACE, NamespaceSpec};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::policy::{AllowRule, Peer, RulePort};
use kelson_model::spec::Spec;
use kelson_model::template::{Port, Protocol};

use crate::manifest::Kinds;

/// For each list that protects a port: the object that has it, and the peers that it admits there.
pub(super) struct InboundLists(Vec<(ObjectKey, Vec<Peer>)>);

impl InboundLists {
    pub(super) fn new<'a>(
        backend: &ObjectKey,
        port: &str,
        kinds: &Kinds,
        spec_of: impl Fn(&ObjectKey) -> Option<&'a Spec>,
    ) -> Self {
        let inherited = Vec::from_iter(backend.namespace.ancestors().filter_map(|path| {
            let key = match path.rsplit_once('/') {
                Some((parent, name)) => ObjectKey::new(NAMESPACE, parent.parse().ok()?, name),
                None => ObjectKey::new(NAMESPACE, Namespace::default_namespace(), path),
            };
            let policy = NamespaceSpec::from_spec(spec_of(&key)?).ok()?.network?;
            Some((key, policy.allow_from?))
        }));
        let templates = kinds
            .get(&backend.kind)
            .zip(spec_of(backend))
            .map(|(kind, spec)| kind.reader().read(&spec.value()));
        let mut lists = Vec::new();
        for template in templates.into_iter().flatten().flatten() {
            let Some(port) = template.ports.iter().find(|it| it.name == port) else {
                continue;
            };
            let own = template
                .network
                .policy()
                .and_then(|it| Some((backend.clone(), it.allow_from?)));
            for (owner, list) in inherited.iter().chain(&own) {
                let rules = list.iter().filter(|it| covers(it, port));
                lists.push((owner.clone(), rules.map(|it| it.peer.clone()).collect()));
            }
        }
        Self(lists)
    }

    /// The object whose list denies an ingress. Any `cidr` admits one without known addresses.
    pub(super) fn denied_by(&self, addresses: &[IpAddr]) -> Option<&ObjectKey> {
        let admits = |peer: &Peer| match peer {
            Peer::Ingress => true,
            Peer::Cidr { .. } => {
                addresses.is_empty() || addresses.iter().any(|it| peer.contains(*it))
            }
            Peer::Namespace(_) | Peer::Workload { .. } => false,
        };
        let denying = self.0.iter().find(|(_, peers)| !peers.iter().any(admits));
        denying.map(|(owner, _)| owner)
    }
}

fn covers(rule: &AllowRule, port: &Port) -> bool {
    let numbers = [port.container_port.or(port.port), port.virtual_port()];
    rule.ports.is_empty()
        || rule.ports.iter().any(|it| match it {
            RulePort::Name(name) => *name == port.name,
            RulePort::Number(protocol, number) => {
                *protocol == Protocol::Tcp && numbers.contains(&Some(*number))
            }
        })
}
