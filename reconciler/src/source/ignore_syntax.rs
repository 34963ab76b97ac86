//! Translates git's pattern syntax where the `ignore` crate reads it differently.
//!
//! The crate expands `{a,b}`, has no escapes inside `[…]`, does not read `***` as `**`, and accepts
//! some malformed patterns. A difference would change which objects are applied or pruned.

const POSIX_CLASSES: [&str; 12] = [
    "alnum", "alpha", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
    "upper", "xdigit",
];

/// Whether a line is neither a comment nor empty.
pub(super) fn is_pattern(line: &str) -> bool {
    !line.starts_with('#') && !matches!(line.trim_end_matches(' '), "" | "!" | "/" | "!/")
}

/// The pattern in the crate's syntax; `None` for a malformed one, which git never matches.
pub(super) fn translate(mut rest: &str) -> Option<String> {
    let mut out = String::new();
    while let Some(next) = take(&mut rest) {
        match next {
            '\\' => match take(&mut rest)? {
                '/' if !is_pattern(&out) || rest.trim_end_matches(' ').is_empty() => return None,
                '/' => out.push('/'),
                '\\' => out.push_str(r"[\]"),
                escaped => out.extend(['\\', escaped]),
            },
            '/' if rest.starts_with('/') => return None,
            '{' | '}' => out.extend(['\\', next]),
            '*' if rest.starts_with("**") => {}
            '[' => out.push_str(&class(&mut rest)?),
            _ => out.push(next),
        }
    }
    Some(out)
}

fn take(rest: &mut &str) -> Option<char> {
    let mut chars = rest.chars();
    let first = chars.next();
    *rest = chars.as_str();
    first
}

fn take_escaped(rest: &mut &str) -> Option<char> {
    *rest = rest.strip_prefix('\\').unwrap_or(rest);
    take(rest)
}

/// Reads a class after its `[`, and lists its members in an order that needs no escapes.
fn class(rest: &mut &str) -> Option<String> {
    let negation = if rest.starts_with(['!', '^']) {
        "!"
    } else {
        ""
    };
    let start = rest.get(negation.len()..)?;
    *rest = start;
    let (mut ranges, mut members) = (Vec::new(), String::new());
    while rest.len() == start.len() || !rest.starts_with(']') {
        if let Some((name, tail)) = rest.strip_prefix("[:").and_then(|it| it.split_once(']'))
            && let Some(name) = name.strip_suffix(':')
        {
            let name = POSIX_CLASSES.iter().find(|known| **known == name)?;
            members.push_str(&format!("[:{name}:]"));
            *rest = tail;
            continue;
        }
        let low = take_escaped(rest)?;
        let mut high = low;
        if rest.starts_with('-') && !rest.starts_with("-]") {
            take(rest);
            high = take_escaped(rest)?;
        }
        if !high.is_ascii() {
            if low < high {
                members.extend([low.max('\x7f'), '-']);
            }
            members.push(high);
        }
        ranges.push(low..=high);
    }
    // A slash never matches here, but a literal one anchors the pattern.
    if start.strip_suffix(*rest)?.contains('/') {
        members.push('/');
    }
    take(rest);
    let has = |member: char| ranges.iter().any(|range| range.contains(&member));
    members.extend(('\x01'..='\x7f').filter(|it| has(*it) && !"]-/".contains(*it)));
    // NUL occurs in no path, and keeps `!` and `^` from coming first.
    let first = if has(']') { ']' } else { '\0' };
    let last = if has('-') { "-" } else { "" };
    Some(format!("[{negation}{first}{members}{last}]"))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use crate::source::ignore::IgnoreFile;

    fn matches(pattern: &str, path: &str) -> bool {
        let file = IgnoreFile::parse(format!("/{pattern}").as_bytes()).unwrap();
        file.is_ignored(path, false) == Some(true)
    }

    #[test]
    fn wildcards_match_as_in_git() {
        for (pattern, text, wanted) in [
            ("foo", "foo", true),
            ("foo", "fooo", false),
            ("*.yaml", "a.yaml", true),
            ("*.yaml", "a/b.yaml", false),
            ("f?o", "f/o", false),
            ("**/foo", "foo", true),
            ("**/foo", "a/b/foo", true),
            ("**/foo", "afoo", false),
            ("a/**/b", "a/b", true),
            ("a/**/b", "a/x/y/b", true),
            ("a/**/b", "a/xb", false),
            ("a/**/b", "axb", false),
            ("a/**", "a", false),
            ("a/**", "a/b/c", true),
            ("a**b", "axyb", true),
            ("a**b", "ax/yb", false),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[!a-c]x", "/x", false),
            ("[]a]", "]", true),
            ("[[:digit:]]", "7", true),
            ("[a-", "a", false),
            (r"\*", "*", true),
            (r"\*", "a", false),
            ("a\\", "a\\", false),
        ] {
            assert_eq!(matches(pattern, text), wanted, "{pattern} {text}");
        }
    }

    #[test]
    fn a_pathological_pattern_matches_quickly() {
        let pattern = "*a**/".repeat(100);
        assert!(!matches(&format!("{pattern}b"), &"a".repeat(4000)));
    }
}
