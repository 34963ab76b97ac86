//! Detects plain scalars that YAML 1.1, YAML 1.2 and JSON interpret differently.
//!
//! A value that is a boolean to one tool and a string to another is rejected in any field, so that
//! all tools read the repository alike.

/// An ambiguous plain scalar and its possible corrections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ambiguity {
    /// How other parsers interpret it.
    pub(crate) message: String,
    /// The suggested fix.
    pub(crate) hint: String,
    /// Its boolean value in some parsers.
    pub(crate) boolean: Option<bool>,
    /// Its numeric value in some parsers, spelled unambiguously.
    pub(crate) number: Option<String>,
    /// The suggestion if it could be either of two numbers.
    pub(crate) alternatives: Option<String>,
}

/// Checks an unquoted scalar. Returns `None` if all parsers agree on it.
pub(crate) fn detect(text: &str) -> Option<Ambiguity> {
    let quoted = || format!("write \"{text}\" for a string");
    let ambiguity = |reading: &str, instead: &str| {
        Some(Ambiguity {
            boolean: None,
            number: None,
            alternatives: None,
            message: format!(
                "unquoted {text} is read as {reading} by some YAML parsers but not by others"
            ),
            hint: if instead.is_empty() {
                quoted()
            } else {
                format!("{}, {instead}", quoted())
            },
        })
    };
    let boolean = |boolean: bool| {
        let found = ambiguity(&boolean.to_string(), &format!("or {boolean} for a boolean"))?;
        Some(Ambiguity {
            boolean: Some(boolean),
            ..found
        })
    };
    let number = |reading: &str, number: String| {
        let found = ambiguity(reading, &format!("or {number} for the number"))?;
        Some(Ambiguity {
            number: Some(number),
            ..found
        })
    };
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => return boolean(true),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => return boolean(false),
        "~" => return ambiguity("null", "or remove the field"),
        _ => {}
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let sign = if text.starts_with('-') { "-" } else { "" };
    if matches!(
        unsigned,
        ".inf" | ".Inf" | ".INF" | ".nan" | ".NaN" | ".NAN"
    ) {
        return ambiguity("a number without a value", "");
    }
    let begins_like_number = unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.');
    if !begins_like_number {
        return None;
    }
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    if is_digits(unsigned) {
        if exceeds_64_bits(text) {
            return ambiguity("a rounded number", "");
        }
        if text.starts_with('+') {
            return number("a number", unsigned.to_owned());
        }
        if unsigned.len() > 1 && unsigned.starts_with('0') {
            let stripped = unsigned.trim_start_matches('0');
            let stripped = if stripped.is_empty() { "0" } else { stripped };
            let decimal = format!("{sign}{stripped}");
            let octal = match u64::from_str_radix(unsigned, 8) {
                Ok(value) => format!("{sign}{value}"),
                Err(_) => return number(&format!("the number {decimal}"), decimal),
            };
            if octal == decimal {
                return number(&format!("the number {decimal}"), decimal);
            }
            // Either number may be intended, so there is no automatic fix.
            return Some(Ambiguity {
                boolean: None,
                number: None,
                message: format!(
                    "unquoted {text} is read as {octal}, an octal number, by some YAML parsers \
                     and as {decimal} by others"
                ),
                hint: format!(
                    "{}, or {decimal} or {octal} for the intended number",
                    quoted()
                ),
                alternatives: Some(format!("{decimal}, or {octal} if it was meant to be octal")),
            });
        }
        return None;
    }
    if let Some((whole, decimals)) = unsigned.split_once('.')
        && (is_digits(whole) || whole.is_empty())
        && (is_digits(decimals) || decimals.is_empty())
        && unsigned != "."
    {
        let is_usual = !text.starts_with('+')
            && is_digits(whole)
            && is_digits(decimals)
            && (whole == "0" || !whole.starts_with('0'));
        if is_usual {
            return None;
        }
        return ambiguity(
            "a decimal number",
            "or the number with digits on both sides of the point",
        );
    }
    for (prefix, radix, name) in [
        ("0x", 16, "a hexadecimal"),
        ("0o", 8, "an octal"),
        ("0b", 2, "a binary"),
    ] {
        let Some(digits) = unsigned.strip_prefix(prefix) else {
            continue;
        };
        let digits = digits.replace('_', "");
        if let Ok(value) = u64::from_str_radix(&digits, radix) {
            return number(&format!("{name} number"), format!("{sign}{value}"));
        }
        if u128::from_str_radix(&digits, radix).is_ok() && !unsigned.contains('_') {
            return ambiguity("a rounded number", "");
        }
    }
    if unsigned.contains('_')
        && unsigned
            .bytes()
            .all(|b| b.is_ascii_digit() || b == b'_' || b == b'.')
    {
        return number("a number", format!("{sign}{}", unsigned.replace('_', "")));
    }
    if is_exponential(unsigned) {
        return ambiguity("a number", "or the number with all its digits");
    }
    if is_sexagesimal(unsigned) {
        return ambiguity("a base-60 number", "");
    }
    None
}

/// Whether an integer exceeds 64 bits, beyond which parsers round it.
pub(crate) fn exceeds_64_bits(text: &str) -> bool {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let is_integer = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    is_integer && text.parse::<i64>().is_err() && text.parse::<u64>().is_err()
}

/// `1e3`, `1.5E-7`.
fn is_exponential(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.split_once(['e', 'E']) else {
        return false;
    };
    let exponent = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
    let has_digit = mantissa.bytes().any(|b| b.is_ascii_digit());
    has_digit
        && mantissa.bytes().all(|b| b.is_ascii_digit() || b == b'.')
        && mantissa.matches('.').count() <= 1
        && !exponent.is_empty()
        && exponent.bytes().all(|b| b.is_ascii_digit())
}

/// `12:30`, `1:30:00`: base-60 numbers in YAML 1.1.
fn is_sexagesimal(text: &str) -> bool {
    let mut parts = text.split(':');
    let first = parts.next().unwrap_or_default();
    let mut count = 0;
    let rest_fits = parts.all(|part| {
        count += 1;
        let part = part.split_once('.').map_or(part, |(whole, _)| whole);
        matches!(part.len(), 1 | 2) && part.parse::<u8>().is_ok_and(|n| n < 60)
    });
    count > 0 && rest_fits && !first.is_empty() && first.bytes().all(|b| b.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn scalars_that_differ_in_yaml_1_1_are_reported() {
        for text in [
            "no",
            "No",
            "NO",
            "yes",
            "Yes",
            "on",
            "ON",
            "off",
            "Off",
            "y",
            "n",
            "Y",
            "N",
            "~",
            "012",
            "-012",
            "00",
            "08",
            "1e3",
            "1E3",
            "1.5e-7",
            "0x1F",
            "0x1FFFFFFFFFFFFFFFF",
            "0o17",
            "0b101",
            "1_000",
            "12:30",
            "1:30:00",
            "190:20:30.15",
            "+1",
            "+1.5",
            ".5",
            "5.",
            ".inf",
            "-.INF",
            ".nan",
            "00.5",
            "123456789012345678901234",
            "-99999999999999999999",
        ] {
            assert!(detect(text).is_some(), "{text}");
        }
    }

    #[test]
    fn unambiguous_scalars_are_accepted() {
        for text in [
            "3",
            "0",
            "-7",
            "18446744073709551615",
            "0.5",
            "10.25",
            "true",
            "false",
            "null",
            "web",
            "1.2.3",
            "1.2.3.4",
            "256Mi",
            "10s",
            "25%",
            "8080:80",
            "12:99",
            "node",
            "Norway",
            "0.5.1",
            "-m",
            "-",
            ".",
            "..",
            "./run",
            "3e",
            "e3",
            "1e",
            "2026-11-22",
            "http.server",
            "127.0.0.1:8080",
            "a:b",
            "",
            "1.2.3e4",
            "0X1F",
        ] {
            assert_eq!(detect(text), None, "{text}");
        }
    }

    #[test]
    fn the_hint_gives_an_unambiguous_spelling() {
        assert_eq!(
            detect("012").unwrap().hint,
            "write \"012\" for a string, or 12 or 10 for the intended number"
        );
        assert_eq!(
            detect("08").unwrap().hint,
            "write \"08\" for a string, or 8 for the number"
        );
        assert!(detect("0x1F").unwrap().hint.contains("31"));
        assert!(detect("no").unwrap().hint.contains("false"));
        assert!(detect("-1_000").unwrap().hint.contains("-1000"));
    }
}
