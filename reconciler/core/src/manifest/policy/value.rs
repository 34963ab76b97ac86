//! The runtime values of legacy policy rules. They are cheap to clone.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::quantity::{Bytes, Millis};
use serde_json::Value as Json;

use crate::manifest::schema::units;

/// The number of decimal places.
const DECIMALS: usize = 6;
/// One, as a decimal.
pub(super) const ONE: i128 = 1_000_000;

#[derive(Debug, Clone)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    /// In millionths.
    Decimal(i128),
    Text(Arc<str>),
    List(Arc<[Value]>),
    Map(Arc<BTreeMap<Arc<str>, Value>>),
}

impl Value {
    pub(super) fn text(text: &str) -> Self {
        Self::Text(text.into())
    }

    /// Parses `3` or `-0.25`.
    pub(super) fn number(text: &str) -> Option<Self> {
        let Some((whole, decimals)) = text.split_once('.') else {
            return text.parse().ok().map(Self::Int);
        };
        if decimals.len() > DECIMALS || !decimals.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let millionths = format!("{whole}{decimals:0<DECIMALS$}");
        millionths.parse().ok().map(Self::Decimal)
    }

    /// Parses a quantity. It is a decimal even when whole, so that division never depends on that.
    pub(super) fn quantity(text: &str) -> Option<Self> {
        let parse = |text: &str| match Self::number(text) {
            Some(number) => number.millionths(),
            None => Some(i128::from(text.parse::<Bytes>().ok()?.0) * ONE),
        };
        let converted = || parse(&units::cpus(text).or_else(|| units::bytes(text))?);
        parse(text).or_else(converted).map(Self::Decimal)
    }

    /// Parses a duration to milliseconds, as a decimal.
    pub(super) fn duration(text: &str) -> Option<Self> {
        let converted = || units::duration(text)?.parse().ok();
        let Millis(millis) = text.parse().ok().or_else(converted)?;
        Some(Self::Decimal(i128::from(millis) * ONE))
    }

    /// A whole decimal as an integer; any other value unchanged.
    pub(super) fn narrowed(self) -> Self {
        let whole = self.millionths().filter(|it| it % ONE == 0);
        whole
            .and_then(|it| i64::try_from(it / ONE).ok())
            .map_or(self, Self::Int)
    }

    /// Converts from JSON. A number that cannot be represented exactly becomes a string, so
    /// comparing it with a number fails.
    pub(super) fn from_json(json: &Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(yes) => Self::Bool(*yes),
            Json::Number(number) => {
                let text = number.to_string();
                Self::number(&text).unwrap_or_else(|| Self::text(&text))
            }
            Json::String(text) => Self::text(text),
            Json::Array(items) => Self::List(items.iter().map(Self::from_json).collect()),
            Json::Object(fields) => {
                let fields = fields
                    .iter()
                    .map(|(key, it)| (key.as_str().into(), Self::from_json(it)));
                Self::Map(Arc::new(fields.collect()))
            }
        }
    }

    /// A number of either type, in millionths.
    pub(super) fn millionths(&self) -> Option<i128> {
        if let Self::Int(whole) = self {
            return Some(i128::from(*whole) * ONE);
        }
        let Self::Decimal(millionths) = self else {
            return None;
        };
        Some(*millionths)
    }

    /// The type, for messages. Messages never show a value, because it may come from a task's
    /// environment.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Int(_) | Self::Decimal(_) => "a number",
            Self::Text(_) => "a string",
            Self::List(_) => "a list",
            Self::Map(_) => "a mapping",
        }
    }
}
