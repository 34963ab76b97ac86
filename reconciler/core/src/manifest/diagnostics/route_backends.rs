//! Warns of Route rules that cannot serve requests. They are not errors, because another source or
//! a later commit may supply the backend.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::route::{Backend, RouteSpec, Rule};
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::template::Protocol;

use crate::manifest::builtin::route::routes;
use crate::manifest::loading::commit::{LoadedCommit, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;
use crate::observed::Observed;

/// Warns of backends that are missing once the commit is applied to `observed` and `removed` is
/// pruned. A Route outside the commit is reported only if the commit breaks it.
pub fn missing_backends(
    loaded: &LoadedCommit,
    kinds: &Kinds,
    observed: &Observed,
    removed: &BTreeSet<ObjectKey>,
) -> Vec<Fault> {
    let before = |key: &ObjectKey| observed.get(key).map(|it| &it.spec);
    let after = |key: &ObjectKey| {
        let wanted = loaded.object(key).map(|it| &it.desired.spec);
        wanted.or_else(|| before(key).filter(|_| !removed.contains(key)))
    };
    let unknown = loaded
        .in_invalid_files
        .keys()
        .chain(loaded.waiting.iter().map(|it| &it.key));
    let unknown: BTreeSet<_> = unknown
        .map(|it| (it.namespace.clone(), it.name.clone()))
        .collect();
    let gap = |route: &ObjectKey, backend: &Backend| {
        let (namespace, Backend { service, port, .. }) = (&route.namespace, backend);
        let ports = tcp_ports(kinds, namespace, service, after);
        if ports.contains(port) || unknown.contains(&(namespace.clone(), service.clone())) {
            return None;
        }
        let (field, what, hint) = if ports.is_empty() {
            let hint = format!(
                "declare a workload of that name with `ports` in namespace \"{namespace}\", or change the Route"
            );
            ("service", format!("service {service:?}"), hint)
        } else {
            let hint = format!("its TCP ports are: {}", Vec::from_iter(ports).join(", "));
            (
                "port",
                format!("port {port:?} of service {service:?}"),
                hint,
            )
        };
        let existed = tcp_ports(kinds, namespace, service, before).contains(port);
        let cause = if existed {
            "this change removes"
        } else {
            "is not declared"
        };
        let message = format!("{route} forwards to {what}, which {cause}");
        Some(MissingBackend {
            field,
            message,
            hint,
            existed,
        })
    };
    let mut warnings = Vec::new();
    for (object, spec) in routes(loaded, kinds) {
        for (index, rule) in spec.rules.iter().enumerate() {
            for (place, backend) in rule.targets().enumerate() {
                let Some(MissingBackend {
                    field,
                    message,
                    hint,
                    ..
                }) = gap(&object.desired.key, &backend)
                else {
                    continue;
                };
                let at = match rule.service {
                    Some(_) => format!("/spec/rules/{index}/{field}"),
                    None => format!("/spec/rules/{index}/backends/{place}/{field}"),
                };
                warnings.push(diagnostic_at(object, &at, Code::NoBackend, message, hint));
            }
        }
    }
    for (key, live) in observed.iter().filter(|(key, _)| kinds.is_route(&key.kind)) {
        if loaded.object(key).is_none() && !removed.contains(key) {
            let rules = RouteSpec::from_spec(&live.spec).unwrap_or_default().rules;
            let gaps = rules
                .iter()
                .flat_map(Rule::targets)
                .filter_map(|it| gap(key, &it));
            let broken = gaps.filter(|it| it.existed);
            warnings
                .extend(broken.map(|it| Fault::for_file(Code::NoBackend, "", it.message, it.hint)));
        }
    }
    warnings
}

/// A missing backend.
struct MissingBackend {
    field: &'static str,
    message: String,
    hint: String,
    existed: bool,
}

fn tcp_ports<'a>(
    kinds: &Kinds,
    namespace: &Namespace,
    service: &str,
    find: impl Fn(&ObjectKey) -> Option<&'a Spec>,
) -> BTreeSet<String> {
    let templates = kinds.all().filter_map(|(name, kind)| {
        let spec = find(&ObjectKey::new(name, namespace.clone(), service))?;
        Some(kind.reader().read(&spec.value()))
    });
    let ports = templates.flatten().flatten().flat_map(|it| it.ports);
    ports
        .filter(|it| it.protocol != Some(Protocol::Udp))
        .map(|it| it.name)
        .collect()
}

/// Warns of rules whose host and path an earlier Route already has.
pub(super) fn shadowed_rules(loaded: &LoadedCommit, kinds: &Kinds) -> Vec<Fault> {
    let (mut owners, mut warnings) = (BTreeMap::new(), Vec::new());
    for (object, spec) in routes(loaded, kinds) {
        let key = &object.desired.key;
        for (index, rule) in spec.rules.iter().enumerate() {
            for host in &spec.hosts {
                let owner = *owners
                    .entry(format!("{host}{}", rule.prefix()))
                    .or_insert(key);
                if owner != key {
                    let message = format!("{owner} takes precedence for {host}{}", rule.path);
                    let (at, hint) = (
                        format!("/spec/rules/{index}"),
                        "remove one of the two rules",
                    );
                    warnings.push(diagnostic_at(
                        object,
                        &at,
                        Code::SuspiciousValue,
                        message,
                        hint.to_owned(),
                    ));
                }
            }
        }
    }
    warnings
}
