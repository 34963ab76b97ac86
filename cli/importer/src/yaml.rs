//! Builds manifests as values of `serde_yaml`, and prints them as people write them: fields in
//! order, and short values on one line.

use std::fmt::Write as _;

use serde_yaml::Mapping;
pub(crate) use serde_yaml::Value as Yaml;

const WIDTH: usize = 100;

/// Builds a mapping from keys and [`IntoYaml`] values. It is null if all values are.
macro_rules! map {
    ($($key:expr => $value:expr),* $(,)?) => {{
        let mut map = $crate::yaml::Yaml::Null;
        $($crate::yaml::Fields::set(&mut map, $key, $value);)*
        map
    }};
}
pub(crate) use map;

/// Converts the value of a field. `None` and an empty `Vec` become null, which omits the field.
pub(crate) trait IntoYaml {
    fn into_yaml(self) -> Yaml;
}

macro_rules! into_yaml {
    ($($source:ty),*) => {$(
        impl IntoYaml for $source {
            fn into_yaml(self) -> Yaml {
                Yaml::from(self)
            }
        }
    )*};
}
into_yaml!(u16, u64, f64, bool, &str, String);

impl IntoYaml for Yaml {
    fn into_yaml(self) -> Yaml {
        self
    }
}

impl IntoYaml for &String {
    fn into_yaml(self) -> Yaml {
        self.as_str().into()
    }
}

impl<T: IntoYaml> IntoYaml for Option<T> {
    fn into_yaml(self) -> Yaml {
        self.map_or(Yaml::Null, T::into_yaml)
    }
}

impl<T: IntoYaml> IntoYaml for Vec<T> {
    fn into_yaml(self) -> Yaml {
        if self.is_empty() {
            return Yaml::Null;
        }
        self.into_iter().map(T::into_yaml).collect()
    }
}

/// Access to the fields of a mapping. Null counts as a mapping without fields.
pub(crate) trait Fields {
    /// Sets a field, unless the value is null.
    fn set(&mut self, key: &str, value: impl IntoYaml);

    /// Sets a field of the mapping at `parent`, and keeps its other fields.
    fn set_in(&mut self, parent: &str, key: &str, value: impl IntoYaml);

    /// Sets each field of `other`.
    fn extend(&mut self, other: &Yaml);

    fn remove(&mut self, key: &str);

    /// A copy of a field, or null.
    fn field(&self, key: &str) -> Yaml;

    /// Whether a field at any depth has this key and string.
    fn mentions(&self, key: &str, text: &str) -> bool;
}

impl Fields for Yaml {
    fn set(&mut self, key: &str, value: impl IntoYaml) {
        let value = value.into_yaml();
        if value.is_null() {
            return;
        }
        if let Self::Mapping(fields) = self {
            fields.insert(key.into(), value);
        } else {
            *self = Self::Mapping(Mapping::from_iter([(key.into(), value)]));
        }
    }

    fn set_in(&mut self, parent: &str, key: &str, value: impl IntoYaml) {
        let mut inner = self.field(parent);
        inner.set(key, value);
        self.set(parent, inner);
    }

    fn extend(&mut self, other: &Yaml) {
        for (key, value) in other.as_mapping().into_iter().flatten() {
            self.set(key.as_str().unwrap_or_default(), value.clone());
        }
    }

    fn remove(&mut self, key: &str) {
        if let Self::Mapping(fields) = self {
            fields.shift_remove(key);
        }
    }

    fn field(&self, key: &str) -> Yaml {
        self.get(key).cloned().unwrap_or_default()
    }

    fn mentions(&self, key: &str, text: &str) -> bool {
        match self {
            Self::Mapping(fields) => {
                self.field(key) == text || fields.values().any(|it| it.mentions(key, text))
            }
            Self::Sequence(items) => items.iter().any(|it| it.mentions(key, text)),
            _ => false,
        }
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

fn flow(value: &Yaml) -> String {
    match value {
        Yaml::Null => "{}".to_owned(),
        Yaml::Bool(yes) => yes.to_string(),
        // A whole float is printed without its `.0`.
        Yaml::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        Yaml::Number(number) => number.to_string(),
        Yaml::String(text) => scalar(text),
        Yaml::Sequence(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        Yaml::Mapping(fields) => {
            let pairs = fields
                .iter()
                .map(|(key, it)| format!("{}: {}", flow(key), flow(it)));
            format!("{{{}}}", Vec::from_iter(pairs).join(", "))
        }
        Yaml::Tagged(tagged) => flow(&tagged.value),
    }
}

fn is_inline(value: &Yaml, key: &str, indent: usize) -> bool {
    let fits = || {
        let line = flow(value);
        indent + key.len() + line.len() + 2 <= WIDTH && !line.contains("\\n")
    };
    match value {
        Yaml::Mapping(_) => !["spec", "env"].contains(&key) && fits(),
        Yaml::Sequence(items) => {
            (items.len() == 1 || !items.first().is_some_and(Yaml::is_mapping)) && fits()
        }
        Yaml::String(text) => !fits_block(text),
        _ => true,
    }
}

/// Prints what follows `key:` or `-`.
fn write_value(value: &Yaml, key: &str, indent: usize, out: &mut String) {
    if is_inline(value, key, indent) {
        let _ = writeln!(out, " {}", flow(value));
    } else if let Yaml::String(text) = value {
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
        let _ = write!(out, " {}", block(value, indent + 2).trim_start());
    } else {
        let _ = write!(out, "\n{}", block(value, indent + 2));
    }
}

/// Prints a mapping or a list in block style.
pub(crate) fn block(value: &Yaml, indent: usize) -> String {
    let mut out = String::new();
    if let Yaml::Mapping(fields) = value {
        for (key, value) in fields {
            let key = flow(key);
            let _ = write!(out, "{:indent$}{key}:", "");
            write_value(value, &key, indent, &mut out);
        }
    } else if let Yaml::Sequence(items) = value {
        for item in items {
            let _ = write!(out, "{:indent$}-", "");
            write_value(item, "", indent, &mut out);
        }
    }
    out
}
