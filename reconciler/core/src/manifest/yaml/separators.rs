//! Detects Unicode line separators that change the meaning of a text.
//!
//! YAML 1.1, and so libyaml, breaks lines at U+0085, U+2028 and U+2029. YAML 1.2 and most editors
//! do not, so a separator could hide a field in a comment. A text that has one is parsed a second
//! time with the separators masked, and both readings must agree.

use super::events::EventKind;

/// Each separator, and an ordinary character of the same length in UTF-8.
const MASKS: [(&str, &str); 3] = [
    ("\u{85}", "\u{a4}"),
    ("\u{2028}", "\u{e028}"),
    ("\u{2029}", "\u{e029}"),
];

/// The text with its separators masked, if it has any.
pub(super) fn masked(text: &str) -> Option<String> {
    let has_separator = !text.is_ascii() && MASKS.iter().any(|it| text.contains(it.0));
    has_separator.then(|| mask(text))
}

fn mask(text: &str) -> String {
    let replace = |text: String, (separator, mask)| text.replace(separator, mask);
    MASKS.into_iter().fold(text.to_owned(), replace)
}

/// Whether two events differ only by masking.
pub(super) fn agree(masked: &EventKind, original: &EventKind) -> bool {
    match (masked, original) {
        (EventKind::Scalar(one, style), EventKind::Scalar(other, other_style)) => {
            style == other_style && mask(one) == mask(other)
        }
        _ => masked == original,
    }
}
