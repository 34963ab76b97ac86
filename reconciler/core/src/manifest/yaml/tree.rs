//! The spanned tree: a YAML document with the position and the spelling of every value.

use serde_json::Value;

use crate::manifest::pointer;

/// A position in a file. Lines and columns start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// The line. Lines end with LF, CR LF or CR.
    pub line: u32,
    /// The column in characters, not in bytes or display width.
    pub column: u32,
}

impl Position {
    pub(crate) fn new(line: usize, column: usize) -> Self {
        let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Self {
            line: number(line),
            column: number(column),
        }
    }
}

/// A half-open range of positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Range {
    pub(crate) start: Position,
    pub(crate) end: Position,
}

impl Range {
    /// An empty range, for insertions.
    pub(crate) fn empty(at: Position) -> Self {
        Self { start: at, end: at }
    }
}

/// One value of a document.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Where it starts, after its anchor and its tag.
    pub position: Position,
    /// The exclusive end.
    pub(crate) end: Position,
    /// The outermost alias through which this value was reached.
    pub(crate) alias_range: Option<Range>,
    /// Its tag, such as `!reset`. A valid manifest has none.
    pub tag: Option<Box<str>>,
    /// The number of nodes in the subtree after alias expansion, including this one. A long string
    /// counts as several.
    pub(crate) size: usize,
    /// The value.
    pub content: Content,
}

/// The value of a node. `N` is the type of its children, to which the importer adds its own state.
#[derive(Debug, Clone, PartialEq)]
pub enum Content<N = Node> {
    /// A string, a number, a boolean or null.
    Scalar(Scalar),
    /// A list.
    Sequence(Vec<N>),
    /// A mapping, in the order of the file. Merged keys come last.
    Mapping(Vec<Entry<N>>),
}

impl<N> Default for Content<N> {
    /// Null.
    fn default() -> Self {
        Self::Scalar(Scalar {
            text: String::new(),
            is_plain: true,
            scalar_type: ScalarType::Null,
        })
    }
}

impl<N> Content<N> {
    /// A quoted string.
    pub fn string(text: &str) -> Self {
        Self::Scalar(Scalar {
            text: text.to_owned(),
            is_plain: false,
            scalar_type: ScalarType::Text,
        })
    }

    /// Converts each child. `convert` also receives the position of the child's key, if it has one.
    pub fn map<M>(&self, convert: impl Fn(&N, Option<Position>) -> M) -> Content<M> {
        match self {
            Self::Scalar(scalar) => Content::Scalar(scalar.clone()),
            Self::Sequence(items) => {
                Content::Sequence(items.iter().map(|it| convert(it, None)).collect())
            }
            Self::Mapping(entries) => {
                let entries = entries.iter().map(|entry| Entry {
                    key: entry.key.clone(),
                    key_range: entry.key_range,
                    value: convert(&entry.value, Some(entry.position())),
                });
                Content::Mapping(entries.collect())
            }
        }
    }
}

/// One key with its value.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry<N = Node> {
    /// The key without its quotes.
    pub key: String,
    pub(crate) key_range: Range,
    /// The value.
    pub value: N,
}

impl<N> Entry<N> {
    /// An entry whose key has no position.
    pub fn new(key: String, value: N) -> Self {
        Self {
            key,
            key_range: Range::default(),
            value,
        }
    }

    /// Where its key starts.
    pub fn position(&self) -> Position {
        self.key_range.start
    }
}

/// A scalar with its spelling and its type.
#[derive(Debug, Clone, PartialEq)]
pub struct Scalar {
    /// The text without its quotes.
    pub text: String,
    /// Whether it is neither quoted nor a block scalar.
    pub is_plain: bool,
    pub(crate) scalar_type: ScalarType,
}

/// The resolved type of a scalar. A number keeps only its spelling, so that a decimal quantity
/// never passes through a float.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScalarType {
    Null,
    Bool(bool),
    Number,
    Text,
}

impl Node {
    /// Builds a tree from JSON. Each node gets a unique synthetic line number.
    pub(crate) fn from_value(value: &Value) -> Self {
        Self::numbered(value, &mut 0)
    }

    fn numbered(value: &Value, line: &mut usize) -> Self {
        *line += 1;
        let position = Position::new(*line, 1);
        let first = *line;
        let scalar = |scalar_type, text: String| {
            Content::Scalar(Scalar {
                text,
                is_plain: scalar_type != ScalarType::Text,
                scalar_type,
            })
        };
        let content = match value {
            Value::Null => scalar(ScalarType::Null, String::new()),
            Value::Bool(yes) => scalar(ScalarType::Bool(*yes), yes.to_string()),
            Value::Number(number) => scalar(ScalarType::Number, number.to_string()),
            Value::String(text) => scalar(ScalarType::Text, text.clone()),
            Value::Array(items) => {
                let items = items.iter().map(|item| Self::numbered(item, line));
                Content::Sequence(items.collect())
            }
            Value::Object(fields) => {
                let entries = fields.iter().map(|(key, value)| {
                    let value = Self::numbered(value, line);
                    Entry {
                        key: key.clone(),
                        key_range: Range::empty(value.position),
                        value,
                    }
                });
                Content::Mapping(entries.collect())
            }
        };
        Self {
            position,
            end: position,
            alias_range: None,
            tag: None,
            size: *line - first + 1,
            content,
        }
    }

    /// The pointer of the first node that starts at a position.
    pub(crate) fn pointer_to(&self, position: Position) -> Option<String> {
        if self.position == position {
            return Some(String::new());
        }
        let below = |part: &str, node: &Node| {
            let pointer = node.pointer_to(position)?;
            Some(format!("{}{pointer}", pointer::join("", part)))
        };
        match &self.content {
            Content::Scalar(_) => None,
            Content::Sequence(items) => items
                .iter()
                .enumerate()
                .find_map(|(index, item)| below(&index.to_string(), item)),
            Content::Mapping(entries) => entries
                .iter()
                .find_map(|entry| below(&entry.key, &entry.value)),
        }
    }

    /// The range of its definition.
    pub(crate) fn range(&self) -> Range {
        Range {
            start: self.position,
            end: self.end,
        }
    }

    /// Its end at the point of use: the end of the alias, if it has one.
    pub(crate) fn last(&self) -> Position {
        self.alias_range.map_or(self.end, |alias| alias.end)
    }

    /// The number of collections around its innermost value.
    pub(crate) fn depth(&self) -> usize {
        let below = match &self.content {
            Content::Scalar(_) => return 0,
            Content::Sequence(items) => items.iter().map(Self::depth).max(),
            Content::Mapping(entries) => entries.iter().map(|it| it.value.depth()).max(),
        };
        1 + below.unwrap_or(0)
    }

    /// Marks the whole subtree as reached through an alias.
    pub(crate) fn mark_aliased(&mut self, alias: Range) {
        self.alias_range = Some(alias);
        match &mut self.content {
            Content::Scalar(_) => {}
            Content::Sequence(items) => items.iter_mut().for_each(|it| it.mark_aliased(alias)),
            Content::Mapping(entries) => entries
                .iter_mut()
                .for_each(|entry| entry.value.mark_aliased(alias)),
        }
    }

    /// Describes the value for messages. Long strings are truncated.
    pub(crate) fn describe(&self) -> String {
        match &self.content {
            Content::Sequence(_) => "a list".to_owned(),
            Content::Mapping(_) => "a mapping".to_owned(),
            Content::Scalar(scalar) => match scalar.scalar_type {
                ScalarType::Null => "empty".to_owned(),
                ScalarType::Bool(_) => format!("the boolean {}", scalar.text),
                ScalarType::Number => format!("the number {}", truncate(&scalar.text)),
                ScalarType::Text => format!("the string \"{}\"", truncate(&scalar.text)),
            },
        }
    }

    pub(crate) fn as_mapping(&self) -> Option<&[Entry]> {
        match &self.content {
            Content::Mapping(entries) => Some(entries),
            Content::Scalar(_) | Content::Sequence(_) => None,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Entry> {
        self.as_mapping()?.iter().find(|entry| entry.key == key)
    }

    /// The value of a string scalar.
    pub(crate) fn as_text(&self) -> Option<&str> {
        match &self.content {
            Content::Scalar(scalar) if scalar.scalar_type == ScalarType::Text => Some(&scalar.text),
            Content::Scalar(_) | Content::Sequence(_) | Content::Mapping(_) => None,
        }
    }

    /// The node at a JSON pointer.
    pub(crate) fn at(&self, path: &str) -> Option<&Node> {
        let mut node = self;
        for part in pointer::parts(path) {
            node = match &node.content {
                Content::Mapping(entries) => &entries.iter().find(|entry| entry.key == part)?.value,
                Content::Sequence(items) => items.get(part.parse::<usize>().ok()?)?,
                Content::Scalar(_) => return None,
            };
        }
        Some(node)
    }

    /// The mutable node at a JSON pointer.
    pub(crate) fn at_mut(&mut self, path: &str) -> Option<&mut Node> {
        pointer::parts(path).try_fold(self, |node, part| match &mut node.content {
            Content::Mapping(all) => Some(&mut all.iter_mut().find(|it| it.key == part)?.value),
            Content::Sequence(items) => items.get_mut(part.parse::<usize>().ok()?),
            Content::Scalar(_) => None,
        })
    }
}

impl Scalar {
    /// Whether it is null or empty, without quotes.
    pub fn is_null(&self) -> bool {
        self.scalar_type == ScalarType::Null
    }

    /// Converts to JSON.
    pub(crate) fn to_json(&self) -> Value {
        match self.scalar_type {
            ScalarType::Null => Value::Null,
            ScalarType::Bool(yes) => Value::Bool(yes),
            ScalarType::Text => Value::String(self.text.clone()),
            ScalarType::Number => number(&self.text),
        }
    }
}

/// Converts a number to canonical JSON: `3.0` is 3. An integer beyond 64 bits becomes a string,
/// which no schema accepts as a number.
fn number(text: &str) -> Value {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if decimals.bytes().all(|b| b == b'0') {
        if let Ok(number) = whole.parse::<i64>() {
            return Value::from(number);
        }
        if let Ok(number) = whole.parse::<u64>() {
            return Value::from(number);
        }
        return Value::String(text.to_owned());
    }
    serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.to_owned()))
}

/// Truncates a string to 60 characters.
pub(crate) fn truncate(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}
