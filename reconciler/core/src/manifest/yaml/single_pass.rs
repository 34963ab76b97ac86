//! Reads an ordinary, valid file with serde_yaml alone.
//!
//! *Guarantees*: it returns the trees that the two parsers of `parse.rs` return, or declines. It
//! declines every file with an error or beyond a limit, and those with anchors, tags, empty values,
//! keys that are not strings, strings wrapped over lines, tabs or CR LF.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::ambiguous_scalars::exceeds_64_bits;
use super::cursor::Cursor;
use super::parse::{BYTES_PER_NODE, MAX_DEPTH, MAX_NODES};
use super::tree::{Content, Entry, Node, Position, Range, Scalar, ScalarType};

/// serde_yaml loads a whole document before any budget can be checked, in time that is quadratic in
/// the nesting of brackets. These bound each document beforehand.
const MAX_DOCUMENT_BYTES: usize = 128 << 10;
const MAX_BRACKETS: usize = 512;
/// Well below the length at which either parser stops looking for a key's colon.
const MAX_KEY_BYTES: usize = 512;

/// The documents of a text that ends with a line break, without the empty ones.
pub(super) fn read(text: &str) -> Option<Vec<Node>> {
    is_worth_trying(text).then_some(())?;
    let (mut cursor, mut documents) = (Cursor::new(text), Vec::new());
    for (number, document) in serde_yaml::Deserializer::from_str(text).enumerate() {
        cursor.skip_blanks()?;
        if number > 0 || cursor.is_at_document_marker() {
            cursor.document_marker()?;
            cursor.skip_blanks()?;
        }
        if cursor.peek().is_none() || cursor.is_at_document_marker() {
            continue;
        }
        let root = NodeReader {
            cursor: &mut cursor,
            nodes: &mut 0,
            parent: Parent::default(),
            role: Role::Root,
        };
        documents.push(root.deserialize(document).ok()?);
    }
    cursor.skip_blanks()?;
    cursor.peek().is_none().then_some(documents)
}

/// Rejects what the cursor cannot follow or serde_yaml must not see, and most files with anchors.
fn is_worth_trying(text: &str) -> bool {
    let is_special =
        |it: char| it.is_control() && it != '\n' || "\u{feff}\u{2028}\u{2029}".contains(it);
    let is_printable = |it: u8| it == b'\n' || (b' '..=b'~').contains(&it);
    if !text.bytes().all(is_printable) && text.contains(is_special) || text.contains(": &") {
        return false;
    }
    let (mut bytes, mut brackets) = (0, 0);
    text.split('\n').all(|line| {
        if line == "---" || line.starts_with("--- ") {
            (bytes, brackets) = (0, 0);
        }
        bytes += line.len() + 1;
        brackets += line.bytes().filter(|it| matches!(it, b'[' | b'{')).count();
        bytes <= MAX_DOCUMENT_BYTES && brackets <= MAX_BRACKETS && !line.starts_with("...")
    })
}

fn or_decline<T, E: Error>(value: Option<T>) -> Result<T, E> {
    value.ok_or_else(|| E::custom("declined"))
}

/// The collection around a node.
#[derive(Clone, Copy, Default)]
struct Parent {
    depth: usize,
    is_flow: bool,
    /// One more than the column of the innermost block collection.
    min_column: usize,
}

/// What a node is to its parent, which determines the tokens before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Root,
    Item { is_first: bool },
    Key { is_first: bool },
    Value,
}

struct NodeReader<'r, 'a> {
    cursor: &'r mut Cursor<'a>,
    /// The number of nodes in the document so far.
    nodes: &'r mut usize,
    parent: Parent,
    role: Role,
}

impl<'a> NodeReader<'_, 'a> {
    /// Moves to the node's first token.
    fn begin(&mut self) -> Option<()> {
        *self.nodes += 1;
        (*self.nodes <= MAX_NODES).then_some(())?;
        match (self.role, self.parent.is_flow) {
            (Role::Value, _) => self.cursor.indicator(b':')?,
            (Role::Item { .. }, false) => {
                self.cursor.skip_blanks()?;
                self.cursor.indicator(b'-')?;
            }
            (Role::Item { is_first: false } | Role::Key { is_first: false }, true) => {
                self.next_indented()?;
                self.cursor.punctuation(b',')?;
            }
            (Role::Root | Role::Item { .. } | Role::Key { .. }, _) => {}
        }
        self.cursor.skip_blanks()
    }

    /// Moves to the next token, which must be indented further than the block collection.
    fn next_indented(&mut self) -> Option<()> {
        self.cursor.skip_blanks()?;
        (self.cursor.column >= self.parent.min_column).then_some(())
    }

    /// `string` is the value, unless the scalar is a number, a boolean or null.
    fn scalar(mut self, scalar_type: ScalarType, string: Option<&str>) -> Option<Node> {
        let is_key = matches!(self.role, Role::Key { .. });
        if self.parent.is_flow || !is_key {
            self.next_indented()?;
        }
        let (start, cursor) = (self.cursor.position(), self.cursor);
        let mut block = None;
        let (text, is_plain) = match (string, cursor.peek()?) {
            (None, _) => (cursor.word().filter(|_| !is_key)?, true),
            (Some(text), b'"' | b'\'') => cursor.quoted().map(|()| (text, false))?,
            (Some(text), b'|' | b'>') if !is_key && self.role != Role::Root => {
                block = Some(cursor.block_scalar(self.parent.min_column)?);
                (text, false)
            }
            (Some(text), _) => cursor
                .plain(text, self.parent.is_flow)
                .map(|()| (text, true))?,
        };
        if is_plain && exceeds_64_bits(text) || is_key && text.len() > MAX_KEY_BYTES {
            return None;
        }
        let end = cursor.position();
        let range = block.unwrap_or(Range { start, end });
        let scalar = Scalar {
            text: text.to_owned(),
            is_plain,
            scalar_type,
        };
        let size = 1 + text.len() / BYTES_PER_NODE;
        Some(node(range, size, Content::Scalar(scalar)))
    }

    /// Consumes the opening bracket, if there is one. Returns the collection's start, and the
    /// collection as its children see it.
    fn open(&mut self, bracket: u8) -> Option<(Position, Parent)> {
        let is_key = matches!(self.role, Role::Key { .. });
        (!is_key && self.parent.depth < MAX_DEPTH).then_some(())?;
        let (mut start, column) = (self.cursor.position(), self.cursor.column);
        let is_flow = self.cursor.punctuation(bracket).is_some();
        (is_flow || !self.parent.is_flow).then_some(())?;
        if column < self.parent.min_column {
            // A list at the indentation of its key begins at its first item.
            (!is_flow && self.role == Role::Value).then_some(())?;
            start = self.cursor.after_dash()?;
        }
        let own = Parent {
            depth: self.parent.depth + 1,
            is_flow,
            min_column: if is_flow {
                self.parent.min_column
            } else {
                column + 1
            },
        };
        Some((start, own))
    }

    /// The end of a collection. `last` is that of its last child.
    fn close(&mut self, own: Parent, bracket: u8, last: Option<Position>) -> Option<Position> {
        if !own.is_flow {
            return last;
        }
        self.next_indented()?;
        let mut after_comma = None;
        if self.cursor.punctuation(b',').is_some() {
            self.cursor.skip_line_rest()?;
            after_comma = Some(self.cursor.position());
            self.next_indented()?;
        }
        self.cursor.punctuation(bracket)?;
        self.cursor.skip_line_rest()?;
        // saphyr-parser ends a mapping at its trailing comma.
        let early = after_comma.filter(|_| bracket == b'}');
        early.or(Some(self.cursor.position()))
    }

    fn child(&mut self, parent: Parent, role: Role) -> NodeReader<'_, 'a> {
        NodeReader {
            cursor: self.cursor,
            nodes: self.nodes,
            parent,
            role,
        }
    }
}

fn node(range: Range, size: usize, content: Content) -> Node {
    Node {
        position: range.start,
        end: range.end,
        alias_range: None,
        size,
        content,
    }
}

impl<'de> DeserializeSeed<'de> for NodeReader<'_, '_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(mut self, deserializer: D) -> Result<Node, D::Error> {
        or_decline(self.begin())?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for NodeReader<'_, '_> {
    type Value = Node;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an ordinary value")
    }

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Null, None))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Bool(value), None))
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Number, None))
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Number, None))
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Number, None))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        or_decline(self.scalar(ScalarType::Text, Some(text)))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut values: A) -> Result<Node, A::Error> {
        let (start, own) = or_decline(self.open(b'['))?;
        let (mut items, mut size) = (Vec::<Node>::new(), 1);
        loop {
            let is_first = items.is_empty();
            let Some(item) = values.next_element_seed(self.child(own, Role::Item { is_first }))?
            else {
                break;
            };
            size += item.size;
            items.push(item);
        }
        let end = or_decline(self.close(own, b']', items.last().map(|it| it.end)))?;
        Ok(node(Range { start, end }, size, Content::Sequence(items)))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut values: A) -> Result<Node, A::Error> {
        let (start, own) = or_decline(self.open(b'{'))?;
        let (mut entries, mut size) = (Vec::<Entry>::new(), 1);
        loop {
            let is_first = entries.is_empty();
            let Some(key) = values.next_key_seed(self.child(own, Role::Key { is_first }))? else {
                break;
            };
            let value = values.next_value_seed(self.child(own, Role::Value))?;
            size += key.size + value.size;
            let key_range = key.range();
            let Content::Scalar(Scalar { text: key, .. }) = key.content else {
                return or_decline(None);
            };
            entries.push(Entry {
                key,
                key_range,
                value,
            });
        }
        let mut keys = Vec::from_iter(entries.iter().map(|it| &it.key));
        keys.sort_unstable();
        or_decline(keys.is_sorted_by(|one, next| one < next).then_some(()))?;
        let end = or_decline(self.close(own, b'}', entries.last().map(|it| it.value.end)))?;
        Ok(node(Range { start, end }, size, Content::Mapping(entries)))
    }
}

#[cfg(test)]
#[path = "single_pass_tests.rs"]
mod tests;
