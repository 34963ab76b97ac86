//! Computes the digest of a specification as written: sorted keys, verbatim scalars and no
//! defaults. A changed schema default therefore does not count as an edit.

use std::fmt::Write as _;

use kelson_model::id::Digest;

use crate::manifest::yaml::tree::{Content, Node, ScalarType};

/// The digest of a node's content.
pub(crate) fn digest(node: &Node) -> Digest {
    let mut text = String::new();
    write(node, &mut text);
    Digest::of(text.as_bytes())
}

/// Combines a specification's digest with those of its referenced files.
pub(crate) fn with_files<'a>(
    written: &Digest,
    files: impl IntoIterator<Item = &'a Digest>,
) -> Digest {
    let mut text = written.to_string();
    for file in files {
        text.push('\n');
        text.push_str(&file.to_string());
    }
    Digest::of(text.as_bytes())
}

fn write(node: &Node, text: &mut String) {
    match &node.content {
        Content::Scalar(scalar) => {
            text.push(match scalar.scalar_type {
                ScalarType::Null => 'n',
                ScalarType::Bool(_) => 'b',
                ScalarType::Number => 'd',
                ScalarType::Text => 't',
            });
            write_length_prefixed(&scalar.text, text);
        }
        Content::Sequence(items) => {
            text.push('[');
            for item in items {
                write(item, text);
            }
            text.push(']');
        }
        Content::Mapping(entries) => {
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by(|a, b| a.key.cmp(&b.key));
            text.push('{');
            for entry in entries {
                write_length_prefixed(&entry.key, text);
                write(&entry.value, text);
            }
            text.push('}');
        }
    }
}

/// Writes a string with a length prefix, so that the encoding is unambiguous.
fn write_length_prefixed(value: &str, text: &mut String) {
    let _ = write!(text, "{}:", value.len());
    text.push_str(value);
}
