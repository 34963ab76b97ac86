//! Normalizes values by filling in defaults and converting quantities to canonical form. No other
//! module does this.
//!
//! Equivalent manifests have the same normal form, so a diff shows only meaningful changes.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::code::Code;
use kelson_model::quantity::{Bytes, MilliCpus, Millis, ParseQuantityError};
use kelson_model::resources::Amount;
use kelson_model::secret::SECRET_REF;
use kelson_model::spec::normalize_numbers;
use serde_json::{Map, Value};

use super::defaulted::DefaultedFields;
use super::{kind_constraints, units};
use crate::manifest::builtin::resource::is_resource;
use crate::manifest::diagnostics::error::{Rewrite, SpanError};
use crate::manifest::diagnostics::schema_descriptions;
use crate::manifest::pointer;
use crate::manifest::yaml::ambiguous_scalars;
use crate::manifest::yaml::tree::{Content, Node, Position, Scalar, ScalarType};

/// Maximum length of a `$ref` chain.
const MAX_REFS: usize = 16;
/// Maximum number of subschemas considered for one value.
const MAX_FACETS: usize = 64;
/// Maximum nesting of defaults within defaults.
const MAX_DEPTH: usize = 64;
/// Maximum number of defaults per document, because a schema may come from an untrusted component.
const MAX_DEFAULTS: usize = 10_000;

/// A mapping whose schema has this keyword is removed if the field that it names is an empty
/// string. An option of a package can then turn off a feature that older agents lack.
pub(super) const ABSENT_IF_EMPTY: &str = "x-kelson-absent-if-empty";

/// A quantity that a schema names by its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quantity {
    Cpus,
    Bytes,
    Duration,
    Amount,
    /// A whole number of devices, or a fraction of one.
    Devices,
}

impl Quantity {
    fn from_schema(schema: &Value) -> Option<Self> {
        match schema.get("format")?.as_str()? {
            "cpus" => Some(Self::Cpus),
            "bytes" => Some(Self::Bytes),
            "duration" => Some(Self::Duration),
            "amount" => Some(Self::Amount),
            "devices" => Some(Self::Devices),
            _ => None,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Cpus => "a number of cpus",
            Self::Bytes => "an amount of bytes with its unit",
            Self::Duration => "a duration with a unit",
            Self::Amount => "an amount",
            Self::Devices => "a whole number, or a fraction of one",
        }
    }

    /// The canonical form of any accepted spelling. Returns `None` if the field also accepts
    /// non-quantities and this value is left to the schema.
    fn parse(
        self,
        text: &str,
        is_other: impl FnOnce() -> bool,
    ) -> Result<Option<String>, ParseQuantityError> {
        let error = match self.canonical(text) {
            Ok(canonical) => return Ok(Some(canonical)),
            Err(_) if is_other() => return Ok(None),
            Err(error) => error,
        };
        let converted = match self {
            Self::Cpus => units::cpus(text).ok_or(error),
            Self::Bytes => {
                units::bytes(text).ok_or_else(|| units::ambiguous_bytes(text).unwrap_or(error))
            }
            Self::Duration => units::duration(text).ok_or(error),
            Self::Amount | Self::Devices => Err(error),
        };
        self.canonical(&converted?).map(Some)
    }

    /// Converts to canonical form. The error includes a suggestion.
    fn canonical(self, text: &str) -> Result<String, ParseQuantityError> {
        match self {
            Self::Cpus => text.parse::<MilliCpus>().map(|it| it.to_string()),
            Self::Bytes => text.parse::<Bytes>().map(|it| it.to_string()),
            Self::Duration => text.parse::<Millis>().map(|it| it.to_string()),
            Self::Amount => text.parse::<Amount>().map(|it| it.to_string()),
            Self::Devices => {
                let amount: Amount = text.parse()?;
                let invalid = || ParseQuantityError {
                    text: text.to_owned(),
                    wanted: schema_descriptions::format("devices"),
                    suggestion: None,
                };
                let fitting = amount.is_device_amount().then(|| amount.to_string());
                fitting.ok_or_else(invalid)
            }
        }
    }
}

/// A normalised value.
#[derive(Debug)]
pub(crate) struct Normalized {
    pub(crate) value: Value,
    pub(crate) errors: Vec<SpanError>,
    /// Pointers that already have an error. Schema errors for them are suppressed.
    pub(crate) invalid_paths: BTreeSet<String>,
    /// Schema-based corrections for ambiguous scalars, by position.
    pub(crate) corrections: BTreeMap<Position, ScalarCorrection>,
}

/// The suggested correction of an ambiguous scalar.
#[derive(Debug)]
pub(crate) struct ScalarCorrection {
    /// Describes what the schema accepts.
    pub(crate) hint: String,
    /// The replacement, if the intent is unambiguous.
    pub(crate) rewrite: Option<Rewrite>,
}

/// Follows `$ref`s to their target.
pub(crate) fn resolve<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    let mut schema = schema;
    for _ in 0..MAX_REFS {
        let target = schema
            .get("$ref")
            .and_then(Value::as_str)
            .and_then(|reference| reference.strip_prefix('#'))
            .and_then(|path| pointer::find(root, path));
        match target {
            Some(next) => schema = next,
            None => break,
        }
    }
    schema
}

/// The default of a field, next to its `$ref` or behind it.
pub(super) fn default_of<'a>(root: &'a Value, field: &'a Value) -> Option<&'a Value> {
    let own = field.get("default");
    own.or_else(|| resolve(root, field).get("default"))
}

/// Selects the branches of `allOf`, `anyOf` and `oneOf` to consider.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Branches {
    /// All branches, for finding a field's schema.
    All,
    /// Only those that certainly apply, for filling in defaults. An alternative counts if it is the
    /// only branch with properties.
    Certain,
}

/// The subschemas that apply to one value: the schema itself and the branches of its combinators.
fn facets<'a>(root: &'a Value, schema: &'a Value, branches: Branches) -> Vec<&'a Value> {
    let mut found = Vec::new();
    collect_facets(root, schema, branches, 4, &mut found);
    found
}

fn collect_facets<'a>(
    root: &'a Value,
    schema: &'a Value,
    branches: Branches,
    depth: usize,
    found: &mut Vec<&'a Value>,
) {
    if depth == 0 || found.len() >= MAX_FACETS {
        return;
    }
    let schema = resolve(root, schema);
    found.push(schema);
    let combines = |key: &String| matches!(key.as_str(), "else" | "allOf" | "anyOf" | "oneOf");
    if !schema.as_object().is_some_and(|it| it.keys().any(combines)) {
        return;
    }
    // The `else` branch describes the common case.
    if let (Branches::All, Some(usual)) = (branches, schema.get("else")) {
        collect_facets(root, usual, branches, depth - 1, found);
    }
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let Some(list) = schema.get(keyword).and_then(Value::as_array) else {
            continue;
        };
        let about_fields = |branch: &&Value| resolve(root, branch).get("properties").is_some();
        let all = keyword == "allOf" || branches == Branches::All;
        if all || list.iter().filter(about_fields).count() == 1 {
            for branch in list.iter().filter(|branch| all || about_fields(branch)) {
                collect_facets(root, branch, branches, depth - 1, found);
            }
        }
    }
}

/// The schema of a field of a mapping.
fn field<'a>(facets: &[&'a Value], name: &str) -> Option<&'a Value> {
    let own = facets
        .iter()
        .find_map(|schema| schema.get("properties").and_then(|all| all.get(name)));
    own.or_else(|| {
        facets.iter().find_map(|schema| {
            schema
                .get("additionalProperties")
                .filter(|it| it.is_object())
        })
    })
}

/// Whether a mapping accepts this key. Only resource maps are checked here, for typos.
fn accepts_key(facets: &[&Value], name: &str) -> bool {
    let is_resource_map = |schema: &&Value| {
        let format = schema.get("propertyNames").and_then(|it| it.get("format"));
        format.is_some_and(|format| format == "resource")
    };
    !facets.iter().any(is_resource_map) || is_resource(name)
}

fn items<'a>(facets: &[&'a Value]) -> Option<&'a Value> {
    facets.iter().find_map(|schema| schema.get("items"))
}

/// Converts a node without a schema.
pub(crate) fn to_value(node: &Node) -> Value {
    from_node(&Value::Bool(true), &DefaultedFields::default(), node, "").value
}

/// Normalises a node by its schema.
pub(crate) fn from_node(
    root: &Value,
    defaulted: &DefaultedFields,
    node: &Node,
    base: &str,
) -> Normalized {
    let mut walk = NodeWalker {
        base,
        filler: DefaultFiller::new(root, defaulted),
        errors: Vec::new(),
        invalid_paths: BTreeSet::new(),
        corrections: BTreeMap::new(),
    };
    let value = walk.node(node, Some(root), "");
    Normalized {
        value,
        errors: walk.errors,
        invalid_paths: walk.invalid_paths,
        corrections: walk.corrections,
    }
}

/// Normalizes a JSON value by its schema, such as after a manual change.
///
/// # Errors
/// A field is not a valid quantity.
pub(crate) fn from_value(
    root: &Value,
    defaulted: &DefaultedFields,
    value: &Value,
) -> Result<Value, String> {
    let mut value = value.clone();
    normalize_numbers(&mut value);
    DefaultFiller::new(root, defaulted).fill(root, &mut value, MAX_DEPTH, "")?;
    Ok(value)
}

/// Normalizes a parsed YAML tree.
struct NodeWalker<'a> {
    base: &'a str,
    filler: DefaultFiller<'a>,
    errors: Vec<SpanError>,
    invalid_paths: BTreeSet<String>,
    corrections: BTreeMap<Position, ScalarCorrection>,
}

impl<'a> NodeWalker<'a> {
    fn node(&mut self, node: &Node, schema: Option<&'a Value>, path: &str) -> Value {
        let root = self.filler.root;
        let facets_for = |branches| {
            schema
                .map(|schema| facets(root, schema, branches))
                .unwrap_or_default()
        };
        let all = facets_for(Branches::All);
        match &node.content {
            Content::Scalar(scalar) => {
                let quantity = all.iter().find_map(|schema| Quantity::from_schema(schema));
                if node.alias_range.is_none()
                    && quantity.is_none()
                    && let Some((hint, text)) = suggest_correction(scalar, &all)
                {
                    let rewrite = text.map(|text| Rewrite::certain(node.range(), text));
                    self.corrections
                        .insert(node.position, ScalarCorrection { hint, rewrite });
                }
                let is_amount = matches!(scalar.scalar_type, ScalarType::Number | ScalarType::Text);
                let (Some(quantity), true) = (quantity, is_amount) else {
                    return scalar.to_json();
                };
                match quantity.parse(&scalar.text, || {
                    accepts_non_quantity(&all, &scalar.to_json())
                }) {
                    Ok(Some(text)) => Value::String(text),
                    Ok(None) => scalar.to_json(),
                    Err(error) => {
                        let name = pointer::dotted(&format!("{}{path}", self.base));
                        let found = node.describe();
                        let message =
                            format!("{name} is {found}, and must be {}", quantity.description());
                        let hint = match &error.suggestion {
                            Some(instead) if instead.is_certain => {
                                format!("write {}", instead.text)
                            }
                            Some(_) | None => hint(&error.wanted),
                        };
                        let rewrite = error.suggestion.map(|instead| Rewrite {
                            range: node.range(),
                            text: instead.text,
                            is_certain: instead.is_certain,
                        });
                        self.errors.push(
                            SpanError::at_value(Code::BadQuantity, node, message, hint)
                                .with_rewrite(rewrite),
                        );
                        self.invalid_paths.insert(path.to_owned());
                        scalar.to_json()
                    }
                }
            }
            Content::Sequence(nodes) => {
                let item = items(&all);
                let values = nodes.iter().enumerate().map(|(index, node)| {
                    self.node(node, item, &pointer::join(path, &index.to_string()))
                });
                Value::Array(values.collect())
            }
            Content::Mapping(entries) => {
                let mut map = Map::new();
                for entry in entries {
                    let place = pointer::join(path, &entry.key);
                    let mut below = field(&all, &entry.key);
                    if !accepts_key(&all, &entry.key) {
                        // Report the key, and suppress errors about its value.
                        self.invalid_paths.insert(place.clone());
                        below = None;
                    }
                    let value = self.node(&entry.value, below, &place);
                    map.insert(entry.key.clone(), value);
                }
                // An invalid default is an error in the schema, reported when that is compiled.
                let _ =
                    self.filler
                        .defaults(&facets_for(Branches::Certain), &mut map, MAX_DEPTH, path);
                Value::Object(map)
            }
        }
    }
}

/// Suggests a correction for an ambiguous scalar if the schema accepts a single type. Returns a
/// hint and, if it is certain, a replacement.
fn suggest_correction(scalar: &Scalar, facets: &[&Value]) -> Option<(String, Option<String>)> {
    if !scalar.is_plain {
        return None;
    }
    // `~` means null, not the string "~", so it has no automatic fix.
    let found = ambiguous_scalars::detect(&scalar.text).filter(|_| scalar.text != "~")?;
    let mut types = facets.iter().filter_map(|schema| {
        let kind = schema.get("type").and_then(Value::as_str)?;
        Some((*schema, kind))
    });
    let (schema, kind) = types.next()?;
    let text = match (kind, types.next()) {
        ("string", None) => Some(format!("\"{}\"", scalar.text)),
        ("boolean", None) => found.boolean.map(|truth| truth.to_string()),
        ("integer" | "number", None) => found.number,
        _ => return None,
    };
    let suggestion = text.clone().or(found.alternatives);
    let suggestion = suggestion.unwrap_or_else(|| schema_descriptions::schema(schema));
    Some((format!("write {suggestion}"), text))
}

/// Whether an alternative of the schema accepts this value as a non-quantity.
fn accepts_non_quantity(facets: &[&Value], value: &Value) -> bool {
    facets.iter().any(|schema| {
        schema.get("format").is_none()
            && match schema.get("type").and_then(Value::as_str) {
                Some("string") => value.is_string(),
                Some("integer" | "number") => value.is_number(),
                _ => schema.get("const") == Some(value),
            }
    })
}

fn hint(wanted: &str) -> String {
    match wanted.split_once(": write ") {
        Some((_, what)) => format!("write {what}"),
        None => format!("write {wanted}"),
    }
}

/// Whether a value contains a secret reference at any depth.
fn references_secret(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.contains_key(SECRET_REF) || map.values().any(references_secret),
        Value::Array(values) => values.iter().any(references_secret),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Fills in schema defaults.
struct DefaultFiller<'a> {
    root: &'a Value,
    defaulted: &'a DefaultedFields,
    remaining: usize,
}

impl<'a> DefaultFiller<'a> {
    fn new(root: &'a Value, defaulted: &'a DefaultedFields) -> Self {
        Self {
            root,
            defaulted,
            remaining: MAX_DEFAULTS,
        }
    }

    /// Fills in the defaults of missing fields, and adds a kind's constraints to its templates.
    /// Defaults that reference a secret are skipped, because they would let a framework give its
    /// tasks any secret of the namespace.
    fn defaults(
        &mut self,
        facets: &[&'a Value],
        map: &mut Map<String, Value>,
        depth: usize,
        path: &str,
    ) -> Result<(), String> {
        let defaulted = self.defaulted;
        for schema in facets {
            for (name, below) in defaulted.within(schema) {
                if let Some(given) = map.get(name) {
                    let switch = below.get(ABSENT_IF_EMPTY).and_then(Value::as_str);
                    if switch.and_then(|it| given.get(it)?.as_str()) != Some("") {
                        continue;
                    }
                    map.remove(name);
                }
                if self.remaining == 0 {
                    continue;
                }
                let Some(default) = default_of(self.root, below) else {
                    continue;
                };
                self.remaining -= 1;
                if name == SECRET_REF || references_secret(default) {
                    continue;
                }
                let mut value = default.clone();
                normalize_numbers(&mut value);
                self.fill(
                    below,
                    &mut value,
                    depth.saturating_sub(1),
                    &pointer::join(path, name),
                )?;
                map.insert(name.clone(), value);
            }
        }
        kind_constraints::append(facets, map);
        Ok(())
    }

    /// Normalizes a value recursively.
    fn fill(
        &mut self,
        schema: &'a Value,
        value: &mut Value,
        depth: usize,
        path: &str,
    ) -> Result<(), String> {
        if depth == 0 {
            return Ok(());
        }
        let all = facets(self.root, schema, Branches::All);
        match value {
            Value::Null | Value::Bool(_) => Ok(()),
            Value::Number(_) | Value::String(_) => {
                let Some(quantity) = all.iter().find_map(|schema| Quantity::from_schema(schema))
                else {
                    return Ok(());
                };
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                match quantity.parse(&text, || accepts_non_quantity(&all, value)) {
                    Ok(Some(canonical)) => *value = Value::String(canonical),
                    Ok(None) => {}
                    Err(error) => {
                        let name = pointer::dotted(path);
                        let wanted = error.wanted;
                        return Err(format!("{name} is '{text}', and must be {wanted}"));
                    }
                }
                Ok(())
            }
            Value::Array(values) => {
                let Some(item) = items(&all) else {
                    return Ok(());
                };
                for (index, value) in values.iter_mut().enumerate() {
                    self.fill(
                        item,
                        value,
                        depth - 1,
                        &pointer::join(path, &index.to_string()),
                    )?;
                }
                Ok(())
            }
            Value::Object(map) => {
                for (name, value) in map.iter_mut() {
                    if let Some(below) = field(&all, name) {
                        self.fill(below, value, depth - 1, &pointer::join(path, name))?;
                    }
                }
                let certain = facets(self.root, schema, Branches::Certain);
                self.defaults(&certain, map, depth, path)
            }
        }
    }
}
