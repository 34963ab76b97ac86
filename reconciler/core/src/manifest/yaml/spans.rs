//! Stores the source positions of a document's fields, without their values.

use super::tree::{Content, Node, Position, Range};
use crate::manifest::pointer;

/// The source positions of one object's fields. Every object keeps one, so the tree is stored
/// compactly, as an array in preorder.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Spans {
    values: Box<[Span]>,
    /// All keys, concatenated.
    names: Box<str>,
    /// The aliased values, sorted by index. There are usually few.
    aliases: Box<[(usize, Range)]>,
    /// Generated list items: the list, their indexes, and the value that they were generated from.
    generated: Vec<(usize, std::ops::Range<usize>, usize)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Span {
    /// The position of its key, or its own start if it has none.
    key: Position,
    range: Range,
    /// The end of its key in `names`. The key starts where the previous one ends.
    name_end: u32,
    /// The size of its subtree, including itself.
    size: u32,
    is_list: bool,
}

/// Builds [`Spans`].
#[derive(Default)]
struct SpansBuilder {
    values: Vec<Span>,
    names: String,
    aliases: Vec<(usize, Range)>,
}

impl SpansBuilder {
    fn add(&mut self, node: &Node, name: &str, key: Position) {
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let at = self.values.len();
        self.names.push_str(name);
        self.aliases
            .extend(node.alias_range.map(|alias| (at, alias)));
        self.values.push(Span {
            key,
            range: node.range(),
            name_end: number(self.names.len()),
            size: 1,
            is_list: matches!(node.content, Content::Sequence(_)),
        });
        match &node.content {
            Content::Scalar(_) => {}
            Content::Sequence(items) => items.iter().for_each(|it| self.add(it, "", it.position)),
            Content::Mapping(entries) => {
                for entry in entries {
                    self.add(&entry.value, &entry.key, entry.key_range.start);
                }
            }
        }
        let size = number(self.values.len() - at);
        if let Some(span) = self.values.get_mut(at) {
            span.size = size;
        }
    }
}

impl Spans {
    pub(crate) fn from_node(node: &Node) -> Self {
        let mut all = SpansBuilder::default();
        all.add(node, "", node.position);
        // Copy, so that no excess capacity is retained.
        Self {
            values: all.values.as_slice().into(),
            names: all.names.as_str().into(),
            aliases: all.aliases.into(),
            generated: Vec::new(),
        }
    }

    /// Gives items that were appended to a list the positions of the written `item`.
    pub(crate) fn generate(&mut self, list: &str, indexes: std::ops::Range<usize>, item: &str) {
        let (list, item) = (self.find(list).0, self.find(item).0);
        self.generated.push((list, indexes, item));
    }

    fn generator(&self, list: usize, index: usize) -> Option<usize> {
        let mut all = self.generated.iter();
        let found = all.find(|(of, indexes, _)| *of == list && indexes.contains(&index));
        found.map(|(_, _, item)| *item)
    }

    /// Where the document begins.
    pub fn start(&self) -> Position {
        self.span(0).range.start
    }

    /// The start of the value at a JSON pointer (`/spec/instances`), or of its nearest ancestor in
    /// the file.
    pub fn value(&self, path: &str) -> Position {
        self.span(self.find(path).0).range.start
    }

    /// The exclusive end of the value that [`Spans::value`] finds.
    pub fn end(&self, path: &str) -> Position {
        self.span(self.find(path).0).range.end
    }

    /// The position of the key at a JSON pointer. For a list item or an absent value, the same as
    /// [`Spans::value`].
    pub fn key(&self, path: &str) -> Position {
        match self.find(path) {
            (at, true) => self.span(at).key,
            (at, false) => self.span(at).range.start,
        }
    }

    /// Whether the value at a JSON pointer is set in the file rather than defaulted.
    pub fn is_explicit(&self, path: &str) -> bool {
        self.find(path).1
    }

    /// The range of the value at a JSON pointer or of its nearest ancestor, and that of its alias,
    /// if any.
    pub(crate) fn range(&self, path: &str) -> (Range, Option<Range>) {
        let (at, _) = self.find(path);
        let alias = self.aliases.binary_search_by_key(&at, |(of, _)| *of).ok();
        let alias = alias.and_then(|found| self.aliases.get(found));
        (self.span(at).range, alias.map(|(_, alias)| *alias))
    }

    fn span(&self, at: usize) -> Span {
        self.values.get(at).copied().unwrap_or_default()
    }

    fn name(&self, at: usize) -> Option<&str> {
        let start = self.span(at.checked_sub(1)?).name_end as usize;
        self.names.get(start..self.span(at).name_end as usize)
    }

    /// The index of the value at a JSON pointer or of its nearest ancestor, and whether the match
    /// is exact.
    fn find(&self, path: &str) -> (usize, bool) {
        let next_sibling = |at: usize| at + self.span(at).size as usize;
        let mut at = 0;
        for part in pointer::parts(path) {
            let end = next_sibling(at);
            let children = std::iter::successors(Some(at + 1), |at| Some(next_sibling(*at)));
            let mut children = children.take_while(|at| *at < end);
            let next = match self.span(at).is_list {
                true => part
                    .parse()
                    .ok()
                    .and_then(|index| children.nth(index).or_else(|| self.generator(at, index))),
                false => children.find(|at| self.name(*at) == Some(&part)),
            };
            match next {
                Some(next) => at = next,
                None => return (at, false),
            }
        }
        (at, true)
    }
}
