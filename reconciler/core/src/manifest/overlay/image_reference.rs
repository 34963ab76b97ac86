//! The parts of an image reference, `NAME[:TAG][@DIGEST]`.

use std::fmt;
use std::str::FromStr;

use kelson_model::id::Digest;

const MAX_NAME_BYTES: usize = 1024;
const MAX_TAG_BYTES: usize = 128;

/// An image name with a tag, a digest, both or neither.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageReference {
    /// The registry and the repository, as written.
    pub name: String,
    /// The tag.
    pub tag: Option<String>,
    /// The digest, which takes precedence over the tag.
    pub digest: Option<Digest>,
}

/// Why a string is not an image reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImageReferenceError {
    /// The part before the tag and the digest is malformed.
    #[error("the image name is invalid; write [REGISTRY/]NAME:TAG, without a scheme")]
    Name,
    /// The tag is malformed.
    #[error("the tag is invalid; it has 1 to 128 letters, digits and `_.-`")]
    Tag,
    /// The digest is malformed.
    #[error("the digest is invalid; write sha256: and 64 hex digits")]
    Digest,
}

impl FromStr for ImageReference {
    type Err = ImageReferenceError;

    fn from_str(text: &str) -> Result<Self, ImageReferenceError> {
        let name = image_name(text);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:[]".contains(c);
        let is_name = name.len() <= MAX_NAME_BYTES
            && name.chars().all(is_allowed)
            && !name.split('/').any(str::is_empty);
        let rest = text.strip_prefix(name).filter(|_| is_name);
        let rest = rest.ok_or(ImageReferenceError::Name)?;
        let (tag, digest) = match rest.split_once('@') {
            Some((tag, digest)) => (tag, Some(digest)),
            None => (rest, None),
        };
        let tag = tag.strip_prefix(':');
        if tag.is_some_and(|it| !is_tag(it)) {
            return Err(ImageReferenceError::Tag);
        }
        let digest = digest.map(str::parse::<Digest>).transpose();
        Ok(Self {
            name: name.to_owned(),
            tag: tag.map(str::to_owned),
            digest: digest.map_err(|_| ImageReferenceError::Digest)?,
        })
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        if let Some(digest) = &self.digest {
            write!(f, "@{digest}")?;
        }
        Ok(())
    }
}

/// Strips the tag and digest. A colon before a slash starts the registry's port.
pub fn image_name(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(before, _)| before);
    let tagged = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(image, |(name, _)| name)
}

/// Whether a string has the syntax of a tag in the OCI distribution specification.
pub(super) fn is_tag(text: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= MAX_TAG_BYTES
        && text.starts_with(is_word)
        && text.chars().all(|c| is_word(c) || c == '.' || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_is_printed_as_it_was_parsed() {
        let digest = Digest::of(b"");
        for (text, name) in [
            ("nginx".to_owned(), "nginx"),
            ("host:5000/shop".to_owned(), "host:5000/shop"),
            ("host:5000/shop:1.4".to_owned(), "host:5000/shop"),
            (format!("shop@{digest}"), "shop"),
            (format!("a/shop:v1@{digest}"), "a/shop"),
        ] {
            let parsed = text.parse::<ImageReference>();
            let parts = parsed.map(|it| (it.to_string(), it.name));
            assert_eq!(parts, Ok((text, name.to_owned())));
        }
    }

    #[test]
    fn a_malformed_reference_names_its_wrong_part() {
        for (text, error) in [
            ("", ImageReferenceError::Name),
            ("https://host/shop:1", ImageReferenceError::Name),
            ("$(vars.image):1", ImageReferenceError::Name),
            ("shop:", ImageReferenceError::Tag),
            ("shop:1.4+build", ImageReferenceError::Tag),
            ("shop:1\nkind: Job", ImageReferenceError::Name),
            ("shop:1@", ImageReferenceError::Digest),
            ("shop@sha256:abc", ImageReferenceError::Digest),
        ] {
            assert_eq!(text.parse::<ImageReference>(), Err(error), "{text}");
        }
    }
}
