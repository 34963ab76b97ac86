//! Names, quantities, durations and shell words.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use kelson_model::interpolation::{InterpolationToken, tokenize};

pub(crate) const MI: u64 = 1 << 20;

/// The nearest valid object name.
pub(crate) fn name(text: &str) -> String {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|it| !it.is_empty()).collect();
    let joined = shorten(&words.join("-").to_ascii_lowercase(), 63);
    if joined.is_empty() {
        "app".to_owned()
    } else {
        joined
    }
}

pub(crate) fn shorten(name: &str, length: usize) -> String {
    let short: String = name.chars().take(length).collect();
    short.trim_end_matches('-').to_owned()
}

/// `wanted`, with a number added if it is taken.
pub(crate) fn unique(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let (mut candidate, mut number) = (wanted.to_owned(), 1);
    while is_taken(&candidate) {
        number += 1;
        candidate = format!("{}-{number}", shorten(wanted, 57));
    }
    candidate
}

pub(crate) fn base_name(path: &str) -> &str {
    path.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or(path)
}

pub(crate) fn is_identifier(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Splits off the longest prefix whose characters all match.
pub(crate) fn span(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|it| !matches(it)).unwrap_or(text.len()))
}

fn leading_number(text: &str) -> Option<(f64, &str)> {
    let (digits, unit) = span(text.trim(), |it| it.is_ascii_digit() || it == '.');
    Some((digits.parse().ok()?, unit.trim_start()))
}

/// A Docker size in bytes. All of its units are binary.
pub(crate) fn docker_size(text: &str) -> Option<u64> {
    let (number, unit) = leading_number(text)?;
    let unit = unit.to_ascii_lowercase();
    let unit = unit.trim_end_matches(['b', 'i']);
    let power = ["", "k", "m", "g", "t"].iter().position(|it| *it == unit)?;
    Some((number * (1u64 << (10 * power)) as f64) as u64)
}

/// A Kubernetes quantity, in cores or bytes.
pub(crate) fn quantity(text: &str) -> Option<f64> {
    let (number, unit) = leading_number(text)?;
    let power = |units: [&str; 5]| (1..).zip(units).find(|it| it.1 == unit).map(|it| it.0);
    let binary = power(["Ki", "Mi", "Gi", "Ti", "Pi"]).map(|it| 1024f64.powi(it));
    let decimal = power(["k", "M", "G", "T", "P"]).map(|it| 1000f64.powi(it));
    match binary.or(decimal) {
        Some(factor) => Some(number * factor),
        None if unit == "m" => Some(number / 1000.0),
        None => text.parse().ok(),
    }
}

/// Rounds up to a MiB.
pub(crate) fn size(bytes: u64) -> String {
    match bytes.div_ceil(MI).max(1) {
        whole if whole % 1024 == 0 => format!("{}Gi", whole / 1024),
        mebibytes => format!("{mebibytes}Mi"),
    }
}

pub(crate) fn duration(seconds: f64) -> String {
    let milliseconds = ((seconds * 1000.0).round() as u64).max(1);
    let mut units = [(3_600_000, "h"), (60_000, "m"), (1000, "s")].into_iter();
    let (factor, unit) = units
        .find(|it| milliseconds.is_multiple_of(it.0))
        .unwrap_or((1, "ms"));
    format!("{}{unit}", milliseconds / factor)
}

/// The seconds in a duration such as `1m30s`. ISO 8601's `PT1M30S` works too.
pub(crate) fn seconds(text: &str) -> Option<f64> {
    let lower = text.strip_prefix("PT").unwrap_or(text).to_ascii_lowercase();
    let (mut rest, mut total) = (lower.as_str(), 0.0);
    while !rest.is_empty() {
        let (number, after) = leading_number(rest)?;
        let (unit, after) = span(after, char::is_alphabetic);
        let units = [
            ("ns", 1e-9),
            ("us", 1e-6),
            ("ms", 1e-3),
            ("s", 1.0),
            ("m", 60.0),
            ("h", 3600.0),
            ("d", 86400.0),
        ];
        total += number * units.iter().find(|it| it.0 == unit)?.1;
        rest = after;
    }
    Some(total)
}

/// Splits a command as Compose does: a backslash escapes any character outside single quotes, and
/// an unquoted operator of the shell ends the command. `None` if a quote is not closed.
pub(crate) fn words(text: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(')'), ')') | (Some('`'), '`') | (None, '(' | '`') => {
                quote = quote.xor(Some(if letter == '`' { '`' } else { ')' }));
                word.get_or_insert_default().push(letter);
            }
            (Some(open), _) if open == letter => quote = None,
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (_, '\\') if quote != Some('\'') => {
                word.get_or_insert_default().push(match letters.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })
            }
            (None, ';' | '&' | '|' | '<' | '>') => {
                word.take_if(|it| letter == '>' && it.starts_with(|it: char| it.is_ascii_digit()));
                break;
            }
            (None, _) if letter.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

/// Quotes a word for a shell, if it needs that.
pub(crate) fn quote(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    // With NUL allowed, it cannot fail.
    quoted.unwrap_or_default().into_owned()
}

/// Expands a Kelson template. `None` if a variable has no value.
pub(crate) fn expand(template: &str, lookup: impl Fn(&str) -> Option<String>) -> Option<String> {
    let expanded = tokenize(template).map(|piece| match piece.ok()? {
        InterpolationToken::Text(text) => Some(text.to_owned()),
        InterpolationToken::Dollar => Some("$".to_owned()),
        InterpolationToken::Name(name) => lookup(name),
    });
    expanded.collect()
}

/// The string that a template without variables stands for.
pub(crate) fn constant(template: &str) -> Option<String> {
    expand(template, |_| None)
}

/// Decodes base64, ignoring white space and padding.
pub(crate) fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    LENIENT
        .decode(text.replace(|it: char| it.is_whitespace() || it == '=', ""))
        .ok()
}
