//! `matches`, `find` and `findAll`, with limits on the size of patterns.

use std::collections::BTreeMap;

use cel::ExecutionError;
use cel::common::types::{CelBool, CelList, CelString};
use cel::common::value::{CowVal, Val};
use regex::{Regex, RegexBuilder};

use super::meter::Meter;
use super::pattern_size::{UNIT_BYTES, compile_smallest};
use super::values::{Evaluated, int_at, no_overload, string_at};

pub(super) const FUNCTIONS: [&str; 3] = ["matches", "find", "findAll"];

/// Maximum number of literal patterns per rule.
const MAX_PATTERNS: usize = 8;
/// The steps to compile a computed pattern, besides its length.
const COMPILE_STEPS: usize = 2000;

/// The literal patterns of a rule, compiled once, each with its weight.
#[derive(Debug, Default)]
pub(super) struct Patterns(BTreeMap<String, (Regex, usize)>);

impl Patterns {
    pub(super) fn add(&mut self, pattern: &str) -> Result<(), String> {
        let compiled = compile(pattern)?;
        self.0.insert(pattern.to_owned(), compiled);
        if self.0.len() > MAX_PATTERNS {
            return Err(format!("a rule has at most {MAX_PATTERNS} patterns"));
        }
        Ok(())
    }

    pub(super) fn call<'b, 'v>(
        &self,
        name: &str,
        args: &[CowVal<'b, 'v>],
        meter: &Meter,
    ) -> Evaluated<'b, 'v> {
        let limit = int_at(args, 2).filter(|_| name == "findAll");
        let strings = string_at(args, 0).zip(string_at(args, 1));
        let strings = strings.filter(|_| args.len() == 2 + usize::from(limit.is_some()));
        let (text, pattern) = strings.ok_or_else(|| no_overload(name, args))?;
        let computed;
        let (regex, weight) = match self.0.get(pattern) {
            Some(literal) => literal,
            None => {
                meter.charge(COMPILE_STEPS + 16 * pattern.len())?;
                computed = compile(pattern)
                    .map_err(|_| ExecutionError::function_error(name, "invalid pattern"))?;
                &computed
            }
        };
        let search = 1 + text.len() * weight / 2;
        meter.charge(search)?;
        let string = |text: &str| CelString::from(text.to_owned());
        Ok(match name {
            "matches" => CowVal::owned(CelBool::from(regex.is_match(text))),
            "find" => CowVal::owned(string(regex.find(text).map_or("", |it| it.as_str()))),
            _ => {
                let limit = limit.and_then(|it| usize::try_from(it).ok());
                let mut all: Vec<Box<dyn Val>> = Vec::new();
                for found in regex.find_iter(text).take(limit.unwrap_or(usize::MAX)) {
                    // Each further search can scan to the end of the string.
                    meter.charge(search)?;
                    all.push(Box::new(string(found.as_str())));
                }
                CowVal::owned(CelList::from(all))
            }
        })
    }
}

fn compile(pattern: &str) -> Result<(Regex, usize), String> {
    let mut builder = RegexBuilder::new(&with_ascii_classes(pattern));
    builder.nest_limit(32).dfa_size_limit(UNIT_BYTES);
    compile_smallest(|limit| builder.size_limit(limit).build())
}

/// CEL specifies RE2, whose Perl classes are ASCII. Those of the `regex` crate are Unicode.
fn with_ascii_classes(pattern: &str) -> String {
    let (mut result, mut chars) = (String::new(), pattern.chars());
    while let Some(next) = chars.next() {
        match (next == '\\').then(|| chars.next()).flatten() {
            None => result.push(next),
            Some('d') => result.push_str("[0-9]"),
            Some('D') => result.push_str("[^0-9]"),
            Some('w') => result.push_str("[[:word:]]"),
            Some('W') => result.push_str("[^[:word:]]"),
            Some('s') => result.push_str(r"[\t\n\f\r ]"),
            Some('S') => result.push_str(r"[^\t\n\f\r ]"),
            Some('b') => result.push_str(r"(?-u:\b)"),
            Some('B') => result.push_str(r"(?-u:\B)"),
            Some(other) => result.extend([next, other]),
        }
    }
    result
}
