//! The lexer of legacy policy rules.

use super::value::Value;

/// Operators and punctuation, longest first.
const SYMBOLS: [&str; 22] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ".", ",",
    "(", ")", "[", "]",
];

#[derive(Debug, Clone)]
pub(super) enum Token {
    Name(String),
    Literal(Value),
    Symbol(&'static str),
}

/// A compile error in a rule.
#[derive(Debug)]
pub(super) struct RuleError {
    /// The offset in characters.
    pub(super) at: usize,
    pub(super) message: String,
}

/// Splits a rule into tokens, each with its offset in characters.
pub(super) fn tokens(text: &str) -> Result<Vec<(usize, Token)>, RuleError> {
    let mut found = Vec::new();
    let (mut rest, mut at) = (text, 0);
    while !rest.is_empty() {
        let (token, length) = next_token(rest).map_err(|message| RuleError { at, message })?;
        found.extend(token.map(|token| (at, token)));
        let (taken, left) = rest.split_at_checked(length).unwrap_or((rest, ""));
        at += taken.chars().count();
        rest = left;
    }
    Ok(found)
}

/// The first token and its length in bytes. Whitespace and comments yield no token.
fn next_token(text: &str) -> Result<(Option<Token>, usize), String> {
    let run = |is: fn(char) -> bool| text.split(|c| !is(c)).next().unwrap_or_default();
    let space = run(char::is_whitespace);
    if !space.is_empty() {
        return Ok((None, space.len()));
    }
    if text.starts_with("//") {
        return Ok((None, run(|c| c != '\n').len()));
    }
    if text.starts_with(['\'', '"']) || text.starts_with("r'") || text.starts_with("r\"") {
        let (content, length) = quoted(text)?;
        return Ok((Some(Token::Literal(Value::text(&content))), length));
    }
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        let word = run(|c| c.is_ascii_alphanumeric() || c == '.');
        let number = Value::number(word).ok_or_else(|| {
            format!("{word} is not a number; for units, use quantity('1Gi') or duration('10s')")
        })?;
        return Ok((Some(Token::Literal(number)), word.len()));
    }
    let word = run(|c| c.is_ascii_alphanumeric() || c == '_');
    let token = match word {
        "" => {
            let Some(symbol) = SYMBOLS.into_iter().find(|symbol| text.starts_with(symbol)) else {
                let found = text.chars().next().unwrap_or_default();
                return Err(format!("unexpected character {found:?}"));
            };
            return Ok((Some(Token::Symbol(symbol)), symbol.len()));
        }
        "true" | "false" => Token::Literal(Value::Bool(word == "true")),
        "null" => Token::Literal(Value::Null),
        "in" => Token::Symbol("in"),
        name => Token::Name(name.to_owned()),
    };
    Ok((Some(token), word.len()))
}

/// Parses a leading string literal. Returns its content and its source length in bytes.
fn quoted(text: &str) -> Result<(String, usize), String> {
    let is_raw = text.starts_with('r');
    let mut rest = text.char_indices().skip(usize::from(is_raw));
    let quote = rest.next().map(|(_, quote)| quote);
    let mut content = String::new();
    while let Some((at, next)) = rest.next() {
        match next {
            _ if Some(next) == quote => return Ok((content, at + 1)),
            '\\' if !is_raw => content.push(match rest.next() {
                Some((_, 'n')) => '\n',
                Some((_, 't')) => '\t',
                Some((_, same @ ('\\' | '\'' | '"'))) => same,
                _ => return Err("this string has an unknown escape; write r'…'".to_owned()),
            }),
            _ => content.push(next),
        }
    }
    Err("this string has no closing quote".to_owned())
}
