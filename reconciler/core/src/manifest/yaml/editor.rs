//! Edits a YAML or JSON file in place, and keeps its comments, layout and byte order mark.
//!
//! Each method returns the new content of the file, or `None` if it has no such edit.
//!
//! *Guarantees*: [`Editor::set`], [`Editor::remove`] and [`Editor::push`] read their result again,
//! and return it only if no other value has changed, for example through an anchor.

use encoding_rs::Encoding;
use serde_json::Value;

use super::lines::Lines;
use super::parse::{read, read_value};
use super::tree::{Content, Entry, Node, Position, Range};
use crate::manifest::pointer;
use crate::manifest::schema::normalize::to_value;

/// Where a new field goes among its siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// Before the first.
    First,
    /// After the last.
    Last,
}

/// A parsed file. Documents are addressed by their index, without the empty ones.
#[derive(Debug)]
pub struct Editor<'a> {
    byte_order_mark: &'a str,
    lines: Lines<'a>,
    pub(crate) documents: Vec<Node>,
    errors: usize,
}

impl<'a> Editor<'a> {
    /// Parses the content of a file.
    pub fn new(text: &'a str) -> Self {
        let length = Encoding::for_bom(text.as_bytes()).map_or(0, |it| it.1);
        let (byte_order_mark, body) = text.split_at_checked(length).unwrap_or(("", text));
        let read = read(body);
        Self {
            byte_order_mark,
            lines: Lines::new(body),
            documents: read.documents,
            errors: read.errors.len(),
        }
    }

    /// The index of the document that contains a line.
    pub(crate) fn document_at(&self, line: u32) -> Option<usize> {
        self.documents
            .iter()
            .rposition(|it| it.position.line <= line)
    }

    /// The node at a JSON pointer.
    pub(crate) fn at(&self, document: usize, pointer: &str) -> Option<&Node> {
        self.documents.get(document)?.at(pointer)
    }

    /// Whether a node is written in brackets.
    pub(crate) fn is_flow(&self, node: &Node) -> bool {
        self.text_from(node.position).starts_with(['{', '['])
    }

    /// Replaces the value at a JSON pointer, or adds it as a field. `value` is one line of YAML.
    pub fn set(
        &self,
        document: usize,
        pointer: &str,
        value: &str,
        placement: Placement,
    ) -> Option<String> {
        let new = read_value(value).ok()?;
        let insert = || self.insert(document, pointer, value, placement);
        let candidates = match self.at(document, pointer) {
            None => vec![insert()],
            Some(old) if old.alias_range.is_none() => {
                vec![self.replace(old, value), self.replace_block(old, value)]
            }
            // The alias may stand for a parent. Then override a merged field, or edit the anchor.
            Some(old) => vec![
                self.replace(old, value),
                insert(),
                self.splice([(old.range(), value)]),
            ],
        };
        candidates.into_iter().flatten().find_map(|edited| {
            self.verify(edited, document, |root| {
                entry(root, pointer)?.clone_from(&new);
                Some(())
            })
        })
    }

    /// Removes the field at a JSON pointer, unless it is the only one.
    pub fn remove(&self, document: usize, pointer: &str) -> Option<String> {
        let (parent_pointer, key) = split(pointer)?;
        let parent = self.at(document, parent_pointer)?;
        let fields = written_fields(parent)?;
        let index = fields.iter().position(|it| it.key == key)?;
        let field = fields.get(index)?;
        let (start, end) = (field.position(), field.value.last());
        let previous = index.checked_sub(1).and_then(|it| fields.get(it));
        let (previous, next) = (previous.map(|it| it.value.last()), fields.get(index + 1));
        if previous.is_none() && next.is_none() {
            return None;
        }
        // The field goes with its separator: a comma on its line, or the line break before it. A
        // range never reaches into another line, whose comment belongs to another field.
        let starts_line = indent(self.lines.at(start)) + 1 == start.column as usize;
        let above = start.line.checked_sub(1).filter(|_| starts_line);
        let ranges = [
            previous.filter(|it| it.line == start.line).zip(Some(end)),
            Some(start).zip(
                next.map(|it| it.position())
                    .filter(|it| it.line == end.line),
            ),
            above.map(|it| (self.line_end(it), self.line_end(end.line))),
            Some((start, self.line_end(end.line))),
            Some((start, end)),
        ];
        ranges.into_iter().flatten().find_map(|(start, end)| {
            let edited = self.splice([(Range { start, end }, "")])?;
            self.verify(edited, document, |root| {
                let fields = root.pointer_mut(parent_pointer)?.as_object_mut()?;
                fields.remove(&key).map(drop)
            })
        })
    }

    /// Appends mappings to the list at a JSON pointer, which is added if needed. Each mapping is
    /// given as its fields, each on one line. The style follows that of the list or its parent.
    pub(crate) fn push(
        &self,
        document: usize,
        pointer: &str,
        items: &[Vec<String>],
    ) -> Option<String> {
        let flow =
            Vec::from_iter(items.iter().map(|it| format!("{{{}}}", it.join(", ")))).join(", ");
        let block = |dash: usize| {
            let separator = format!("\n{:dash$}  ", "");
            String::from_iter(
                items
                    .iter()
                    .map(|it| format!("\n{:dash$}- {}", "", it.join(&separator))),
            )
        };
        let (parent, key) = split(pointer)?;
        let parent = self.at(document, parent)?;
        let edited = match parent.get(&key) {
            Some(field) if self.is_flow(&field.value) => self.append_flow(&field.value, &flow),
            Some(field) => {
                let dash = indent(self.lines.at(field.value.position));
                self.insert_at(self.block_end(field), &block(dash))
            }
            None if self.is_flow(parent) => {
                self.insert(document, pointer, &format!("[{flow}]"), Placement::First)
            }
            None => {
                let last = *written_fields(parent)?.last()?;
                let depth = indent(self.lines.at(last.position()));
                let field = format!("\n{:depth$}{key}:{}", "", block(depth + 2));
                self.insert_at(self.block_end(last), &field)
            }
        };
        let mut new = read_value(&format!("[{flow}]")).ok()?;
        self.verify(edited?, document, |root| {
            let list = entry(root, pointer)?;
            if list.is_null() {
                *list = Value::Array(Vec::new());
            }
            list.as_array_mut()?.append(new.as_array_mut()?);
            Some(())
        })
    }

    /// Replaces a value, or the alias that stands for it. The caller verifies the result.
    pub(crate) fn replace(&self, node: &Node, value: &str) -> Option<String> {
        self.splice([(node.alias_range.unwrap_or(node.range()), value)])
    }

    /// Replaces a block scalar with its header, which the node's range excludes. A comment after
    /// the header stays. The caller verifies the result.
    fn replace_block(&self, node: &Node, value: &str) -> Option<String> {
        let mut above = (1..node.position.line).rev();
        let number = above.find(|it| !self.lines.get(*it as usize).trim().is_empty())?;
        let line = self.lines.get(number as usize);
        let (at, length) = line.match_indices(['|', '>']).find_map(|(at, _)| {
            let indicators = line.get(at + 1..)?;
            let rest = indicators.trim_start_matches(|c| matches!(c, '+' | '-' | '1'..='9'));
            let is_last = rest.trim().is_empty() || rest.trim_start().starts_with('#');
            is_last.then_some((at, 1 + indicators.len() - rest.len()))
        })?;
        let start = self.lines.start(number as usize) + at;
        let header = Range {
            start: self.lines.position(start),
            end: self.lines.position(start + length),
        };
        let content = Range {
            start: self.line_end(number),
            end: self.line_end(node.end.line),
        };
        self.splice([(header, value), (content, "")])
    }

    /// Adds a field to a mapping. The caller verifies the result.
    fn insert(
        &self,
        document: usize,
        pointer: &str,
        value: &str,
        placement: Placement,
    ) -> Option<String> {
        let (parent, key) = split(pointer)?;
        let parent = self.at(document, parent)?;
        let fields = written_fields(parent)?;
        // The file may be JSON.
        let model = fields.first().copied().or(self
            .documents
            .get(document)?
            .as_mapping()?
            .first())?;
        let quote = if self.text_from(model.position()).starts_with('"') {
            "\""
        } else {
            ""
        };
        let field = format!("{quote}{key}{quote}: {value}");
        let Some((first, last)) = fields.first().zip(fields.last()) else {
            // It is empty, or has only a merge key.
            return match (self.is_flow(parent), parent.as_mapping()?.is_empty()) {
                (true, true) => self.append_flow(parent, &field),
                (true, false) => self.append_flow(parent, &format!("{field}, ")),
                (false, _) => self.insert_above(parent.position, &field),
            };
        };
        let depth = (first.position().column as usize).saturating_sub(1);
        match (placement, self.is_flow(parent)) {
            (Placement::First, true) if self.comments_above(first.position()).is_none() => {
                self.insert_at(first.position(), &format!("{field}, "))
            }
            (Placement::First, true) => self.insert_above(first.position(), &format!("{field},")),
            (Placement::First, false) => self.insert_above(first.position(), &field),
            (Placement::Last, true) => self.insert_at(last.value.last(), &format!(", {field}")),
            (Placement::Last, false) => {
                self.insert_at(self.block_end(last), &format!("\n{:depth$}{field}", ""))
            }
        }
    }

    /// Replaces ranges, unless two overlap. The caller verifies the result.
    pub(crate) fn splice<'e>(
        &self,
        edits: impl IntoIterator<Item = (Range, &'e str)>,
    ) -> Option<String> {
        Some([self.byte_order_mark, &splice(&self.lines, edits)?].concat())
    }

    fn insert_at(&self, at: Position, text: &str) -> Option<String> {
        self.splice([(Range::empty(at), text)])
    }

    /// Adds a line before the field that starts at `next`, and before that field's comments.
    fn insert_above(&self, next: Position, text: &str) -> Option<String> {
        let depth = (next.column as usize).saturating_sub(1);
        match self.comments_above(next) {
            Some(start) => self.insert_at(start, &format!("{:depth$}{text}\n", "")),
            None => self.insert_at(next, &format!("{text}\n{:depth$}", "")),
        }
    }

    /// The start of the comment lines directly above a field that starts its line.
    fn comments_above(&self, field: Position) -> Option<Position> {
        if indent(self.lines.at(field)) + 1 != field.column as usize {
            return None;
        }
        let above = (1..field.line as usize).rev();
        let comments = above.take_while(|it| self.lines.get(*it).trim_start().starts_with('#'));
        Some(Position::new(comments.last()?, 1))
    }

    /// Appends to a list in brackets, or to an empty mapping.
    fn append_flow(&self, node: &Node, text: &str) -> Option<String> {
        if let Content::Sequence(items) = &node.content
            && let Some(last) = items.last()
        {
            return self.insert_at(last.last(), &format!(", {text}"));
        }
        let column = node.position.column + 1;
        self.insert_at(
            Position {
                column,
                ..node.position
            },
            text,
        )
    }

    /// The end of a field's last line. Comments below it belong to it if they are indented further.
    fn block_end(&self, field: &Entry) -> Position {
        let depth = indent(self.lines.at(field.position()));
        let last = field.value.last().line;
        let below = (last + 1..).zip(last as usize + 1..=self.lines.count());
        let comments = below
            .map(|(number, line)| (number, self.lines.get(line)))
            .filter(|(_, line)| !line.trim().is_empty())
            .take_while(|(_, line)| indent(line) > depth && line.trim_start().starts_with('#'));
        self.line_end(comments.last().map_or(last, |it| it.0))
    }

    fn line_end(&self, line: u32) -> Position {
        let line = line as usize;
        Position::new(line, self.lines.get(line).chars().count() + 1)
    }

    fn text_from(&self, at: Position) -> &str {
        let rest = self
            .lines
            .byte(at)
            .and_then(|it| self.lines.text().get(it..));
        rest.unwrap_or_default()
    }

    /// Returns `edited` if it has no new errors, and its values differ only by `change`.
    fn verify(
        &self,
        edited: String,
        document: usize,
        change: impl FnOnce(&mut Value) -> Option<()>,
    ) -> Option<String> {
        let values = |editor: &Editor<'_>| Vec::from_iter(editor.documents.iter().map(to_value));
        let mut expected = values(self);
        change(expected.get_mut(document)?)?;
        let after = Editor::new(&edited);
        (after.errors <= self.errors && values(&after) == expected).then_some(edited)
    }
}

/// Replaces ranges of a text, with the text's line ending for each `\n`. Returns `None` if two
/// ranges overlap or one is out of range.
pub(crate) fn splice<'e>(
    lines: &Lines<'_>,
    edits: impl IntoIterator<Item = (Range, &'e str)>,
) -> Option<String> {
    let text = lines.text();
    let mut parts = Vec::new();
    for (range, new) in edits {
        parts.push((lines.byte(range.start)?, lines.byte(range.end)?, new));
    }
    parts.sort_unstable();
    parts.dedup();
    let (mut written, mut at, ending) = (String::new(), 0, line_ending(text));
    for (start, end, new) in parts {
        written.push_str(text.get(at..start).filter(|_| start <= end)?);
        written.push_str(&new.replace('\n', ending));
        at = end;
    }
    written.push_str(text.get(at..)?);
    Some(written)
}

fn line_ending(text: &str) -> &'static str {
    match text.find(['\n', '\r']).and_then(|at| text.get(at..)) {
        Some(rest) if rest.starts_with("\r\n") => "\r\n",
        Some(rest) if rest.starts_with('\r') => "\r",
        Some(_) | None => "\n",
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The parent of a JSON pointer, and its last key.
fn split(pointer: &str) -> Option<(&str, String)> {
    let key = pointer::parts(pointer).last()?.into_owned();
    Some((pointer.rsplit_once('/')?.0, key))
}

/// The value at a JSON pointer. A missing field is added as null.
fn entry<'v>(root: &'v mut Value, pointer: &str) -> Option<&'v mut Value> {
    let (parent, key) = split(pointer)?;
    match root.pointer_mut(parent)? {
        Value::Object(fields) => Some(fields.entry(key).or_insert(Value::Null)),
        other => other.get_mut(key.parse::<usize>().ok()?),
    }
}

/// The fields that a mapping spells out, without those merged from an anchor.
fn written_fields(mapping: &Node) -> Option<Vec<&Entry>> {
    let mut fields = Vec::from_iter(mapping.as_mapping()?);
    fields.retain(|it| it.position() >= mapping.position);
    fields.sort_by_key(|it| it.position());
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_set_unless_an_anchor_shares_it() {
        for (before, after) in [
            (
                "\u{feff}s: {k: \"a\"}  # why\n",
                Some("\u{feff}s: {k: 2}  # why\n"),
            ),
            ("s:\n  k: 'a'  # why\n", Some("s:\n  k: 2  # why\n")),
            ("s: {a: 'b' }", Some("s: {a: 'b', k: 2 }")),
            ("s: {}", Some("s: {k: 2}")),
            (
                "s:\r\n  a: |\r\n    b\r\n# next\r\nt: 1",
                Some("s:\r\n  a: |\r\n    b\r\n  k: 2\r\n# next\r\nt: 1"),
            ),
            ("s: &s {k: 1}\nt: *s\n", None),
            ("s:\n  k: |\n    a\n", Some("s:\n  k: 2\n")),
            (
                "s:\r\n  k: >2-  # why\r\n\r\n     é\r\n\r\n    # b\r\n\r\n  # next\r\n  t: 1",
                Some("s:\r\n  k: 2  # why\r\n\r\n  # next\r\n  t: 1"),
            ),
            ("s:\n  k: &k |\n    a\nt: *k\n", None),
            (
                "d: &d {k: 1}\ns:\n  <<: *d\n",
                Some("d: &d {k: 1}\ns:\n  k: 2\n  <<: *d\n"),
            ),
            (
                "d: &d {a: 1}\ns: {<<: *d}\n",
                Some("d: &d {a: 1}\ns: {k: 2, <<: *d}\n"),
            ),
            (
                "d: &d {k: 1}\ns: {<<: *d, a: 1}\n",
                Some("d: &d {k: 1}\ns: {<<: *d, a: 1, k: 2}\n"),
            ),
        ] {
            let edited = Editor::new(before).set(0, "/s/k", "2", Placement::Last);
            assert_eq!(edited.as_deref(), after);
        }
    }

    #[test]
    fn a_new_first_field_leaves_a_comment_with_its_field() {
        for (before, after) in [
            (
                "s: # s\n  # One.\n  # Two.\n  a: 1\n",
                "s: # s\n  k: 2\n  # One.\n  # Two.\n  a: 1\n",
            ),
            (
                "s:\r\n  # All.\r\n\r\n# a\r\n  a: 1\r\n",
                "s:\r\n  # All.\r\n\r\n  k: 2\r\n# a\r\n  a: 1\r\n",
            ),
            ("s: {\n  # a\n  a: 1}", "s: {\n  k: 2,\n  # a\n  a: 1}"),
            ("# s\ns: {a: 1}", "# s\ns: {k: 2, a: 1}"),
            (
                "d: &d {a: 1}\ns:\n  # d\n  <<: *d\n",
                "d: &d {a: 1}\ns:\n  k: 2\n  # d\n  <<: *d\n",
            ),
        ] {
            let edited = Editor::new(before).set(0, "/s/k", "2", Placement::First);
            assert_eq!(edited.as_deref(), Some(after));
        }
    }

    #[test]
    fn a_field_is_removed_with_its_separator() {
        for (before, after) in [
            (
                "s:\n  a: 1 # stays\n  k: 2 # goes\n",
                Some("s:\n  a: 1 # stays\n"),
            ),
            ("s: {k: 1, a: 2}", Some("s: {a: 2}")),
            ("s: {a: 1, k: 2}", Some("s: {a: 1}")),
            ("s:\n  k: 1\n", None),
            (
                "s: {\n  a: 1, # stays\n  k: 2, # goes\n  b: 3\n}",
                Some("s: {\n  a: 1, # stays\n  b: 3\n}"),
            ),
            (
                "s: {k: 1, # goes\n  # stays\n  a: 2}",
                Some("s: {\n  # stays\n  a: 2}"),
            ),
            ("s: {a: 1, # stays\n  k: 2}", Some("s: {a: 1, # stays\n  }")),
        ] {
            assert_eq!(Editor::new(before).remove(0, "/s/k").as_deref(), after);
        }
    }

    #[test]
    fn an_item_is_appended_in_the_style_of_its_list() {
        for (before, after) in [
            ("s: {k: []}", "s: {k: [{a: 1, b: 2}]}"),
            ("s: {k: [c]}", "s: {k: [c, {a: 1, b: 2}]}"),
            ("s: {c: d}", "s: {k: [{a: 1, b: 2}], c: d}"),
            (
                "s:\n  k:\n  - c\n   # c\n  # d\n  d: 1\n",
                "s:\n  k:\n  - c\n   # c\n  - a: 1\n    b: 2\n  # d\n  d: 1\n",
            ),
            (
                "s:\r\n  c: d\r\n",
                "s:\r\n  c: d\r\n  k:\r\n    - a: 1\r\n      b: 2\r\n",
            ),
        ] {
            let item = vec!["a: 1".to_owned(), "b: 2".to_owned()];
            assert_eq!(
                Editor::new(before).push(0, "/s/k", &[item]).as_deref(),
                Some(after)
            );
        }
    }
}
