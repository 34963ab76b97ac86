//! Why a package operation is refused.

use kelson_model::source::Fault;
use kelson_reconciler::source::SourceError;
use kelson_reconciler_core::manifest::nearest;

/// The class of an [`Error`], from which callers choose an exit code or an HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The request is wrong, such as an unknown option.
    Request,
    /// There is no such package, version or instance.
    NotFound,
    /// The repository's content forbids the request.
    Conflict,
    /// The package or the resulting manifests are invalid.
    Invalid,
    /// A repository or catalog cannot be read.
    Unreadable,
    /// A catalog lacks a trusted signature.
    Unverified,
}

/// The part of a request that an [`Error`] is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Field {
    /// The instance's name.
    Name,
    /// The profile.
    Profile,
    /// An option, or `DEPENDENCY.OPTION`.
    Option(String),
}

/// A refusal, with its fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Its class.
    pub cause: Cause,
    /// What failed, and why.
    pub message: String,
    /// What to do; may be empty.
    pub hint: String,
    /// The validation errors behind [`Cause::Invalid`].
    pub faults: Vec<Fault>,
    /// Where a form shows it.
    pub field: Option<Field>,
}

impl Error {
    /// Makes an error without validation errors.
    pub fn new(cause: Cause, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            cause,
            message: message.into(),
            hint: hint.into(),
            faults: Vec::new(),
            field: None,
        }
    }

    pub(crate) fn at(self, field: Field) -> Self {
        let field = Some(field);
        Self { field, ..self }
    }

    pub(crate) fn name_taken(message: String) -> Self {
        Self::new(Cause::Conflict, message, "choose another name with --name").at(Field::Name)
    }

    /// Reports validation errors.
    pub fn invalid(message: impl Into<String>, faults: Vec<Fault>) -> Self {
        Self {
            faults,
            ..Self::new(Cause::Invalid, message, "")
        }
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Self {
        Self::new(Cause::Unreadable, error.to_string(), "")
    }
}

/// A hint for an unknown word: the nearest known one, or all of them.
pub(crate) fn suggestion<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known);
    match nearest(word, known.iter().copied()) {
        Some(meant) => format!("did you mean \"{}\"?", meant.word),
        None if known.is_empty() => "there are none".to_owned(),
        None => format!("choose from: {}", known.join(", ")),
    }
}
