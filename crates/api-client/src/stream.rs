//! Reads streaming responses as chunks or JSON lines.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{HeaderMap, Response};
use kelson_trust::HttpError;
use serde::de::DeserializeOwned;

use tokio::time::timeout;

use crate::address::Address;
use crate::api::WatchBatch;
use crate::error::{ClientError, ErrorKind};
use crate::transport::{lost, trailer_error};

/// Maximum length of a line.
const MAX_LINE_BYTES: usize = 64 << 20;
/// Changes within this time of each other are coalesced.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// A response that streams until either side closes it.
pub struct ByteStream {
    address: Address,
    /// The member that answers.
    member: String,
    pub(crate) headers: HeaderMap,
    body: Incoming,
    rest: Vec<u8>,
    scanned: usize,
}

impl ByteStream {
    pub(crate) fn new(address: Address, response: Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        Self {
            member: address.authority(),
            address,
            headers: head.headers,
            body,
            rest: Vec::new(),
            scanned: 0,
        }
    }

    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let Some(frame) = self.body.frame().await else {
                return Ok(None);
            };
            let frame = frame.map_err(|error| {
                lost(&self.member, &HttpError::new(error))
                    .with_hint("retry: another member may respond")
            })?;
            match frame.into_data() {
                Ok(data) => return Ok(Some(data)),
                Err(frame) => {
                    if let Some(failure) = frame.trailers_ref().and_then(trailer_error) {
                        return Err(failure);
                    }
                }
            }
        }
    }

    /// The next line, parsed as JSON; `None` at the end.
    ///
    /// # Errors
    /// The connection is lost, or the line is too long or invalid.
    pub async fn line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            let fresh = self.rest.get(self.scanned..).unwrap_or_default();
            if let Some(at) = fresh.iter().position(|byte| *byte == b'\n') {
                let end = self.scanned.saturating_add(at);
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                self.scanned = 0;
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return serde_json::from_slice(&line).map(Some).map_err(|error| {
                    ClientError::new(
                        ErrorKind::Refused,
                        format!("cannot parse the response from {}: {error}", self.address),
                    )
                });
            }
            self.scanned = self.rest.len();
            if self.rest.len() > MAX_LINE_BYTES {
                return Err(ClientError::new(
                    ErrorKind::Refused,
                    format!(
                        "{} sent a line of more than {MAX_LINE_BYTES} bytes",
                        self.address
                    ),
                ));
            }
            match self.chunk().await? {
                Some(chunk) => self.rest.extend_from_slice(&chunk),
                None => return Ok(None),
            }
        }
    }

    /// Waits for the next burst of [`WatchBatch`]es. Returns `false` at the end of the stream.
    ///
    /// # Errors
    /// As [`ByteStream::line`].
    pub async fn changed(&mut self) -> Result<bool, ClientError> {
        if self.line::<WatchBatch>().await?.is_none() {
            return Ok(false);
        }
        // Under steady change it must still return.
        for _ in 0..50 {
            match timeout(DEBOUNCE, self.line::<WatchBatch>()).await {
                Err(_) => break,
                Ok(line) => {
                    if line?.is_none() {
                        break;
                    }
                }
            }
        }
        Ok(true)
    }
}
