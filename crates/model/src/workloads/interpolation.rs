//! Parses variable interpolation in a task's arguments and files. `${NAME}` is a variable,
//! `${NAME:url}` its percent-encoded value, `$$` a dollar sign, and any other `$` is an error.

/// A token of an interpolated string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InterpolationToken<'a> {
    /// Literal text.
    Text(&'a str),
    /// `$$`.
    Dollar,
    /// The text between the braces; see [`split_filter`].
    Name(&'a str),
}

/// An invalid use of `$`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StrayDollar {
    /// `${` without `}`.
    Unclosed,
    /// A `$` before any other character, or at the end.
    Alone,
}

/// Splits a string into tokens, stopping after the first error.
pub fn tokenize(text: &str) -> impl Iterator<Item = Result<InterpolationToken<'_>, StrayDollar>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let next = match rest.strip_prefix('$') {
            None if rest.is_empty() => return None,
            None => {
                let (before, after) = rest.split_at(rest.find('$').unwrap_or(rest.len()));
                rest = after;
                return Some(Ok(InterpolationToken::Text(before)));
            }
            Some(next) => next,
        };
        rest = "";
        if let Some(after) = next.strip_prefix('$') {
            rest = after;
            Some(Ok(InterpolationToken::Dollar))
        } else if let Some(body) = next.strip_prefix('{') {
            let Some((name, after)) = body.split_once('}') else {
                return Some(Err(StrayDollar::Unclosed));
            };
            rest = after;
            Some(Ok(InterpolationToken::Name(name)))
        } else {
            Some(Err(StrayDollar::Alone))
        }
    })
}

/// Splits a reference into the variable's name and whether the value is percent-encoded.
pub fn split_filter(reference: &str) -> (&str, bool) {
    reference
        .strip_suffix(":url")
        .map_or((reference, false), |name| (name, true))
}

/// The references in a string, as [`split_filter`] returns them.
pub fn references(text: &str) -> impl Iterator<Item = (&str, bool)> {
    tokenize(text).filter_map(|token| match token.ok()? {
        InterpolationToken::Name(reference) => Some(split_filter(reference)),
        InterpolationToken::Text(_) | InterpolationToken::Dollar => None,
    })
}

/// The variables that a string expands.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    references(text).map(|it| it.0)
}

/// Escapes a string so that it expands to itself.
pub fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expands a string with only `A=1` defined, in the notation of the test table.
    fn expand(text: &str) -> String {
        let mut out = String::new();
        for piece in tokenize(text) {
            match piece {
                Ok(InterpolationToken::Text(text)) => out.push_str(text),
                Ok(InterpolationToken::Dollar) => out.push('$'),
                Ok(InterpolationToken::Name("A")) => out.push('1'),
                Ok(InterpolationToken::Name(_)) => return "unknown".to_owned(),
                Err(StrayDollar::Unclosed) => return "unclosed".to_owned(),
                Err(StrayDollar::Alone) => return "alone".to_owned(),
            }
        }
        format!("is {out}")
    }

    /// Template validation is tested against the same table.
    #[test]
    fn every_table_entry_expands_as_expected() {
        for line in include_str!("../../tests/dollars.txt").lines() {
            let (text, said) = line.split_once(" => ").unwrap_or_default();
            assert_eq!(expand(text), said, "{line}");
        }
    }

    #[test]
    fn an_escaped_string_expands_to_itself() {
        for text in ["", "$", "$$", "${A}", "a$b${", "5$"] {
            assert_eq!(expand(&escape(text)), format!("is {text}"));
        }
    }
}
