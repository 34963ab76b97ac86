//! Expands variables such as `${revision}` in notification templates. Templates have no conditions,
//! no loops and no access to secrets.

use kelson_model::history::{Happening, Operation};
use kelson_model::id::Revision;
use kelson_model::text::truncate;

/// The template for recipients that do not set one.
pub const DEFAULT: &str = "${source} ${short} ${outcome}: ${message}";
/// Maximum size of a template, in bytes.
pub const MAX_TEMPLATE: usize = 2_000;
/// Output size, in bytes, beyond which variables are no longer expanded.
const MAX_TEXT: usize = 8_000;
/// Maximum size of one value, in bytes.
const MAX_VALUE: usize = 2_000;
/// Maximum number of objects that `${changes}` lists.
const MAX_LISTED_CHANGES: usize = 10;

type Variable = fn(&Happening) -> String;

const VARIABLES: [(&str, Variable); 9] = [
    ("source", |it| it.source.clone()),
    ("revision", |it| revision(it, Revision::as_str)),
    ("short", |it| revision(it, Revision::short)),
    ("outcome", |it| it.outcome.as_str().to_owned()),
    ("message", |it| it.message.clone()),
    ("by", |it| it.by.actor.clone()),
    ("at", |it| it.at.to_string()),
    ("number", |it| it.number.to_string()),
    ("changes", changes),
];

enum Part<'a> {
    Text(&'a str),
    Variable(Variable),
}

/// Validates a template.
///
/// # Errors
/// A message that describes the problem.
pub fn check_template(template: &str) -> Result<(), String> {
    parse(template).map(drop)
}

/// Fills a template. Each value goes through `escape`, and is not read as a template again.
///
/// # Errors
/// As [`check_template`].
pub fn fill(
    template: &str,
    event: &Happening,
    escape: impl Fn(String) -> String,
) -> Result<String, String> {
    let mut text = String::new();
    for part in parse(template)? {
        match part {
            Part::Text(part) => text.push_str(part),
            Part::Variable(_) if text.len() > MAX_TEXT => text.push('…'),
            Part::Variable(value) => text.push_str(&escape(truncate(&value(event), MAX_VALUE))),
        }
    }
    Ok(text)
}

fn parse(template: &str) -> Result<Vec<Part<'_>>, String> {
    if template.len() > MAX_TEMPLATE {
        return Err(format!("a template has at most {MAX_TEMPLATE} bytes"));
    }
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        if let Some(before) = before.strip_suffix('$') {
            parts.extend([Part::Text(before), Part::Text("${")]);
            rest = after;
            continue;
        }
        let closed = after.split_once('}');
        let (name, after) = closed.ok_or("unclosed `${`; write `$${` for a literal `${`")?;
        let Some((_, variable)) = VARIABLES.iter().find(|(known, _)| *known == name) else {
            let (name, known) = (
                truncate(name, 40),
                VARIABLES.map(|(name, _)| name).join(", "),
            );
            return Err(format!(
                "unknown variable `${{{name}}}`; expected one of: {known}"
            ));
        };
        parts.extend([Part::Text(before), Part::Variable(*variable)]);
        rest = after;
    }
    parts.push(Part::Text(rest));
    Ok(parts)
}

fn revision(event: &Happening, shown: fn(&Revision) -> &str) -> String {
    event.revision.as_ref().map_or("-", shown).to_owned()
}

fn changes(event: &Happening) -> String {
    let named = event.changes.iter().take(MAX_LISTED_CHANGES).map(|change| {
        let done = match change.operation {
            Operation::Created => "created",
            Operation::Changed => "changed",
            Operation::Removed => "removed",
            Operation::Transferred => "transferred",
            Operation::Renamed => "renamed",
            Operation::Formerly => "formerly",
        };
        match &change.commit {
            Some(it) => {
                let commit = it.revision.short();
                format!("{done} {} ({commit} by {})", change.object, it.author)
            }
            None => format!("{done} {}", change.object),
        }
    });
    let mut named: Vec<String> = named.collect();
    let unnamed = event.changes.iter().skip(MAX_LISTED_CHANGES);
    let more = unnamed.fold(event.more, |more, _| more.saturating_add(1));
    if more > 0 {
        named.push(format!("and {more} more"));
    }
    named.join(", ")
}
