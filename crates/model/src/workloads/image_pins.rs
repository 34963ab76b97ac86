//! The images that a specification uses, and the digests that their tags are pinned to.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::id::{Digest, Digester};
use crate::quantity::Millis;
use crate::secret::SECRET_REF;

/// The field of `run` that holds the digest.
pub const IMAGE_DIGEST: &str = "imageDigest";
/// The `op` of a drifted field whose tag names another digest now.
pub const TAG_MOVED: &str = "tagMoved";
/// The variables that the reconciler adds to a hook on each run.
pub const HOOK_VARIABLES: [&str; 2] = ["KELSON_REVISION", "KELSON_RELEASE"];

/// Encrypted files of secrets by their digests, for those that the kernel may not have yet.
pub type SecretFiles = BTreeMap<Digest, Vec<u8>>;

/// An image reference with its credentials.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageQuery {
    /// As in the manifest.
    pub image: String,
    /// The name of the pull secret.
    #[serde(default)]
    pub secret: Option<String>,
    /// The digest of that secret's file.
    #[serde(default)]
    pub secret_digest: Option<Digest>,
}

impl ImageQuery {
    /// The query for a `run` field, if it has an image.
    pub fn from_run(run: &Value) -> Option<Self> {
        let text = |pointer: &str| run.pointer(pointer).and_then(Value::as_str);
        Some(Self {
            image: text("/image")?.to_owned(),
            secret: text(&format!("/pullSecret/{SECRET_REF}")).map(str::to_owned),
            secret_digest: text("/pullSecret/digest").and_then(|it| it.parse().ok()),
        })
    }
}

/// The images of a specification, by digest where they are pinned, each with the JSON pointer of
/// its field. `programs` has the pointers of its templates and init steps.
pub fn images_of(spec: &Value, programs: &[String]) -> Vec<(String, ImageQuery)> {
    let image = |program: &String| {
        let run = spec.pointer(&format!("{program}/run"))?;
        let mut query = ImageQuery::from_run(run)?;
        if let Some(Value::String(digest)) = run.get(IMAGE_DIGEST)
            && !query.image.contains('@')
        {
            query.image = format!("{}@{digest}", query.image);
        }
        Some((format!("{program}/run/image"), query))
    };
    programs.iter().filter_map(image).collect()
}

/// A failed request to a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryFailure {
    /// What went wrong.
    pub delay: Delay,
    /// How long an overloaded or rate-limited registry should get no further request.
    pub pause: Option<Millis>,
}

impl From<Delay> for RegistryFailure {
    fn from(delay: Delay) -> Self {
        Self { delay, pause: None }
    }
}

/// The body of `POST /v1/images/resolve`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResolveRequest {
    /// The image to resolve.
    pub query: ImageQuery,
    /// The file of its pull secret.
    #[serde(default)]
    pub files: SecretFiles,
}

/// The answer to a [`ResolveRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Resolution {
    /// The digest that the tag currently points to.
    Digest(Digest),
    /// Why the tag could not be resolved.
    Unresolved(Delay),
}

/// The response of `POST /v1/images/prefetch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PrefetchStatus {
    /// False while the agents are still downloading.
    pub done: bool,
}

/// Why an image, an artifact or a component is not available.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Delay {
    /// The progress, or the error.
    pub message: String,
    /// Whether it needs user action, unlike a running download or an outage.
    pub is_failure: bool,
}

impl Delay {
    /// A delay that may clear by itself.
    pub fn transient(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            is_failure: false,
        }
    }

    /// A delay that needs user action.
    pub fn failure(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            is_failure: true,
        }
    }
}

/// All programs of a specification that run one tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagUse {
    /// The tag.
    pub query: ImageQuery,
    /// JSON pointers to their `run` fields.
    pub runs: Vec<String>,
    /// Identifies the content of those fields. A pin lasts for as long as this is the same.
    pub fingerprint: Digest,
    /// The digest that the tag is pinned to.
    pub digest: Option<Digest>,
}

impl TagUse {
    /// The tag uses of a specification whose templates and init steps are at the pointers
    /// `programs`.
    pub fn all(spec: &Value, programs: &[String]) -> Vec<Self> {
        let mut groups: BTreeMap<_, (Vec<String>, Digester)> = BTreeMap::new();
        for pointer in programs.iter().map(|it| format!("{it}/run")) {
            let run = spec.pointer(&pointer).unwrap_or(&Value::Null);
            let Some(query) = ImageQuery::from_run(run).filter(|it| !it.image.contains('@')) else {
                continue;
            };
            let digest = run
                .get(IMAGE_DIGEST)
                .and_then(|it| it.as_str()?.parse::<Digest>().ok());
            let (runs, content) = groups.entry((query, digest)).or_default();
            content.update(as_written(run.clone()).to_string().as_bytes());
            runs.push(pointer);
        }
        let groups = groups.into_iter();
        groups
            .map(|((query, digest), (runs, content))| Self {
                query,
                runs,
                fingerprint: content.finish(),
                digest,
            })
            .collect()
    }
}

/// A `run` without what the reconciler adds, and without its credentials.
fn as_written(mut run: Value) -> Value {
    if let Value::Object(fields) = &mut run {
        fields.remove(IMAGE_DIGEST);
        fields.remove("pullSecret");
        if let Value::Object(env) = fields.entry("env").or_insert(serde_json::Map::new().into()) {
            env.retain(|name, _| !HOOK_VARIABLES.contains(&name.as_str()));
        }
    }
    run
}

/// Removes the digest beside an image that was changed at `pointer`: it belongs to the old image.
pub fn unpin_changed(before: &Value, after: &mut Value, pointer: &str, programs: &[String]) {
    if let Some(program) = pointer.strip_suffix("/run/image")
        && programs.iter().any(|it| it == program)
        && before.pointer(pointer) != after.pointer(pointer)
        && let Some(Value::Object(run)) = after.pointer_mut(&format!("{program}/run"))
    {
        run.remove(IMAGE_DIGEST);
    }
}
