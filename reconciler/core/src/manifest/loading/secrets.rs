//! Resolves an object's secret references to files, and rejects secrets where they are not allowed.

use kelson_model::backup_spec;
use kelson_model::code::Code;
use kelson_model::declared::SOURCE;
use kelson_model::interpolation::names;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::route::RouteSpec;
use kelson_model::secret::{
    self, MAX_SECRETS_PER_TASK, SECRET_REF, SECRETS_DIRECTORY, SOURCE_SECRET_POINTERS, SecretName,
    SecretStorage,
};
use kelson_model::spec::find;
use serde_json::Value;

use super::resolve::FileReference;
use crate::manifest::builtin::framework::FRAMEWORK;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::pointer;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::yaml::tree::Node;

/// The argument lists of a template.
const ARGUMENTS: [&str; 6] = [
    "/run/args",
    "/health/command/args",
    "/readiness/command/args",
    "/run/postStart/args",
    "/stop/preStop/args",
    "/roleCheck/args",
];

/// The file references for an object's secrets. Each resolves to the nearest secrets directory that
/// has it, searching upwards from the manifest, and then likewise in the namespace `shared`.
/// `file_of` maps a line to its file.
pub(crate) fn file_refs<'a>(
    file_of: impl Fn(u32) -> &'a str,
    shared: Option<&Namespace>,
    kinds: &Kinds,
    key: &ObjectKey,
    programs: &[String],
    spec: &Value,
    document: &Node,
) -> (Vec<FileReference>, Vec<SpanError>) {
    let of_source = SOURCE_SECRET_POINTERS
        .into_iter()
        .filter(|_| key.kind == SOURCE);
    let mut holders: Vec<String> = of_source.map(str::to_owned).collect();
    holders.extend((key.kind == FRAMEWORK).then(|| "/component/pullSecret".to_owned()));
    if kinds.framework_of(&key.kind).is_none() {
        holders.extend(
            backup_spec::secret_pointers(&key.kind)
                .iter()
                .map(|it| (*it).to_owned()),
        );
    }
    if kinds.is_route(&key.kind) {
        holders.extend(
            RouteSpec::from_spec(&spec.clone().into())
                .unwrap_or_default()
                .secret_pointers(),
        );
    }
    let mut errors = Vec::new();
    for program in programs {
        let own = secret::secret_pointers(spec, program);
        if own.is_empty() {
            continue;
        }
        for (at, what, hint) in invalid_uses(spec, program, &own) {
            let at = format!("/spec{at}");
            let message = format!("{} {what}", pointer::dotted(&at));
            let node = document.at(&at).unwrap_or(document);
            errors.push(SpanError::at_value(Code::BadSecret, node, message, hint));
        }
        holders.extend(own.into_iter().take(MAX_SECRETS_PER_TASK));
    }
    let file_ref = |holder: String| {
        let name = find(spec, &holder)?.get(SECRET_REF)?.as_str()?.to_owned();
        let namespace = key.namespace.clone();
        let secret = SecretName { namespace, name };
        let pointer = format!("/spec{holder}/{SECRET_REF}");
        let file = file_of(document.at(&pointer).unwrap_or(document).position.line);
        let directories = file
            .rmatch_indices('/')
            .filter_map(|(at, _)| file.get(..=at));
        let directories = Vec::from_iter(directories.chain([""]));
        let shared = shared.map(|namespace| SecretName {
            namespace: namespace.clone(),
            name: secret.name.clone(),
        });
        let mut paths = Vec::new();
        for candidate in std::iter::once(&secret).chain(&shared) {
            for directory in &directories {
                let path = |kept| format!("{directory}{}", candidate.path(kept));
                paths.extend(SecretStorage::ALL.map(path));
            }
        }
        Some(FileReference {
            pointer,
            digest_at: format!("{holder}/digest"),
            paths,
            secret: Some(secret),
        })
    };
    (holders.into_iter().filter_map(file_ref).collect(), errors)
}

/// Finds invalid uses of the secrets at the pointers `own`. Each is a pointer, a message and a
/// hint.
fn invalid_uses(spec: &Value, template: &str, own: &[String]) -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    if let Some(at) = own.get(MAX_SECRETS_PER_TASK) {
        let what = format!("exceeds the limit of {MAX_SECRETS_PER_TASK} secrets per task");
        found.push((at.clone(), what, "put several into one file".to_owned()));
    }
    for at in own.iter().map(|holder| format!("{holder}/template")) {
        if find(spec, &at) == Some(&Value::Bool(true)) {
            let hint = "put the secret in an environment variable, and refer to it in `content` as \
                ${NAME}";
            found.push((
                at,
                "is true, but a secret cannot be a template".into(),
                hint.into(),
            ));
        }
    }
    let is_secret = |name: &str| own.contains(&format!("{template}/run/env/{name}"));
    let text = |at: &str| find(spec, at).and_then(Value::as_str).unwrap_or_default();
    let secret_in = |at: &str| {
        names(text(at)).find(|name| {
            is_secret(name)
                || names(text(&format!("{template}/run/env/{name}/template"))).any(is_secret)
        })
    };
    let hostname = format!("{template}/run/hostname");
    if let Some(name) = secret_in(&hostname) {
        found.push((
            hostname,
            format!("uses the secret ${{{name}}}"),
            "use a literal name".to_owned(),
        ));
    }
    if find(spec, &format!("{template}/run/secretArgs")) == Some(&Value::Bool(true)) {
        return found;
    }
    for list in ARGUMENTS.map(|list| format!("{template}{list}")) {
        let count = find(spec, &list)
            .and_then(Value::as_array)
            .map_or(0, Vec::len);
        for at in (0..count).map(|index| format!("{list}/{index}")) {
            if let Some(name) = secret_in(&at) {
                let what = format!(
                    "uses the secret ${{{name}}}, but arguments are visible to other users"
                );
                let mut hint =
                    format!("let the program read its environment; for a shell, $${name}");
                if find(spec, &format!("{template}/run/image")).is_some() {
                    hint += "; or accept that with `run.secretArgs: true`";
                }
                found.push((at, what, hint));
            }
        }
    }
    found
}

/// The message and hint for a secret that has no file at any of `paths`. The last of them is in the
/// widest namespace, where one file serves all instances of a fleet.
pub(crate) fn missing(secret: &SecretName, paths: &[String]) -> (String, String) {
    let widest = paths.last().and_then(|it| {
        let inside = it.strip_prefix(SECRETS_DIRECTORY)?.strip_prefix('/')?;
        inside.rsplit_once('/')?.0.parse::<Namespace>().ok()
    });
    let secret = SecretName {
        namespace: widest.unwrap_or_else(|| secret.namespace.clone()),
        name: secret.name.clone(),
    };
    let SecretName { namespace, name } = &secret;
    let path = secret.path(SecretStorage::Encrypted);
    (
        format!("the commit has no {path} in the manifest's directory or a parent"),
        format!("create it with `kelson secret encrypt {name} -n {namespace}` and commit it"),
    )
}
