//! Sets the version of an image in an overlay's file.
//!
//! *Guarantees*: the encoding, the comments, the layout and every other value stay as they are.

use serde_json::json;

use super::declaration::items;
use super::image_reference::ImageReference;
use super::variables::VARIABLE_PREFIX;
use crate::manifest::yaml::editor::{Editor, Placement};
use crate::manifest::yaml::encoding::{DecodeError, decode_text, encode_like};
use crate::manifest::yaml::tree::Node;

const IMAGES: &str = "/spec/images";

/// Why an overlay cannot be edited.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageEditError {
    /// The file is not text.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A digest would override the variable in every overlay that sets it.
    #[error("its tag comes from a variable, which cannot hold a digest; pass only a tag")]
    DigestOfVariable,
    /// The variable is not this file's, or is only a part of the tag.
    #[error("its tag is computed from variables; edit them, or write a literal tag")]
    Computed,
    /// The editor cannot change this value alone.
    #[error("its entry cannot be edited on its own, for example because of a YAML anchor")]
    Shared,
}

/// Returns an overlay's file with the tag and the digest of `image`, in a new entry of `images` if
/// it has none. A part that `image` lacks is removed. If the tag is a variable of the same file,
/// that is set instead.
///
/// # Errors
/// See [`ImageEditError`].
pub fn set_image(file: &[u8], image: &ImageReference) -> Result<Vec<u8>, ImageEditError> {
    let text = decode_text(file)?;
    let editor = Editor::new(&text);
    let digest = image.digest.as_ref().map(ToString::to_string);
    let (tag, digest) = (image.tag.as_deref(), digest.as_deref());
    // Of several entries for one image, the last takes effect.
    let index = items(editor.at(0, IMAGES))
        .iter()
        .rposition(|it| it.at("/name").and_then(Node::as_text) == Some(image.name.as_str()));
    let edited = match index {
        None => {
            let name = Some(image.name.as_str());
            add_entry(&editor, [("name", name), ("tag", tag), ("digest", digest)])
        }
        Some(index) => {
            let entry = format!("{IMAGES}/{index}");
            let mut fields = [
                (tag_pointer(&editor, &entry, image)?, tag),
                (format!("{entry}/digest"), digest),
            ];
            // Removals come last, because the editor never empties a mapping.
            fields.sort_by_key(|(_, value)| value.is_none());
            fields
                .iter()
                .try_fold(text.to_string(), |text, (pointer, value)| {
                    set_field(&text, pointer, *value)
                })
        }
    };
    Ok(encode_like(file, &edited.ok_or(ImageEditError::Shared)?))
}

/// The JSON pointer of an entry's tag, or of the variable that it refers to.
fn tag_pointer(
    editor: &Editor<'_>,
    entry: &str,
    image: &ImageReference,
) -> Result<String, ImageEditError> {
    let own = format!("{entry}/tag");
    let written = editor.at(0, &own).and_then(Node::as_text);
    let Some(written) = written.filter(|it| it.contains(VARIABLE_PREFIX)) else {
        return Ok(own);
    };
    if image.digest.is_some() {
        return Err(ImageEditError::DigestOfVariable);
    }
    written
        .strip_prefix(VARIABLE_PREFIX)
        .and_then(|it| it.strip_suffix(')'))
        .map(|name| format!("/spec/vars/{name}"))
        .filter(|pointer| editor.at(0, pointer).is_some())
        .ok_or(ImageEditError::Computed)
}

fn set_field(text: &str, pointer: &str, value: Option<&str>) -> Option<String> {
    let editor = Editor::new(text);
    match (editor.at(0, pointer), value) {
        (None, None) => Some(text.to_owned()),
        (Some(old), Some(new)) if old.as_text() == Some(new) => Some(text.to_owned()),
        (Some(_), None) => editor.remove(0, pointer),
        (_, Some(new)) => editor.set(0, pointer, &json!(new).to_string(), Placement::Last),
    }
}

fn add_entry(editor: &Editor<'_>, fields: [(&str, Option<&str>); 3]) -> Option<String> {
    // The file may be JSON.
    let quote = match editor.is_flow(editor.at(0, "")?) {
        true => "\"",
        false => "",
    };
    let written = fields
        .into_iter()
        .filter_map(|(key, value)| Some(format!("{quote}{key}{quote}: {}", json!(value?))));
    editor.push(0, IMAGES, &[written.collect()])
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Digest;

    use super::*;

    /// `D` stands for a digest, in the file and in the reference.
    fn edit(file: &str, image: &str) -> Result<String, ImageEditError> {
        let digest = Digest::of(b"").to_string();
        let image = image.replace('D', &digest).parse().unwrap();
        let edited = set_image(file.replace('D', &digest).as_bytes(), &image)?;
        Ok(String::from_utf8(edited).unwrap().replace(&digest, "D"))
    }

    #[test]
    fn only_the_version_of_the_image_changes() {
        for (before, image, after) in [
            (
                "spec:\n  images:\n  - name: a # why\n    tag: '1' # old\n    track: {semver: ^1}\n",
                "a:1.10@D",
                "spec:\n  images:\n  - name: a # why\n    tag: \"1.10\" # old\n    track: {semver: ^1}\n    digest: \"D\"\n",
            ),
            (
                "spec: {images: [{name: a, tag: '1', digest: 'D'}, {name: b, tag: '1'}]}",
                "a:2",
                "spec: {images: [{name: a, tag: \"2\"}, {name: b, tag: '1'}]}",
            ),
            (
                "spec: {images: [{name: a, tag: '1'}]}",
                "a@D",
                "spec: {images: [{name: a, digest: \"D\"}]}",
            ),
            (
                "spec: {images: [{name: a, tag: v1}]}",
                "a:v1",
                "spec: {images: [{name: a, tag: v1}]}",
            ),
            (
                "spec:\r\n  bases: [b] # c\r\n",
                "h:5/a:2",
                "spec:\r\n  bases: [b] # c\r\n  images:\r\n    - name: \"h:5/a\"\r\n      tag: \"2\"\r\n",
            ),
            (
                r#"{"spec": {"bases": ["b"]}}"#,
                "a:2",
                r#"{"spec": {"images": [{"name": "a", "tag": "2"}], "bases": ["b"]}}"#,
            ),
            (
                "spec: {vars: {v: '1'}, images: [{name: a, tag: $(vars.v)}]}",
                "a:2",
                "spec: {vars: {v: \"2\"}, images: [{name: a, tag: $(vars.v)}]}",
            ),
        ] {
            assert_eq!(edit(before, image).unwrap(), after);
        }
    }

    #[test]
    fn a_file_keeps_its_encoding() {
        let text = |tag| format!("\u{feff}spec: {{images: [{{name: a, tag: \"{tag}\"}}]}} # é\r\n");
        let utf16 = |text: String| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        let image = "a:2".parse().unwrap();
        assert_eq!(set_image(&utf16(text(1)), &image), Ok(utf16(text(2))));
        assert_eq!(edit(&text(1), "a:2"), Ok(text(2)));
    }

    #[test]
    fn an_edit_that_would_change_more_is_refused() {
        for (file, image, error) in [
            (
                "spec: {images: [{name: a, tag: &t '1'}, {name: b, tag: *t}]}",
                "a:2",
                ImageEditError::Shared,
            ),
            (
                "spec: {vars: {v: '1'}, images: [{name: a, tag: $(vars.v)}]}",
                "a:2@D",
                ImageEditError::DigestOfVariable,
            ),
            (
                "spec: {vars: {v: '1'}, images: [{name: a, tag: v$(vars.v)}]}",
                "a:2",
                ImageEditError::Computed,
            ),
        ] {
            assert_eq!(edit(file, image), Err(error));
        }
    }
}
