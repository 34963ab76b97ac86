//! Typed options, and their values as overlay variables.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use kelson_model::quantity::{Bytes, MilliCpus, Millis, ParseQuantityError};
use kelson_reconciler_core::manifest::{Percentage, convert_bytes, convert_cpus, convert_duration};
use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The variable that holds the instance's name.
pub(crate) const NAME: &str = "name";
const OPENING: &str = "$(vars.";
/// The longest value of an overlay variable.
const MAX_VALUE: usize = 4096;

/// Overlay variables: strings, numbers and booleans.
pub type Values = BTreeMap<String, Value>;

/// The type of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OptionType {
    /// Any string.
    String,
    /// A whole number.
    Integer,
    /// A decimal number.
    Number,
    /// `true` or `false`.
    Boolean,
    /// Such as `512Mi`.
    Bytes,
    /// Such as `0.5` or `500m`.
    Cpus,
    /// Such as `30s`.
    Duration,
}

impl OptionType {
    /// Its name in `package.yaml`.
    pub fn word(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Bytes => "bytes",
            Self::Cpus => "cpus",
            Self::Duration => "duration",
        }
    }

    /// Parses a value. The number orders values of the types that have an order.
    fn read(self, text: &str) -> Result<(Value, Option<f64>), String> {
        let not = |what: &str| format!("\"{text}\" is not {what}");
        match self {
            Self::String if text.len() > MAX_VALUE => Err(format!("it exceeds {MAX_VALUE} bytes")),
            Self::String if text.contains(OPENING) => Err("it cannot refer to a variable".into()),
            Self::String => Ok((text.into(), None)),
            Self::Boolean => match text.parse::<bool>() {
                Ok(value) => Ok((value.into(), None)),
                Err(_) => Err(not("true or false")),
            },
            Self::Integer => match text.parse::<i64>() {
                Ok(value) => Ok((value.into(), Some(value as f64))),
                Err(_) => Err(not("a whole number")),
            },
            Self::Number => match (text.parse::<i64>(), text.parse::<f64>()) {
                (Ok(value), _) => Ok((value.into(), Some(value as f64))),
                (_, Ok(value)) if value.is_finite() => Ok((value.into(), Some(value))),
                _ => Err(not("a number")),
            },
            Self::Bytes => quantity(text, convert_bytes, |it: &Bytes| it.0),
            Self::Cpus => quantity(text, convert_cpus, |it: &MilliCpus| it.0),
            Self::Duration => quantity(text, convert_duration, |it: &Millis| it.0),
        }
    }

    /// Whether an overlay variable has the YAML type that this type is written with.
    fn fits(self, value: &Value) -> bool {
        match self {
            Self::String | Self::Bytes | Self::Duration => value.is_string(),
            Self::Integer | Self::Number => value.is_number(),
            Self::Boolean => value.is_boolean(),
            Self::Cpus => value.is_string() || value.is_number(),
        }
    }
}

/// Keeps Kelson's own spellings, and converts the others so that scripts see only those.
fn quantity<T: FromStr<Err = ParseQuantityError> + Display>(
    text: &str,
    convert: fn(&str) -> Option<String>,
    amount: fn(&T) -> u64,
) -> Result<(Value, Option<f64>), String> {
    let (spelling, value) = match text.parse::<T>() {
        Ok(value) => (text.to_owned(), value),
        Err(error) => {
            let converted = convert(text).and_then(|it| it.parse::<T>().ok());
            let value = converted.ok_or_else(|| format!("\"{text}\" is not {}", error.wanted))?;
            (value.to_string(), value)
        }
    };
    Ok((spelling.into(), Some(amount(&value) as f64)))
}

/// The declaration of an option.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OptionSpec {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: OptionType,
    /// What it does.
    pub description: String,
    /// The lowest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<Value>,
    /// The highest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<Value>,
    /// The allowed values; any if empty.
    #[serde(default, rename = "enum", skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Value>,
    /// A regular expression that the whole value must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
    /// Whether an upgrade refuses to change it.
    #[serde(default)]
    pub immutable: bool,
    /// The profiles that have it; all if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<String>,
}

impl OptionSpec {
    pub(crate) fn string(description: &str) -> Self {
        Self {
            kind: OptionType::String,
            description: description.to_owned(),
            minimum: None,
            maximum: None,
            choices: Vec::new(),
            pattern: None,
            immutable: false,
            profiles: Vec::new(),
        }
    }

    /// Checks that a profile has this option.
    pub(crate) fn check_profile(&self, profile: &str) -> Result<(), String> {
        match self.profiles.is_empty() || self.profiles.iter().any(|it| it == profile) {
            true => Ok(()),
            false => Err(format!(
                "it needs the profile {}",
                self.profiles.join(" or ")
            )),
        }
    }

    /// Parses what a user typed. A variable keeps its YAML type, which `default` shows.
    pub(crate) fn parse(&self, text: &str, default: Option<&Value>) -> Result<Value, String> {
        let (value, _) = self.kind.read(text)?;
        self.check_bounds(text, &Values::new())?;
        if !self.choices.is_empty() && !self.choices.iter().any(|it| self.is_same(it, &value)) {
            let choices = Vec::from_iter(self.choices.iter().map(text_of));
            return Err(format!("\"{text}\" is not one of {}", choices.join(", ")));
        }
        if let Some(pattern) = &self.pattern
            && !whole(pattern).is_ok_and(|it| it.is_match(text))
        {
            return Err(format!("\"{text}\" does not match {pattern}"));
        }
        if self.kind == OptionType::Cpus && default.is_some_and(Value::is_number) {
            return OptionType::Number.read(&text_of(&value)).map(|it| it.0);
        }
        Ok(value)
    }

    /// Checks `minimum` and `maximum`. One that is a percentage needs its variable in `values`.
    pub(crate) fn check_bounds(&self, text: &str, values: &Values) -> Result<(), String> {
        let amount_of = |text: &str| self.kind.read(text).ok()?.1;
        for (bound, beyond, what) in [
            (&self.minimum, Ordering::Less, "below the minimum"),
            (&self.maximum, Ordering::Greater, "above the maximum"),
        ] {
            let Some(bound) = bound else { continue };
            let limit = text_of(&evaluate(bound, values));
            let amounts = amount_of(text).zip(amount_of(&limit));
            if amounts.is_some_and(|(own, limit)| own.total_cmp(&limit) == beyond) {
                let origin = percentage(bound).map(|it| format!(", which follows {}", it.variable));
                let origin = origin.unwrap_or_default();
                return Err(format!("{text} is {what}, {limit}{origin}"));
            }
        }
        Ok(())
    }

    /// The options that its bounds refer to.
    pub(crate) fn bound_variables(&self) -> impl Iterator<Item = &str> {
        let bounds = self.minimum.iter().chain(&self.maximum);
        bounds.filter_map(percentage).map(|it| it.variable)
    }

    /// Checks a value that is written in an overlay. A percentage is checked once it is evaluated.
    pub(crate) fn check(&self, value: &Value) -> Result<(), String> {
        if self.is_percentage(value) {
            return Ok(());
        }
        self.check_type(value)?;
        self.parse(&text_of(value), None).map(drop)
    }

    fn is_percentage(&self, value: &Value) -> bool {
        self.kind == OptionType::Bytes && percentage(value).is_some()
    }

    fn check_type(&self, value: &Value) -> Result<(), String> {
        match (self.kind.fits(value), self.kind) {
            (true, kind) => kind.read(&text_of(value)).map(drop),
            (false, OptionType::String) => Err(format!("{value} needs quotes to be a string")),
            (false, kind) => Err(format!("{value} is not of type {}", kind.word())),
        }
    }

    /// Whether two values mean the same, such as `1Gi` and `1024Mi`.
    pub(crate) fn is_same(&self, one: &Value, other: &Value) -> bool {
        let amount = |value| self.kind.read(&text_of(value)).ok()?.1;
        one == other || amount(one).is_some() && amount(one) == amount(other)
    }

    /// The field of the declaration that is wrong, and why.
    pub(crate) fn check_declaration(&self) -> Result<(), (&'static str, String)> {
        for (field, bound) in [("minimum", &self.minimum), ("maximum", &self.maximum)] {
            let Some(bound) = bound.as_ref().filter(|it| !self.is_percentage(it)) else {
                continue;
            };
            let (_, amount) = self
                .kind
                .read(&text_of(bound))
                .map_err(|why| (field, why))?;
            amount.ok_or_else(|| (field, format!("a {} has no {field}", self.kind.word())))?;
        }
        for choice in &self.choices {
            self.check_type(choice).map_err(|why| ("enum", why))?;
        }
        match self.pattern.as_deref().map(whole) {
            Some(Err(_)) => Err(("pattern", "invalid regular expression".to_owned())),
            Some(Ok(_)) | None => Ok(()),
        }
    }
}

fn percentage(value: &Value) -> Option<Percentage<'_>> {
    Percentage::parse(value.as_str()?)
}

/// Evaluates a percentage of one of `values`, as the reconciler does. Other values are unchanged.
pub(crate) fn evaluate(value: &Value, values: &Values) -> Value {
    let size = percentage(value).and_then(|it| it.of(values.get(it.variable)?.as_str()?));
    size.map_or_else(|| value.clone(), Value::from)
}

fn whole(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&format!("^(?:{pattern})$"))
}

/// A scalar as a user would type it.
pub fn text_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Whether a `when` holds: it names no option, or one whose value is not 0, false or empty.
pub(crate) fn holds(when: Option<&str>, values: &Values) -> bool {
    let is_on = |value: &Value| !matches!(text_of(value).as_str(), "" | "0" | "false");
    when.is_none_or(|key| values.get(key).is_some_and(is_on))
}

/// The names in `$(vars.NAME)`.
pub(crate) fn variables_in(text: &str) -> impl Iterator<Item = &str> {
    let starts = text.split(OPENING).skip(1);
    starts.filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// Replaces each `$(vars.NAME)` that has a value.
pub fn fill(text: &str, values: &Values) -> String {
    values.iter().fold(text.to_owned(), |text, (name, value)| {
        text.replace(&format!("{OPENING}{name})"), &text_of(value))
    })
}
