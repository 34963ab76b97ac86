//! Reads an overlay's `images` and their `track` fields from its file alone, without rendering it.

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::source::Fault;

use super::bases::{is_within, resolve_relative};
use super::declaration::{OVERLAY, items};
use super::image_reference::ImageReference;
use super::tag_policy::TagPolicy;
use super::variables::VARIABLE_PREFIX;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse::{decode, read};
use crate::manifest::yaml::tree::{Content, Node};

/// What selecting and updating the images of an overlay needs to know about it.
#[derive(Debug)]
pub struct OverlayImages {
    /// Its file, from the repository root.
    pub path: String,
    /// Its name.
    pub name: String,
    /// Whether it has `deploy: true`.
    pub deploys: bool,
    /// The paths of its bases, from the repository root.
    pub bases: Vec<String>,
    /// The entries of `images` that are valid references without variables.
    pub images: Vec<ImageReference>,
    /// The valid entries with `track`.
    pub tracked: Vec<TrackedImage>,
}

/// An entry of `images` that follows its registry.
#[derive(Debug)]
pub struct TrackedImage {
    /// What the overlay sets. It has a tag.
    pub current: ImageReference,
    /// The tags that it may move to.
    pub policy: TagPolicy,
    /// The receiver that opens pull requests; without one, the branch gets the commit.
    pub pull_request: Option<String>,
    /// A warning at `track`, without a message.
    place: Fault,
}

impl OverlayImages {
    /// Reads a manifest. Returns `None` unless it is a well-formed Overlay with a name.
    pub fn read(path: &str, file: &[u8]) -> Option<Self> {
        // Most manifests are not parsed.
        let text = decode(file).ok().filter(|it| it.contains(OVERLAY))?;
        let parsed = read(&text);
        let ([document], []) = (parsed.documents.as_slice(), parsed.errors.as_slice()) else {
            return None;
        };
        if text_at(document, "/kind") != Some(OVERLAY) {
            return None;
        }
        let (entries, lines) = (items(document.at("/spec/images")), Lines::new(&text));
        let tracked = |entry: &Node| {
            let track = entry.at("/track")?;
            let (current, policy) = parse_tracked(entry, track, entries).ok()?;
            let place = SpanError::at_value(Code::ImageNotUpdated, track, "", "");
            Some(TrackedImage {
                current,
                policy: policy?,
                pull_request: text_at(track, "/pullRequest").map(str::to_owned),
                place: place.in_file(path, &lines),
            })
        };
        let bases = items(document.at("/spec/bases")).iter();
        Some(Self {
            path: path.to_owned(),
            name: text_at(document, "/metadata/name")?.to_owned(),
            deploys: document.at("/spec/deploy").is_some_and(is_true),
            bases: bases
                .filter_map(|it| resolve_relative(path, it.as_text()?))
                .collect(),
            images: entries.iter().filter_map(reference_of).collect(),
            tracked: entries.iter().filter_map(tracked).collect(),
        })
    }

    /// The version that it gives an image.
    pub fn version_of(&self, name: &str) -> Option<&ImageReference> {
        self.images.iter().rfind(|it| it.name == name)
    }

    /// Whether another overlay is one of its bases.
    pub fn extends(&self, other: &Self) -> bool {
        let names = |base: &String| match other.deploys {
            true => is_within(&other.path, base),
            false => other.path == *base,
        };
        self.bases.iter().any(names)
    }
}

impl TrackedImage {
    /// The warning that says why it is not updated.
    pub fn warning(&self, reason: &str, hint: &str) -> Fault {
        Fault {
            message: format!("image \"{}\" is not updated: {reason}", self.current.name),
            hint: hint.to_owned(),
            ..self.place.clone()
        }
    }
}

fn is_true(node: &Node) -> bool {
    matches!(&node.content, Content::Scalar(it) if it.to_json() == true)
}

fn text_at<'a>(node: &'a Node, pointer: &str) -> Option<&'a str> {
    node.at(pointer)?.as_text()
}

fn reference_of(entry: &Node) -> Option<ImageReference> {
    let part = |sign: char, pointer: &str| match entry.at(pointer) {
        Some(value) => Some(format!("{sign}{}", value.as_text()?)),
        None => Some(String::new()),
    };
    let name = text_at(entry, "/name")?;
    let text = format!("{name}{}{}", part(':', "/tag")?, part('@', "/digest")?);
    text.parse::<ImageReference>()
        .ok()
        .filter(|it| it.name == name)
}

/// The errors in an overlay's `images` that its schema cannot find.
pub(super) fn check_images(document: &Node) -> Vec<SpanError> {
    let entries = items(document.at("/spec/images"));
    let check = |entry: &Node| match entry.at("/track") {
        Some(track) => parse_tracked(entry, track, entries).err(),
        None if entry.at("/tag").or(entry.at("/digest")).is_none() => Some(error(
            entry,
            "this image has neither `tag` nor `digest`",
            "set one of them, or both",
        )),
        None => None,
    };
    // The schema reports any other value.
    let mappings = entries.iter().filter(|it| it.as_mapping().is_some());
    mappings.filter_map(check).collect()
}

fn error(node: &Node, message: impl Into<String>, hint: impl Into<String>) -> SpanError {
    SpanError::at_value(Code::BadOverlay, node, message, hint)
}

/// The version and the policy of an entry. There is no policy if `track` violates its schema.
fn parse_tracked(
    entry: &Node,
    track: &Node,
    entries: &[Node],
) -> Result<(ImageReference, Option<TagPolicy>), SpanError> {
    let values = ["/name", "/tag", "/digest"].map(|it| entry.at(it));
    let settings = track.as_mapping().unwrap_or_default().iter();
    let mut values = values
        .into_iter()
        .flatten()
        .chain(settings.map(|it| &it.value));
    let has_variable = |it: &&Node| it.as_text().is_some_and(|it| it.contains(VARIABLE_PREFIX));
    if let Some(value) = values.find(has_variable) {
        // The committed digest would override the variable in every overlay that sets it.
        let message = "an image with `track` cannot use variables";
        return Err(error(value, message, "write the value itself"));
    }
    if entry.at("/tag").is_none() {
        let hint = "set `tag` to the version that runs until a higher one is found";
        return Err(error(entry, "an image with `track` needs `tag`", hint));
    }
    let name = text_at(entry, "/name");
    let same = entries.iter().filter(|it| text_at(it, "/name") == name);
    if same.count() > 1 {
        let message = "an image with `track` is listed more than once";
        return Err(error(entry, message, "keep one entry"));
    }
    if let Some(digest) = entry.at("/digest")
        && digest
            .as_text()
            .is_none_or(|it| it.parse::<Digest>().is_err())
    {
        let hint = "write sha256: and 64 hex digits, or remove it";
        return Err(error(digest, "this is not a digest", hint));
    }
    let current = reference_of(entry).ok_or_else(|| {
        let hint = "write the name without a tag, and the tag as a string, such as \"1.4.0\"";
        error(entry, "this is not a valid image name and tag", hint)
    })?;
    let policy = match (text_at(track, "/semver"), text_at(track, "/pattern")) {
        (Some(range), None) => Some(TagPolicy::semver(range)),
        (None, Some(pattern)) => Some(TagPolicy::pattern(pattern)),
        (Some(_), Some(_)) | (None, None) => None,
    };
    let policy = policy.transpose().map_err(|(field, message, hint)| {
        let value = track.get(field).map_or(track, |it| &it.value);
        error(value, message, hint)
    })?;
    Ok((current, policy))
}
