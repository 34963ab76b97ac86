//! Sanitizes untrusted text for display by escaping terminal controls, invisible characters and
//! bidirectional overrides.

/// The delimiters of a masked code point in YAML. They cannot come from the input, where they are
/// masked themselves.
const OPEN: &str = "\u{2}\u{3}";
const CLOSE: &str = "\u{3}\u{2}";

/// Whether a character is invisible or changes how others display: controls, direction and width
/// marks, fillers and tags.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// Sanitizes a string to one line: newlines and tabs become spaces, and invisible characters are
/// escaped like `\u{202e}`.
pub(crate) fn sanitize(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' => shown.push(' '),
            c if is_hidden(c) => shown.extend(c.escape_unicode()),
            c => shown.push(c),
        }
    }
    shown
}

/// Like [`sanitize`], but keeps line breaks.
pub(crate) fn sanitize_lines(text: &str) -> String {
    text.split_inclusive('\n')
        .map(|line| match line.strip_suffix('\n') {
            Some(line) => format!("{}\n", sanitize(line)),
            None => sanitize(line),
        })
        .collect()
}

/// Escapes the invisible characters in JSON. Apart from newlines, they can occur only inside its
/// strings.
pub(crate) fn sanitize_json(json: String) -> String {
    if !json.chars().any(|c| c != '\n' && is_hidden(c)) {
        return json;
    }
    let mut shown = String::with_capacity(json.len() + 16);
    for c in json.chars() {
        if c == '\n' || !is_hidden(c) {
            shown.push(c);
            continue;
        }
        let mut units = [0_u16; 2];
        for unit in c.encode_utf16(&mut units) {
            shown.push_str(&format!("\\u{unit:04x}"));
        }
    }
    shown
}

/// Whether serialized YAML contains an unescaped invisible character.
pub(crate) fn has_hidden(yaml: &str) -> bool {
    yaml.chars().any(|c| c != '\n' && is_hidden(c))
}

/// Replaces each invisible character with a delimited code point, which forces YAML to use double
/// quotes; see [`unmasked`].
pub(crate) fn masked(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && c != '\t' && is_hidden(c) {
            masked.push_str(&format!("{OPEN}{:08X}{CLOSE}", u32::from(c)));
        } else {
            masked.push(c);
        }
    }
    masked
}

/// Converts the placeholders of [`masked`] into YAML escapes.
pub(crate) fn unmasked(yaml: &str) -> String {
    yaml.replace("\\x02\\x03", "\\U").replace("\\x03\\x02", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
        assert_eq!(sanitize("a\x1b[2Jb\nc"), "a\\u{1b}[2Jb c");
    }

    #[test]
    fn invisible_and_bidirectional_characters_are_escaped() {
        assert_eq!(
            sanitize("a\u{202e}b\u{200b}c\u{e0041}d"),
            "a\\u{202e}b\\u{200b}c\\u{e0041}d"
        );
        assert_eq!(sanitize("Größe → 日本"), "Größe → 日本");
    }

    #[test]
    fn line_breaks_are_preserved() {
        assert_eq!(sanitize_lines("a: \u{202e}\nb\n"), "a: \\u{202e}\nb\n");
    }

    #[test]
    fn sanitized_json_has_the_same_value() {
        let json = "{\n  \"a\": \"x\u{202e}y\u{e0041}\"\n}".to_owned();
        let shown = sanitize_json(json.clone());
        assert_eq!(shown, "{\n  \"a\": \"x\\u202ey\\udb40\\udc41\"\n}");
        let (before, after): (Option<serde_json::Value>, Option<serde_json::Value>) = (
            serde_json::from_str(&json).ok(),
            serde_json::from_str(&shown).ok(),
        );
        assert!(before.is_some());
        assert_eq!(before, after);
    }
}
