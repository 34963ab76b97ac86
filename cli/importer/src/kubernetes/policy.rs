//! NetworkPolicies, which become the allow lists of the workloads that they select.
//!
//! *Guarantees*: a peer or port that cannot be converted is denied, and reported.

use std::collections::BTreeSet;

use super::objects::{Object, Objects};
use super::probes::{Listener, is_udp, listener, number};
use super::selector::{has_text, is_empty, matches, matches_with};
use super::workloads::Converted;
use crate::tree::Node;
use crate::workload::Application;
use crate::yaml::{Fields, Yaml, map};

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// Names of pods and namespaces whose work Kelson does itself. No list blocks cluster DNS.
const INGRESS: &[&str] = &["ingress-nginx", "nginx-ingress", "traefik", "ingress"];
const DNS: &[&str] = &["kube-dns", "coredns", "kube-system"];
const PORTS_PER_RULE: usize = 64;
const MAX_RANGE: u16 = 1024;

/// One direction of one workload.
struct List<'a> {
    objects: &'a Objects,
    all: &'a [Converted<'a>],
    own: &'a Converted<'a>,
    is_inbound: bool,
}

fn anywhere() -> Yaml {
    map! {"cidr" => "0.0.0.0/0"}
}

/// In a Kelson rule, a number also matches the port that has it as its `servicePort`.
fn spelled((number, is_udp): Listener, server: Option<&Converted<'_>>) -> Option<Yaml> {
    let ports = || {
        server
            .into_iter()
            .flat_map(|it| it.0.ports())
            .filter(|it| it.is_udp == is_udp)
    };
    if ports().any(|it| it.service == Some(number) && listener(it).0 != number) {
        return ports()
            .find(|it| listener(it).0 == number)
            .map(|it| it.name.as_str().into());
    }
    Some(if is_udp {
        format!("{number}/udp").into()
    } else {
        number.into()
    })
}

fn ports(rule: &Node, server: Option<&Converted<'_>>, app: &mut Application) -> Vec<Yaml> {
    let mut found = Vec::new();
    for entry in rule.get("ports").items() {
        let (port, Some(is_udp)) = (entry.get("port"), is_udp(entry)) else {
            continue;
        };
        let (first, last) = match server.map_or(port.port(), |it| number(&port, it.1)) {
            Some(first) => (first, entry.get("endPort").port().unwrap_or(first)),
            None if port.exists() => {
                found.extend(port.text().filter(|_| server.is_none()).map(Yaml::from));
                continue;
            }
            None => (1, u16::MAX),
        };
        if last.saturating_sub(first) < MAX_RANGE {
            found.extend((first..=last).filter_map(|it| spelled((it, is_udp), server)));
        } else {
            app.action(entry, "a rule has no port ranges, so only the declared ports in this one are allowed; list the others");
            let declared = server.into_iter().flat_map(|it| it.0.ports()).map(listener);
            let inside = declared.filter(|it| (first..=last).contains(&it.0) && it.1 == is_udp);
            found.extend(inside.filter_map(|it| spelled(it, server)));
        }
    }
    found
}

impl<'a> List<'a> {
    fn built_in(&self) -> &'static [&'static str] {
        if self.is_inbound { INGRESS } else { DNS }
    }

    fn namespaces(&self, selector: &Node) -> BTreeSet<String> {
        if !selector.exists() {
            return [self.own.0.namespace.clone()].into();
        }
        let mut known = BTreeSet::from_iter(self.all.iter().map(|it| it.0.namespace.clone()));
        known.extend(self.objects.of_kind("Namespace").map(|it| it.name.clone()));
        known.retain(|name| {
            let object = self
                .objects
                .of_kind("Namespace")
                .find(|it| it.name == *name);
            matches_with(selector, &|key| match key {
                NAME_LABEL => Some(name.clone()),
                _ => object?.node.get("metadata.labels").key(key).peek(),
            })
        });
        // Only the name of a namespace outside the input is known.
        let (labels, terms) = (
            selector.get("matchLabels"),
            selector.get("matchExpressions"),
        );
        if labels.entries().count() + terms.items().len() == 1 {
            let lists = terms
                .items()
                .iter()
                .filter(|it| it.get("key").is(&[NAME_LABEL]) && it.get("operator").is(&["In"]));
            let names = lists
                .flat_map(|it| it.get("values").texts())
                .chain(labels.key(NAME_LABEL).text());
            known.extend(names.filter(|it| !self.built_in().contains(&it.as_str())));
        }
        known
    }

    /// The rules for one peer, each with the workload that it names.
    fn peers(&self, peer: &Node, app: &mut Application) -> Vec<(Yaml, Option<&'a Converted<'a>>)> {
        if let Some(cidr) = peer.get("ipBlock.cidr").text() {
            // Containers have only IPv4.
            let rule = map! {"cidr" => &cidr, "except" => peer.get("ipBlock.except").texts()};
            return Vec::from_iter((!cidr.contains(':')).then_some((rule, None)));
        }
        let (pods, spaces) = (peer.get("podSelector"), peer.get("namespaceSelector"));
        if !pods.exists() && !spaces.exists() {
            return Vec::new();
        }
        peer.accept();
        let is_negated = has_text(peer, &|it| it == "NotIn");
        let is_built_in = |it: &str| self.built_in().contains(&it);
        let names_built_in = !is_negated && has_text(peer, &is_built_in);
        let names_more = [&pods, &spaces].iter().any(|selector| {
            selector
                .get("matchExpressions")
                .items()
                .iter()
                .map(|it| it.get("values"))
                .any(|values| {
                    has_text(&values, &is_built_in) && has_text(&values, &|it| !is_built_in(it))
                })
        });
        let (namespaces, mut found) = (self.namespaces(&spaces), Vec::new());
        if is_empty(&pods) {
            found.extend(namespaces.iter().map(|it| (map! {"namespace" => it}, None)));
        } else {
            for it in self.all.iter().filter(|it| {
                namespaces.contains(&it.0.namespace) && matches(&pods, &it.1.pod_labels())
            }) {
                let namespace = Some(&it.0.namespace).filter(|it| **it != self.own.0.namespace);
                found.push((map! {"workload" => format!("{}/{}", it.0.kind, it.0.name), "namespace" => namespace}, Some(it)));
            }
        }
        let is_unbounded = spaces.exists() && is_empty(&spaces);
        let is_incomplete = (found.is_empty() || is_unbounded) && (!names_built_in || names_more);
        if self.is_inbound && (names_built_in || (is_unbounded && is_empty(&pods))) {
            found.push((map! {"ingress" => true}, None));
        }
        if is_incomplete {
            let list = if self.is_inbound {
                "allowFrom"
            } else {
                "allowTo"
            };
            app.action(peer, &format!("this peer selects pods outside the input, which are denied; add them to network.{list}"));
        }
        found
    }

    fn applies(&self, policy: &Object) -> bool {
        let spec = policy.node.get("spec");
        let (types, wanted) = (
            spec.get("policyTypes"),
            if self.is_inbound { "Ingress" } else { "Egress" },
        );
        let has_type = match types.one_or_many() {
            [] => self.is_inbound || !spec.get("egress").items().is_empty(),
            types => types.iter().any(|it| it.is(&[wanted])),
        };
        has_type
            && policy.namespace == self.own.0.namespace
            && matches(&spec.get("podSelector"), &self.own.1.pod_labels())
    }

    /// The union of all policies; `None` if they allow everything.
    fn rules(&self, app: &mut Application) -> Option<Vec<Yaml>> {
        let (key, side) = if self.is_inbound {
            ("spec.ingress", "from")
        } else {
            ("spec.egress", "to")
        };
        let mut list: Option<Vec<Yaml>> = None;
        for policy in self
            .objects
            .of_kind("NetworkPolicy")
            .filter(|it| self.applies(it))
        {
            policy.node.reject("");
            let list = list.get_or_insert_default();
            for rule in policy.node.get(key).items() {
                // A field that is misspelled or no list must not read as "everything".
                if rule.peek().is_some()
                    || rule.entries().any(|(key, it)| {
                        ![side, "ports"].contains(&key.as_str())
                            || it.one_or_many().len() != it.items().len()
                    })
                {
                    app.error(
                        rule,
                        &format!("a rule has only the lists `{side}` and `ports`"),
                    );
                }
                rule.accept();
                let peers = match rule.get(side).items() {
                    [] => vec![(anywhere(), None)],
                    peers => peers.iter().flat_map(|it| self.peers(it, app)).collect(),
                };
                for (mut peer, other) in peers {
                    if rule.get("ports").items().is_empty() {
                        list.push(peer);
                        continue;
                    }
                    for chunk in ports(
                        rule,
                        if self.is_inbound {
                            Some(self.own)
                        } else {
                            other
                        },
                        app,
                    )
                    .chunks(PORTS_PER_RULE)
                    {
                        peer.set("ports", chunk.to_vec());
                        list.push(peer.clone());
                    }
                }
            }
        }
        list.filter(|it| !it.contains(&anywhere()))
    }
}

pub(super) fn convert(objects: &Objects, all: &mut [Converted<'_>], app: &mut Application) {
    let mut found = Vec::new();
    for own in all.iter() {
        // Kubernetes does not filter the node's network either.
        let list = |is_inbound| {
            own.0.main.has_private_network().then(|| {
                List {
                    objects,
                    all,
                    own,
                    is_inbound,
                }
                .rules(app)
            })?
        };
        let [from, to] = [true, false].map(list);
        if from
            .iter()
            .flatten()
            .any(|it| it.field("cidr") == Yaml::Null)
        {
            app.note(&own.1.node, &format!("{} admits clients by name, which needs root agents in a cluster of several nodes", own.0.name));
        }
        found.push(
            map! {"allowFrom" => from.map(Yaml::Sequence), "allowTo" => to.map(Yaml::Sequence)},
        );
    }
    for ((workload, _), lists) in all.iter_mut().zip(found) {
        workload.network.extend(&lists);
    }
}
