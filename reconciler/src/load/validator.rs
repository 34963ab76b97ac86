//! What a framework says about a specification beyond its schema.

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::secret::{KeyView, SecretName};
use kelson_model::spec::Spec;

/// Something that a framework does not accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A JSON pointer into the specification.
    pub pointer: String,
    /// What is wrong and what to do.
    pub message: String,
}

/// Why a secret cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unusable {
    /// In words.
    pub why: String,
    /// Whether the same file may be good later.
    pub may_pass: bool,
}

/// What a framework is to hold a specification against: the `newest`, where that is another, is as
/// git has it, and its scheduler has taken it or declares no generation good. Against one that it
/// has not taken the way back would be refused, and what is set by hand may go without a commit.
pub fn before<'a>(
    spec: &Spec,
    newest: &'a Spec,
    is_by_hand: bool,
    generation: u64,
    good: u64,
) -> Option<&'a Spec> {
    (newest != spec && !is_by_hand && (good == 0 || good == generation)).then_some(newest)
}

/// Asks the framework that handles an object about its specification. The wiring puts the sandbox
/// of schedulers here.
///
/// *Assumes*: pure, but for what is [`before`] it: a verdict is kept until the object has another
/// version, or has gone. It may take some time, and is called where blocking is allowed.
pub trait Validator: Send + Sync + 'static {
    /// Checks the normalised specification of one object; no problem, or no framework that could be
    /// asked: empty.
    fn validate(&self, key: &ObjectKey, spec: &Spec) -> Vec<Problem>;

    /// The component that judges objects of a kind, where its verdict stands for as long as it is
    /// the same one; `None`: for as long as the kind is the same.
    fn component(&self, _kind: &str) -> Option<Digest> {
        None
    }

    /// The keys that secrets are opened with: what was said of a secret stands as long as they do.
    fn keys(&self) -> Vec<KeyView> {
        Vec::new()
    }

    /// Checks the file of a secret; where there are no keys, its form alone.
    ///
    /// # Errors
    /// No task could be given its value.
    fn check_secret(&self, _secret: &SecretName, file: &[u8]) -> Result<(), Unusable> {
        let unusable = |error: kelson_trust::SecretError| Unusable {
            why: error.to_string(),
            may_pass: false,
        };
        kelson_trust::kept_in(file).map(drop).map_err(unusable)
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
