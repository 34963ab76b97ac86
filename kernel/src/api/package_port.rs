//! The types of `/v1/packages`, and the interface through which `packages.rs` reaches the catalog.

use std::collections::BTreeMap;

use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::repository::RevisionPlan;
use kelson_model::source::Fault;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::git_port::{GitCall, GitFuture};

/// Reads the built-in catalog, and installs its packages into the repositories of sources.
pub trait PackagePort: Send + Sync {
    /// Lists the built-in packages. It may block.
    fn catalog(&self) -> Vec<PackageView>;

    /// Lists the instances in the newest commit of a source.
    fn instances(&self, call: GitCall) -> GitFuture<'_, InstalledPackages>;

    /// Checks and plans an install. Unless it is a dry run or is refused, it also delivers it.
    fn install(
        &self,
        call: GitCall,
        request: InstallRequest,
        is_dry_run: bool,
    ) -> GitFuture<'_, InstallReport>;
}

/// The newest version of a package.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PackageView {
    /// Its name.
    pub name: String,
    /// The version of the package, not of its software.
    pub version: String,
    /// One sentence.
    pub description: String,
    /// The software's web site.
    pub homepage: Option<String>,
    /// The software's license.
    pub license: Option<String>,
    /// Further search terms.
    pub keywords: Vec<String>,
    /// The names of its profiles.
    pub profiles: Vec<String>,
    /// Its options, in the order of their declaration.
    pub options: Vec<PackageOption>,
    /// The keys of the secrets that an install generates.
    pub secrets: Vec<String>,
    /// The packages that are installed with it.
    pub dependencies: Vec<String>,
    /// The agent attributes that it needs, as `ATTRIBUTE=PATTERN`.
    pub requires: Vec<String>,
    /// Its manual, in Markdown.
    pub readme: String,
    /// The level that its tests earned: `alpha`, `beta` or `production`. Absent without a record.
    pub level: Option<String>,
    /// What a writing client saw in each episode of its drill.
    pub episodes: Vec<PackageEpisode>,
}

/// One episode of a package's drill.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PackageEpisode {
    /// Its name, such as `node-loss`.
    pub name: String,
    /// The longest time between two acknowledged writes. Absent for a restore.
    pub longest_pause_ms: Option<u64>,
    /// The number of acknowledged writes that were lost.
    pub lost_writes: u64,
}

/// An option of a package. All values are written as a user would type them.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PackageOption {
    /// Its name.
    pub name: String,
    /// Its type, as in `package.yaml`.
    #[serde(rename = "type")]
    pub kind: String,
    /// What it does.
    pub description: String,
    /// The lowest value.
    pub minimum: Option<String>,
    /// The highest value.
    pub maximum: Option<String>,
    /// The allowed values; any if empty.
    pub choices: Vec<String>,
    /// Whether an upgrade refuses to change it.
    pub immutable: bool,
    /// Its default in each profile.
    pub defaults: BTreeMap<String, String>,
}

/// How an install reaches a source's repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum InstallDelivery {
    /// The member commits it, which only `kelson dev` does.
    Commit,
    /// The caller applies a patch and pushes it.
    Patch,
}

/// The instances of a source.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstalledPackages {
    /// How an install would be delivered.
    pub delivery: InstallDelivery,
    /// The profile of an install that names none.
    pub default_profile: String,
    /// The instances, by name.
    pub items: Vec<PackageInstance>,
    /// Why other instances cannot be read.
    pub warnings: Vec<String>,
}

/// An installed package.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PackageInstance {
    /// Its name.
    pub name: String,
    /// The namespace of its objects.
    pub namespace: Namespace,
    /// The package's name.
    pub package: String,
    /// The package's version.
    pub version: String,
    /// The profile in use.
    pub profile: String,
    /// The path of the user's overlay.
    pub overlay: String,
    /// The options that the overlay sets.
    pub set: BTreeMap<String, Value>,
    /// Its objects that the cluster has.
    pub objects: Vec<ObjectKey>,
    /// How to connect to it.
    pub connect: Vec<PackageConnection>,
}

/// One line of the connection instructions.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct PackageConnection {
    /// The heading.
    pub label: String,
    /// A DNS name with its port, a command or a text. It is never a secret's value.
    pub value: String,
    /// `HOST:PORT` of the ready tasks, for clients outside the cluster.
    pub addresses: Vec<String>,
}

/// What to install.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InstallRequest {
    /// The source's full name.
    pub source: String,
    /// A package of the built-in catalog.
    pub package: String,
    /// The instance's name; by default the package's.
    pub name: Option<String>,
    /// The namespace; by default `default`.
    pub namespace: Option<String>,
    /// The profile; by default [`InstalledPackages::default_profile`].
    pub profile: Option<String>,
    /// Options, as for `--set`.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// Whether to install despite [`InstallReport::problems`].
    #[serde(default)]
    pub anyway: bool,
}

/// The checks, the plan and the outcome of an install.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct InstallReport {
    /// How it is, or would be, delivered.
    pub delivery: InstallDelivery,
    /// What makes it impossible. The other lists are then empty.
    pub errors: Vec<InstallError>,
    /// The prerequisites, capacity or quota that the cluster lacks.
    pub problems: Vec<String>,
    /// What else the user should know.
    pub notes: Vec<String>,
    /// The paths that it adds to the repository.
    pub files: Vec<String>,
    /// The text of the new instance's overlay.
    pub overlay: Option<String>,
    /// The plan. Its commit does not exist, and has a hash of zeros.
    pub plan: Option<RevisionPlan>,
    /// The commit that was made.
    pub commit: Option<Revision>,
    /// The patch, in the format of `git format-patch`.
    pub patch: Option<String>,
}

/// A reason to refuse an install.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct InstallError {
    /// The request's field at fault: `name`, `namespace`, `profile` or `set.OPTION`.
    pub field: Option<String>,
    /// What is wrong.
    pub message: String,
    /// What to do; may be empty.
    pub hint: String,
    /// The validation errors behind it.
    pub faults: Vec<Fault>,
}
