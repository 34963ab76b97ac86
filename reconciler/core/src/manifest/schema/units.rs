//! Converts the units of other tools (`500m`, `512MB`, `1.5Gi`, `1d`) to those of the model.
//!
//! The model's parsers decide what the replicated state accepts, so they stay strict. They also
//! check the range of each result.

use kelson_model::quantity::{MilliCpus, ParseQuantityError, QuantitySuggestion};

/// Numbers are counted in billionths.
const SCALE: u128 = 1_000_000_000;

/// Milliseconds per unit, in the order in which units are written.
const DURATIONS: [(&str, u128); 6] = [
    ("w", 604_800_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// Splits off a leading decimal number, multiplied by [`SCALE`].
fn number(text: &str) -> Option<(u128, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let digits = text.strip_suffix(rest)?;
    let (whole, decimals) = digits.split_once('.').unwrap_or((digits, "0"));
    if digits.is_empty() || !(1..=9).contains(&decimals.len()) {
        return None;
    }
    Some((format!("{whole}{decimals:0<9}").parse().ok()?, rest))
}

/// Converts millicores.
pub fn cpus(text: &str) -> Option<String> {
    Some(MilliCpus(text.strip_suffix('m')?.parse().ok()?).to_string())
}

/// Converts decimal units and fractions. It rounds up to a KiB, the model's smallest unit.
pub fn bytes(text: &str) -> Option<String> {
    let (amount, unit) = number(text)?;
    let factor: u128 = match unit.strip_suffix('B').unwrap_or(unit).trim_start() {
        "k" | "K" => 1000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        _ => return None,
    };
    let kibibytes = amount.checked_mul(factor)?.div_ceil(1024 * SCALE);
    Some(format!("{kibibytes}Ki"))
}

/// The error for a unit such as `m`, which is MiB to Docker and a thousandth to Kubernetes.
pub(super) fn ambiguous_bytes(text: &str) -> Option<ParseQuantityError> {
    let (_, unit) = number(text).filter(|_| bytes(text).is_none())?;
    let upper = unit.trim_start().to_ascii_uppercase();
    let prefix = upper.strip_suffix('B').unwrap_or(&upper);
    let decimal = format!("{}{prefix}", text.strip_suffix(unit)?);
    bytes(&decimal).map(|_| ParseQuantityError {
        text: text.to_owned(),
        wanted: format!("{decimal}i (binary) or {decimal} (decimal); this unit is ambiguous"),
        suggestion: Some(QuantitySuggestion {
            text: format!("{decimal}i"),
            is_certain: false,
        }),
    })
}

/// Converts weeks, days and fractions, if the sum is a whole number of milliseconds.
pub fn duration(text: &str) -> Option<String> {
    let (mut rest, mut total) = (text, 0_u128);
    let mut units = DURATIONS.iter();
    loop {
        let (amount, behind) = number(rest)?;
        rest = behind.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        let unit = behind.strip_suffix(rest)?;
        let (_, factor) = units.find(|(name, _)| *name == unit)?;
        total = total.checked_add(amount.checked_mul(*factor)?)?;
        if rest.is_empty() {
            return total
                .is_multiple_of(SCALE)
                .then(|| format!("{}ms", total / SCALE));
        }
    }
}
