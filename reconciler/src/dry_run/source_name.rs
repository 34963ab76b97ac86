//! Resolves an abbreviated source name.

/// A name does not select exactly one source.
#[derive(Debug, thiserror::Error)]
pub enum SourceNameError {
    /// No source matches.
    #[error("there is no source {}", .name.as_deref().unwrap_or("yet"))]
    Unknown {
        /// The name that was given.
        name: Option<String>,
        /// The sources that exist.
        known: Vec<String>,
    },
    /// All of these match.
    #[error("which source is meant?")]
    Ambiguous(Vec<String>),
}

/// Finds the source with this name or this unique suffix; without a name, the only source.
///
/// # Errors
/// When none or several match.
pub fn resolve_source<'a>(
    requested: Option<&str>,
    names: impl Iterator<Item = &'a str>,
) -> Result<&'a str, SourceNameError> {
    let names: Vec<&str> = names.collect();
    let matches_suffix = |name: &&str| {
        let (name, requested) = (name.to_lowercase(), requested.map(str::to_lowercase));
        requested
            .is_none_or(|requested| name == requested || name.ends_with(&format!("/{requested}")))
    };
    let exact = names.iter().find(|name| Some(**name) == requested);
    let matching: Vec<&str> = names.iter().copied().filter(matches_suffix).collect();
    let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    match (exact, matching.as_slice()) {
        (Some(name), _) | (None, [name]) => Ok(name),
        (None, []) => Err(SourceNameError::Unknown {
            name: requested.map(str::to_owned),
            known: owned(&names),
        }),
        (None, several) => Err(SourceNameError::Ambiguous(owned(several))),
    }
}
