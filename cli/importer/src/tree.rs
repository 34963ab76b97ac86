//! The nodes of the reader's tree, with a record of the fields that a converter has read.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use kelson_reconciler_core::manifest::{Position, YamlContent, YamlEntry, YamlNode};

use crate::{Finding, Level};

pub(crate) type Content = YamlContent<Node>;

#[derive(Default)]
struct Inner {
    file: Rc<str>,
    line: usize,
    tag: Option<Box<str>>,
    content: Content,
    /// The text of a scalar after interpolation.
    replacement: RefCell<Option<String>>,
    is_read: Cell<bool>,
    reason: RefCell<String>,
    /// The parts of a scalar that were substituted from secret variables.
    secrets: RefCell<Vec<String>>,
    /// The first variable that was substituted into a scalar.
    variable: RefCell<Option<String>>,
}

/// A missing field is a null node at its parent's position, so look-ups can be chained.
///
/// Only a successful read of a scalar marks it. A value of the wrong type stays unread, and is
/// reported like an unknown field.
#[derive(Clone, Default)]
pub(crate) struct Node(Rc<Inner>);

impl Node {
    /// A null node at a position.
    pub(crate) fn at(file: &Rc<str>, line: usize) -> Self {
        Self::new(file, line, None, Content::default())
    }

    fn new(file: &Rc<str>, line: usize, tag: Option<Box<str>>, content: Content) -> Self {
        Self(Rc::new(Inner {
            file: file.clone(),
            line,
            tag,
            content,
            ..Inner::default()
        }))
    }

    /// A value takes the line of its key, or that of its anchor if it is an alias.
    pub(crate) fn parsed(file: &Rc<str>, node: &YamlNode, key: Option<Position>) -> Self {
        let line = key.map_or(node.position, |it| it.min(node.position)).line;
        let content = node
            .content
            .map(|child, key| Self::parsed(file, child, key));
        Self::new(file, line as usize, node.tag.clone(), content)
    }

    /// Another value at the same position.
    fn with(&self, content: Content) -> Self {
        let node = Self::new(&self.0.file, self.0.line, self.0.tag.clone(), content);
        node.add_secrets(self.0.secrets.borrow().clone());
        node.set_variable(self.variable());
        node
    }

    pub(crate) fn variable(&self) -> Option<String> {
        self.0.variable.borrow().clone()
    }

    pub(crate) fn set_variable(&self, name: Option<String>) {
        self.0.variable.replace(name);
    }

    pub(crate) fn add_secrets(&self, values: Vec<String>) {
        self.0.secrets.borrow_mut().extend(values);
    }

    /// The secret values that were substituted into this value or its children.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let mut all = self.0.secrets.borrow().clone();
        all.extend(self.children().flat_map(Self::secrets));
        all
    }

    /// Whether a secret value was substituted into this value itself.
    pub(crate) fn has_secrets(&self) -> bool {
        !self.0.secrets.borrow().is_empty()
    }

    pub(crate) fn with_null(&self) -> Self {
        self.with(Content::default())
    }

    pub(crate) fn with_text(&self, text: &str) -> Self {
        self.with(Content::string(text))
    }

    pub(crate) fn with_items(&self, items: Vec<Self>) -> Self {
        self.with(Content::Sequence(items))
    }

    pub(crate) fn with_entries(&self, entries: impl IntoIterator<Item = (String, Self)>) -> Self {
        let entries = entries.into_iter().map(|(key, it)| YamlEntry::new(key, it));
        self.with(Content::Mapping(entries.collect()))
    }

    /// The value of another node at this position. The two share their children.
    pub(crate) fn with_value_of(&self, other: &Self) -> Self {
        let node = self.with(other.0.content.clone());
        node.0.replacement.replace(other.peek());
        node
    }

    /// An unread copy that shares no marks with the original.
    pub(crate) fn duplicate(&self) -> Self {
        let node = self.with(self.0.content.map(|child, _| child.duplicate()));
        node.0.replacement.replace(self.peek());
        node
    }

    /// Changes the text of a scalar, in every tree that shares the node.
    pub(crate) fn replace_text(&self, text: String) {
        self.0.replacement.replace(Some(text));
    }

    pub(crate) fn content(&self) -> &Content {
        &self.0.content
    }

    pub(crate) fn file(&self) -> &str {
        &self.0.file
    }

    pub(crate) fn line(&self) -> usize {
        self.0.line
    }

    pub(crate) fn tag(&self) -> &str {
        self.0
            .tag
            .as_deref()
            .unwrap_or_default()
            .trim_start_matches('!')
    }

    /// Whether it is a scalar without quotes or a tag, whose type follows from its text.
    pub(crate) fn is_plain(&self) -> bool {
        self.0.tag.is_none() && matches!(self.content(), Content::Scalar(it) if it.is_plain)
    }

    pub(crate) fn position(&self) -> String {
        format!("{}:{}", self.file(), self.line())
    }

    pub(crate) fn exists(&self) -> bool {
        !matches!(self.content(), Content::Scalar(it) if it.is_null())
    }

    pub(crate) fn is_mapping(&self) -> bool {
        matches!(self.content(), Content::Mapping(_))
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        let entries = match self.content() {
            Content::Mapping(entries) => entries.as_slice(),
            Content::Scalar(_) | Content::Sequence(_) => &[],
        };
        entries.iter().map(|it| (&it.key, &it.value))
    }

    pub(crate) fn owned_entries(&self) -> impl Iterator<Item = (String, Self)> {
        self.entries().map(|(key, it)| (key.clone(), it.clone()))
    }

    pub(crate) fn has_entries(&self) -> bool {
        self.entries().next().is_some()
    }

    pub(crate) fn items(&self) -> &[Self] {
        match self.content() {
            Content::Sequence(items) => items,
            Content::Scalar(_) | Content::Mapping(_) => &[],
        }
    }

    /// The items of a list, or the value itself.
    pub(crate) fn one_or_many(&self) -> &[Self] {
        match self.content() {
            Content::Sequence(items) => items,
            Content::Scalar(it) if it.is_null() => &[],
            Content::Scalar(_) | Content::Mapping(_) => std::slice::from_ref(self),
        }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        self.entries().map(|it| it.1).chain(self.items())
    }

    pub(crate) fn key(&self, key: &str) -> Self {
        let found = self.entries().find(|it| it.0 == key);
        found.map_or_else(|| self.with_null(), |it| it.1.clone())
    }

    /// Follows keys that are separated by dots.
    pub(crate) fn get(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |at, key| at.key(key))
    }

    /// The first of these paths that exists.
    pub(crate) fn first(&self, paths: &[&str]) -> Self {
        let found = paths.iter().map(|it| self.get(it)).find(Self::exists);
        found.unwrap_or_else(|| self.with_null())
    }

    /// A scalar, without marking it.
    pub(crate) fn peek(&self) -> Option<String> {
        match self.content() {
            Content::Scalar(it) if !it.is_null() => {
                let replacement = self.0.replacement.borrow().clone();
                Some(replacement.unwrap_or_else(|| it.text.clone()))
            }
            Content::Scalar(_) | Content::Sequence(_) | Content::Mapping(_) => None,
        }
    }

    /// Marks a scalar if `parse` accepts it.
    pub(crate) fn read<T>(&self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let parsed = parse(&self.peek()?)?;
        self.accept();
        Some(parsed)
    }

    pub(crate) fn text(&self) -> Option<String> {
        self.read(|it| Some(it.to_owned()))
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.one_or_many().iter().filter_map(Self::text).collect()
    }

    pub(crate) fn integer(&self) -> Option<u64> {
        self.read(|it| it.strip_suffix(".0").unwrap_or(it).parse().ok())
    }

    pub(crate) fn number(&self) -> Option<f64> {
        self.read(|it| {
            it.parse()
                .ok()
                .filter(|it: &f64| it.is_finite() && *it >= 0.0)
        })
    }

    pub(crate) fn port(&self) -> Option<u16> {
        self.read(|it| it.parse().ok()).filter(|it| *it != 0)
    }

    pub(crate) fn boolean(&self) -> Option<bool> {
        self.read(|it| match it.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    pub(crate) fn is_true(&self) -> bool {
        self.boolean() == Some(true)
    }

    /// Marks a scalar if it is one of these, ignoring case.
    pub(crate) fn is(&self, values: &[&str]) -> bool {
        let matches = |text: &str| values.iter().any(|it| it.eq_ignore_ascii_case(text));
        self.read(|it| matches(it).then_some(())).is_some()
    }

    /// Marks the fields that have the value which Kelson implies anyway.
    pub(crate) fn accept_defaults(&self, defaults: &[(&str, &str)]) {
        for (path, value) in defaults {
            self.get(path).is(&[value]);
        }
    }

    /// Marks the whole value as converted.
    pub(crate) fn accept(&self) {
        self.0.is_read.set(true);
    }

    /// Reports the whole value as unconverted, with a reason.
    pub(crate) fn reject(&self, reason: &str) {
        reason.clone_into(&mut self.0.reason.borrow_mut());
    }

    pub(crate) fn is_read(&self) -> bool {
        self.0.is_read.get()
    }

    fn is_touched(&self) -> bool {
        self.0.is_read.get()
            || !self.0.reason.borrow().is_empty()
            || self.children().any(Self::is_touched)
    }

    /// Reports each largest subtree of which nothing was read. Empty values are left out.
    pub(crate) fn report_unread(&self, path: &str, findings: &mut Vec<Finding>) {
        let reason = self.0.reason.borrow();
        let is_empty = self.peek().is_none_or(|it| it.is_empty()) && self.children().count() == 0;
        if is_empty || (reason.is_empty() && self.0.is_read.get()) {
            return;
        }
        if !reason.is_empty() || !self.is_touched() {
            findings.push(Finding {
                level: Level::Unconverted,
                file: self.file().to_owned(),
                line: self.line(),
                field: path.trim_start_matches('.').to_owned(),
                message: reason.clone(),
            });
            return;
        }
        for (key, child) in self.entries() {
            child.report_unread(&format!("{path}.{key}"), findings);
        }
        for (index, child) in self.items().iter().enumerate() {
            child.report_unread(&format!("{path}[{index}]"), findings);
        }
    }
}
