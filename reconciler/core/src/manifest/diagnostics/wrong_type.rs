//! Builds type mismatch errors with suggested replacements.

use kelson_model::code::Code;
use serde_json::Value;

use super::command_lines;
use super::constraint_hints;
use super::error::{Rewrite, SpanError};
use super::schema_descriptions;
use crate::manifest::yaml::syntax_errors;
use crate::manifest::yaml::tree::{Content, Node, Scalar, ScalarType, truncate};

/// Maximum length of a command line for which a replacement is suggested, in bytes.
const MAX_LINE: usize = 400;

/// Builds the type error for the value at `path` in `root`. `holder` is that value or an ancestor,
/// and `name` is its display path.
pub(crate) fn wrong_type(
    name: &str,
    root: &Node,
    path: &str,
    holder: &Node,
    schema: &Value,
) -> SpanError {
    let expected = schema_descriptions::types(schema);
    let Some(node) = root.at(path) else {
        let message = format!("{name} must be {expected}");
        return SpanError::at_value(
            Code::WrongType,
            holder,
            message,
            format!("write {expected}"),
        );
    };
    let mismatch = TypeMismatch {
        name,
        root,
        node,
        schema,
        expected,
    };
    match &node.content {
        Content::Scalar(scalar) => mismatch.scalar(scalar),
        Content::Sequence(items) => {
            let (hint, replacement) = mismatch.list(items);
            let rewrite = replacement.map(|text| Rewrite::likely(node.range(), text));
            mismatch.error(hint, rewrite)
        }
        Content::Mapping(_) => {
            let hint = if mismatch.expects("array") {
                "write a list: a - in front of each item".to_owned()
            } else if mismatch.expects("string") {
                "write a string; quote it if it contains `: ` or {".to_owned()
            } else {
                format!("write {}", mismatch.expected)
            };
            mismatch.error(hint, None)
        }
    }
}

struct TypeMismatch<'a> {
    name: &'a str,
    root: &'a Node,
    node: &'a Node,
    schema: &'a Value,
    expected: String,
}

impl TypeMismatch<'_> {
    fn expects(&self, kind: &str) -> bool {
        match self.schema.get("type") {
            Some(Value::String(one)) => one == kind,
            Some(Value::Array(many)) => many.iter().any(|one| one == kind),
            _ => self.schema.get("properties").is_some() && kind == "object",
        }
    }

    fn error(&self, hint: impl Into<String>, rewrite: Option<Rewrite>) -> SpanError {
        let found = self.node.describe();
        let message = format!("{} is {found}, and must be {}", self.name, self.expected);
        SpanError::at_value(Code::WrongType, self.node, message, hint).with_rewrite(rewrite)
    }

    fn certain(&self, text: impl Into<String>) -> Option<Rewrite> {
        Some(Rewrite::certain(self.node.range(), text))
    }

    fn scalar(&self, scalar: &Scalar) -> SpanError {
        let text = &scalar.text;
        let shown = truncate(text);
        if scalar.scalar_type == ScalarType::Number
            && let Some(example) = self.percentage_example()
        {
            // No rewrite: 0.05 can mean 5% or 0.05%.
            return self.error(format!("write a percentage, such as {example}"), None);
        }
        match scalar.scalar_type {
            ScalarType::Null => self.error("give it a value, or remove the field", None),
            ScalarType::Number if self.expects("string") && self.is_port_name() => self.port(text),
            ScalarType::Bool(_) | ScalarType::Number if self.expects("string") => self.error(
                format!("this must be a string: write \"{shown}\""),
                self.certain(format!("\"{text}\"")),
            ),
            ScalarType::Text
                if (self.expects("integer") || self.expects("number"))
                    && text.parse::<i64>().is_ok() =>
            {
                self.error(
                    format!("write {text} without quotes"),
                    self.certain(text.clone()),
                )
            }
            ScalarType::Text
                if self.expects("boolean") && matches!(text.as_str(), "true" | "false") =>
            {
                self.error(
                    format!("write {text} without quotes"),
                    self.certain(text.clone()),
                )
            }
            ScalarType::Bool(_) | ScalarType::Number | ScalarType::Text
                if self.expects("array") =>
            {
                let list = self.as_list(scalar);
                self.error(
                    format!("write a list: {}", truncate(&list)),
                    Some(Rewrite::likely(self.node.range(), list)),
                )
            }
            ScalarType::Bool(_) | ScalarType::Number | ScalarType::Text
                if self.expects("object") =>
            {
                self.mapping(scalar)
            }
            ScalarType::Bool(_) | ScalarType::Number | ScalarType::Text => self.error(
                format!("write {}", schema_descriptions::schema(self.schema)),
                None,
            ),
        }
    }

    /// Converts a scalar to the list that was probably intended.
    fn as_list(&self, scalar: &Scalar) -> String {
        let text = &scalar.text;
        let items = self.schema.get("items").unwrap_or(&Value::Null);
        let accepts = |kind: &str| items.get("type").is_some_and(|it| it == kind);
        if accepts("string") && self.name.ends_with(".args") {
            return command_lines::arguments(text);
        }
        if accepts("string") {
            return command_lines::list([text.as_str()]);
        }
        let fields = accepts("object")
            .then(|| fields_with(items, scalar))
            .flatten();
        format!("[{}]", fields.as_deref().unwrap_or(text))
    }

    /// The default or first example of a string field, if that is a percentage.
    fn percentage_example(&self) -> Option<&str> {
        let example = self
            .schema
            .get("default")
            .or(self.schema.pointer("/examples/0"))?
            .as_str()?;
        let is_percentage = example.ends_with('%');
        (is_percentage && !self.expects("integer")).then_some(example)
    }

    fn is_port_name(&self) -> bool {
        self.schema.get("format").and_then(Value::as_str) == Some("port-name")
    }

    /// The error for a number in place of a port name.
    fn port(&self, number: &str) -> SpanError {
        let (message, hint, rewrite) = match port_name_for(self.root, number) {
            Some(name) => (
                "and must be the name of a port",
                format!("write {name}, the name of the port with this number"),
                self.certain(name),
            ),
            None if self.name.starts_with("spec.rules") => (
                "and must be the name of a port",
                "write the `name` that the port has in the service's `ports`, such as http"
                    .to_owned(),
                None,
            ),
            None => (
                "and must be the name of one of the task's ports",
                format!(
                    "give the port a name with `ports: [{{name: http, port: {number}}}]`, and \
                     write http here"
                ),
                None,
            ),
        };
        let message = format!("{} is {}, {message}", self.name, self.node.describe());
        SpanError::at_value(Code::WrongType, self.node, message, hint).with_rewrite(rewrite)
    }

    /// The error for a scalar in place of a mapping, suggesting a field that accepts it.
    fn mapping(&self, scalar: &Scalar) -> SpanError {
        let text = &scalar.text;
        let constraint =
            constraint_hints::from_string(text).filter(|_| accepts_constraint(self.schema));
        if let Some(replacement) = constraint {
            let hint = format!("write {}", truncate(&replacement));
            return self.error(hint, Some(Rewrite::likely(self.node.range(), replacement)));
        }
        if let Some((word, _)) = syntax_errors::split_unspaced_key(text).filter(|_| scalar.is_plain)
        {
            return syntax_errors::unspaced_key_error(word, self.node);
        }
        let is_command = accepts_command(self.schema) && scalar.scalar_type == ScalarType::Text;
        let fields = if is_command && text.len() <= MAX_LINE {
            Some(command_lines::mapping(text))
        } else {
            fields_with(self.schema, scalar)
        };
        let Some(fields) = fields else {
            return self.error(
                format!("write {}", schema_descriptions::schema(self.schema)),
                None,
            );
        };
        self.error(
            format!("write {fields}"),
            Some(Rewrite::likely(self.node.range(), fields)),
        )
    }

    /// The hint for an unexpected list and, if one is likely, its replacement.
    fn list(&self, items: &[Node]) -> (String, Option<String>) {
        let strings: Option<Vec<&str>> = items
            .iter()
            .map(|item| match &item.content {
                Content::Scalar(scalar) => Some(scalar.text.as_str()),
                Content::Sequence(_) | Content::Mapping(_) => None,
            })
            .collect();
        let line = strings.as_deref().and_then(<[&str]>::split_first);
        if self.expects("string") {
            let hint = match line {
                Some((program, rest)) if self.name.ends_with(".command") => {
                    let (command, args) = command_lines::parts_from_list(program, rest);
                    let (command, args) = (truncate(&command), truncate(&args));
                    format!("write `command: {command}` and `args: {args}`")
                }
                Some(_) | None => "write a single string, without [ and -".to_owned(),
            };
            return (hint, None);
        }
        if !self.expects("object") {
            return (
                format!("write {}", schema_descriptions::schema(self.schema)),
                None,
            );
        }
        let constraint = strings.as_deref().and_then(constraint_hints::from_list);
        if let Some(text) = constraint.filter(|_| accepts_constraint(self.schema)) {
            return (format!("write {}", truncate(&text)), Some(text));
        }
        if let Some((program, rest)) = line.filter(|_| accepts_command(self.schema)) {
            let text = command_lines::mapping_from_list(program, rest);
            return (format!("write {}", truncate(&text)), Some(text));
        }
        let is_string_map = self
            .schema
            .pointer("/additionalProperties/type")
            .is_some_and(|kind| kind == "string");
        let hint = match items.first().filter(|_| is_string_map).and_then(variable) {
            Some((name, value)) => {
                format!("write `{name}: \"{value}\"` for each, without the - in front")
            }
            None => "write fields below it, without the - in front".to_owned(),
        };
        (hint, None)
    }
}

/// Whether a schema has `command` and `args`.
fn accepts_command(schema: &Value) -> bool {
    let is = |field: &str, kind: &str| {
        schema
            .get("properties")
            .and_then(|all| all.get(field)?.get("type"))
            .is_some_and(|it| it == kind)
    };
    is("command", "string") && is("args", "array")
}

/// Whether a schema describes a general placement constraint.
fn accepts_constraint(schema: &Value) -> bool {
    let has = |field: &str| {
        let fields = schema.get("properties");
        fields.is_some_and(|all| all.get(field).is_some())
    };
    has("attribute") && has("unique") && has("groupBy")
}

/// The smallest mapping that has the value: `{name: http, port: 8080}`.
fn fields_with(schema: &Value, scalar: &Scalar) -> Option<String> {
    if scalar.text.len() > 60 || !scalar.is_plain {
        return None;
    }
    let properties = schema.get("properties")?.as_object()?;
    let required = || {
        schema
            .get("required")
            .or(schema.pointer("/else/required"))
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
    };
    let accepts = |field: &str| {
        let kind = properties
            .get(field)
            .and_then(|it| it.get("type"))?
            .as_str()?;
        let fits = match scalar.scalar_type {
            ScalarType::Number => kind == "integer" && is_integer(&scalar.text),
            ScalarType::Text => kind == "string",
            ScalarType::Null | ScalarType::Bool(_) => false,
        };
        fits.then(|| field.to_owned())
    };
    // Unlike `containerPort`, `port` is valid for every task.
    let other = || accepts("port").or_else(|| properties.keys().find_map(|field| accepts(field)));
    let target = match required().find_map(accepts) {
        Some(field) => field,
        None if scalar.scalar_type == ScalarType::Number && required().next().is_some() => other()?,
        None => return None,
    };
    let mut fields = Vec::new();
    for field in required().filter(|field| *field != target) {
        let format = properties.get(field)?.get("format")?.as_str()?;
        // An example can be invented for a name, but not for other required fields.
        let example = match format {
            "port-name" => "http",
            "name" => "web",
            _ => return None,
        };
        fields.push(format!("{field}: {example}"));
    }
    fields.push(format!("{target}: {}", scalar.text));
    Some(format!("{{{}}}", fields.join(", ")))
}

/// Parses an item of an environment list in another system's style: `A=b`, or a mapping with `name`
/// and `value`.
fn variable(item: &Node) -> Option<(String, String)> {
    let text = |node: &Node| match &node.content {
        Content::Scalar(scalar) => Some(truncate(&scalar.text)),
        Content::Sequence(_) | Content::Mapping(_) => None,
    };
    match &item.content {
        Content::Scalar(scalar) => {
            let (name, value) = scalar.text.split_once('=')?;
            Some((truncate(name), truncate(value)))
        }
        Content::Mapping(entries) => match (item.get("name"), entries.as_slice()) {
            (Some(name), _) => {
                let value = item.get("value").and_then(|entry| text(&entry.value));
                Some((text(&name.value)?, value.unwrap_or_default()))
            }
            (None, [only]) => Some((truncate(&only.key), text(&only.value)?)),
            (None, _) => None,
        },
        Content::Sequence(_) => None,
    }
}

/// The name of the specification's port with this number.
fn port_name_for(root: &Node, number: &str) -> Option<String> {
    let Content::Sequence(ports) = &root.get("ports")?.value.content else {
        return None;
    };
    ports.iter().find_map(|port| {
        let Content::Scalar(found) = &port.get("port")?.value.content else {
            return None;
        };
        let name = port.get("name")?.value.as_text()?;
        (found.text == number).then(|| name.to_owned())
    })
}

fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit())
}
