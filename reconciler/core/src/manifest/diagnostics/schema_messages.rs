//! Builds the messages and hints of schema validation errors.

use kelson_model::code::Code;
use serde_json::Value;

use super::error::{Rewrite, SpanError};
use super::foreign_fields::{Equivalent, field_equivalent, metadata_hint};
use super::schema_descriptions;
use super::suggestions::{Suggestion, nearest};
use crate::manifest::builtin::resource::{self, NO_PORTS, is_port_name};
use crate::manifest::pointer;
use crate::manifest::yaml::syntax_errors;
use crate::manifest::yaml::tree::{Node, truncate};

/// An unknown field and its context.
pub(crate) struct UnknownField<'a> {
    /// The whole schema.
    pub(crate) root: &'a Value,
    /// The pointer of the value that `root` describes.
    pub(crate) base: &'a str,
    /// The specification's schema, if `root` is the document's schema.
    pub(crate) spec: Option<&'a Value>,
    /// The schema of the mapping that has the field.
    pub(crate) parent_schema: &'a Value,
    /// The mapping's display path.
    pub(crate) parent: &'a str,
    pub(crate) field: &'a str,
}

impl UnknownField<'_> {
    /// Builds the error, with a suggested name or the field's correct location.
    pub(crate) fn to_error(&self, mapping: &Node) -> SpanError {
        let field = self.field;
        let shown = truncate(field);
        let known: Vec<&str> = self
            .parent_schema
            .get("properties")
            .and_then(Value::as_object)
            .map(|properties| properties.keys().map(String::as_str).collect())
            .unwrap_or_default();
        let entry = mapping.get(field);
        if let (Some(entry), Some((word, _))) = (entry, syntax_errors::split_unspaced_key(field))
            && known.contains(&word)
            && mapping.alias_range.is_none()
        {
            return syntax_errors::unspaced_key_error_at(word, entry.key_range.start);
        }
        let mut rewrite = None;
        let hint = if let Some(suggestion) = self.suggestion(&known) {
            rewrite = entry.map(|entry| Rewrite {
                range: entry.key_range,
                text: suggestion.word.to_owned(),
                is_certain: suggestion.is_certain && mapping.get(suggestion.word).is_none(),
            });
            format!("did you mean `{}`?", suggestion.word)
        } else if let Some(instead) = self.foreign_hint() {
            instead
        } else if let Some(place) = self.correct_path() {
            format!("`{shown}` belongs at {place}")
        } else if is_port_name(field) && self.is_resource_map() {
            format!("remove it; {NO_PORTS}")
        } else if self.is_resource_map()
            && let Some(suggestion) =
                resource::intended_resource(field).filter(|suggestion| *suggestion != field)
        {
            format!("did you mean `{suggestion}`?")
        } else if known.is_empty() {
            "leave it out".to_owned()
        } else {
            let names = self.parent_schema.get("propertyNames");
            let others = names.map(|names| format!(", or {}", schema_descriptions::schema(names)));
            format!(
                "known here: {}{}",
                known.join(", "),
                others.unwrap_or_default()
            )
        };
        let message = format!("{} has no field `{shown}`", self.parent);
        match entry {
            Some(entry) => SpanError::at_key(Code::UnknownField, mapping, entry, message, hint),
            None => SpanError::at_value(Code::UnknownField, mapping, message, hint),
        }
        .with_rewrite(rewrite)
    }

    /// Whether the mapping's keys are resource names.
    fn is_resource_map(&self) -> bool {
        let format = self.parent_schema.pointer("/propertyNames/format");
        format.is_some_and(|format| format == "resource")
    }

    /// The dotted path at which a field of this name is valid.
    fn correct_path(&self) -> Option<String> {
        find_property(self.root, self.base, self.field).or_else(|| {
            let spec = self.spec?;
            find_property(spec, "/spec", self.field)
        })
    }

    /// The field of the same mapping for which this is another system's name or a typo.
    fn suggestion<'a>(&self, known: &[&'a str]) -> Option<Suggestion<'a>> {
        match self.find_property() {
            Some(Equivalent::Renamed(place)) => {
                let (parent, name) = match place.rsplit_once('.') {
                    Some((parent, name)) => (format!("spec.{parent}"), name),
                    None => ("spec".to_owned(), place),
                };
                // `ports[].port` matches any index.
                let own: String = self
                    .parent
                    .chars()
                    .filter(|c| !c.is_ascii_digit())
                    .collect();
                let word = known.iter().find(|known| **known == name)?;
                (own == parent).then_some(Suggestion {
                    word,
                    is_certain: false,
                })
            }
            Some(Equivalent::Unsupported(_)) => None,
            Some(Equivalent::Restructured(..)) | None => nearest(self.field, known.iter().copied()),
        }
    }

    /// The hint for another system's field.
    fn foreign_hint(&self) -> Option<String> {
        if self.parent == "metadata" {
            return metadata_hint(self.field).map(str::to_owned);
        }
        Some(match self.find_property()? {
            Equivalent::Renamed(place) => format!("`{}` is spec.{place} here", self.field),
            Equivalent::Restructured(place, example) => {
                format!("`{}` is spec.{place} here: `{example}`", self.field)
            }
            Equivalent::Unsupported(sentence) => sentence.to_owned(),
        })
    }

    /// The equivalent of another system's field, if the specification has a `run` section.
    fn find_property(&self) -> Option<Equivalent> {
        let spec = if self.base == "/spec" {
            self.root
        } else {
            self.spec?
        };
        let has = |field: &str| spec.get("properties")?.get(field);
        has("run")?;
        let found = match (
            field_equivalent(self.field)?,
            self.parent.ends_with(".limits"),
        ) {
            (Equivalent::Renamed("resources.cpus"), true) => Equivalent::Renamed("limits.cpus"),
            (Equivalent::Renamed("resources.memory"), true) => Equivalent::Renamed("limits.memory"),
            (found, _) => found,
        };
        if let Equivalent::Renamed(place) | Equivalent::Restructured(place, _) = found {
            has(place.split(['.', '[']).next()?)?;
        }
        Some(found)
    }
}

/// Finds the dotted path of a property by name. Prefers the shallowest match, then one whose
/// ancestors are all required.
fn find_property(root: &Value, base: &str, field: &str) -> Option<String> {
    let mut level = vec![(root, String::new(), true)];
    for _ in 0..6 {
        let mut next = Vec::new();
        let mut found: Option<(bool, String)> = None;
        for (schema, path, is_required) in level {
            let properties = schema.get("properties").and_then(Value::as_object);
            for (name, below) in properties.into_iter().flatten() {
                let path = pointer::join(&path, name);
                if name == field
                    && found
                        .as_ref()
                        .is_none_or(|(needed, _)| is_required && !needed)
                {
                    found = Some((is_required, pointer::dotted(&format!("{base}{path}"))));
                }
                let is_required = is_required && requires(schema, name);
                next.push((
                    crate::manifest::schema::normalize::resolve(root, below),
                    path,
                    is_required,
                ));
            }
        }
        if let Some((_, place)) = found {
            return Some(place);
        }
        level = next;
    }
    None
}

fn requires(schema: &Value, field: &str) -> bool {
    schema
        .get("required")
        .and_then(Value::as_array)
        .is_some_and(|all| all.iter().any(|name| name == field))
}

/// Extracts the mutually exclusive fields of `oneOf: [{required: [a]}, {required: [b]}]`.
pub(crate) fn exclusive_fields(choice: &Value) -> Option<Vec<String>> {
    choice
        .as_array()?
        .iter()
        .map(
            |branch| match branch.get("required")?.as_array()?.as_slice() {
                [field] if branch.get("type").is_none_or(|kind| kind == "object") => {
                    field.as_str().map(str::to_owned)
                }
                _ => None,
            },
        )
        .collect()
}

/// The message and hint when none or several of the exclusive `fields` are set.
pub(crate) fn exactly_one(name: &str, fields: &[String], found: Option<&Node>) -> (String, String) {
    let present: Vec<&str> = fields
        .iter()
        .map(String::as_str)
        .filter(|field| found.is_some_and(|node| node.get(field).is_some()))
        .collect();
    let all = fields.join(", ");
    let message = if present.is_empty() {
        format!("{name} has none of {all}, and must have exactly one")
    } else {
        format!(
            "{name} has {}, and must have exactly one of {all}",
            present.join(" and ")
        )
    };
    let hint = if present.is_empty() {
        format!("add one of {all}")
    } else {
        "keep one of them".to_owned()
    };
    (message, hint)
}

/// The enum value closest to the given one.
pub(crate) fn suggest_option<'a>(
    schema: &'a Value,
    found: Option<&Node>,
) -> Option<Suggestion<'a>> {
    let options = schema.get("enum")?.as_array()?;
    let text = found?.as_text()?;
    nearest(text, options.iter().filter_map(Value::as_str))
}
