//! Quantities: integers in newtypes, parsed from text, printed in one canonical form. No float is
//! ever involved.

use std::fmt;
use std::str::FromStr;

use serde::de::{Deserializer, Error as _};
use serde::{Deserialize, Serialize, Serializer};

/// A string is not a valid quantity. The message says what to write instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not {wanted}")]
pub struct ParseQuantityError {
    /// The input, truncated to 80 characters.
    pub text: String,
    /// The expected syntax, with examples.
    pub wanted: String,
    /// A suggested correction.
    pub suggestion: Option<QuantitySuggestion>,
}

/// A suggested correction for an invalid quantity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuantitySuggestion {
    /// The corrected, valid quantity.
    pub text: String,
    /// Whether it is unambiguously the same amount.
    pub is_certain: bool,
}

fn parse_error(text: &str, wanted: impl Into<String>) -> ParseQuantityError {
    ParseQuantityError {
        text: text.chars().take(80).collect(),
        wanted: wanted.into(),
        suggestion: None,
    }
}

impl ParseQuantityError {
    fn with_suggestion(mut self, text: String, is_certain: bool) -> Self {
        self.suggestion = Some(QuantitySuggestion { text, is_certain });
        self
    }
}

/// Longer input gets no suggestion.
const MAX_LOOSE_BYTES: usize = 40;

/// A leniently parsed decimal number and unit, such as `1.5` and `Gi`.
struct LooseQuantity<'a> {
    whole: u64,
    /// The fractional part, as numerator and denominator.
    part: (u64, u64),
    unit: &'a str,
}

fn parse_loosely(text: &str) -> Option<LooseQuantity<'_>> {
    if text.len() > MAX_LOOSE_BYTES {
        return None;
    }
    let text = text.trim();
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if decimals.len() > 6 || decimals.contains('.') || number.ends_with('.') {
        return None;
    }
    let size = 10_u64.checked_pow(u32::try_from(decimals.len()).ok()?)?;
    Some(LooseQuantity {
        whole: whole.parse().ok()?,
        part: (
            if decimals.is_empty() {
                0
            } else {
                decimals.parse().ok()?
            },
            size,
        ),
        unit: unit.trim_start(),
    })
}

impl LooseQuantity<'_> {
    /// The number multiplied by `factor`, if the result is an integer.
    fn times(&self, factor: u64) -> Option<u64> {
        let part = self.part.0.checked_mul(factor)?;
        if part % self.part.1 != 0 {
            return None;
        }
        self.whole
            .checked_mul(factor)?
            .checked_add(part / self.part.1)
    }
}

/// Thousandths of one cpu; written `0.5`, at most three decimals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MilliCpus(pub u64);

/// A number of bytes; written with a binary unit: `256Mi` (`256MiB` is the same).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Bytes(pub u64);

/// A length of time in milliseconds; written `100ms`, `30s`, `1m30s`, `2h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);

/// Maximum CPU of a task or agent: a million cores.
const MAX_MILLI_CPUS: u64 = 1_000_000_000;
/// Maximum duration: a hundred years.
const MAX_MILLIS: u64 = 100 * 365 * 24 * 3_600_000;

impl FromStr for MilliCpus {
    type Err = ParseQuantityError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        thousandths(text, "a number of cpus").map(Self)
    }
}

/// Parses a number with at most three decimals. `noun` describes it in errors.
pub(crate) fn thousandths(text: &str, noun: &str) -> Result<u64, ParseQuantityError> {
    let wrong = || {
        parse_error(
            text,
            format!("{noun} with at most 3 decimals, such as 0.5 or 2"),
        )
    };
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let significant = decimals.trim_end_matches('0');
    if !digits(whole) || !digits(decimals) || decimals.len() > 12 || significant.len() > 3 {
        return Err(wrong());
    }
    let milli = format!("{whole}{significant:0<3}").parse::<u64>().ok();
    milli
        .filter(|milli| whole.len() <= 12 && *milli <= MAX_MILLI_CPUS)
        .ok_or_else(|| parse_error(text, format!("{noun} up to {}", MilliCpus(MAX_MILLI_CPUS))))
}

impl fmt::Display for MilliCpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, rest) = (self.0 / 1000, self.0 % 1000);
        if rest == 0 {
            write!(f, "{whole}")
        } else {
            write!(f, "{whole}.{}", format!("{rest:03}").trim_end_matches('0'))
        }
    }
}

const BYTE_UNITS: [(&str, u32); 4] = [("Ti", 40), ("Gi", 30), ("Mi", 20), ("Ki", 10)];

impl FromStr for Bytes {
    type Err = ParseQuantityError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "0" {
            return Ok(Self(0));
        }
        let end = text
            .find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len());
        let (digits, unit) = text.split_at(end);
        if !digits.is_empty() && unit.is_empty() {
            return Err(missing_unit_error(text));
        }
        if !digits.is_empty()
            && matches!(
                unit,
                "K" | "M" | "G" | "T" | "KB" | "MB" | "GB" | "TB" | "kB" | "k"
            )
        {
            let letter: String = unit.chars().take(1).collect();
            let letter = letter.to_ascii_uppercase();
            let wanted = format!(
                "an amount with a binary unit: write {digits}{letter}i \
                 ({digits}{letter}iB is the same)"
            );
            return Err(
                parse_error(text, wanted).with_suggestion(format!("{digits}{letter}i"), false)
            );
        }
        let wrong = || match suggest_bytes(text) {
            Some(suggestion) => {
                let wanted = format!(
                    "a whole amount with a binary unit: write {}",
                    suggestion.text
                );
                parse_error(text, wanted).with_suggestion(suggestion.text, suggestion.is_certain)
            }
            None => parse_error(text, "an amount with a binary unit, such as 256Mi or 1Gi"),
        };
        let bare = unit.strip_suffix('B').unwrap_or(unit);
        let shift = BYTE_UNITS
            .iter()
            .find(|(name, _)| *name == bare)
            .map(|(_, shift)| *shift)
            .ok_or_else(wrong)?;
        if digits.is_empty() {
            return Err(wrong());
        }
        let number = digits.parse::<u64>().ok();
        number
            .and_then(|number| number.checked_mul(1 << shift))
            .filter(|bytes| *bytes <= i64::MAX as u64)
            .map(Self)
            .ok_or_else(|| parse_error(text, format!("an amount up to {}Ti", i64::MAX >> 40)))
    }
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0");
        }
        for (unit, shift) in BYTE_UNITS {
            if self.0.trailing_zeros() >= shift {
                return write!(f, "{}{unit}", self.0 >> shift);
            }
        }
        // Amounts that are not whole KiB come from measurements, never from a manifest.
        write!(f, "{}B", self.0)
    }
}

impl Bytes {
    /// Formats with one decimal of the largest unit that fits: `22.5Gi`.
    pub fn humanize(self) -> String {
        for (unit, shift) in BYTE_UNITS {
            let tenths = u128::from(self.0) * 10 / (1_u128 << shift);
            if tenths >= 10 {
                let rest = match tenths % 10 {
                    0 => String::new(),
                    tenth => format!(".{tenth}"),
                };
                return format!("{}{rest}{unit}", tenths / 10);
            }
        }
        self.to_string()
    }
}

/// The error for a bare number. A multiple of 1024 is taken as bytes, as other tools write them;
/// otherwise the unit is unknown.
fn missing_unit_error(digits: &str) -> ParseQuantityError {
    let whole = digits
        .parse::<u64>()
        .ok()
        .filter(|bytes| *bytes >= 1024 && bytes.is_multiple_of(1024))
        .map(|bytes| Bytes(bytes).to_string());
    let (suggestion, why) = match whole {
        Some(suggestion) => (suggestion, format!("{digits} is read as bytes")),
        None => (
            format!("{digits}Mi"),
            "the unit is missing; Mi is suggested".to_owned(),
        ),
    };
    // The suggestion must be valid itself.
    if suggestion.parse::<Bytes>().is_err() {
        return parse_error(digits, "an amount with a binary unit, such as 256Mi or 1Gi");
    }
    let wanted = format!("an amount with a binary unit: write {suggestion} ({why})");
    parse_error(digits, wanted).with_suggestion(suggestion, false)
}

/// Suggests a correction for input such as `1.5Gi`, `512 Mi` or `512mib`.
fn suggest_bytes(text: &str) -> Option<QuantitySuggestion> {
    let guess = parse_loosely(text)?;
    let letter = guess.unit.chars().next()?;
    let rest = guess.unit.get(letter.len_utf8()..)?;
    let name = letter.to_ascii_uppercase();
    let at = BYTE_UNITS
        .iter()
        .position(|(unit, _)| unit.starts_with(name))?;
    if !matches!(rest.to_ascii_lowercase().as_str(), "" | "b" | "i" | "ib") {
        return None;
    }
    let (unit, shift) = BYTE_UNITS.get(at)?;
    // Use the largest unit, from the given one down, in which the amount is an integer.
    let text = BYTE_UNITS.iter().skip(at).find_map(|(smaller, less)| {
        let number = guess.times(1_u64.checked_shl(shift.checked_sub(*less)?)?)?;
        // Stay within the maximum, so that the suggestion parses.
        let bytes = number.checked_mul(1 << less)?;
        (bytes <= i64::MAX as u64).then(|| format!("{number}{smaller}"))
    })?;
    let is_exact = guess.unit.strip_suffix('B').unwrap_or(guess.unit) == *unit;
    Some(QuantitySuggestion {
        text,
        is_certain: is_exact,
    })
}

const TIME_UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

impl FromStr for Millis {
    type Err = ParseQuantityError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || {
            let error = parse_error(
                text,
                "a duration with units, such as 100ms, 30s, 1m30s or 2h",
            );
            match suggest_millis(text) {
                Some(suggestion) => error.with_suggestion(suggestion.text, suggestion.is_certain),
                None => error,
            }
        };
        let mut rest = text;
        let mut total = 0_u64;
        // Units must appear from largest to smallest, each at most once.
        let mut units = TIME_UNITS.iter();
        while !rest.is_empty() {
            let end = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
            let (digits, behind) = rest.split_at(end);
            let length = behind
                .find(|c: char| c.is_ascii_digit())
                .unwrap_or(behind.len());
            let (unit, next) = behind.split_at(length);
            let (_, factor) = units.find(|(name, _)| *name == unit).ok_or_else(wrong)?;
            let number: u64 = digits.parse().map_err(|_| wrong())?;
            total = number
                .checked_mul(*factor)
                .and_then(|more| total.checked_add(more))
                .filter(|ms| *ms <= MAX_MILLIS)
                .ok_or_else(wrong)?;
            rest = next;
        }
        if text.is_empty() {
            return Err(wrong());
        }
        Ok(Self(total))
    }
}

/// Suggests a correction for input such as `1.5h`, `10 s`, `5 minutes` or a bare `10`.
fn suggest_millis(text: &str) -> Option<QuantitySuggestion> {
    let guess = parse_loosely(text)?;
    let (name, is_exact) = match guess.unit.to_ascii_lowercase().as_str() {
        // Zero is the same in every unit.
        "" => ("s", guess.whole == 0 && guess.part.0 == 0),
        "ms" | "msec" | "millis" | "milliseconds" => ("ms", true),
        "s" | "sec" | "secs" | "second" | "seconds" => ("s", true),
        "m" | "min" | "mins" | "minute" | "minutes" => ("m", guess.unit != "M"),
        "h" | "hr" | "hour" | "hours" => ("h", true),
        "d" | "day" | "days" => ("d", true),
        _ => return None,
    };
    let factor = match name {
        "d" => 24 * 3_600_000,
        name => TIME_UNITS.iter().find(|(unit, _)| *unit == name)?.1,
    };
    let millis = guess.times(factor).filter(|ms| *ms <= MAX_MILLIS)?;
    Some(QuantitySuggestion {
        text: Millis(millis).to_string(),
        is_certain: is_exact,
    })
}

impl Millis {
    /// Rounds down for display, to whole seconds, minutes or hours depending on the length.
    pub fn rounded(self) -> Self {
        let unit = match self.0 {
            0..1000 => 1,
            1000..600_000 => 1000,
            600_000..36_000_000 => 60_000,
            _ => 3_600_000,
        };
        Self(self.0 / unit * unit)
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0s");
        }
        for (unit, factor) in TIME_UNITS {
            if self.0.is_multiple_of(factor) {
                return write!(f, "{}{unit}", self.0 / factor);
            }
        }
        Ok(())
    }
}

macro_rules! text_serde {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    };
}
text_serde!(MilliCpus);
text_serde!(Bytes);
text_serde!(Millis);

impl<'de> Deserialize<'de> for MilliCpus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text
            .strip_suffix('B')
            .and_then(|digits| digits.parse().ok())
        {
            Some(bytes) => Ok(Self(bytes)),
            None => text.parse().map_err(D::Error::custom),
        }
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_duration_is_rounded_according_to_its_length() {
        let told = [45, 61_499, 659_999, 36_059_999].map(|ms| Millis(ms).rounded().to_string());
        assert_eq!(told, ["45ms", "61s", "10m", "10h"]);
    }

    #[test]
    fn cpus_have_at_most_three_decimals() {
        assert_eq!("0.5".parse::<MilliCpus>().unwrap(), MilliCpus(500));
        assert_eq!("2".parse::<MilliCpus>().unwrap().to_string(), "2");
        assert!("0.0005".parse::<MilliCpus>().is_err());
        assert!("1e3".parse::<MilliCpus>().is_err());
        assert!("-1".parse::<MilliCpus>().is_err());
    }

    #[test]
    fn a_bare_number_of_bytes_is_rejected_with_a_suggestion() {
        let error = "256".parse::<Bytes>().unwrap_err();
        assert!(error.to_string().contains("256Mi"), "{error}");
        let error = "256MB".parse::<Bytes>().unwrap_err();
        assert!(error.to_string().contains("256Mi"), "{error}");
        assert_eq!("1GiB".parse::<Bytes>().unwrap().to_string(), "1Gi");
        assert_eq!("1024Mi".parse::<Bytes>().unwrap().to_string(), "1Gi");
    }

    #[test]
    fn a_bare_number_that_a_unit_divides_is_taken_for_bytes() {
        for (text, suggestion) in [
            ("134217728", "128Mi"),
            ("1073741824", "1Gi"),
            ("1610612736", "1536Mi"),
            ("1024", "1Ki"),
            ("256", "256Mi"),
            ("1000", "1000Mi"),
            ("1025", "1025Mi"),
        ] {
            let error = text.parse::<Bytes>().unwrap_err();
            let is_guess = error
                .wanted
                .contains("the unit is missing; Mi is suggested");
            assert_eq!(is_guess, suggestion == format!("{text}Mi"), "{error}");
            assert!(error.wanted.contains(suggestion), "{error}");
            let meant = error.suggestion.unwrap();
            assert_eq!((meant.text.as_str(), meant.is_certain), (suggestion, false));
        }
        // An invalid suggestion is never made.
        for much in ["99999999999999999", "99999999999999999999999", "00"] {
            let suggestion = much.parse::<Bytes>().unwrap_err().suggestion;
            assert!(
                suggestion.is_none_or(|it| it.text.parse::<Bytes>().is_ok()),
                "{much}"
            );
        }
    }

    #[test]
    fn the_largest_bytes_are_refused_not_wrapped() {
        assert!("18446744073709551615Ti".parse::<Bytes>().is_err());
        assert!("9999999999Ti".parse::<Bytes>().is_err());
    }

    #[test]
    fn an_overflow_error_states_the_maximum() {
        for text in [
            "1000000.001",
            "18446744073709552",
            "99999999999999999999999",
        ] {
            let wanted = text.parse::<MilliCpus>().unwrap_err().wanted;
            assert_eq!(wanted, "a number of cpus up to 1000000");
            let error = text.parse::<crate::resources::Amount>().unwrap_err();
            assert_eq!(error.wanted, "an amount up to 1000000");
        }
        for text in ["8388608Ti", "99999999999999999999999Ki"] {
            let wanted = text.parse::<Bytes>().unwrap_err().wanted;
            assert_eq!(wanted, "an amount up to 8388607Ti");
        }
    }

    #[test]
    fn a_duration_has_units_from_the_largest_to_the_smallest() {
        let millis = |text: &str| text.parse::<Millis>().map(|it| it.0).ok();
        assert_eq!(millis("1m30s"), Some(90_000));
        assert_eq!(millis("2h5m1s7ms"), Some(7_501_007));
        for text in [
            "30s1m", "1m1m", "1m30", "m30s", "", "1m 30s", "-1m", "1m30x",
        ] {
            assert_eq!(millis(text), None, "{text}");
        }
        let much = format!("{}h{}m", u64::MAX, u64::MAX);
        assert_eq!(millis(&much), None);
    }

    #[test]
    fn suggestions_are_valid_quantities() {
        let suggestion =
            |error: ParseQuantityError| error.suggestion.map(|it| (it.text, it.is_certain));
        let bytes = |text: &str| suggestion(text.parse::<Bytes>().unwrap_err());
        assert_eq!(bytes("1.5Gi"), Some(("1536Mi".to_owned(), true)));
        assert_eq!(bytes("0.5GiB"), Some(("512Mi".to_owned(), true)));
        assert_eq!(bytes("512 Mi"), Some(("512Mi".to_owned(), true)));
        assert_eq!(bytes("512mib"), Some(("512Mi".to_owned(), false)));
        assert_eq!(bytes("256"), Some(("256Mi".to_owned(), false)));
        assert_eq!(bytes("0.1Ki"), None);
        assert_eq!(bytes("1.5.5Gi"), None);
        assert_eq!(bytes("999999999999Ti"), None);
        let millis = |text: &str| suggestion(text.parse::<Millis>().unwrap_err());
        assert_eq!(millis("1.5h"), Some(("90m".to_owned(), true)));
        assert_eq!(millis("5 seconds"), Some(("5s".to_owned(), true)));
        assert_eq!(millis("10"), Some(("10s".to_owned(), false)));
        assert_eq!(millis("0"), Some(("0s".to_owned(), true)));
        assert_eq!(millis("soon"), None);
    }

    #[test]
    fn durations_print_in_the_largest_unit_that_divides_them() {
        assert_eq!("60s".parse::<Millis>().unwrap().to_string(), "1m");
        assert_eq!("90s".parse::<Millis>().unwrap().to_string(), "90s");
        assert!("10".parse::<Millis>().is_err());
    }

    proptest! {
        #[test]
        fn quantities_print_and_parse_back(n in 0u64..1_000_000_000) {
            prop_assert_eq!(MilliCpus(n).to_string().parse::<MilliCpus>().unwrap(), MilliCpus(n));
            prop_assert_eq!(Bytes(n << 10).to_string().parse::<Bytes>().unwrap(), Bytes(n << 10));
            prop_assert_eq!(Millis(n).to_string().parse::<Millis>().unwrap(), Millis(n));
        }
    }
}
