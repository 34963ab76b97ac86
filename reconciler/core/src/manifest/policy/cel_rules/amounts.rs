//! Parses the amounts in rules as fixed-point numbers.

use kelson_model::quantity::{Bytes, Millis};

use crate::manifest::schema::units;

/// The number of decimal places.
const DECIMALS: usize = 6;
/// One, in millionths.
pub(super) const ONE: i128 = 1_000_000;

/// Parses `3` or `-0.25` to millionths.
pub(super) fn number(text: &str) -> Option<i128> {
    let Some((whole, decimals)) = text.split_once('.') else {
        return Some(i128::from(text.parse::<i64>().ok()?) * ONE);
    };
    if decimals.len() > DECIMALS || !decimals.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    format!("{whole}{decimals:0<DECIMALS$}").parse().ok()
}

/// Parses a quantity in a manifest's notation to millionths.
pub(super) fn quantity(text: &str) -> Option<i128> {
    let bytes = |text: &str| Some(i128::from(text.parse::<Bytes>().ok()?.0) * ONE);
    let parse = |text: &str| number(text).or_else(|| bytes(text));
    parse(text).or_else(|| parse(&units::cpus(text).or_else(|| units::bytes(text))?))
}

/// The function that converts a string, if it is an amount.
pub(super) fn conversion_of(text: &str) -> Option<&'static str> {
    let is_duration = text.parse::<Millis>().is_ok() || units::duration(text).is_some();
    // `10m` is both a duration and a quantity. Minutes are more likely.
    match is_duration && number(text).is_none() {
        true => Some("duration"),
        false => quantity(text).map(|_| "quantity"),
    }
}
