//! Runs scenarios against a scheduler in another process, over JSON lines.
//!
//! *Flow:* the client names a scenario. Kelson calls exports, during which the client calls
//! imports, and finally sends the verdict. Each client line gets one reply. *Guarantees:* after a
//! read or write error there is no further I/O, and serving ends with that error. *Assumes:* one
//! client. *Limits:* there is no timeout for a scheduler that hangs; its test runner must have one.

use std::io::{BufRead, Read as _, Write};
use std::path::PathBuf;
use std::sync::Arc;

use kelson_plugin_host::{Imports, Native, WasmHost};
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::file::Scenario;
use super::subject::{Subject, Verdict};
use super::transcript::difference;

/// Maximum length of a line from the client.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// The scenario that a client requests.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
enum ScenarioRequest {
    File(PathBuf),
    Scenario(Value),
}

/// A client's message during a call: an import with its arguments, or the call's result.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientMessage {
    import: Option<String>,
    #[serde(default)]
    arguments: Vec<Value>,
    ok: Option<String>,
    err: Option<String>,
    trap: Option<String>,
}

struct Lines {
    input: Box<dyn BufRead + Send>,
    output: Box<dyn Write + Send>,
    instances: u64,
    /// Dropped instances that have not been reported to the client.
    dropped: Vec<u64>,
    broken: Option<String>,
}

impl Lines {
    /// Reads the next line; `None` at the end.
    fn receive<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        let mut line = Vec::new();
        let read = (&mut self.input)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line);
        if read.map_err(|error| format!("cannot read from the client: {error}"))? == 0 {
            return Ok(None);
        }
        serde_json::from_slice(&line).map(Some).map_err(|error| {
            format!("invalid line from the client (the limit is {MAX_LINE_BYTES} bytes): {error}")
        })
    }

    fn send(&mut self, line: &impl Serialize) -> Result<(), String> {
        let line = serde_json::to_string(line).map_err(|error| error.to_string())? + "\n";
        let written = self.output.write_all(line.as_bytes());
        let written = written.and_then(|()| self.output.flush());
        written.map_err(|error| format!("cannot write to the client: {error}"))
    }

    /// Sends a call, and serves its imports until it returns.
    fn run_call(
        &mut self,
        mut line: Value,
        imports: &mut Imports<'_>,
    ) -> Result<ClientMessage, String> {
        loop {
            self.send(&line)?;
            let message: ClientMessage = self
                .receive()?
                .ok_or("the client disconnected during a call")?;
            let Some(name) = &message.import else {
                return Ok(message);
            };
            line = match imports(name, message.arguments) {
                Ok(result) => json!({"result": result}),
                Err(why) => json!({"trap": why}),
            };
        }
    }
}

struct Client(Mutex<Lines>);

impl Client {
    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.0.lock()
    }
}

impl Native for Client {
    fn start(&self) -> u64 {
        let mut lines = self.lines();
        lines.instances += 1;
        lines.instances
    }

    fn call(
        &self,
        instance: u64,
        export: &str,
        arguments: Value,
        imports: &mut Imports<'_>,
    ) -> Result<Result<String, String>, String> {
        let mut lines = self.lines();
        if let Some(why) = &lines.broken {
            return Err(why.clone());
        }
        let dropped = std::mem::take(&mut lines.dropped);
        let call = json!({
            "export": export, "instance": instance, "arguments": arguments, "dropped": dropped,
        });
        let message = lines.run_call(call, imports);
        let message = message.inspect_err(|why| lines.broken = Some(why.clone()))?;
        match (message.trap, message.err) {
            (Some(trap), _) => Err(trap),
            (None, Some(error)) => Ok(Err(error)),
            (None, None) => Ok(Ok(message.ok.unwrap_or_default())),
        }
    }

    fn end(&self, instance: u64) {
        self.lines().dropped.push(instance);
    }
}

/// Serves one client until its input ends. If `component` is given, it must behave like the
/// client's scheduler.
///
/// # Errors
/// A line cannot be read or written.
pub fn serve(
    host: &Arc<WasmHost>,
    component: Option<&Subject>,
    input: impl BufRead + Send + 'static,
    output: impl Write + Send + 'static,
) -> Result<(), String> {
    let client = Arc::new(Client(Mutex::new(Lines {
        input: Box::new(input),
        output: Box::new(output),
        instances: 0,
        dropped: Vec::new(),
        broken: None,
    })));
    loop {
        let request = client.lines().receive()?;
        let scenario = match request {
            Some(ScenarioRequest::File(file)) => Scenario::read(&file),
            Some(ScenarioRequest::Scenario(value)) => Scenario::from_value(&value),
            None => return Ok(()),
        };
        let verdict = scenario.and_then(|scenario| {
            let native = Subject::native(host, client.clone());
            let native = native.map_err(|why| format!("the scheduler cannot be used: {why}"))?;
            let verdict = native.test(&scenario).against_golden(&scenario);
            let other = component.filter(|_| verdict.passed);
            let failure = other.and_then(|it| disagreement(&native, it, &scenario, &verdict));
            Ok(Verdict::new(
                verdict.transcript,
                verdict.failure.or(failure),
            ))
        });
        let verdict = verdict.unwrap_or_else(|why| Verdict::new(String::new(), Some(why)));
        let mut lines = client.lines();
        match lines.broken.take() {
            Some(why) => return Err(why),
            None => lines.send(&verdict)?,
        }
    }
}

/// How a component differs from the native scheduler that has passed.
fn disagreement(
    native: &Subject,
    component: &Subject,
    scenario: &Scenario,
    passed: &Verdict,
) -> Option<String> {
    let detail = if native.description == component.description {
        let its = component.compare(scenario, &[]);
        let differs = difference(passed.transcript.lines(), its.transcript.lines());
        its.failure.or(differs)?
    } else {
        "its description differs".to_owned()
    };
    Some(format!(
        "the component behaves differently; was it built from this source? {detail}"
    ))
}
