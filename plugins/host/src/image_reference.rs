//! The syntax of an OCI image reference: `[REGISTRY/]REPOSITORY[:TAG][@DIGEST]`.

use kelson_model::id::Digest;

const MAX_NAME: usize = 255;
const MAX_TAG: usize = 128;

/// Returns a hint about the malformed part of a reference, if any.
pub(crate) fn syntax_error(reference: &str) -> Option<&'static str> {
    if reference.contains("://") {
        return Some("remove the URL scheme, as in registry.example/web:1.4");
    }
    let tagged = match reference.split_once('@') {
        None => reference,
        Some((tagged, digest)) if digest.parse::<Digest>().is_ok() => tagged,
        Some(_) => return Some("a digest is sha256: and 64 lowercase hexadecimal digits"),
    };
    let name = match tagged
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
    {
        None => tagged,
        Some((name, tag)) if is_tag(tag) => name,
        Some(_) => {
            return Some(
                "a tag is 1 to 128 letters, digits, '_', '.' and '-', and cannot start with '.' or '-'",
            );
        }
    };
    let repository = match name
        .split_once('/')
        .filter(|(first, _)| first.contains(['.', ':']))
    {
        None => name,
        Some((registry, repository)) if is_registry(registry) => repository,
        Some(_) => return Some("a registry is HOST or HOST:PORT"),
    };
    (name.len() > MAX_NAME || !repository.split('/').all(is_component)).then_some(
        "a repository is up to 255 lowercase letters and digits, separated by '/', '.', '_' or '-'",
    )
}

fn is_tag(tag: &str) -> bool {
    (1..=MAX_TAG).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

fn is_registry(registry: &str) -> bool {
    let (host, port) = registry.split_once(':').unwrap_or((registry, "443"));
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    host.split('.').all(is_label) && port.parse::<u16>().is_ok()
}

fn is_component(component: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |it: &str| matches!(it, "." | "_" | "__") || it.chars().all(|c| c == '-');
    component.starts_with(is_plain)
        && component.ends_with(is_plain)
        && component.split(is_plain).all(is_separator)
}
