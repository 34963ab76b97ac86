//! The interface through which frameworks validate specifications beyond their schemas.

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::secret::{KeyView, SecretName};
use kelson_model::spec::Spec;

/// A validation error from a framework.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A JSON pointer into the specification.
    pub pointer: String,
    /// The error and its fix.
    pub message: String,
}

/// Why a secret cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusableSecret {
    /// The error message.
    pub why: String,
    /// Whether the same file may become usable later.
    pub is_transient: bool,
}

/// The previous specification against which a framework validates a change. It is `newest`, if that
/// differs, has no manual changes, and its scheduler has declared it good or declares no generation
/// good. Comparing with one that is not good would reject the rollback, and a manual change can
/// disappear without a commit.
pub fn change_baseline<'a>(
    spec: &Spec,
    newest: &'a Spec,
    is_manual: bool,
    generation: u64,
    good: u64,
) -> Option<&'a Spec> {
    (newest != spec && !is_manual && (good == 0 || good == generation)).then_some(newest)
}

/// Validates a specification with the object's framework. The host process implements it with the
/// scheduler sandbox.
///
/// *Assumes*: pure apart from the [`change_baseline`], since a result is cached until the object
/// changes or is deleted. It may be slow, and is called where blocking is allowed.
pub trait Validator: Send + Sync + 'static {
    /// Validates an object's normalized specification. Empty if it is valid or no framework is
    /// available.
    fn validate(&self, key: &ObjectKey, spec: &Spec) -> Vec<Problem>;

    /// The component that validates a kind. Results are cached while it is unchanged or, with
    /// `None`, while the kind is unchanged.
    fn component(&self, _kind: &str) -> Option<Digest> {
        None
    }

    /// The cluster's version, if there is a cluster.
    fn cluster_version(&self) -> Option<u32> {
        None
    }

    /// The keys that decrypt secrets. Secret checks are cached while they are unchanged.
    fn keys(&self) -> Vec<KeyView> {
        Vec::new()
    }

    /// Checks the file of a secret. Without keys, only its format is checked.
    ///
    /// # Errors
    /// Its value could not be delivered to a task.
    fn check_secret(&self, _secret: &SecretName, file: &[u8]) -> Result<(), UnusableSecret> {
        let unusable = |error: kelson_trust::SecretError| UnusableSecret {
            why: error.to_string(),
            is_transient: false,
        };
        kelson_trust::storage_of(file).map(drop).map_err(unusable)
    }
}

/// Accepts what the schema accepts.
#[derive(Debug, Clone, Copy, Default)]
pub struct SchemaOnly;

impl Validator for SchemaOnly {
    fn validate(&self, _key: &ObjectKey, _spec: &Spec) -> Vec<Problem> {
        Vec::new()
    }
}
