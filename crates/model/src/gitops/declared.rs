//! The specifications, names and permissions of sources declared by `kind: Source` and `kind:
//! Environment`.
//!
//! The `--repo` source has a plain name, `dev`, and full permissions. A declared source is named
//! after its object: `Source/shop`, `Environment/shop/prod`.

mod backup_grants;
mod fleet;
mod host_grants;
mod inheritance;
mod route_grants;
mod selection;

pub use fleet::{
    EACH_COMMIT, EACH_NAME, Each, FleetStep, Instance, InstanceOrigin, PullRequestFilter,
    RestoreFrom, is_fleet,
};
pub use inheritance::{effective_spec, parent_of};
pub use selection::selection_digest;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::CLUSTER;
use crate::id::Digest;
use crate::namespace::NAMESPACE;
use crate::object::{Namespace, ObjectKey};
use crate::pool::AGENT_POOL;
use crate::quantity::{Bytes, Millis};
use crate::secret::SecretRef;
use crate::spec::Spec;

/// The kind that declares a repository to track.
pub const SOURCE: &str = "Source";
/// The kind that deploys one overlay of a source.
pub const ENVIRONMENT: &str = "Environment";
/// The kind that defines admission rules for other objects.
pub const POLICY: &str = "Policy";
/// The owner of sources created by `kelson source add`.
pub const MANUAL_OWNER: &str = "hand";
/// Maximum number of Sources, and the longest chain of declarations or promotions that is followed.
pub const MAX_SOURCES: usize = 64;
/// Maximum number of Environments, including the instances of fleets.
pub const MAX_ENVIRONMENTS: usize = 10_000;

/// Kinds that a source may manage only if they are granted by name.
pub const RESERVED_KINDS: [&str; 7] = [
    SOURCE,
    ENVIRONMENT,
    POLICY,
    "Framework",
    NAMESPACE,
    CLUSTER,
    AGENT_POOL,
];

/// Whether objects of a kind declare a source.
pub fn declares_source(kind: &str) -> bool {
    kind == SOURCE || kind == ENVIRONMENT
}

/// Whether objects of a kind are for the reconciler or the kernel: no framework handles them.
pub fn is_for_reconciler(kind: &str) -> bool {
    declares_source(kind) || [POLICY, CLUSTER, AGENT_POOL].contains(&kind)
}

/// The name of the source that an object declares.
pub fn source_name(key: &ObjectKey) -> String {
    match key.namespace == Namespace::default_namespace() {
        true => format!("{}/{}", key.kind, key.name),
        false => format!("{}/{}/{}", key.kind, key.namespace, key.name),
    }
}

/// The key of the object that declares a source; `None` for an undeclared source.
pub fn source_key(source: &str) -> Option<ObjectKey> {
    let (kind, rest) = source.split_once('/')?;
    let (namespace, name) = rest.rsplit_once('/').unwrap_or(("default", rest));
    let namespace = namespace.parse().ok()?;
    declares_source(kind).then(|| ObjectKey::new(kind, namespace, name))
}

/// Finds the source whose repository `source` reads, with its specification if that is an existing
/// Source. `find` returns a source's declaration and owner.
pub fn repository_of(
    source: &str,
    find: impl Fn(&str) -> Option<(SourceSpec, String)>,
) -> (String, Option<SourceSpec>) {
    let mut at = source.to_owned();
    for _ in 0..=MAX_SOURCES {
        let Some((key, (spec, owner))) = source_key(&at).zip(find(&at)) else {
            break;
        };
        at = match &spec.source {
            _ if spec.git.is_some() => return (at, Some(spec)),
            Some(source) => source_name(&ObjectKey::new(SOURCE, key.namespace, source)),
            None => owner,
        };
    }
    (at, None)
}

/// Whether a name equals a prefix or is below it: `host/shop` covers `host/shop.git` and
/// `host/shop/web`, but neither `host/shopping` nor `host.evil`. The URL parser must reject `..`.
pub fn has_prefix(name: &str, prefix: &str) -> bool {
    let Some(rest) = name.strip_prefix(prefix) else {
        return false;
    };
    let has_host = !prefix.is_empty() && !prefix.trim_end_matches('/').ends_with(':');
    let is_scp_host = prefix.ends_with(':') && !name.contains("://");
    let has_path = prefix.split_once("://").is_none_or(|it| it.1.contains('/'));
    let is_same = rest.is_empty() || has_path && rest == ".git";
    let ends_here = prefix.ends_with('/') || rest.starts_with('/') || is_same;
    is_scp_host || has_host && ends_here
}

/// The specification of a Source or an Environment: the schema of each has some of these fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceSpec {
    /// For a Source: the repository.
    pub git: Option<Git>,
    /// For a Source: signature verification.
    pub verify: Verify,
    /// For a Source: how to handle a revision that does not descend from the applied one.
    pub force_push: ForcePush,
    /// For an Environment: the Source in the same namespace whose repository it reads; by default
    /// the source that declares it.
    pub source: Option<String>,
    /// The Overlay to apply instead of the base manifests.
    pub overlay: Option<String>,
    /// For an Environment: the one in the same namespace where a revision must first be healthy.
    pub after: Option<String>,
    /// How long it must be healthy there.
    pub soak: Option<Millis>,
    /// For an Environment: the only cluster that deploys it; absent: all that declare it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// For an Environment: the namespace of all its objects. A fleet's refers to `$(each.name)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// For an Environment: variables that take precedence over those of its overlay.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vars: BTreeMap<String, serde_json::Value>,
    /// Makes an Environment a fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<Each>,
    /// For a fleet: the order in which its instances get a release.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<FleetStep>,
    /// Set on an Environment that a fleet has generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<Instance>,
    /// Its permissions.
    pub may: Scope,
    /// How much a validation error blocks.
    pub apply: ApplyMode,
    /// Whether changes need approval.
    pub approve: ApprovalMode,
    /// Its sync windows.
    pub windows: Vec<Window>,
    /// The recipients of its notifications.
    pub notify: Vec<Recipient>,
    /// What happens to its objects when it is removed.
    pub on_remove: OnRemove,
}

impl SourceSpec {
    /// Reads a normalized specification.
    ///
    /// # Errors
    /// The deserialization error.
    pub fn from_spec(spec: &Spec) -> Result<Self, String> {
        serde_json::from_str(spec.text()).map_err(|error| error.to_string())
    }

    /// The name of the environment that `source` is promoted from.
    pub fn preceding_environment(&self, source: &str) -> Option<String> {
        let key = ObjectKey::new(
            ENVIRONMENT,
            source_key(source)?.namespace,
            self.after.as_ref()?,
        );
        Some(source_name(&key))
    }
}

/// A repository and the commit to track: at most one of `branch`, `tag`, `commit` and `semver`, by
/// default the branch that its `HEAD` names.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Git {
    /// `https://…`, `ssh://…`, `git@host:path`, `file://…`.
    pub url: String,
    /// `main`.
    pub branch: Option<String>,
    /// `prod`.
    pub tag: Option<String>,
    /// 40 hex digits.
    pub commit: Option<String>,
    /// The highest tag in a range, `>=1.2, <2`.
    pub semver: Option<String>,
    /// The manifest directory.
    pub path: Option<String>,
    /// The polling interval.
    pub interval: Option<Millis>,
    /// Maximum total size of a commit's manifests.
    pub max_bytes: Option<Bytes>,
    /// The name of credentials that the members hold.
    pub credentials: Option<String>,
    /// A secret to use instead of `credentials`.
    pub auth: Option<Auth>,
    /// The name of the secret, held by the members, with which its webhooks are signed.
    pub webhook: Option<String>,
    /// A secret in the Source's namespace to use instead of `webhook`.
    pub webhook_secret: Option<SecretRef>,
}

impl Git {
    /// The default of `interval`.
    pub const DEFAULT_INTERVAL: Millis = Millis(30_000);
}

/// Repository authentication with a secret.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Auth {
    /// The secret, of the Source's namespace: a token or password for https, a private key for ssh.
    pub secret_ref: String,
    /// The blob that holds its file.
    pub digest: Option<Digest>,
    /// For https.
    pub username: Option<String>,
    /// For ssh: the keys of the server, as lines of `known_hosts`.
    pub known_hosts: Option<String>,
}

/// The trusted signers, and the commits to verify.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Verify {
    /// The commits to verify.
    pub mode: VerifyMode,
    /// Public keys: a line of OpenSSH, or an armoured block of OpenPGP.
    pub signers: Vec<String>,
}

/// Which commits have to be signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum VerifyMode {
    /// None.
    #[default]
    Off,
    /// The newest. If it is unsigned, it is applied with a warning.
    Warn,
    /// The newest.
    Head,
    /// All since the one that is applied.
    Strict,
}

/// How to handle rewritten history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ForcePush {
    /// Hold it until a user confirms.
    #[default]
    Hold,
    /// Apply it with a warning.
    Warn,
    /// Apply it.
    Allow,
}

/// How much a validation error blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ApplyMode {
    /// Its file.
    #[default]
    Isolated,
    /// The whole revision.
    Atomic,
}

/// Whether changes need approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ApprovalMode {
    /// They are applied automatically.
    #[default]
    Auto,
    /// Each plan needs a user's approval.
    Manual,
}

/// What happens to the objects of a removed source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OnRemove {
    /// They remain as orphans.
    #[default]
    Orphan,
    /// Those whose `lifecycle.prune` allows automatic pruning are deleted.
    Delete,
}

/// A recurring sync window, with exactly one of `allow` and `deny`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Window {
    /// The cron expression for the start of an allow window.
    pub allow: Option<String>,
    /// The cron expression for the start of a deny window.
    pub deny: Option<String>,
    /// How long it lasts.
    pub duration: Option<Millis>,
    /// `Europe/Paris`; absent: UTC.
    pub time_zone: Option<String>,
}

/// A recipient of notifications.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Recipient {
    /// The name of a receiver configured on the members. Its address and secret are not in git.
    pub to: String,
    /// The outcomes to notify of; empty for all.
    pub on: Vec<crate::history::Outcome>,
    /// The message template, with variables such as `${revision}`.
    pub template: Option<String>,
}

/// A source's permissions, as written in its manifest.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Scope {
    /// These namespaces and their descendants. Empty: the source's own, or all if that is
    /// `default`.
    pub namespaces: Vec<Namespace>,
    /// `*`, the default, means all kinds except [`RESERVED_KINDS`].
    pub kinds: Vec<String>,
    /// Further namespaces, with their descendants, whose objects it may depend on.
    pub depend_on: Vec<Namespace>,
    /// The allowed URL prefixes of the Sources that it declares; `*` for any.
    pub urls: Vec<String>,
    /// The ports on which its Routes may listen; 0 for any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tcp_ports: Vec<u16>,
    /// The allowed prefixes of authentication URLs outside a Route's namespace; `*` for any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub auth_urls: Vec<String>,
    /// The allowed prefixes of the locations of its BackupStores; `*` for any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_urls: Vec<String>,
    /// Whether its tasks may use `hostPath` and `sandbox: none`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_access: bool,
}

/// A source's permissions, with defaults resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcePermissions {
    /// Absent: all.
    namespaces: Option<Vec<Namespace>>,
    kinds: Vec<String>,
    depend_on: Vec<Namespace>,
    urls: Vec<String>,
    tcp_ports: Vec<u16>,
    auth_urls: Vec<String>,
    backup_urls: Vec<String>,
    host_access: bool,
    /// Whether its Routes are limited only by the sources above it.
    inherits_routes: bool,
    /// For the instance of a branch: the only hosts that its Routes may have.
    hosts: Option<Vec<String>>,
    /// For a fleet: its own namespace, where it declares its instances without a grant.
    fleet_namespace: Option<Namespace>,
}

const ORDINARY: &str = "*";

impl SourcePermissions {
    /// The permissions of the source that an object declares. An unreadable specification grants
    /// none.
    pub fn from_declaration(key: &ObjectKey, spec: &Spec) -> Self {
        let Ok(SourceSpec {
            may,
            each,
            instance,
            ..
        }) = SourceSpec::from_spec(spec)
        else {
            return Self {
                namespaces: Some(Vec::new()),
                kinds: Vec::new(),
                depend_on: Vec::new(),
                urls: Vec::new(),
                tcp_ports: Vec::new(),
                auth_urls: Vec::new(),
                backup_urls: Vec::new(),
                host_access: false,
                inherits_routes: false,
                hosts: None,
                fleet_namespace: None,
            };
        };
        let is_top = key.namespace == Namespace::default_namespace();
        let namespaces = match may.namespaces.is_empty() {
            true => (!is_top).then(|| vec![key.namespace.clone()]),
            false => Some(may.namespaces),
        };
        let kinds = match may.kinds.is_empty() {
            true => vec![ORDINARY.to_owned()],
            false => may.kinds,
        };
        Self {
            namespaces,
            kinds,
            depend_on: may.depend_on,
            urls: may.urls,
            tcp_ports: may.tcp_ports,
            auth_urls: may.auth_urls,
            backup_urls: may.backup_urls,
            host_access: may.host_access,
            inherits_routes: route_grants::is_inherited(key, spec),
            hosts: instance
                .filter(|it| it.branch().is_some())
                .map(|it| it.hosts),
            fleet_namespace: each.map(|_| key.namespace.clone()),
        }
    }

    /// Describes the permission that is missing for an object: its kind, its namespace, or what it
    /// would grant to a source or framework.
    pub fn missing_for_object(&self, key: &ObjectKey, spec: &Spec) -> Option<String> {
        if let Some(missing) = self.missing_for_key(key) {
            return Some(missing);
        }
        if declares_source(&key.kind) {
            let given = Self::from_declaration(key, spec);
            let mut kinds = given.kinds.iter();
            let missing = kinds.find_map(|kind| self.missing_for_kind(kind));
            let missing =
                missing.or_else(|| self.missing_for_namespaces(given.namespaces.as_deref()));
            return missing.map(|missing| format!("{missing}, which {key} would be granted"));
        }
        // A reservation withholds capacity from the whole cluster.
        if key.kind == NAMESPACE && spec.pointer("/reservations/0").is_some() {
            let missing = self.missing_for_namespaces(None)?;
            return Some(format!(
                "{missing}, which the reservations of {key} would affect"
            ));
        }
        // A top-level grant gives access to nodes, which all namespaces share.
        if key.kind == NAMESPACE
            && key.namespace == Namespace::default_namespace()
            && spec.pointer("/security/grants").is_some()
        {
            let missing = self.missing_for_namespaces(None)?;
            return Some(format!("{missing}, which the grants of {key} would affect"));
        }
        let served = (key.kind == "Framework").then(|| spec.pointer("/namespaces"))??;
        let served: Vec<Namespace> = serde_json::from_value(served).ok()?;
        let missing = self.missing_for_namespaces(Some(&served))?;
        Some(format!("{missing}, which {key} would serve"))
    }

    /// Describes the permission that is missing for a key's kind or namespace.
    pub fn missing_for_key(&self, key: &ObjectKey) -> Option<String> {
        if key.kind == ENVIRONMENT && self.fleet_namespace.as_ref() == Some(&key.namespace) {
            return None;
        }
        // A Policy in `default` applies everywhere, as does a Cluster or AgentPool in any
        // namespace.
        let is_everywhere = [CLUSTER, AGENT_POOL].contains(&&*key.kind)
            || key.kind == POLICY && key.namespace == Namespace::default_namespace();
        let place = std::slice::from_ref(&key.namespace);
        let missing = self.missing_for_kind(&key.kind);
        missing.or_else(|| self.missing_for_namespaces((!is_everywhere).then_some(place)))
    }

    fn missing_for_kind(&self, kind: &str) -> Option<String> {
        let is_ordinary = !RESERVED_KINDS.contains(&kind);
        let gives = |own: &String| own == kind || is_ordinary && own == ORDINARY;
        (!self.kinds.iter().any(gives)).then(|| format!("the kind {kind}"))
    }

    fn missing_for_namespaces(&self, wanted: Option<&[Namespace]>) -> Option<String> {
        let own = self.namespaces.as_ref()?;
        let Some(wanted) = wanted else {
            return Some("every namespace".to_owned());
        };
        let is_beyond = |it: &&Namespace| !own.iter().any(|own| it.is_within(own));
        let beyond = wanted.iter().find(is_beyond)?;
        Some(format!("the namespace {beyond}"))
    }
}

/// A source's effective permissions: the intersection along the chain of sources that declared it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tenancy {
    /// The declarations and their permissions, its own first; empty for full permissions.
    chain: Vec<(ObjectKey, SourcePermissions)>,
    /// Whether a source in the chain was removed, which revokes all permissions.
    is_orphaned: bool,
    /// The owner of the last declaration in the chain.
    root_owner: String,
}

impl Tenancy {
    /// Resolves a source's chain. `find` returns an object's specification and owner. `None` if the
    /// source's own declaration does not exist.
    pub fn resolve<'a>(
        source: &str,
        find: impl Fn(&ObjectKey) -> Option<(&'a Spec, Option<&'a str>)>,
    ) -> Option<Self> {
        let mut chain: Vec<(ObjectKey, SourcePermissions)> = Vec::new();
        let (mut next, mut top) = (source_key(source), String::new());
        while let Some(key) = next.filter(|key| chain.iter().all(|(known, _)| known != key)) {
            let Some((spec, owner)) = find(&key) else {
                let is_orphaned = true;
                return (!chain.is_empty()).then_some(Self {
                    chain,
                    is_orphaned,
                    root_owner: top,
                });
            };
            let permissions = SourcePermissions::from_declaration(&key, spec);
            chain.push((key, permissions));
            next = owner.and_then(source_key);
            owner.unwrap_or_default().clone_into(&mut top);
        }
        Some(Self {
            chain,
            is_orphaned: false,
            root_owner: top,
        })
    }

    /// Why it may not set an object, if so.
    pub fn object_denial(&self, key: &ObjectKey, spec: &Spec) -> Option<String> {
        self.first_denial(key, |permissions| permissions.missing_for_object(key, spec))
    }

    /// Why it may not own an object with this key, if so.
    pub fn key_denial(&self, key: &ObjectKey) -> Option<String> {
        self.first_denial(key, |permissions| permissions.missing_for_key(key))
    }

    /// Why its objects may not depend on those of a namespace, if so. A dependency reveals the
    /// other object's health.
    pub fn dependency_denial(&self, on: &Namespace) -> Option<String> {
        self.chain.iter().find_map(|(declaring, permissions)| {
            let missing = permissions.missing_for_namespaces(Some(std::slice::from_ref(on)))?;
            let is_shown = permissions
                .depend_on
                .iter()
                .any(|shown| on.is_within(shown));
            (!is_shown).then(|| format!("{} may not depend on {missing}", source_name(declaring)))
        })
    }

    /// Why it may not declare a Source with this URL, if so. The message omits the URL. A source
    /// that has every namespace is no tenant, and is restricted only by a list of its own.
    pub fn url_denial(&self, url: &str) -> Option<String> {
        let (declaring, _) = self.chain.iter().find(|(_, may)| {
            let is_restricted = may.namespaces.is_some() || !may.urls.is_empty();
            is_restricted && !may.urls.iter().any(|it| it == "*" || has_prefix(url, it))
        })?;
        let name = source_name(declaring);
        Some(format!("{name} may not fetch a repository from this URL"))
    }

    /// The namespace in which it is declared, if it may manage nothing outside it.
    pub fn confining_namespace(&self) -> Option<&Namespace> {
        let (key, own) = self.chain.first()?;
        let is_inside = own
            .namespaces
            .as_ref()?
            .iter()
            .all(|it| it.is_within(&key.namespace));
        is_inside.then_some(&key.namespace)
    }

    /// Whether it may manage every namespace.
    pub fn has_every_namespace(&self) -> bool {
        let mut chain = self.chain.iter();
        !self.is_orphaned && chain.all(|(_, permissions)| permissions.namespaces.is_none())
    }

    /// Why it has no permissions at all, if it is orphaned.
    pub fn orphan_denial(&self) -> Option<String> {
        let (last, _) = self.chain.last().filter(|_| self.is_orphaned)?;
        Some(format!(
            "{last} is an orphan, and has no permissions until a source declares it"
        ))
    }

    /// Whether its permissions derive from `source`, over which it then has no authority. The
    /// `--repo` source ranks above all that were not declared manually.
    pub fn is_delegated_from(&self, source: &str) -> bool {
        match source_key(source) {
            Some(key) => self.chain.iter().any(|(declaring, _)| *declaring == key),
            None => self.is_orphaned || !self.chain.is_empty() && self.root_owner != MANUAL_OWNER,
        }
    }

    /// Whether it is declared in a namespace, or may manage it.
    pub fn concerns(&self, namespace: &Namespace) -> bool {
        let place = Some(std::slice::from_ref(namespace));
        self.chain.first().is_none_or(|(key, permissions)| {
            key.namespace == *namespace || permissions.missing_for_namespaces(place).is_none()
        })
    }

    fn first_denial(
        &self,
        key: &ObjectKey,
        missing: impl Fn(&SourcePermissions) -> Option<String>,
    ) -> Option<String> {
        if self.is_orphaned {
            return self.orphan_denial();
        }
        self.chain.iter().find_map(|(declaring, permissions)| {
            if declaring == key {
                return Some(format!("{key} cannot be changed by its own manifests"));
            }
            let missing = missing(permissions)?;
            Some(format!(
                "{} may not manage {missing}",
                source_name(declaring)
            ))
        })
    }
}

#[cfg(test)]
mod tests;
