//! Truncates untrusted text and removes control characters, so that it is safe to store and
//! display.

/// Removes what an editor adds around a typed value: a byte order mark and whitespace.
pub fn trim_input(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// Maximum length of a reason, message, note or log line from any origin.
pub const MESSAGE_BYTES: usize = 1_000;

/// Truncates to at most `bytes`, on a character boundary, and replaces control characters with
/// spaces.
pub fn truncate(text: &str, bytes: usize) -> String {
    let end = text.floor_char_boundary(bytes);
    let text = text.get(..end).unwrap_or_default();
    if text.bytes().all(|it| matches!(it, b' '..=b'~')) {
        return text.to_owned();
    }
    text.replace(char::is_control, " ")
}

/// Splits at the first occurrence of an ASCII character. For a short string, this is several times
/// faster than [`str::split_once`].
pub(crate) fn split_at_byte(text: &str, separator: u8) -> Option<(&str, &str)> {
    let at = text.bytes().position(|it| it == separator)?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

/// Truncates a reason or message to [`MESSAGE_BYTES`].
pub fn message(text: &str) -> String {
    truncate(text, MESSAGE_BYTES)
}

/// A count with its noun: `1 task`, `3 tasks`.
pub fn pluralize(count: impl Into<u128>, noun: &str) -> String {
    match count.into() {
        1 => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// The first word, truncated to `bytes`.
pub fn first_word(text: &str, bytes: usize) -> String {
    truncate(text.split_whitespace().next().unwrap_or_default(), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_cut_on_a_boundary() {
        assert_eq!(truncate("ééé", 5), "éé");
        assert_eq!(message("short"), "short");
        assert_eq!(message(&"x".repeat(2 * MESSAGE_BYTES)).len(), MESSAGE_BYTES);
    }

    #[test]
    fn a_message_cannot_move_the_cursor() {
        assert_eq!(truncate("a\u{1b}[2Jb\nc", 100), "a [2Jb c");
    }

    #[test]
    fn one_is_singular() {
        let counts = [0_u64, 1, 2].map(|count| pluralize(count, "task"));
        assert_eq!(counts, ["0 tasks", "1 task", "2 tasks"]);
    }

    #[test]
    fn a_reason_is_one_word() {
        assert_eq!(first_word("  RolledBack because of", 64), "RolledBack");
        assert_eq!(first_word("", 64), "");
    }
}
