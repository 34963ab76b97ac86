//! Parses scenario files. `docs/schedulers/scenarios.md` describes each step.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use kelson_model::framework::{Ceiling, Limits};
use kelson_model::object::Health;
use kelson_model::quantity::{Bytes, Millis};
use kelson_reconciler_core::manifest::{MAX_FILE_BYTES, Spans, decode_text, read_document};
use serde::Deserialize;
use serde_json::{Map, Value};
use serde_path_to_error::Segment;

/// Maximum number of steps in a scenario.
const MAX_STEPS: usize = 10_000;

/// Phrases in the deserializer's errors, and their replacements for users.
const ERROR_REWRITES: [(&str, &str); 4] = [
    ("unknown variant", "unknown step"),
    ("map with a single key", "one step per list item"),
    ("expected unit", "expected no value, as in `- failover`"),
    ("expected a string", "expected a string, such as m1 or 30s"),
];

/// A parsed scenario.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Its file and source spans.
    source: Option<(PathBuf, Spans)>,
    pub(crate) config: Value,
    pub(crate) limits: Limits,
    /// Wall time at its start, in ms since 1970.
    pub(crate) begins: u64,
    pub(crate) steps: Vec<Step>,
    /// Each step's label in the transcript.
    pub(crate) step_labels: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "`steps:` with a list of steps")]
struct Written {
    #[serde(default)]
    config: Map<String, Value>,
    #[serde(default)]
    limits: Limits,
    begins: Option<String>,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) enum Step {
    Agents(Agents),
    Apply(Manifest),
    Invalid(Invalid),
    Remove(String),
    Namespace(Value),
    Wait(Millis),
    Exit(Exit),
    Crash(Exit),
    Sick(String),
    Say(Say),
    Slow(Millis),
    Drain(String),
    Resume(String),
    Cut(String),
    Mend(String),
    Lose(String),
    Preempt(String),
    Refuse(u32),
    Leave(Leave),
    Failover,
    Call(Verb),
    Query(Verb),
    Expect(Expected),
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {kind: Lamp, spec: {}, says: why}"
)]
pub(crate) struct Invalid {
    pub(crate) kind: String,
    pub(crate) spec: Value,
    /// The specification that it would replace.
    pub(crate) before: Option<Value>,
    pub(crate) says: String,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {task: hall.0, code: 1}"
)]
pub(crate) struct Exit {
    pub(crate) task: String,
    #[serde(default)]
    pub(crate) code: i32,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {task: hall.0, body: {}}"
)]
pub(crate) struct Say {
    pub(crate) task: String,
    pub(crate) body: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {key: place, bytes: [49]}"
)]
pub(crate) struct Leave {
    pub(crate) key: String,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "something like {count: 2}")]
pub(crate) struct Agents {
    pub(crate) count: u32,
    pub(crate) cpus: u32,
    pub(crate) memory: Bytes,
    pub(crate) gpus: u8,
    /// Custom resources of which each agent has one.
    pub(crate) resources: Vec<String>,
    pub(crate) attributes: BTreeMap<String, String>,
}

impl Default for Agents {
    fn default() -> Self {
        Self {
            count: 1,
            cpus: 4,
            memory: Bytes(8 << 30),
            gpus: 0,
            resources: Vec::new(),
            attributes: BTreeMap::new(),
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {kind: Lamp, name: hall}"
)]
pub(crate) struct Manifest {
    pub(crate) kind: String,
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) spec: Value,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {verb: dim, arguments: {}}"
)]
pub(crate) struct Verb {
    pub(crate) verb: String,
    #[serde(default)]
    pub(crate) arguments: Value,
    pub(crate) answer: Option<Value>,
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "something like {workload: hall, running: 2}"
)]
pub(crate) struct Expected {
    pub(crate) workload: String,
    pub(crate) running: Option<usize>,
    pub(crate) slots: Option<Vec<u32>>,
    pub(crate) agents: Option<Vec<String>>,
    pub(crate) started: Option<usize>,
    pub(crate) health: Option<Health>,
    pub(crate) reason: Option<String>,
    pub(crate) says: Option<String>,
}

impl Scenario {
    /// Reads a YAML file of at most 1 MiB.
    ///
    /// # Errors
    /// The problem, prefixed with file, line and column.
    pub fn read(file: &Path) -> Result<Self, String> {
        let name = file.display();
        let max_bytes = u64::try_from(MAX_FILE_BYTES).unwrap_or(u64::MAX);
        let mut bytes = Vec::new();
        std::fs::File::open(file)
            .and_then(|open| open.take(max_bytes + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        if bytes.len() > MAX_FILE_BYTES {
            return Err(format!(
                "{name}: the file is too large; at most {MAX_FILE_BYTES} bytes are read"
            ));
        }
        let text = decode_text(&bytes).map_err(|error| format!("{name}: {error}"))?;
        let (value, spans) = read_document(&text)
            .map_err(|(at, words)| format!("{name}:{}:{}: {words}", at.line, at.column))?;
        Self::parse(&value, Some((file.to_owned(), spans)))
    }

    /// Parses a scenario that has no file.
    pub(crate) fn from_value(value: &Value) -> Result<Self, String> {
        Self::parse(value, None)
    }

    fn parse(value: &Value, source: Option<(PathBuf, Spans)>) -> Result<Self, String> {
        let wrong = |pointer: &str, words: &str| format!("{}: {words}", location(&source, pointer));
        let written: Written = serde_path_to_error::deserialize(value).map_err(|error| {
            let part = |segment: &Segment| match segment {
                Segment::Seq { index } => format!("/{index}"),
                Segment::Map { key } | Segment::Enum { variant: key } => format!("/{key}"),
                Segment::Unknown => String::new(),
            };
            let pointer: String = error.path().iter().map(part).collect();
            let message = error.inner().to_string();
            let words = ERROR_REWRITES.iter();
            wrong(
                &pointer,
                &words.fold(message, |it, (old, new)| it.replace(old, new)),
            )
        })?;
        if written.steps.len() > MAX_STEPS {
            return Err(wrong("/steps", &format!("more than {MAX_STEPS} steps")));
        }
        if let Some(words) = Ceiling::default().violation(&written.limits, std::iter::empty()) {
            return Err(wrong("/limits", &words));
        }
        let begins = written.begins.as_deref().unwrap_or("2026-01-01T00:00:00Z");
        let begins = begins.parse::<jiff::Timestamp>().ok();
        let begins = begins.and_then(|time| u64::try_from(time.as_millisecond()).ok());
        let begins = begins.ok_or_else(|| {
            wrong(
                "/begins",
                "expected a timestamp such as 2026-01-01T00:00:00Z",
            )
        })?;
        let steps = value.get("steps").and_then(Value::as_array).into_iter();
        let words = steps
            .flatten()
            .zip(&written.steps)
            .map(step_label)
            .collect();
        Ok(Self {
            source,
            config: written.config.into(),
            limits: written.limits,
            begins,
            steps: written.steps,
            step_labels: words,
        })
    }

    /// Its file, where it has one.
    pub fn file(&self) -> Option<&Path> {
        self.source.as_ref().map(|(file, _)| file.as_path())
    }

    /// The source location of a JSON pointer: `restart.yaml:7:5`.
    pub(crate) fn location(&self, pointer: &str) -> String {
        location(&self.source, pointer)
    }
}

fn location(source: &Option<(PathBuf, Spans)>, pointer: &str) -> String {
    match source {
        Some((file, spans)) => {
            let at = spans.key(pointer);
            format!("{}:{}:{}", file.display(), at.line.max(1), at.column.max(1))
        }
        None => format!("the scenario{pointer}"),
    }
}

fn step_label((written, step): (&Value, &Step)) -> String {
    if let Step::Apply(Manifest { kind, name, .. }) = step {
        return format!("apply {kind}/{name}");
    }
    match written.as_object().and_then(|step| step.iter().next()) {
        Some((name, Value::String(text))) => format!("{name} {text}"),
        Some((name, value)) => format!("{name} {value}"),
        None => written.as_str().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_have_a_line_and_column() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yaml");
        let long = format!("# {}", "x".repeat(2 * MAX_FILE_BYTES));
        for (text, told) in [
            (
                "steps:\n  - wait: 1s\n  - wiat: 1s",
                "a.yaml:3:5: unknown step `wiat`",
            ),
            (
                "steps:\n  - expect: {workload: a, runing: 1}",
                "a.yaml:2:27: unknown field",
            ),
            ("steps:\n  - wait: soon", "a.yaml:2:5: "),
            (
                "begins: noon\nsteps: []",
                "a.yaml:1:1: expected a timestamp",
            ),
            ("steps: []\nlimits: {memory: 8Gi}", "a.yaml:2:1: "),
            (
                "steps: [{exit: a.0}]",
                "expected something like {task: hall.0",
            ),
            ("steps: [{wait: 1s, drain: m1}]", "one step per list item"),
            ("", "a.yaml:1:1: invalid type: null, expected `steps:`"),
            ("steps: [", "a.yaml:"),
            (long.as_str(), "at most 1048576"),
        ] {
            std::fs::write(&file, text).unwrap();
            let fault = Scenario::read(&file).unwrap_err();
            assert!(fault.contains(told), "{fault}");
        }
        let many = json!({"steps": vec!["failover"; 2 * MAX_STEPS]});
        let fault = Scenario::from_value(&many).unwrap_err();
        assert_eq!(fault, "the scenario/steps: more than 10000 steps");
    }

    #[test]
    fn a_scenario_may_be_utf16() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yaml");
        let text = "\u{feff}steps:\r\n  - wait: 1s\r\n".encode_utf16();
        std::fs::write(&file, Vec::from_iter(text.flat_map(u16::to_le_bytes))).unwrap();
        assert_eq!(Scenario::read(&file).unwrap().steps.len(), 1);
    }
}
