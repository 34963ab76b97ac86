//! Reads `cluster` from earlier versions of a file, which need not be valid any more.

use crate::manifest::yaml::parse;
use crate::manifest::yaml::tree::Node;

fn text<'a>(document: &'a Node, path: &str) -> Option<&'a str> {
    document.at(path).and_then(Node::as_text)
}

/// The `cluster` of the Environment `name` in a manifest file; `None` if that does not declare it.
pub fn written_cluster(bytes: &[u8], name: &str) -> Option<Option<String>> {
    let read = parse::read(&parse::decode(bytes).ok()?);
    let document = read.documents.iter().find(|it| {
        text(it, "/kind") == Some("Environment") && text(it, "/metadata/name") == Some(name)
    })?;
    Some(text(document, "/spec/cluster").map(str::to_owned))
}

/// The `cluster` in the file of an instance.
pub fn instance_cluster(bytes: &[u8]) -> Option<String> {
    let read = parse::read(&parse::decode(bytes).ok()?);
    text(read.documents.first()?, "/cluster").map(str::to_owned)
}
