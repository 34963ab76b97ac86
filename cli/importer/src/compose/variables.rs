//! Compose's variable interpolation and `.env` files.

use std::collections::BTreeMap;
use std::path::Path;

use crate::input::{bytes_of, decode};
use crate::secrets::is_secret_variable;
use crate::text::{is_identifier, span};
use crate::tree::Node;
use crate::workload::Application;

/// Each value is a scalar, which records the secrets that were substituted into it.
pub(super) type Variables = BTreeMap<String, Node>;

const MAX_NESTING: usize = 16;
const MAX_BYTES: usize = 1 << 20;

/// Splits after `${` at the matching brace.
fn braced(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    let end = text.find(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth == 0
    })?;
    Some((text.get(..end)?, text.get(end + 1..)?))
}

/// Interpolates a string, and adds a description of each variable without a value to `unset`.
/// Text that comes from a secret variable, or is the default of one, is added to `secrets`.
fn substitute(
    text: &str,
    variables: &Variables,
    unset: &mut Vec<String>,
    secrets: &mut Vec<String>,
    depth: usize,
) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        if depth > MAX_NESTING || out.len() > MAX_BYTES {
            return Err("interpolation exceeds 16 levels or 1 MiB".to_owned());
        }
        out.push_str(before);
        let expression;
        (expression, rest) = match after.strip_prefix('{') {
            Some(body) => braced(body).ok_or("`${` is not closed; write `$$` for a dollar sign")?,
            None if after.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_') => {
                span(after, is_identifier)
            }
            None => {
                out.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
        };
        let (name, modifier) = span(expression, is_identifier);
        if name.is_empty() {
            return Err("`${…}` names no variable; write `$$` for a dollar sign".to_owned());
        }
        let value = variables
            .get(name)
            .and_then(|it| it.peek().zip(Some(it)))
            .filter(|it| !it.0.is_empty() || !modifier.starts_with(':'));
        let modifier = modifier.strip_prefix(':').unwrap_or(modifier);
        match (modifier.split_at_checked(1), value) {
            (None | Some(("-" | "?", _)), Some((value, node))) => {
                out.push_str(&value);
                secrets.extend(node.secrets());
                secrets.extend(is_secret_variable(name, &value).then_some(value));
            }
            (None, None) if after.starts_with('{') => unset.push(format!("the variable {name}")),
            // A bare name may be the rest of a password with an unescaped dollar sign.
            (None, None) => unset.push("a variable here".to_owned()),
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) => {
                let value = substitute(other, variables, unset, secrets, depth + 1)?;
                out.push_str(&value);
                let is_default = modifier.starts_with('-');
                secrets.extend((is_default && is_secret_variable(name, &value)).then_some(value));
            }
            (Some(("+", _)), None) => {}
            (Some(("?", _)), None) => {
                return Err(format!(
                    "the variable {name} is required; export it or add it to .env"
                ));
            }
            _ => return Err("invalid `${…}`; write `$$` for a dollar sign".to_owned()),
        }
    }
    Ok(out + rest)
}

/// Interpolates every value in place.
pub(super) fn interpolate(node: &Node, variables: &Variables, app: &mut Application) {
    node.children()
        .for_each(|it| interpolate(it, variables, app));
    let Some(text) = node.peek() else {
        return;
    };
    let (mut unset, mut secrets) = (Vec::new(), Vec::new());
    let result = substitute(&text, variables, &mut unset, &mut secrets, 0);
    let first = text.split_once('$').map(|it| {
        span(it.1.trim_start_matches('{'), is_identifier)
            .0
            .to_owned()
    });
    node.set_variable(first);
    secrets.sort();
    secrets.dedup();
    app.passwords.extend_from_slice(&secrets);
    node.add_secrets(secrets);
    match result {
        Ok(value) => node.replace_text(value),
        Err(message) => app.error(node, &message),
    }
    for variable in unset {
        app.action(node, &format!("{variable} is not set and became empty; export it or add it to .env, and import again"));
    }
}

/// Splits a quoted value, which may span lines, from what follows it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut letters) = (String::new(), text.chars());
    loop {
        match letters.next()? {
            letter if letter == quote => return Some((value, letters.as_str())),
            '\\' => match (quote, letters.next()?) {
                (_, next) if next == quote => value.push(quote),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 'a') => value.push('\x07'),
                ('"', 'b') => value.push('\x08'),
                ('"', 'f') => value.push('\x0c'),
                ('"', 'v') => value.push('\x0b'),
                ('"', 't') => value.push('\t'),
                ('"', '\\') => value.push('\\'),
                ('"', '$') => value.push_str("$$"),
                (_, next) => value.extend(['\\', next]),
            },
            letter => value.push(letter),
        }
    }
}

/// The variables of an environment file, each with its position. In their values, `outer` takes
/// precedence over earlier lines and files. A raw file has no quoting or interpolation.
pub(super) fn read_file(
    path: &Path,
    outer: &Variables,
    earlier: &Variables,
    is_raw: bool,
    app: &mut Application,
) -> Result<Vec<(String, Node)>, String> {
    let text = decode(&bytes_of(path)?)?;
    let file = path
        .strip_prefix(".")
        .unwrap_or(path)
        .display()
        .to_string()
        .into();
    let (mut found, mut scope, mut rest, mut number) =
        (Vec::new(), earlier.clone(), text.as_str(), 1);
    scope.extend(outer.clone());
    while !rest.is_empty() {
        let at = Node::at(&file, number);
        let (line, mut next) = rest.split_once('\n').unwrap_or((rest, ""));
        let start = line.trim_start();
        let start = start.strip_prefix("export ").unwrap_or(start);
        if let Some((name, value)) = start
            .split_once(['=', ':'])
            .filter(|_| !start.starts_with('#'))
        {
            let (name, trimmed) = (name.trim(), value.trim_start());
            let quote = trimmed
                .chars()
                .next()
                .filter(|it| !is_raw && "'\"".contains(*it));
            let value = match quote {
                Some(quote) => {
                    let body = rest
                        .get(line.len() - trimmed.len() + 1..)
                        .unwrap_or_default();
                    let (value, after) = quoted(body, quote)
                        .ok_or(format!("line {number}: a quote is not closed"))?;
                    next = after.split_once('\n').map_or("", |it| it.1);
                    value
                }
                None if is_raw => value.to_owned(),
                None => trimmed
                    .split(" #")
                    .next()
                    .unwrap_or_default()
                    .trim()
                    .to_owned(),
            };
            let node = at.with_text(&value);
            if !is_raw && quote != Some('\'') {
                interpolate(&node, &scope, app);
            }
            if !outer.contains_key(name) {
                scope.insert(name.to_owned(), node.clone());
            }
            found.push((name.to_owned(), node));
        } else if let Some(value) = outer.get(start.trim()) {
            at.add_secrets(value.secrets());
            found.push((start.trim().to_owned(), at.with_value_of(value)));
        } else if !start.trim().is_empty() && !start.starts_with('#') {
            app.add(crate::Level::Unconverted, &at, "the line sets no value");
        }
        number += rest
            .get(..rest.len() - next.len())
            .map_or(1, |it| it.matches('\n').count());
        rest = next;
    }
    Ok(found)
}
