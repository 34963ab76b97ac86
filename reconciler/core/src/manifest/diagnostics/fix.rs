//! Applies the certain fixes to a manifest and leaves the rest of the file unchanged.

use std::cmp::Ordering;

use kelson_model::code::Code;
use kelson_model::source::{Fault, Replacement};

use crate::manifest::loading::file;
use crate::manifest::schema::envelope::envelope_schema;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::schema::validate::Schema;
use crate::manifest::yaml::editor::splice;
use crate::manifest::yaml::encoding::encode_like;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse::decode;
use crate::manifest::yaml::tree::{Position, Range};

/// Maximum number of times that a file is revalidated. One error can mask another.
const MAX_PASSES: usize = 400;
/// Maximum number of fixes per pass that are tried individually.
const MAX_INDIVIDUAL_ATTEMPTS: usize = 20;

/// A manifest after fixes were applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fixed {
    /// The new content of the file.
    pub bytes: Vec<u8>,
    /// The fixed diagnostics with their replacements, in the order of application.
    pub applied: Vec<Fault>,
}

/// A partly fixed file and its remaining diagnostics.
#[derive(Debug, Clone)]
struct FixState {
    fixed: Fixed,
    faults: Vec<Fault>,
}

/// Applies the replacements marked [`Replacement::certain`] to one file. Returns `None` if nothing
/// was fixed.
///
/// Revalidates and repeats until no certain fix remains. A replacement is kept only if it removes
/// its error and adds no others, apart from those that it reveals.
pub fn fix(path: &str, bytes: &[u8], kinds: &Kinds) -> Option<Fixed> {
    let envelope = Schema::compile(envelope_schema()).ok()?;
    let mut passes = 0;
    let mut validate = |bytes: &[u8]| {
        passes += 1;
        let outcome = file::check(path, bytes, &envelope, kinds);
        let mut faults = outcome.all_errors();
        faults.sort();
        faults.dedup();
        (passes <= MAX_PASSES).then_some(faults)
    };
    let mut state = FixState {
        fixed: Fixed {
            bytes: bytes.to_vec(),
            applied: Vec::new(),
        },
        faults: validate(bytes)?,
    };
    while let Some(next) = state.next(&mut validate) {
        state = next;
    }
    (!state.fixed.applied.is_empty()).then_some(state.fixed)
}

impl FixState {
    /// Applies all certain fixes together or, if that is no improvement, the first one that helps
    /// by itself.
    fn next(&self, validate: &mut impl FnMut(&[u8]) -> Option<Vec<Fault>>) -> Option<Self> {
        let certain: Vec<&Fault> = self.faults.iter().filter(|it| is_certain(it)).collect();
        let individual = certain
            .iter()
            .take(MAX_INDIVIDUAL_ATTEMPTS)
            .map(|fault| vec![*fault]);
        for done in std::iter::once(certain.clone()).chain(individual) {
            let Some(bytes) = apply_replacements(&self.fixed.bytes, &done) else {
                continue;
            };
            let faults = validate(&bytes)?;
            if is_improvement(&self.faults, &done, &faults) {
                let mut applied = self.fixed.applied.clone();
                applied.extend(done.into_iter().cloned());
                let fixed = Fixed { bytes, applied };
                return Some(Self { fixed, faults });
            }
        }
        None
    }
}

/// Whether the fixes in `done` improved the file. Parts that have only now become parsable may have
/// errors of their own.
fn is_improvement(before: &[Fault], done: &[&Fault], remaining: &[Fault]) -> bool {
    if is_misplaced(done, remaining) {
        return false;
    }
    match masking_counts(remaining).cmp(&masking_counts(before)) {
        Ordering::Less => true,
        // New errors that also have a certain fix are handled in the next pass.
        Ordering::Greater if masking_counts(&uncertain(remaining)) > masking_counts(before) => {
            false
        }
        Ordering::Greater if done.iter().any(|fault| layer(fault).is_some()) => false,
        _ if done.iter().any(|fault| remaining.contains(fault)) => false,
        // Another error was revealed. Reindenting could have caused it, so in that case it must
        // occur later in the file, or be a typo unrelated to indentation.
        Ordering::Equal if done.iter().any(|fault| layer(fault).is_some()) => {
            has_advanced(before, remaining)
                || reindents(done).next().is_none()
                || is_fixable_in_place(before, remaining)
        }
        Ordering::Equal | Ordering::Greater => {
            let outside = |faults: &[Fault]| {
                let is_outside =
                    |fault: &&Fault| !done.iter().any(|it| may_have_revealed(it, fault));
                faults.iter().filter(is_outside).count()
            };
            outside(&uncertain(remaining)) <= outside(before)
        }
    }
}

fn uncertain(faults: &[Fault]) -> Vec<Fault> {
    let uncertain = faults.iter().filter(|fault| !is_certain(fault));
    uncertain.cloned().collect()
}

/// Whether the parse errors now occur later in the file.
fn has_advanced(before: &[Fault], remaining: &[Fault]) -> bool {
    let places = |faults: &[Fault]| -> Vec<(u32, u32)> {
        let masking = faults.iter().filter(|fault| layer(fault) == Some(0));
        masking.map(|fault| (fault.line, fault.column)).collect()
    };
    let (before, remaining) = (places(before), places(remaining));
    before != remaining
        && before
            .iter()
            .zip(&remaining)
            .all(|(before, remaining)| remaining >= before)
}

/// Whether the masking errors have certain fixes that reindent no line.
fn is_fixable_in_place(before: &[Fault], remaining: &[Fault]) -> bool {
    let left_over: Vec<&Fault> = remaining.iter().collect();
    masking_counts(&uncertain(remaining)) < masking_counts(before)
        && reindents(&left_over).next().is_none()
}

/// The replacements that increase indentation.
fn reindents<'a>(done: &[&'a Fault]) -> impl Iterator<Item = &'a Replacement> {
    let replacements = done.iter().filter_map(|fault| fault.replacement.as_ref());
    replacements.filter(|it| it.column == 1 && it.text.starts_with(' '))
}

/// Whether reindenting moved a field to a mapping where it is unknown.
fn is_misplaced(done: &[&Fault], remaining: &[Fault]) -> bool {
    remaining.iter().any(|fault| {
        fault.code.known() == Some(Code::UnknownField)
            && !is_certain(fault)
            && reindents(done).any(|it| (it.line..=it.end_line).contains(&fault.line))
    })
}

/// Whether a fix may have revealed an error, because the error is in the rewritten lines.
fn may_have_revealed(done: &Fault, fault: &Fault) -> bool {
    let Some(replacement) = &done.replacement else {
        return false;
    };
    // The content of an unknown field was not validated before.
    let is_below = done.code.known() == Some(Code::UnknownField)
        && fault.line > replacement.line
        && fault.column > replacement.column;
    is_below || (replacement.line..=replacement.end_line).contains(&fault.line)
}

/// Errors that mask others, earliest stage first: parse errors, a foreign API version, and an
/// unknown kind.
const MASKING_CODES: [&[Code]; 3] = [
    &[
        Code::Syntax,
        Code::Tab,
        Code::DuplicateKey,
        Code::ParserMismatch,
        Code::NotAnObject,
    ],
    &[Code::ApiVersion],
    &[Code::UnknownKind],
];

/// The index of an error's group in [`MASKING_CODES`].
fn layer(fault: &Fault) -> Option<usize> {
    let code = fault.code.known()?;
    MASKING_CODES.iter().position(|codes| codes.contains(&code))
}

/// Counts the masking errors per group.
fn masking_counts(faults: &[Fault]) -> [usize; MASKING_CODES.len()] {
    let mut count = [0; MASKING_CODES.len()];
    for layer in faults.iter().filter_map(layer) {
        if let Some(count) = count.get_mut(layer) {
            *count += 1;
        }
    }
    count
}

fn is_certain(fault: &Fault) -> bool {
    fault
        .replacement
        .as_ref()
        .is_some_and(|replacement| replacement.certain)
}

/// Applies the replacements of these diagnostics. Returns `None` if two overlap or one is out of
/// range.
fn apply_replacements(bytes: &[u8], faults: &[&Fault]) -> Option<Vec<u8>> {
    let replacements = faults.iter().filter_map(|fault| fault.replacement.as_ref());
    let edits = replacements.map(|it| (range(it), it.text.as_str()));
    let written = splice(&Lines::new(&decode(bytes).ok()?), edits)?;
    (!faults.is_empty()).then(|| encode_like(bytes, &written))
}

fn range(replacement: &Replacement) -> Range {
    Range {
        start: Position {
            line: replacement.line,
            column: replacement.column,
        },
        end: Position {
            line: replacement.end_line,
            column: replacement.end_column,
        },
    }
}
