//! Prints YAML as people write it: fields in order, and short values on one line.

use std::fmt::Write as _;

const WIDTH: usize = 100;

#[derive(Clone, Default, PartialEq)]
pub(crate) enum Yaml {
    /// Omitted from a mapping, as empty lists and mappings are.
    #[default]
    Absent,
    /// A number or boolean.
    Bare(String),
    Text(String),
    List(Vec<Yaml>),
    Map(Vec<(String, Yaml)>),
}

/// Builds a mapping from keys and anything that converts to [`Yaml`].
macro_rules! map {
    ($($key:expr => $value:expr),* $(,)?) => {{
        let mut map = $crate::yaml::Yaml::Absent;
        $(map.set($key, $value);)*
        map
    }};
}
pub(crate) use map;

macro_rules! from {
    ($variant:ident: $($source:ty),*) => {$(
        impl From<$source> for Yaml {
            fn from(value: $source) -> Self {
                Self::$variant(value.to_string())
            }
        }
    )*};
}
from!(Bare: u16, u64, f64, bool);
from!(Text: &str, &String, String);

impl<T: Into<Yaml>> From<Option<T>> for Yaml {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}

impl<T: Into<Yaml>> From<Vec<T>> for Yaml {
    fn from(items: Vec<T>) -> Self {
        if items.is_empty() {
            return Self::Absent;
        }
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

fn scalar(text: &str) -> String {
    let is_safe = |it: char| it.is_ascii_alphanumeric() || "_-./=+".contains(it);
    let keywords = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_keyword = keywords.iter().any(|it| it.eq_ignore_ascii_case(text));
    let starts_well =
        |text: &str| text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/');
    let unit = text.trim_start_matches(|it: char| it.is_ascii_digit());
    let is_quantity = ["Mi", "Gi", "ms", "s", "m", "h"].contains(&unit);
    let is_word = starts_well(text.trim_start_matches('-')) && !text.starts_with("---");
    if is_quantity || (is_word && text.chars().all(is_safe) && !is_keyword) {
        return text.to_owned();
    }
    if text.contains(['"', '\\']) && !text.contains(|it| it == '\'' || needs_escape(it)) {
        return format!("'{text}'");
    }
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            _ if needs_escape(letter) => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(letter));
            }
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}

fn needs_escape(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}')
}

/// Whether a literal block holds this string exactly.
fn fits_block(text: &str) -> bool {
    text.trim_end().contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && !text.contains(|it| it != '\n' && it != '\t' && needs_escape(it))
}

impl Yaml {
    /// Sets a field of a mapping, unless the value is absent.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Self>) {
        let value = value.into();
        if value == Self::Absent {
            return;
        }
        let Self::Map(entries) = self else {
            *self = Self::Map(vec![(key.to_owned(), value)]);
            return;
        };
        match entries.iter_mut().find(|it| it.0 == key) {
            Some(entry) => entry.1 = value,
            None => entries.push((key.to_owned(), value)),
        }
    }

    /// A field of a mapping.
    pub(crate) fn field(&self, key: &str) -> Self {
        let Self::Map(entries) = self else {
            return Self::Absent;
        };
        entries
            .iter()
            .find(|it| it.0 == key)
            .map(|it| it.1.clone())
            .unwrap_or_default()
    }

    pub(crate) fn remove(&mut self, key: &str) {
        if let Self::Map(entries) = self {
            entries.retain(|it| it.0 != key);
        }
    }

    /// Sets a field of the mapping at `parent`, and keeps its other fields.
    pub(crate) fn set_in(&mut self, parent: &str, key: &str, value: impl Into<Self>) {
        let mut inner = self.field(parent);
        inner.set(key, value);
        self.set(parent, inner);
    }

    /// Whether a field at any depth has this key and string.
    pub(crate) fn mentions(&self, key: &str, text: &str) -> bool {
        match self {
            Self::Map(entries) => {
                self.field(key) == text.into() || entries.iter().any(|it| it.1.mentions(key, text))
            }
            Self::List(items) => items.iter().any(|it| it.mentions(key, text)),
            Self::Absent | Self::Bare(_) | Self::Text(_) => false,
        }
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        if let Self::Map(entries) = other {
            entries
                .iter()
                .for_each(|(key, it)| self.set(key, it.clone()));
        }
    }

    fn flow(&self) -> String {
        match self {
            Self::Absent => "{}".to_owned(),
            Self::Bare(text) => text.clone(),
            Self::Text(text) => scalar(text),
            Self::List(items) => {
                format!(
                    "[{}]",
                    Vec::from_iter(items.iter().map(Self::flow)).join(", ")
                )
            }
            Self::Map(entries) => {
                let pairs = entries
                    .iter()
                    .map(|(key, it)| format!("{}: {}", scalar(key), it.flow()));
                format!("{{{}}}", Vec::from_iter(pairs).join(", "))
            }
        }
    }

    fn is_inline(&self, key: &str, indent: usize) -> bool {
        let fits = || {
            let line = self.flow();
            indent + key.len() + line.len() + 2 <= WIDTH && !line.contains("\\n")
        };
        match self {
            Self::Map(_) => !["spec", "env"].contains(&key) && fits(),
            Self::List(items) => {
                (items.len() == 1 || !matches!(items.first(), Some(Self::Map(_)))) && fits()
            }
            Self::Text(text) => !fits_block(text),
            _ => true,
        }
    }

    /// Prints what follows `key:` or `-`.
    fn value(&self, key: &str, indent: usize, out: &mut String) {
        if self.is_inline(key, indent) {
            let _ = writeln!(out, " {}", self.flow());
        } else if let Self::Text(text) = self {
            out.push_str(if text.ends_with('\n') {
                " |\n"
            } else {
                " |-\n"
            });
            for line in text.lines() {
                let width = if line.is_empty() { 0 } else { indent + 2 };
                let _ = writeln!(out, "{:width$}{line}", "");
            }
        } else if key.is_empty() {
            let _ = write!(out, " {}", self.block(indent + 2).trim_start());
        } else {
            let _ = write!(out, "\n{}", self.block(indent + 2));
        }
    }

    pub(crate) fn block(&self, indent: usize) -> String {
        let mut out = String::new();
        if let Self::Map(entries) = self {
            for (key, value) in entries {
                let key = scalar(key);
                let _ = write!(out, "{:indent$}{key}:", "");
                value.value(&key, indent, &mut out);
            }
        } else if let Self::List(items) = self {
            for item in items {
                let _ = write!(out, "{:indent$}-", "");
                item.value("", indent, &mut out);
            }
        }
        out
    }
}
