//! Compiles JSON Schemas, validates documents against them, and translates the errors into
//! diagnostics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::OnceLock;

use jsonschema::error::ValidationErrorKind as Problem;
use jsonschema::{Draft, PatternOptions, ValidationError, Validator};
use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, is_valid_name};
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::Amount;
use serde_json::Value;

use super::defaulted::DefaultedFields;
use super::kinds::is_valid_kind_name;
use super::normalize::{self, Normalized, ScalarCorrection};
use crate::manifest::builtin::resource::is_resource;
use crate::manifest::diagnostics::error::{Rewrite, SpanError};
use crate::manifest::diagnostics::schema_descriptions;
use crate::manifest::diagnostics::schema_messages;
use crate::manifest::diagnostics::wrong_type::wrong_type;
use crate::manifest::pointer;
use crate::manifest::yaml::tree::{Content, Node, Position};

/// Maximum size of a schema, in bytes of JSON.
const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// Maximum size of a compiled pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// Maximum number of errors reported per configuration.
const MAX_PROBLEMS: usize = 100;
/// Maximum number of errors reported per document.
const MAX_ERRORS: usize = 1000;

/// A compiled JSON Schema.
pub(crate) struct Schema {
    pub(crate) json: Value,
    validator: OnceLock<Option<Validator>>,
    defaulted: OnceLock<DefaultedFields>,
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schema")
            .field("json", &self.json)
            .finish_non_exhaustive()
    }
}

/// The result of validating a document.
#[derive(Debug)]
pub(crate) struct Checked {
    /// The normalized value, with defaults and canonical quantities. Meaningful only if there are
    /// no errors.
    pub(crate) value: Value,
    pub(crate) span_errors: Vec<SpanError>,
    /// Corrections for ambiguous scalars, by position.
    pub(crate) corrections: BTreeMap<Position, ScalarCorrection>,
}

/// The context in which a node is validated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckContext<'a> {
    /// The pointer of the node in its document.
    pub(crate) base: &'a str,
    /// Positions that already have an error.
    pub(crate) already_reported: &'a BTreeSet<Position>,
    /// The kind's `spec` schema, if the node is the enclosing document.
    pub(crate) spec: Option<&'a Value>,
}

impl Schema {
    /// Compiles a schema. Error messages are addressed to the framework's author.
    pub(crate) fn compile(json: Value) -> Result<Self, String> {
        let mut schema = Self::built_in(json)?;
        schema.validator = Some(Self::build(&schema.json)?).into();
        Ok(schema)
    }

    /// A schema that is known to be valid. It is compiled at its first use, since most repositories
    /// use few kinds.
    pub(crate) fn built_in(mut json: Value) -> Result<Self, String> {
        if json.to_string().len() > MAX_SCHEMA_BYTES {
            return Err(format!(
                "the schema is larger than {MAX_SCHEMA_BYTES} bytes"
            ));
        }
        super::template::inline_template(&mut json)?;
        super::autoscale::add_field(&mut json);
        Ok(Self {
            json,
            validator: OnceLock::new(),
            defaulted: OnceLock::new(),
        })
    }

    fn defaulted(&self) -> &DefaultedFields {
        self.defaulted
            .get_or_init(|| DefaultedFields::of(&self.json))
    }

    fn errors<'a>(&'a self, value: &'a Value) -> impl Iterator<Item = ValidationError<'a>> {
        // A built-in schema with a mistake rejects everything, which its tests notice.
        let build = || {
            Self::build(&self.json)
                .or_else(|_| Self::build(&false.into()))
                .ok()
        };
        // `is_valid` is much cheaper than collecting errors.
        let failed = self
            .validator
            .get_or_init(build)
            .iter()
            .filter(|it| !it.is_valid(value));
        failed.flat_map(|it| it.iter_errors(value))
    }

    fn build(json: &Value) -> Result<Validator, String> {
        jsonschema::options()
            .with_draft(Draft::Draft202012)
            .with_pattern_options(
                PatternOptions::regex()
                    .size_limit(MAX_PATTERN_BYTES)
                    .dfa_size_limit(MAX_PATTERN_BYTES),
            )
            .should_validate_formats(true)
            .with_format("cpus", |text: &str| text.parse::<MilliCpus>().is_ok())
            .with_format("bytes", |text: &str| text.parse::<Bytes>().is_ok())
            .with_format("duration", |text: &str| text.parse::<Millis>().is_ok())
            .with_format("amount", |text: &str| text.parse::<Amount>().is_ok())
            .with_format("devices", |text: &str| {
                text.parse::<Amount>().is_ok_and(Amount::is_device_amount)
            })
            .with_format("resource", is_resource)
            .with_format("port-name", is_valid_name)
            .with_format("name", is_valid_name)
            .with_format("namespace", |text: &str| text.parse::<Namespace>().is_ok())
            .with_format("workload", is_workload)
            .with_format("digest", |text: &str| text.parse::<Digest>().is_ok())
            .build(json)
            .map_err(|error| format!("the schema is not a JSON Schema: {error}"))
    }

    /// Normalizes a node and collects its errors.
    pub(crate) fn check(&self, node: &Node, place: CheckContext<'_>) -> Checked {
        let CheckContext {
            base,
            already_reported,
            spec,
        } = place;
        let Normalized {
            value,
            errors: mut span_errors,
            invalid_paths,
            corrections,
        } = normalize::from_node(&self.json, self.defaulted(), node, base);
        span_errors.retain(|span_error| !already_reported.contains(&span_error.defined_at()));
        let translator = ErrorTranslator {
            schema: &self.json,
            node,
            base,
            spec,
        };
        for error in self.errors(&value) {
            if span_errors.len() >= MAX_ERRORS {
                break;
            }
            translator.report(&error, &invalid_paths, &mut span_errors);
        }
        span_errors.retain(|span_error| {
            span_error.code == Code::UnknownField
                || !already_reported.contains(&span_error.defined_at())
                || is_structural(span_error.code)
        });
        Checked {
            value,
            span_errors,
            corrections,
        }
    }

    /// Normalizes and validates a specification that does not come from a file, as for `kelson
    /// set`.
    pub(crate) fn check_value(&self, spec: &Value) -> Result<Value, SpecViolation> {
        let value = normalize::from_value(&self.json, self.defaulted(), spec);
        if let Ok(value) = &value
            && self.errors(value).next().is_none()
        {
            return Ok(value.clone());
        }
        // Produce the same message that a manifest would get.
        let node = Node::from_value(spec);
        let already_reported = BTreeSet::new();
        let place = CheckContext {
            base: "/spec",
            already_reported: &already_reported,
            spec: None,
        };
        let checked = self.check(&node, place);
        match (checked.span_errors.into_iter().next(), value) {
            (Some(span_error), _) => Err(SpecViolation {
                message: span_error.message,
                hint: span_error.hint,
            }),
            (None, Ok(_)) => Ok(checked.value),
            (None, Err(message)) => Err(SpecViolation {
                message,
                hint: String::new(),
            }),
        }
    }
}

/// Whether a string refers to an object of the same namespace: `Service/db`.
fn is_workload(text: &str) -> bool {
    let parts = text.split_once('/');
    parts.is_some_and(|(kind, name)| is_valid_kind_name(kind) && is_valid_name(name))
}

/// The result of validating a change to a specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeValidation {
    /// The normalized specification, or the error that the change introduces.
    pub outcome: Result<Value, SpecViolation>,
    /// An error that predates the change. The kind's schema may have changed since the
    /// specification was accepted.
    pub preexisting: Option<SpecViolation>,
}

/// Why a specification does not match its kind's schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SpecViolation {
    /// The error message.
    pub message: String,
    /// A suggested fix, which may be empty.
    pub hint: String,
}

impl Schema {
    /// Validates a value that is used without normalization and is located at `base` in its
    /// document. Each error has a JSON pointer into the value.
    pub(crate) fn problems(&self, value: &Value, base: &str) -> Vec<(String, SpecViolation)> {
        let errors = || self.errors(value).take(MAX_PROBLEMS);
        if errors().next().is_none() {
            return Vec::new();
        }
        let (found, _) = self.normalized_problems(value, base);
        if !found.is_empty() {
            return found;
        }
        // Normalization would fix these errors, but this value is not normalized.
        let found = errors().map(|error| {
            let violation = SpecViolation {
                message: error.to_string(),
                hint: String::new(),
            };
            (error.instance_path().as_str().to_owned(), violation)
        });
        found.collect()
    }

    /// Normalizes a value. Returns its errors and the normalized value.
    fn normalized_problems(
        &self,
        value: &Value,
        base: &str,
    ) -> (Vec<(String, SpecViolation)>, Value) {
        let node = Node::from_value(value);
        let already_reported = BTreeSet::new();
        let place = CheckContext {
            base,
            already_reported: &already_reported,
            spec: None,
        };
        let checked = self.check(&node, place);
        let span_errors = checked.span_errors.into_iter().take(MAX_PROBLEMS);
        let found = span_errors.map(|span_error| {
            let pointer = node.pointer_to(span_error.position).unwrap_or_default();
            let SpanError { message, hint, .. } = span_error;
            (pointer, SpecViolation { message, hint })
        });
        (found.collect(), checked.value)
    }

    /// Validates a change to a specification. Only new errors reject it.
    pub(crate) fn check_change(&self, before: &Value, after: &Value) -> ChangeValidation {
        let failure = match self.check_value(after) {
            Ok(value) => {
                return ChangeValidation {
                    outcome: Ok(value),
                    preexisting: None,
                };
            }
            Err(failure) => failure,
        };
        let Err(preexisting) = self.check_value(before) else {
            return ChangeValidation {
                outcome: Err(failure),
                preexisting: None,
            };
        };
        let (known, _) = self.normalized_problems(before, "/spec");
        let (found, value) = self.normalized_problems(after, "/spec");
        let is_new = |(pointer, violation): &(String, SpecViolation)| {
            let mut known = known.iter();
            !known.any(|(place, other)| place == pointer && other.message == violation.message)
        };
        ChangeValidation {
            outcome: match found.into_iter().find(is_new) {
                Some((_, violation)) => Err(violation),
                None => Ok(value),
            },
            preexisting: Some(preexisting),
        }
    }
}

/// Whether an error is reported even if the YAML parser has reported one at the same position. For
/// the other codes, the parser's error takes precedence.
fn is_structural(code: Code) -> bool {
    !matches!(
        code,
        Code::WrongType | Code::BadValue | Code::BadName | Code::BadQuantity | Code::ApiVersion
    )
}

/// Translates the schema library's errors into positioned errors.
struct ErrorTranslator<'a> {
    schema: &'a Value,
    node: &'a Node,
    base: &'a str,
    spec: Option<&'a Value>,
}

impl ErrorTranslator<'_> {
    fn report(
        &self,
        error: &ValidationError<'_>,
        invalid_paths: &BTreeSet<String>,
        span_errors: &mut Vec<SpanError>,
    ) {
        let path = error.instance_path().as_str();
        if is_within(path, invalid_paths) {
            return;
        }
        if let Some(span_error) = self.unknown_extra_field(error) {
            span_errors.push(span_error);
            return;
        }
        let keyword = self.schema.pointer(error.schema_path().as_str());
        let parent = parent_of(error.schema_path().as_str());
        let parent_schema = self.schema.pointer(parent).unwrap_or(&Value::Null);
        let name = self.name(path);
        let mut span_error = |code, message: String, hint: String| {
            span_errors.push(SpanError::at_value(code, self.nearest(path), message, hint));
        };
        match error.kind() {
            Problem::AdditionalProperties { unexpected }
            | Problem::UnevaluatedProperties { unexpected } => {
                for field in unexpected {
                    let below = pointer::join(path, field);
                    if invalid_paths.contains(&below) {
                        continue;
                    }
                    span_errors.push(self.unknown_field(path, parent_schema, field));
                }
            }
            Problem::Required { property } => {
                let field = property.as_str().unwrap_or_default();
                let missing =
                    pointer::dotted(&pointer::join(&format!("{}{path}", self.base), field));
                let about = parent_schema
                    .pointer(&pointer::join("/properties", field))
                    .and_then(schema_descriptions::description);
                let hint = match about {
                    Some(about) => format!("add `{field}:` here: {about}"),
                    None => format!("add `{field}:` here"),
                };
                span_error(Code::MissingField, format!("{missing} is missing"), hint);
            }
            Problem::Type { .. } => {
                span_errors.push(wrong_type(
                    &name,
                    self.node,
                    path,
                    self.nearest(path),
                    parent_schema,
                ));
            }
            Problem::Constant { expected_value }
                if path == "/apiVersion" && self.base.is_empty() =>
            {
                let expected = expected_value.as_str().unwrap_or_default();
                let node = self.nearest(path);
                let is_near = node
                    .as_text()
                    .is_some_and(|text| text.eq_ignore_ascii_case(expected));
                let rewrite = Rewrite {
                    range: node.range(),
                    text: expected.to_owned(),
                    is_certain: is_near,
                };
                let found = self.found(path);
                span_errors.push(
                    SpanError::at_value(
                        Code::ApiVersion,
                        node,
                        format!("the apiVersion is {found}, and only {expected_value} is known"),
                        format!("write `apiVersion: {expected}`"),
                    )
                    .with_rewrite(Some(rewrite)),
                );
            }
            Problem::Format { format } => {
                let hint = schema_descriptions::format(format);
                span_error(
                    Code::BadName,
                    format!("{name} is {}, and must be {hint}", self.found(path)),
                    self.with_namespace(path)
                        .unwrap_or_else(|| format!("write {hint}")),
                );
            }
            Problem::PropertyNames { error: inner } => {
                let key = inner.instance().as_str().unwrap_or_default().to_owned();
                let shown = crate::manifest::yaml::tree::truncate(&key);
                let message = format!("\"{shown}\" is not a valid key in {name}");
                let wanted = schema_descriptions::schema(
                    keyword.filter(|it| it.is_object()).unwrap_or(parent_schema),
                );
                let hint = format!("write {wanted}");
                let parent = self.nearest(path);
                span_errors.push(match parent.get(&key) {
                    Some(entry) => SpanError::at_key(Code::BadName, parent, entry, message, hint),
                    None => SpanError::at_value(Code::BadName, parent, message, hint),
                });
            }
            Problem::OneOfNotValid { context } | Problem::AnyOf { context } => {
                self.report_alternatives(path, keyword, context, invalid_paths, span_errors);
            }
            // A value that is not a mapping already has a type error.
            Problem::OneOfMultipleValid { .. }
                if keyword
                    .and_then(schema_messages::exclusive_fields)
                    .is_some()
                    && self
                        .node
                        .at(path)
                        .is_none_or(|node| node.as_mapping().is_none()) => {}
            Problem::OneOfMultipleValid { .. } => {
                let (message, hint) = match keyword.and_then(schema_messages::exclusive_fields) {
                    Some(fields) => {
                        schema_messages::exactly_one(&name, &fields, self.node.at(path))
                    }
                    None => (
                        format!("{name} matches more than one allowed form"),
                        "remove the fields that are not needed".to_owned(),
                    ),
                };
                span_error(Code::ExactlyOne, message, hint);
            }
            Problem::Referencing(_)
            | Problem::BacktrackLimitExceeded { .. }
            | Problem::RegexEngineFailure { .. } => span_error(
                Code::BadValue,
                format!("{name} cannot be checked: {}", error.masked()),
                "this is a bug in the schema; report it to the framework's author".to_owned(),
            ),
            Problem::FalseSchema | Problem::Not { .. } => span_error(
                Code::BadValue,
                format!("{name} is not allowed here"),
                schema_descriptions::description(parent_schema)
                    .unwrap_or_else(|| "leave it out".to_owned()),
            ),
            Problem::MaxItems { limit } if self.added(error) > 0 => {
                let added = self.added(error);
                let own = error.instance().as_array().map_or(0, Vec::len) - added;
                span_error(
                    Code::BadValue,
                    format!("{name} has {own} and its kind adds {added}: more than {limit}"),
                    "remove some of them".to_owned(),
                );
            }
            // The remaining errors are constraints: lengths, ranges, counts, enums and patterns.
            _ => {
                let wanted = schema_descriptions::schema(parent_schema);
                let intended = schema_messages::suggest_option(parent_schema, self.node.at(path));
                let hint = match &intended {
                    Some(intended) => format!("did you mean {}?", intended.word),
                    None => parent_schema
                        .get("pattern")
                        .and_then(|_| schema_descriptions::description(parent_schema))
                        .unwrap_or_else(|| format!("write {wanted}")),
                };
                let node = self.nearest(path);
                let rewrite = intended.map(|intended| Rewrite {
                    range: node.range(),
                    text: intended.word.to_owned(),
                    is_certain: intended.is_certain,
                });
                let message = format!("{name} is {}, and must be {wanted}", self.found(path));
                span_errors.push(
                    SpanError::at_value(Code::BadValue, node, message, hint).with_rewrite(rewrite),
                );
            }
        }
    }

    /// The hint for an object name that is prefixed with its namespace.
    fn with_namespace(&self, path: &str) -> Option<String> {
        let is_name = self.base.is_empty() && path == "/metadata/name";
        let text = self.nearest(path).as_text().filter(|_| is_name)?;
        let (namespace, name) = text.rsplit_once('/')?;
        (is_valid_name(name) && namespace.parse::<Namespace>().is_ok())
            .then(|| format!("write `name: {name}, namespace: {namespace}`"))
    }

    /// How many items a written list has gained in its normal form: the constraints of its kind.
    fn added(&self, error: &ValidationError<'_>) -> usize {
        let written = self.node.at(error.instance_path().as_str());
        match (written.map(|it| &it.content), error.instance().as_array()) {
            (Some(Content::Sequence(own)), Some(all)) => all.len().saturating_sub(own.len()),
            _ => 0,
        }
    }

    /// The error for an unknown field.
    fn unknown_field(&self, path: &str, parent_schema: &Value, field: &str) -> SpanError {
        let unknown = schema_messages::UnknownField {
            root: self.schema,
            base: self.base,
            spec: self.spec,
            parent_schema,
            parent: &self.name(path),
            field,
        };
        unknown.to_error(self.nearest(path))
    }

    /// In a mapping with both declared and additional properties, reports an invalid key or a
    /// non-scalar extra value as an unknown field.
    fn unknown_extra_field(&self, error: &ValidationError<'_>) -> Option<SpanError> {
        let path = error.instance_path().as_str();
        let (keyword, mapping, field) = match error.kind() {
            Problem::PropertyNames { error: inner } => {
                let name = inner.instance().as_str()?.to_owned();
                ("/propertyNames", path, name)
            }
            Problem::Type { .. } => {
                let is_value = matches!(self.node.at(path)?.content, Content::Scalar(_));
                let name = pointer::parts(path).last().filter(|_| !is_value)?;
                ("/additionalProperties", parent_of(path), name.into_owned())
            }
            _ => return None,
        };
        let schema = parent_of(error.schema_path().as_str()).strip_suffix(keyword)?;
        let parent_schema = self.schema.pointer(schema)?;
        parent_schema.get("properties")?;
        Some(self.unknown_field(mapping, parent_schema, &field))
    }

    /// Reports that no alternative matches, using the errors of the intended one if it can be
    /// identified.
    fn report_alternatives(
        &self,
        path: &str,
        keyword: Option<&Value>,
        context: &[Vec<ValidationError<'static>>],
        invalid_paths: &BTreeSet<String>,
        span_errors: &mut Vec<SpanError>,
    ) {
        let name = self.name(path);
        let node = self.nearest(path);
        if let Some(fields) = keyword.and_then(schema_messages::exclusive_fields) {
            let (message, hint) = schema_messages::exactly_one(&name, &fields, self.node.at(path));
            span_errors.push(SpanError::at_value(Code::ExactlyOne, node, message, hint));
            return;
        }
        // The intended branch has the right type, and fails only in nested values or constraints.
        let mut intended = context.iter().filter(|errors| {
            !errors.iter().any(|error| {
                error.instance_path().as_str() == path
                    && matches!(
                        error.kind(),
                        Problem::Type { .. } | Problem::Constant { .. }
                    )
            })
        });
        if let (Some(errors), None) = (intended.next(), intended.next()) {
            for error in errors {
                self.report(error, invalid_paths, span_errors);
            }
            return;
        }
        let choices: Vec<String> = keyword
            .and_then(Value::as_array)
            .map(|branches| branches.iter().map(schema_descriptions::schema).collect())
            .unwrap_or_default();
        let wanted = choices.join(", or ");
        span_errors.push(SpanError::at_value(
            Code::WrongType,
            node,
            format!("{name} is {}, and must be {wanted}", self.found(path)),
            format!("write {wanted}"),
        ));
    }

    fn name(&self, path: &str) -> String {
        let name = pointer::dotted(&format!("{}{path}", self.base));
        if name.is_empty() {
            "the document".to_owned()
        } else {
            name
        }
    }

    fn found(&self, path: &str) -> String {
        self.node
            .at(path)
            .map_or_else(|| "not written".to_owned(), Node::describe)
    }

    /// The node at a pointer, or its nearest ancestor that exists in the file.
    fn nearest(&self, path: &str) -> &Node {
        let mut path = path;
        loop {
            if let Some(node) = self.node.at(path) {
                return node;
            }
            if path.is_empty() {
                return self.node;
            }
            path = parent_of(path);
        }
    }
}

fn parent_of(path: &str) -> &str {
    path.rfind('/')
        .and_then(|end| path.get(..end))
        .unwrap_or("")
}

fn is_within(path: &str, invalid_paths: &BTreeSet<String>) -> bool {
    let mut path = path;
    loop {
        if invalid_paths.contains(path) {
            return true;
        }
        if path.is_empty() {
            return false;
        }
        path = parent_of(path);
    }
}
