//! The schemas, validation and permission checks of the `Source` and `Environment` kinds.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, Git, SOURCE, SourceSpec, Tenancy, declares_source};
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use serde_json::{Value, json};

use super::fleet::{fleet_errors, fleet_fields};
use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::{Location, check_git, check_verify};
use crate::template::check_template;
use crate::window::check_windows;

/// The JSON Schema of a Source.
pub(crate) fn source_schema() -> Value {
    let text = |description: &str| json!({"description": description, "type": "string", "minLength": 1, "maxLength": 1024});
    let own = json!({
        "git": {
            "description": "The repository. Tracks its HEAD unless branch, tag, commit or semver is set.",
            "type": "object", "additionalProperties": false, "required": ["url"],
            "properties": {
                "url": text("https://…, ssh://…, git@host:path or file://…, without a password."),
                "branch": text("Branch to track."),
                "tag": text("Tag to track."),
                "commit": text("Commit to apply: 40 hex digits."),
                "semver": text("Tracks the highest tag in a range, such as '>=1.2, <2'."),
                "path": text("Manifest directory. Default: kelson/ if it exists, otherwise the root."),
                "interval": {
                    "description": "Polling interval, with 10% jitter.",
                    "type": "string", "format": "duration", "default": "30s",
                },
                "maxBytes": {
                    "description": "Total size limit for a commit's manifests, up to 512Mi. Only a source with access to all namespaces can set it. Default: 16Mi.",
                    "type": "string", "format": "bytes",
                },
                "credentials": name("Name of credentials stored on the members."),
                "auth": {
                    "description": "In place of credentials: a secret of the Source's namespace.",
                    "type": "object", "additionalProperties": false, "required": ["secretRef"],
                    "properties": {
                        "secretRef": name("The secret: a token or password for https, a private key for ssh."),
                        "digest": {"description": "The sha256 of the secret's file; filled in from the commit.", "type": "string", "format": "digest"},
                        "username": text("For https. Default: git."),
                        "knownHosts": {"description": "Required for ssh: the server's host keys, as lines of known_hosts.", "type": "string", "minLength": 1, "maxLength": 16384},
                    },
                },
                "webhook": name("Name of the webhook signing secret stored on the members."),
                "webhookSecret": {
                    "description": "In place of webhook: a secret of the Source's namespace.",
                    "type": "object", "additionalProperties": false, "required": ["secretRef"],
                    "properties": {
                        "secretRef": name("The secret, of 16 characters or more."),
                        "digest": {"description": "The sha256 of the secret's file; filled in from the commit.", "type": "string", "format": "digest"},
                    },
                },
            },
        },
        "verify": {
            "description": "Commit signature verification, also for environments that read this repository. Instead of --repo, which has no Source, use `kelson source add --signer`.",
            "type": "object", "additionalProperties": false,
            "properties": {
                "mode": {
                    "description": "If the latest commit lacks a trusted signature, warn reports it and head holds it. strict checks every commit since the applied one.",
                    "type": "string", "enum": ["off", "warn", "head", "strict"], "default": "head",
                },
                "signers": {
                    "description": "Public keys, each an OpenSSH line or an armored OpenPGP block.",
                    "type": "array", "maxItems": 64,
                    "items": {"type": "string", "minLength": 1, "maxLength": 16384},
                },
            },
        },
        "forcePush": {
            "description": "Handling of force pushes, also for environments that read this repository. Always held if verify is head or strict. Default: hold.",
            "type": "string", "enum": ["hold", "warn", "allow"],
        },
        "overlay": name("Overlay to deploy instead of the plain manifests."),
    });
    schema(
        "Source",
        "A git repository that the cluster tracks.",
        "git",
        own,
    )
}

/// The JSON Schema of an Environment.
pub(crate) fn environment_schema() -> Value {
    let mut own = json!({
        "overlay": name("Overlay to deploy."),
        "source": name("Source in this namespace that provides the repository. Default: the declaring repository."),
        "cluster": name("The only cluster that deploys it, as named by `kelson config set cluster`. A change moves it there with its volumes. With `each.files`: the default of the instances. Default: every cluster that declares it."),
        "after": name("Environment in this namespace, in any cluster, where a revision must be healthy first. If omitted, tracks the latest revision."),
        "soak": {
            "description": "How long the revision must stay healthy there.",
            "type": "string", "format": "duration",
        },
    });
    if let (Some(own), Value::Object(more)) = (own.as_object_mut(), fleet_fields()) {
        own.extend(more);
    }
    let description = "A source that deploys one overlay of a repository.";
    let mut schema = schema("Environment", description, "overlay", own);
    for field in ["apply", "approve", "windows"] {
        if let Some(Value::Object(it)) = schema.pointer_mut(&format!("/properties/{field}")) {
            it.remove("default");
            if let Some(Value::String(text)) = it.get_mut("description") {
                text.push_str(" Default: as the source that provides the repository.");
            }
        }
    }
    schema
}

fn name(description: &str) -> Value {
    json!({"description": description, "type": "string", "format": "name"})
}

fn schema(title: &str, description: &str, required: &str, mut own: Value) -> Value {
    let cron =
        |description: &str| json!({"description": description, "type": "string", "maxLength": 256});
    let common = json!({
        "may": {
            "description": "Permissions, limited to those of the declaring source.",
            "type": "object", "additionalProperties": false,
            "properties": {
                "namespaces": {
                    "description": "Allowed namespaces and their descendants. Default: its own, or all if declared in default.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "format": "namespace"},
                },
                "dependOn": {
                    "description": "Further namespaces, with descendants, allowed in dependsOn. This exposes their objects' status.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "format": "namespace"},
                },
                "urls": {
                    "description": "Allowed URL prefixes for nested Sources; * allows all. Default: none, unless it has every namespace.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "minLength": 1, "maxLength": 1024},
                },
                "tcpPorts": {
                    "description": "Ports on which its Routes may listen; 0 allows all. Default: none.",
                    "type": "array", "minItems": 1, "maxItems": 256,
                    "items": {"type": "integer", "minimum": 0, "maximum": 65_535},
                },
                "backupUrls": {
                    "description": "Allowed prefixes of its BackupStores, as ENDPOINT/BUCKET/PREFIX or file:///PATH; `*` allows all. Default: none, unless it has every namespace.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "minLength": 1, "maxLength": 1024},
                },
                "hostAccess": {
                    "description": "Whether its tasks may use `hostPath` and `sandbox: none`, which expose the files of other namespaces. Default: false, unless it has every namespace.",
                    "type": "boolean",
                },
                "authUrls": {
                    "description": "Allowed prefixes of `forwardAuth.url` outside a Route's namespace; `*` allows all. Default: none.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "minLength": 1, "maxLength": 1024},
                },
                "kinds": {
                    "description": "Allowed kinds. `*` excludes Source, Environment, Policy, Framework, Namespace, Cluster, AgentPool and Route, which must be listed. Default: `*`.",
                    "type": "array", "minItems": 1, "maxItems": 64,
                    "items": {"type": "string", "pattern": "^(\\*|[A-Z][A-Za-z0-9]{0,62})$"},
                },
            },
        },
        "apply": {
            "description": "Whether an error blocks its file or the whole revision.",
            "type": "string", "enum": ["isolated", "atomic"], "default": "isolated",
        },
        "approve": {
            "description": "Whether each plan requires manual approval.",
            "type": "string", "enum": ["auto", "manual"], "default": "auto",
        },
        "windows": {
            "description": "Deployment windows. Deny takes precedence. If any allow window exists, all other times are denied.",
            "type": "array", "maxItems": 16,
            "items": {
                "type": "object", "additionalProperties": false, "required": ["duration"],
                "oneOf": [{"required": ["allow"]}, {"required": ["deny"]}],
                "properties": {
                    "allow": cron("Cron expression that starts an allow window."),
                    "deny": cron("Cron expression that starts a deny window."),
                    "duration": {"description": "Window duration.", "type": "string", "format": "duration"},
                    "timeZone": cron("Such as Europe/Paris. Default: UTC."),
                },
            },
        },
        "notify": {
            "description": "Notifications about revisions.",
            "type": "array", "maxItems": 8,
            "items": {
                "type": "object", "additionalProperties": false, "required": ["to"],
                "properties": {
                    "to": name("Name of a receiver configured on the members."),
                    "on": {
                        "description": "Events to send. Default: all.",
                        "type": "array", "maxItems": 16,
                        "items": {"type": "string", "enum": [
                            "applied", "refused", "held", "confirmed", "healthy", "degraded",
                            "overridden", "lifted", "restored", "removed", "edited",
                            "firing", "resolved",
                        ]},
                    },
                    "template": {"description": "Message template, with variables such as ${revision}.", "type": "string", "maxLength": 2000},
                },
            },
        },
        "prune": {
            "description": "With `confirm`, deleting any object that no manifest declares needs confirmation. Default: `auto`.",
            "type": "string", "enum": ["auto", "confirm"],
        },
        "onRemove": {
            "description": "When the source is removed, orphan its objects, or delete those with `prune: auto` after confirmation.",
            "type": "string", "enum": ["orphan", "delete"], "default": "orphan",
        },
    });
    if let (Some(own), Value::Object(common)) = (own.as_object_mut(), common) {
        own.extend(common);
    }
    json!({
        "title": title, "description": description,
        "type": "object", "additionalProperties": false, "required": [required],
        "properties": own,
    })
}

/// Validates a declaration beyond its schema. Each error is a pointer into the specification, a
/// message and a hint.
pub fn declaration_errors(spec: &SourceSpec) -> Vec<(String, String, String)> {
    let mut errors = Vec::new();
    let mut report = |at: &str, message: &str, hint: &str| {
        errors.push((at.to_owned(), message.to_owned(), hint.to_owned()));
    };
    for (field, message, hint) in spec.git.iter().flat_map(check_git) {
        report(&format!("/git/{field}"), &message, &hint);
    }
    for (field, message, hint) in check_verify(&spec.verify) {
        report(&format!("/verify/{field}"), &message, &hint);
    }
    for (at, message) in check_windows(&spec.windows) {
        let field = at.rsplit('/').next().unwrap_or_default();
        report(
            &format!("/windows{at}"),
            &format!("{field} {message}"),
            "see docs/gitops/release.md",
        );
    }
    for (place, recipient) in spec.notify.iter().enumerate() {
        if let Some(Err(message)) = recipient.template.as_deref().map(check_template) {
            let hint = "see docs/gitops/notifications.md";
            report(&format!("/notify/{place}/template"), &message, hint);
        }
    }
    if spec.soak.is_some() && spec.after.is_none() {
        let hint = "set `after` to the preceding Environment";
        report("/soak", "there is no environment to soak in", hint);
    }
    errors.extend(fleet_errors(spec));
    errors
}

/// Checks the Sources and Environments of a commit.
pub fn check_declarations(mut loaded: LoadedCommit) -> LoadedCommit {
    let mut faults = Vec::new();
    for object in loaded
        .objects
        .iter()
        .filter(|it| declares_source(&it.desired.key.kind))
    {
        let errors = match SourceSpec::from_spec(&object.desired.spec) {
            Ok(spec) => declaration_errors(&spec),
            Err(error) => vec![(String::new(), error, "see `kelson schema`".to_owned())],
        };
        faults.extend(errors.into_iter().map(|(at, message, hint)| {
            diagnostic_at(object, &format!("/spec{at}"), Code::BadValue, message, hint)
        }));
        faults.extend(cycle_error(object, &loaded));
    }
    loaded.reject(faults);
    loaded
}

/// The error for an Environment in a cycle of `after` references.
fn cycle_error(object: &LoadedObject, loaded: &LoadedCommit) -> Option<Fault> {
    let own = &object.desired.key;
    let mut seen = BTreeSet::new();
    let mut next = object;
    while seen.insert(&next.desired.key) {
        let after = next.desired.spec.pointer("/after")?;
        let after = ObjectKey::new(ENVIRONMENT, own.namespace.clone(), after.as_str()?);
        next = loaded.object(&after)?;
    }
    (next.desired.key == *own).then(|| {
        let message = format!("{own} is part of a cycle of `after` references");
        let hint = "the first environment has no `after`".to_owned();
        diagnostic_at(object, "/spec/after", Code::Cycle, message, hint)
    })
}

/// Rejects objects that their source may not manage, or that would disclose other tenants' data to
/// it.
pub fn check_permissions(loaded: &mut LoadedCommit, tenancy: &Tenancy) {
    let faults = loaded.objects.iter().filter_map(|object| {
        let (at, message, hint) = object_denial(object, tenancy)
            .or_else(|| dependency_denial(object, tenancy))
            .or_else(|| repository_denial(object, tenancy))?;
        let hint = hint.to_owned();
        Some(diagnostic_at(
            object,
            &at,
            Code::BeyondRights,
            message,
            hint,
        ))
    });
    loaded.reject(faults.collect());
}

/// A permission error: the JSON pointer, a message and a hint.
type Denial = (String, String, &'static str);

fn object_denial(object: &LoadedObject, tenancy: &Tenancy) -> Option<Denial> {
    let reason = tenancy.object_denial(&object.desired.key, &object.desired.spec)?;
    let kind = &*object.desired.key.kind;
    let lacks_kind = reason.contains(&format!("the kind {kind}"));
    let hint = match lacks_kind && kelson_model::declared::RESERVED_KINDS.contains(&kind) {
        true => {
            "grant the source this kind in `spec.may.kinds`, where it is declared; `kelson \
             source add` grants it with `--all-kinds`"
        }
        false => "grant the source more in `spec.may`, where it is declared",
    };
    Some(("/metadata".to_owned(), reason, hint))
}

fn dependency_denial(object: &LoadedObject, tenancy: &Tenancy) -> Option<Denial> {
    let mut named = object.desired.lifecycle.depends_on.iter().enumerate();
    named.find_map(|(index, dependency)| {
        let reason = tenancy.dependency_denial(dependency.namespace.as_ref()?)?;
        let at = format!("/metadata/lifecycle/dependsOn/{index}");
        let hint = "name the namespace in `spec.may.dependOn`, where the source is declared";
        Some((at, reason, hint))
    })
}

fn repository_denial(object: &LoadedObject, tenancy: &Tenancy) -> Option<Denial> {
    if object.desired.key.kind != SOURCE {
        return None;
    }
    let git = SourceSpec::from_spec(&object.desired.spec).ok()?.git?;
    let (message, hint) = fetch_denial(&git, Some(tenancy))?;
    Some(("/spec/git/url".to_owned(), message, hint))
}

/// The reason and hint if the declaring source may not have this repository fetched. A removed
/// source has no permissions. A repository that a member can reach with its own identity may belong
/// to any tenant, and diagnostics would disclose its lines.
pub fn fetch_denial(git: &Git, declarer: Option<&Tenancy>) -> Option<(String, &'static str)> {
    if let Some(message) = declarer.and_then(|it| it.url_denial(&git.url)) {
        let hint = "name the address in `spec.may.urls`, where that source is declared";
        return Some((message, hint));
    }
    if declarer.is_some_and(Tenancy::has_every_namespace) {
        return None;
    }
    if git.max_bytes.is_some() {
        let message = "only a source with access to all namespaces can set `maxBytes`";
        return Some((
            message.to_owned(),
            "remove it, or have an administrator declare the source",
        ));
    }
    let (what, hint) = match Location::parse(&git.url).ok()? {
        Location::File(_) | Location::Http(_) | Location::Git => (
            "is local to the members, or uses an unencrypted protocol",
            "use an https or ssh URL, or have an administrator declare it",
        ),
        Location::Ssh if git.auth.is_none() && git.credentials.is_none() => (
            "uses the members' own SSH key",
            "provide a key with `auth` or `credentials`",
        ),
        Location::Ssh | Location::Https(_) => return None,
    };
    let message =
        format!("only a source with access to all namespaces can declare a repository that {what}");
    Some((message, hint))
}
