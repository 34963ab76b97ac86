//! Reads the YAML documents of a package, with the parser and the positions of manifests.

use kelson_model::code::Code;
use kelson_model::report::API_VERSION;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{
    Position, Spans, decode_lossy, pointer_join, read_document,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

use crate::error::suggestion;

/// A file of one YAML document.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    pub(crate) path: String,
    pub(crate) text: String,
    pub(crate) value: Value,
    pub(crate) spans: Spans,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Envelope<T> {
    #[expect(dead_code, reason = "checked before, with its position")]
    api_version: String,
    #[expect(dead_code, reason = "checked before, with its position")]
    kind: String,
    metadata: Metadata,
    spec: T,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Metadata {
    name: String,
}

impl Document {
    pub(crate) fn read(path: &str, bytes: &[u8]) -> Result<Self, Vec<Fault>> {
        let mut document = Self {
            path: path.to_owned(),
            text: decode_lossy(bytes),
            value: Value::Null,
            spans: Spans::default(),
        };
        match read_document(&document.text) {
            Ok(read) => (document.value, document.spans) = read,
            Err((at, message)) => return Err(vec![document.at(Code::Syntax, at, message, "")]),
        }
        Ok(document)
    }

    pub(crate) fn kind(&self) -> Option<&str> {
        self.value.get("kind")?.as_str()
    }

    /// The name and the specification of a document of this kind.
    pub(crate) fn parse<T: DeserializeOwned>(&self, kind: &str) -> Result<(String, T), Vec<Fault>> {
        for (field, wanted) in [("apiVersion", API_VERSION), ("kind", kind)] {
            if self.value.get(field).and_then(Value::as_str) != Some(wanted) {
                let message = format!("{field} must be {wanted}");
                return Err(vec![self.fault(&format!("/{field}"), message, "")]);
            }
        }
        match serde_path_to_error::deserialize::<_, Envelope<T>>(&self.value) {
            Ok(envelope) => Ok((envelope.metadata.name, envelope.spec)),
            Err(error) => Err(vec![self.mismatch(&error)]),
        }
    }

    fn mismatch(&self, error: &serde_path_to_error::Error<serde_json::Error>) -> Fault {
        let pointer = error.path().iter().fold(String::new(), |at, it| match it {
            Segment::Seq { index } => format!("{at}/{index}"),
            Segment::Map { key } | Segment::Enum { variant: key } => pointer_join(&at, key),
            Segment::Unknown => at,
        });
        let (path, cause) = (error.path(), error.inner().to_string());
        if cause.starts_with("unknown ") {
            let mut quoted = cause.split('`').skip(1).step_by(2);
            let word = quoted.next().unwrap_or_default();
            let hint = suggestion(word, quoted);
            return match cause.starts_with("unknown field") {
                true => {
                    let (at, message) = (self.spans.key(&pointer), format!("unknown field {path}"));
                    self.at(Code::UnknownField, at, message, hint)
                }
                false => self.fault(&pointer, format!("{path} cannot be \"{word}\""), hint),
            };
        }
        let value = self.value.pointer(&pointer);
        let is_scalar = value.is_some_and(|it| it.is_number() || it.is_boolean());
        let hint = match is_scalar && cause.ends_with("expected a string") {
            true => "put it in quotes",
            false => "",
        };
        let code = match cause.starts_with("missing field") {
            true => Code::MissingField,
            false => Code::WrongType,
        };
        let at = self.spans.value(&pointer);
        self.at(code, at, format!("{path}: {cause}"), hint)
    }

    /// An error at the value of a JSON pointer.
    pub(crate) fn fault(
        &self,
        pointer: &str,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Fault {
        self.at(Code::BadValue, self.spans.value(pointer), message, hint)
    }

    fn at(
        &self,
        code: Code,
        at: Position,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Fault {
        let line = self.text.lines().nth(at.line.saturating_sub(1) as usize);
        Fault {
            line: at.line,
            column: at.column,
            source_line: line.unwrap_or_default().chars().take(200).collect(),
            ..Fault::for_file(code, self.path.as_str(), message, hint)
        }
    }
}

/// A scalar as YAML that every parser reads back as the same value. Strings are always quoted.
pub(crate) fn yaml(value: &Value) -> String {
    let mut text = String::new();
    for character in value.to_string().chars() {
        // JSON leaves these unescaped, and YAML forbids them or takes them for line breaks.
        match character {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                text.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            other => text.push(other),
        }
    }
    text
}
