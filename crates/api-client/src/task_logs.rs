//! Streams a task's logs, resuming on another member if the connection is lost.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::Client;
use crate::error::{ClientError, ErrorKind};
use crate::retry::{RETRY_PAUSE, RetryWindow};
use crate::stream::ByteStream;

/// How many trailing bytes are read again to find the resume position.
const OVERLAP_BYTES: usize = 64 << 10;
/// How long to wait for more overlap once a position is found. Later data is new.
const OVERLAP_TIMEOUT: Duration = Duration::from_secs(1);
/// How many of the last delivered bytes are searched for.
const SUFFIX_BYTES: usize = 4 << 10;

/// The length of a line's timestamp: `2026-01-02T03:04:05.678Z`.
const TIMESTAMP: usize = 24;

/// Selects and annotates lines.
#[derive(Debug, Clone, Default)]
pub struct LogFilter {
    /// Starts with the last so many lines.
    pub lines: Option<u64>,
    /// Starts at this RFC 3339 time.
    pub since: Option<String>,
    /// Prefixes each line with its time.
    pub timestamps: bool,
}

/// One log stream of a task.
///
/// *Guarantees*: a followed stream resumes on another member without duplicates. *Limits*: some of
/// a run of identical lines may then be missing, and only the last 64 KiB written during the outage
/// arrive.
pub struct TaskLogStream<'a> {
    client: &'a Client,
    task: &'a str,
    stream: &'a str,
    tail: Option<String>,
    filter: LogFilter,
    is_followed: bool,
    reading: Option<ByteStream>,
    /// Whether the stream has been opened before.
    was_open: bool,
    retries: RetryWindow,
    /// The last bytes delivered.
    suffix: Vec<u8>,
}

impl<'a> TaskLogStream<'a> {
    /// Creates a stream that starts with at most the last `tail` bytes.
    pub fn new(
        client: &'a Client,
        task: &'a str,
        stream: &'a str,
        tail: Option<u64>,
        is_followed: bool,
    ) -> Self {
        Self {
            client,
            task,
            stream,
            tail: tail.map(|tail| tail.to_string()),
            filter: LogFilter::default(),
            is_followed,
            reading: None,
            was_open: false,
            retries: RetryWindow::default(),
            suffix: Vec::new(),
        }
    }

    /// Applies a filter.
    pub fn with_filter(self, filter: LogFilter) -> Self {
        Self { filter, ..self }
    }

    /// Whether log rotation has deleted the start of the requested output; known after the first
    /// call of [`Self::chunk`].
    pub fn is_truncated(&self) -> bool {
        let reading = self.reading.as_ref();
        reading.is_some_and(|it| it.headers.contains_key("kelson-truncated"))
    }

    /// The next chunk, which may be empty; `None` at the end.
    ///
    /// # Errors
    /// The log does not exist, or is unavailable for too long.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let error = match self.read().await {
                Ok(piece) => {
                    self.remember(piece.as_deref().unwrap_or_default());
                    return Ok(piece);
                }
                Err(error) => error,
            };
            // The cluster has named the task, so it has answered, even if this stream never opened.
            let is_outage = matches!(error.kind, ErrorKind::Unavailable | ErrorKind::TimedOut);
            if self.is_followed && is_outage && !self.retries.is_in_outage() {
                self.retries.reset();
            }
            if !self.retries.allows(error.kind, error.code.as_ref()) {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
            self.reading = None;
            if !self.suffix.is_empty() {
                self.rewind();
            }
        }
    }

    /// Makes the next request overlap with the end of what was delivered.
    fn rewind(&mut self) {
        // `tail` does not count timestamps, so stamped output resumes at its last line's time.
        let last = self
            .filter
            .timestamps
            .then(|| last_timestamp(&self.suffix))
            .flatten();
        let (position, since) = last.unzip();
        self.suffix.drain(..position.unwrap_or(0));
        self.tail = since.is_none().then(|| OVERLAP_BYTES.to_string());
        (self.filter.lines, self.filter.since) = (None, since);
    }

    async fn read(&mut self) -> Result<Option<Bytes>, ClientError> {
        if let Some(reading) = &mut self.reading {
            return reading.chunk().await;
        }
        let mut reading = self.open().await?;
        let new = if self.was_open {
            self.resume(&mut reading).await?
        } else {
            Bytes::new()
        };
        self.was_open = true;
        if self.is_followed {
            // Reset only now, because a stream may fail right after opening each time.
            self.retries.reset();
        }
        self.reading = Some(reading);
        Ok(Some(new))
    }

    async fn open(&self) -> Result<ByteStream, ClientError> {
        let mut query = vec![("task", self.task), ("stream", self.stream)];
        query.extend(self.tail.as_deref().map(|tail| ("tail", tail)));
        let lines = self.filter.lines.map(|lines| lines.to_string());
        query.extend(lines.as_deref().map(|lines| ("lines", lines)));
        query.extend(
            self.filter
                .since
                .as_deref()
                .map(|since| ("since_time", since)),
        );
        query.extend(self.filter.timestamps.then_some(("timestamps", "true")));
        if self.is_followed {
            query.push(("follow", "true"));
        }
        self.client.stream("/v1/logs", &query).await
    }

    /// Reads the overlap and returns its new part. It arrives in chunks and lines may repeat, so
    /// the last match is used.
    async fn resume(&self, reading: &mut ByteStream) -> Result<Bytes, ClientError> {
        let mut overlap = Vec::new();
        let mut until = None;
        while overlap.len() < OVERLAP_BYTES {
            let piece = if self.resume_position(&overlap).is_some() {
                let until = *until.get_or_insert_with(|| Instant::now() + OVERLAP_TIMEOUT);
                let more = timeout_at(until, reading.chunk()).await;
                more.unwrap_or(Ok(None))
            } else {
                reading.chunk().await
            };
            match piece? {
                Some(piece) => overlap.extend_from_slice(&piece),
                None => break,
            }
        }
        let new = overlap.split_off(self.resume_position(&overlap).unwrap_or(0));
        Ok(new.into())
    }

    /// The offset after the last occurrence of the delivered suffix.
    fn resume_position(&self, overlap: &[u8]) -> Option<usize> {
        let length = self.suffix.len();
        if length == 0 {
            return Some(0);
        }
        let mut places = overlap.windows(length);
        let last = places.rposition(|place| place == self.suffix);
        last.map(|at| at + length)
    }

    fn remember(&mut self, piece: &[u8]) {
        self.suffix.extend_from_slice(piece);
        let old = self.suffix.len().saturating_sub(SUFFIX_BYTES);
        self.suffix.drain(..old);
    }
}

/// The position and the timestamp of the last line that has a complete one.
fn last_timestamp(output: &[u8]) -> Option<(usize, String)> {
    let mut position = output.len();
    output
        .split_inclusive(|byte| *byte == b'\n')
        .rev()
        .find_map(|line| {
            position -= line.len();
            // A full buffer may start inside a line.
            let is_whole = position > 0 || output.len() < SUFFIX_BYTES;
            let stamp = line
                .get(..TIMESTAMP)
                .filter(|it| is_whole && it.ends_with(b"Z"))?;
            Some((position, String::from_utf8_lossy(stamp).into_owned()))
        })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use kelson_model::code::Code;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Serves one response per connection, and returns the requests.
    async fn answer(listener: &TcpListener, answers: &[String]) -> Vec<String> {
        let mut asked = Vec::new();
        for answer in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            asked.push(String::from_utf8(head).unwrap());
        }
        asked
    }

    #[tokio::test]
    async fn a_log_resumes_after_its_member_stops() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap().to_string();
        let client = Client::new(place.parse().unwrap()).unwrap();
        let begin = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let away = json!({"error": {"code": Code::LogsUnavailable, "message": "no", "hint": ""}});
        let away = away.to_string();
        let answers = [
            // The connection is cut.
            format!("{begin}8\r\none\ntwo\n\r\n"),
            // The agent has not reconnected to another member yet.
            format!(
                "HTTP/1.1 409 Conflict\r\ncontent-length: {}\r\n\r\n{away}",
                away.len()
            ),
            format!("{begin}4\r\none\n\r\na\r\ntwo\nthree\n\r\n0\r\n\r\n"),
        ];
        let read = async {
            let mut output = TaskLogStream::new(&client, "tsk_1", "stdout", Some(100), true);
            let mut all = Vec::new();
            while let Some(chunk) = output.chunk().await.unwrap() {
                all.extend_from_slice(&chunk);
            }
            String::from_utf8(all).unwrap()
        };
        let (asked, read) = tokio::join!(answer(&listener, &answers), read);
        assert_eq!(read, "one\ntwo\nthree\n");
        assert!(asked.first().unwrap().contains("tail=100&follow=true"));
    }

    #[tokio::test]
    async fn a_followed_output_survives_an_outage_during_its_first_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap().to_string();
        let client = Client::new(place.parse().unwrap()).unwrap();
        let whole = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\none\n";
        let answers = [String::new(), whole.to_owned()];
        let read = async {
            let mut output = TaskLogStream::new(&client, "tsk_1", "stdout", None, true);
            let mut all = Vec::new();
            while let Some(chunk) = output.chunk().await.unwrap() {
                all.extend_from_slice(&chunk);
            }
            all
        };
        let (_, read) = tokio::join!(answer(&listener, &answers), read);
        assert_eq!(read, b"one\n");
    }

    #[tokio::test]
    async fn a_repeated_line_is_not_delivered_twice() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap().to_string();
        let client = Client::new(place.parse().unwrap()).unwrap();
        let begin = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let answers = [
            // Of the last two lines it shows one.
            format!("{begin}5\r\ntick\n\r\n"),
            format!("{begin}5\r\ntick\n\r\na\r\ntick\ntock\n\r\n0\r\n\r\n"),
        ];
        let read = async {
            let mut output = TaskLogStream::new(&client, "tsk_1", "stdout", Some(5), true);
            let mut all = Vec::new();
            while let Some(chunk) = output.chunk().await.unwrap() {
                all.extend_from_slice(&chunk);
            }
            String::from_utf8(all).unwrap()
        };
        let (_, read) = tokio::join!(answer(&listener, &answers), read);
        assert_eq!(read, "tick\ntock\n");
    }

    #[tokio::test]
    async fn an_unfollowed_log_ends_with_its_member() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap().to_string();
        let client = Client::new(place.parse().unwrap()).unwrap();
        let answers = ["HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\none\n".to_owned()];
        let read = async {
            let mut output = TaskLogStream::new(&client, "tsk_1", "stdout", None, false);
            while output.chunk().await?.is_some() {}
            Ok::<_, ClientError>(())
        };
        let (_, read) = tokio::join!(answer(&listener, &answers), read);
        assert!(read.is_err(), "what is missing is no end");
    }
}
