//! Collects the outputs that tasks report, which dependents receive as environment variables.

use std::collections::BTreeMap;

use kelson_sdk::serde_json::{self, Value};
use kelson_sdk::{Message, Turn, Work};

/// Maximum size of a run's outputs, as JSON.
pub(crate) const MAX_OUTPUT_BYTES: usize = 1024;
/// Maximum size of a run's parameters.
pub(crate) const MAX_PARAMETER_BYTES: usize = 2048;
/// The error message for a name that [`is_name`] rejects.
pub(crate) const NAME_RULE: &str =
    "a name must consist of letters, digits and _, and must not begin with a digit or KELSON_";

/// Variables by name.
pub(crate) type Values = BTreeMap<String, String>;

pub(crate) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !name.starts_with("KELSON_")
}

pub(crate) fn bytes_of(values: &Values) -> usize {
    serde_json::to_string(values).map_or(usize::MAX, |text| text.len())
}

/// Parses a JSON object of variables. A value that is not a string is JSON-encoded.
///
/// # Errors
/// It is not an object, or an entry is not a valid environment variable.
pub(crate) fn read(values: &Value) -> Result<Values, String> {
    let values = values.as_object().ok_or("they are not a mapping")?;
    let read = |(name, value): (&String, &Value)| {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        if !is_name(name) {
            return Err(NAME_RULE.to_owned());
        }
        match text.contains('\0') {
            true => Err("a value contains a NUL character".to_owned()),
            false => Ok((name.clone(), text)),
        }
    };
    values.iter().map(read).collect()
}

/// Merges `more` into `to`.
///
/// # Errors
/// The result would exceed the size limit. `to` is then unchanged.
pub(crate) fn add(to: &mut Values, more: Values) -> Result<(), String> {
    let mut all = to.clone();
    all.extend(more);
    if bytes_of(&all) > MAX_OUTPUT_BYTES {
        return Err(format!("they exceed {MAX_OUTPUT_BYTES} bytes"));
    }
    *to = all;
    Ok(())
}

/// A task's outputs so far, or why they are invalid.
type TaskOutputs = Result<Values, String>;

fn storage_key(task: u64) -> String {
    format!("said-by-{task}")
}

/// Stores the outputs in one task's messages until it exits.
pub(crate) fn record(workload: u64, turn: &mut Turn<'_>, reported: &[Message]) {
    let mut outputs = reported
        .iter()
        .filter_map(|it| it.body.get("outputs"))
        .peekable();
    let Some(first) = reported.first().filter(|_| outputs.peek().is_some()) else {
        return;
    };
    let name = storage_key(first.task);
    let before: Option<TaskOutputs> = turn.read.kept(workload, &name).ok().flatten();
    let all = before.unwrap_or(Ok(Values::new())).and_then(|mut values| {
        let mut more = Values::new();
        for outputs in outputs {
            more.extend(read(outputs)?);
        }
        add(&mut values, more)?;
        Ok(values)
    });
    turn.keep(workload, &name, &all);
}

/// Removes and returns a task's stored outputs.
///
/// # Errors
/// The task reported invalid outputs.
pub(crate) fn take(work: &mut Work<'_, '_>, task: u64) -> TaskOutputs {
    let name = storage_key(task);
    let Some(reported) = work.kept::<TaskOutputs>(&name).transpose() else {
        return Ok(Values::new());
    };
    work.turn.discard(work.row.id, &name);
    work.spend(10);
    reported?
}
