//! Prints the messages of `dev` and `simulate`: as text on stderr, or as JSON lines on stdout after
//! the ready line.

use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::exit::Failure;
use crate::output::{
    Format, Palette, Tint, emit, eprint_line, json_line, now, sanitize, time_of_day,
};

/// Reports the events of a foreground process.
#[derive(Debug)]
pub(crate) struct Reporter {
    is_json: bool,
    palette: Palette,
    /// JSON lines buffered until the ready line; `None` once that is printed.
    buffered: Mutex<Option<Vec<Value>>>,
    progressed: Notify,
}

impl Reporter {
    /// Creates a reporter.
    ///
    /// # Errors
    /// The format is YAML.
    pub(crate) fn new(format: Format) -> Result<Self, Failure> {
        let is_json = match format {
            Format::Json => true,
            Format::Table | Format::Wide => false,
            Format::Yaml => {
                return Err(Failure::usage(
                    "unsupported output format; use -o text|json",
                ));
            }
        };
        Ok(Self {
            is_json,
            palette: Palette::for_stderr(),
            buffered: Mutex::new(Some(Vec::new())),
            progressed: Notify::new(),
        })
    }

    /// The palette for text output.
    pub(crate) fn palette(&self) -> Palette {
        self.palette
    }

    /// Whether the output is JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.is_json
    }

    /// Reports an event as a line of text or a JSON object. `event` is its stable name.
    pub(crate) fn report(&self, tint: Tint, event: &str, message: &str, fields: Value) {
        let at = now().to_string();
        self.report_at(&at, tint, event, message, fields);
    }

    /// Reports an event that occurred at an RFC 3339 time.
    pub(crate) fn report_at(
        &self,
        at: &str,
        tint: Tint,
        event: &str,
        message: &str,
        fields: Value,
    ) {
        if self.is_json {
            let mut line = json!({"event": event, "at": at, "message": message});
            if let (Some(line), Value::Object(fields)) = (line.as_object_mut(), fields) {
                line.extend(fields);
            }
            self.queue(line);
        } else {
            let time = self.palette.paint(Tint::Dim, &time_of_day(at));
            eprint_line(&format!(
                "{time} {}",
                self.palette.paint(tint, &sanitize(message))
            ));
        }
    }

    /// Reports startup progress.
    pub(crate) fn progress(&self, message: &str) {
        self.report(Tint::Plain, "Progress", message, Value::Null);
        self.progressed.notify_one();
    }

    /// Returns once no progress has been reported for `limit`.
    pub(crate) async fn stalled(&self, limit: Duration) {
        while timeout(limit, self.progressed.notified()).await.is_ok() {}
    }

    /// Prints indented details below the last event. JSON events already contain them.
    pub(crate) fn details(&self, lines: &str) {
        if !self.is_json {
            for line in lines.lines() {
                eprint_line(&format!("         {line}"));
            }
        }
    }

    /// Prints the ready line: the first on stdout.
    ///
    /// # Errors
    /// Writing to stdout fails.
    pub(crate) fn ready(&self, ready: &impl Serialize) -> anyhow::Result<()> {
        let mut text = format!("{}\n", serde_json::to_string(ready)?);
        let mut buffered = self.buffered.lock();
        for line in buffered.take().into_iter().flatten() {
            text.push_str(&json_line(&line)?);
        }
        emit(&text)
    }

    fn queue(&self, line: Value) {
        let mut buffered = self.buffered.lock();
        match buffered.as_mut() {
            Some(buffered) => buffered.push(line),
            // A write error has nowhere to be reported.
            None => drop(json_line(&line).and_then(|line| emit(&line))),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_restarts_the_startup_timeout() {
        let reporter = Reporter::new(Format::Json).unwrap();
        let mut stalled = std::pin::pin!(reporter.stalled(Duration::from_secs(120)));
        for _ in 0..5 {
            assert!(
                timeout(Duration::from_secs(100), &mut stalled)
                    .await
                    .is_err()
            );
            reporter.progress("compiling");
        }
        assert!(timeout(Duration::from_secs(121), stalled).await.is_ok());
    }
}
