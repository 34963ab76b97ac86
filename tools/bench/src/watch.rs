//! The kernel's watch, over HTTP: rows as they change, each with its time of arrival.

use std::io::{self, BufRead as _};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kelson_testkit::http;
use serde_json::Value;

/// The idle timeout.
const SILENCE: Duration = Duration::from_secs(3600);

/// Rows that changed, all of one state.
#[derive(Debug, Clone)]
pub struct Batch {
    /// When its line arrived.
    pub at: Instant,
    /// The log entry that it is the state after.
    pub index: u64,
    /// Whether everything up to `index` is known with it.
    pub is_current: bool,
    /// `{kind, key, json}`, as the kernel has sent them.
    pub rows: Vec<Value>,
}

impl Batch {
    /// The rows of a kind, without those that are gone.
    pub fn rows_of<'b>(&'b self, kind: &'b str) -> impl Iterator<Item = &'b Value> {
        let of_kind = self
            .rows
            .iter()
            .filter(move |row| row.get("kind").is_some_and(|found| found == kind));
        of_kind
            .filter_map(|row| row.get("json"))
            .filter(|json| !json.is_null())
    }
}

/// An open watch. Its own thread timestamps what arrives, and ends with the connection.
#[derive(Debug)]
pub struct Watch {
    batches: Receiver<Result<Batch>>,
}

impl Watch {
    /// Opens a watch at `http://HOST:PORT` or `https://IP:PORT`; the query selects the rows and the
    /// start.
    ///
    /// # Errors
    /// The connection is refused, or the response is not a watch.
    pub fn open(client: &http::Client, address: &str, query: &str) -> Result<Watch> {
        let lines = client.follow(&format!("{address}/v1/watch?{query}"), SILENCE)?;
        let (sender, batches) = channel();
        std::thread::spawn(move || {
            for line in lines.lines() {
                let batch = read_batch(line);
                let is_over = batch.is_err();
                if sender.send(batch).is_err() || is_over {
                    return;
                }
            }
        });
        Ok(Watch { batches })
    }

    /// The next batch.
    ///
    /// # Errors
    /// When the connection has ended, or none has come in time.
    pub fn next(&self, deadline: Duration) -> Result<Batch> {
        match self.batches.recv_timeout(deadline) {
            Ok(batch) => batch,
            Err(error) => bail!("no rows within {deadline:?}: {error}"),
        }
    }

    /// The batches that have already arrived.
    pub(crate) fn pending(&self) -> impl Iterator<Item = Result<Batch>> {
        self.batches.try_iter()
    }

    /// Reads batches until none has arrived for a while. Returns the last index, if there was a
    /// batch.
    ///
    /// # Errors
    /// When the connection has ended, or there is still no quiet at the deadline.
    pub fn quiet(&self, pause: Duration, deadline: Duration) -> Result<Option<u64>> {
        let begun = Instant::now();
        let mut last = None;
        while begun.elapsed() < deadline {
            match self.batches.recv_timeout(pause) {
                Ok(batch) => last = Some(batch?.index),
                Err(RecvTimeoutError::Timeout) => return Ok(last),
                Err(error @ RecvTimeoutError::Disconnected) => {
                    bail!("the watch has ended: {error}")
                }
            }
        }
        bail!("no quiet within {deadline:?}")
    }
}

fn read_batch(line: io::Result<String>) -> Result<Batch> {
    let at = Instant::now();
    let mut value: Value =
        serde_json::from_str(&line?).context("a line of the watch is no JSON")?;
    let rows = value.get_mut("rows").and_then(Value::as_array_mut);
    let rows = rows.map(std::mem::take);
    Ok(Batch {
        at,
        index: value
            .get("index")
            .and_then(Value::as_u64)
            .context("a batch without an index")?,
        is_current: value.get("current").is_some_and(|current| current == true),
        rows: rows.context("a batch without rows")?,
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_line_is_a_batch_of_rows() {
        let line = r#"{"index":7,"current":true,"rows":[{"kind":"task","json":{"state":"running"}},{"kind":"task","json":null}]}"#;
        let batch = read_batch(Ok(line.to_owned())).unwrap();
        assert_eq!((batch.index, batch.is_current), (7, true));
        assert_eq!(
            batch.rows_of("task").count(),
            1,
            "a row that is gone is none"
        );
        assert_eq!(batch.rows_of("object").count(), 0);
        assert!(read_batch(Ok("gone".to_owned())).is_err());
    }
}
