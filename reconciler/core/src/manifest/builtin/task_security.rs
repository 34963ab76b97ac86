//! `spec.security` of a Namespace: its schema, and the check of workloads against it and against
//! the grants of their source.

use std::collections::BTreeMap;

use kelson_model::backup_store::StoreSpec;
use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::grants::missing_grants;
use kelson_model::namespace::{NamespaceSpec, declared_namespace};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::spec::Spec;
use kelson_model::task_security::{TaskSecurity, public_key_body};
use serde_json::{Value, json};

use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::schema::kinds::Kinds;

pub(super) fn schema() -> Value {
    let flag = |description: &str| json!({"description": description, "type": "boolean"});
    let names = |description: &str, pattern: &str| {
        let items = json!({"type": "string", "maxLength": 1024, "pattern": pattern});
        json!({"description": description, "type": "array", "maxItems": 256, "items": items})
    };
    json!({
        "description": "Restrictions on tasks in the namespace and its descendants, which cannot relax them.",
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "sandbox": {
                "description": "With isolated, each task must be a container or set `run.sandbox: isolated`. Default: none.",
                "type": "string", "enum": ["none", "isolated"],
            },
            "grants": {
                "description": "Privileges that containers may ask for. A top-level namespace has none by default; a descendant inherits them and can only narrow them. A trailing * is a wildcard.",
                "type": "object",
                "additionalProperties": false,
                "properties": {
                    "capabilities": names("Linux capabilities without CAP_, such as NET_ADMIN.", "^[A-Z_]*\\*?$"),
                    "sysctls": names("Unsafe sysctls, such as net.core.somaxconn.", "^[a-z0-9_.-]*\\*?$"),
                    "devices": names("Devices or their directories, such as /dev/dri.", "^/dev"),
                },
            },
            "imageKeys": {
                "description": "Public keys in PEM, as in cosign.pub. One of them must have signed each new image, and processes are rejected. Default: no signature is required.",
                "type": "array", "minItems": 1, "maxItems": 16,
                "items": {"type": "string", "maxLength": 4096},
            },
            "allowRoot": flag("If false, no program runs as user 0, and processes without a sandbox must set `run.user`. Default: true."),
            "allowHostNetwork": flag("If false, only containers with a private network can run. Default: true."),
            "allowHostPaths": flag("If false, `hostPath` mounts and processes without a sandbox are rejected. Default: false if `sandbox` is isolated, otherwise true."),
        },
    })
}

/// The security rules that an object declares, with their namespace.
pub fn security_rules(key: &ObjectKey, spec: &Spec) -> Option<(Namespace, TaskSecurity)> {
    Some((
        declared_namespace(key)?,
        NamespaceSpec::from_spec(spec).ok()?.security?,
    ))
}

/// Rejects the workloads that break a rule of the commit or of another source. Without a cluster,
/// `of_others` is `None`, and grants are checked only if the commit has the top-level rules.
pub fn check_security(
    mut loaded: LoadedCommit,
    kinds: &Kinds,
    of_others: Option<&[(Namespace, TaskSecurity)]>,
) -> LoadedCommit {
    let own = loaded
        .objects
        .iter()
        .filter_map(|it| security_rules(&it.desired.key, &it.desired.spec));
    let all: BTreeMap<_, _> = own
        .chain(of_others.into_iter().flatten().cloned())
        .collect();
    let mut faults = Vec::new();
    for object in loaded.objects.iter() {
        let key = &object.desired.key;
        faults.extend(key_errors(object));
        let rules: Vec<_> = key
            .namespace
            .ancestors()
            .filter_map(|path| Some((path, all.get(path)?)))
            .collect();
        if kinds.is_backup_store(&key.kind)
            && StoreSpec::from_spec(&object.desired.spec).is_some_and(|it| it.is_directory())
            && let Some((path, _)) = rules.iter().find(|it| it.1.forbids_host_paths())
        {
            let message = format!(
                "namespace \"{path}\" forbids access to host paths (security.allowHostPaths)"
            );
            faults.push(diagnostic_at(
                object,
                "/spec/url",
                Code::SecurityViolation,
                message,
                "use an s3:// URL".to_owned(),
            ));
        }
        // Most workloads need no grant, and are not parsed here.
        let fields = ["\"capabilities\"", "\"sysctls\"", "\"devices\""];
        let checks_grants = (of_others.is_some() || rules.iter().any(|it| !it.0.contains('/')))
            && fields
                .iter()
                .any(|it| object.desired.spec.text().contains(it));
        let Some(kind) = kinds
            .get(&key.kind)
            .filter(|_| checks_grants || !rules.is_empty())
        else {
            continue;
        };
        let (reader, spec) = (kind.reader(), object.desired.spec.value());
        for (place, template) in reader.pointers(&spec).iter().zip(reader.read(&spec)) {
            // Its framework's validation reports an unreadable template.
            let Ok(template) = template else { continue };
            let missing =
                checks_grants.then(|| missing_grants(&key.namespace, |it| all.get(it), &template));
            for found in rules
                .iter()
                .flat_map(|(path, it)| it.violations(path, &template))
                .chain(missing.unwrap_or_default())
            {
                let at = format!("/spec{place}{}", found.pointer);
                faults.push(diagnostic_at(
                    object,
                    &at,
                    Code::SecurityViolation,
                    found.to_string(),
                    found.fix.to_owned(),
                ));
            }
        }
    }
    loaded.reject(faults);
    loaded
}

/// The errors in the `imageKeys` of a Namespace.
fn key_errors(object: &LoadedObject) -> Vec<Fault> {
    let rules = security_rules(&object.desired.key, &object.desired.spec);
    let keys = rules.map(|it| it.1.image_keys).unwrap_or_default();
    let numbered = keys.iter().enumerate();
    let invalid = numbered.filter(|(_, key)| public_key_body(key).is_none());
    let error = |(index, key): (usize, &String)| {
        let hint = match key.contains("PRIVATE KEY") {
            true => "use cosign.pub; replace this private key if it was committed",
            false => "paste one whole cosign.pub, from BEGIN PUBLIC KEY to END PUBLIC KEY",
        };
        diagnostic_at(
            object,
            &format!("/spec/security/imageKeys/{index}"),
            Code::BadValue,
            "this is not a public key in PEM".to_owned(),
            hint.to_owned(),
        )
    };
    invalid.map(error).collect()
}

/// Rejects the workloads that access their node's files without a grant of their source.
pub fn check_host_access(loaded: &mut LoadedCommit, kinds: &Kinds, tenancy: &Tenancy) {
    let mut faults = Vec::new();
    for object in loaded.objects.iter() {
        let desired = &object.desired;
        // Most workloads need no grant, and are not parsed here.
        let has = |text| desired.spec.text().contains(text);
        let is_suspect =
            !tenancy.has_every_namespace() && (has("\"hostPath\"") || has("\"sandbox\""));
        let Some(kind) = kinds.get(&desired.key.kind).filter(|_| is_suspect) else {
            continue;
        };
        let (reader, spec) = (kind.reader(), desired.spec.value());
        for (place, template) in reader.pointers(&spec).iter().zip(reader.read(&spec)) {
            for (at, why) in template
                .iter()
                .flat_map(|it| tenancy.host_access_denials(it))
            {
                let (at, hint) = (format!("/spec{place}{at}"), Tenancy::HOST_ACCESS_HINT);
                faults.push(diagnostic_at(
                    object,
                    &at,
                    Code::BeyondRights,
                    why,
                    hint.to_owned(),
                ));
            }
        }
    }
    loaded.reject(faults);
}
