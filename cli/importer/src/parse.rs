//! Reads YAML and JSON with the reader of manifests, into nodes that record their use.

use kelson_reconciler_core::manifest::read_foreign;

use crate::tree::Node;

/// A line and a message.
pub(crate) type Error = (usize, String);

/// Decodes JSON's escaped surrogate pairs, which YAML lacks.
fn join_surrogates(json: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
    let pair = |text: &str| {
        let units = [unit(text)?, unit(text.get(5..)?.strip_prefix('\\')?)?];
        let letter = char::decode_utf16(units).next()?.ok()?;
        (letter.len_utf16() == 2).then_some(letter)
    };
    let (mut out, mut rest) = (String::new(), json);
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        if let Some(letter) = pair(after) {
            out.push(letter);
            rest = after.get(11..).unwrap_or_default();
        } else {
            let mut letters = after.chars();
            out.push('\\');
            out.extend(letters.next());
            rest = letters.as_str();
        }
    }
    out + rest
}

pub(crate) fn documents(file: &str, text: &str) -> Result<Vec<Node>, Error> {
    // JSON may be indented with tabs, and has none inside its strings.
    let read = match text.trim_start().starts_with(['{', '[']) {
        true => read_foreign(&join_surrogates(text).replace('\t', " ")),
        false => read_foreign(text),
    };
    let documents = read.map_err(|(at, message)| (at.line as usize, message))?;
    let file = file.into();
    let nodes = documents.iter().map(|it| Node::parsed(&file, it, None));
    Ok(nodes.collect())
}
