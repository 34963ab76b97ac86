//! Resolves an abbreviated source name.

use kelson_model::declared::source_key;
use kelson_model::object::Namespace;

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

/// Like [`resolve_source`], but a plain name means the source that is declared in `namespace`, or
/// else in the nearest namespace above it, if there is one.
///
/// # Errors
/// When none or several match.
pub fn resolve_source_in<'a>(
    requested: Option<&str>,
    names: impl Iterator<Item = &'a str>,
    namespace: &Namespace,
) -> Result<&'a str, SourceNameError> {
    let names: Vec<&str> = names.collect();
    // The `--repo` source counts as declared in `default`, where its full name comes first.
    let is_exact = *namespace == Namespace::default_namespace()
        && requested.is_some_and(|it| names.contains(&it));
    let depth = |name: &str| {
        let key = source_key(name).filter(|_| !is_exact)?;
        (key.name.eq_ignore_ascii_case(requested?) && namespace.is_within(&key.namespace))
            .then(|| key.namespace.as_str().len())
    };
    let nearest = names.iter().copied().filter_map(depth).max();
    let candidates = names.iter().copied().filter(|it| depth(it) == nearest);
    resolve_source(requested, candidates)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_plain_name_means_the_source_of_the_selected_namespace() {
        let names = [
            "dev",
            "Environment/dev",
            "Environment/prod",
            "Environment/data/dev",
            "Environment/data/prod",
            "Environment/data/eu/prod",
            "Environment/data/both",
            "Source/data/both",
            "Source/shop/web",
        ];
        for (requested, namespace, expected) in [
            ("prod", "default", Some("Environment/prod")),
            ("prod", "data", Some("Environment/data/prod")),
            ("prod", "data/us", Some("Environment/data/prod")),
            ("prod", "data/eu", Some("Environment/data/eu/prod")),
            ("prod", "shop", None),
            ("Environment/prod", "data", Some("Environment/prod")),
            ("data/prod", "default", Some("Environment/data/prod")),
            ("dev", "default", Some("dev")),
            ("dev", "shop", Some("dev")),
            ("dev", "data", Some("Environment/data/dev")),
            ("web", "data", Some("Source/shop/web")),
            ("both", "data", None),
        ] {
            let selected = namespace.parse().unwrap();
            let found = resolve_source_in(Some(requested), names.into_iter(), &selected);
            assert_eq!(found.ok(), expected, "{requested} in {namespace}");
        }
    }
}
