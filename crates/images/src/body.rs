//! A download that is verified as it is read, and resumed where a connection ends.

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use kelson_model::id::{Digest, Digester};
use reqwest::{Response, StatusCode, header};

use crate::error::{Error, ErrorKind};
use crate::http::ATTEMPTS;

/// The size that a body must have, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Size {
    Exactly(u64),
    AtMost(u64),
}

/// Requests the content from an offset on.
type Open<'a> = Box<dyn Fn(u64) -> BoxFuture<'a, Result<Response, Error>> + Send + Sync + 'a>;

/// *Guarantees*: it fails as truncated only after [`ATTEMPTS`] responses in a row that add no
/// byte, so a limit on the size or duration of a response cannot keep it from finishing.
pub(crate) struct Body<'a> {
    open: Open<'a>,
    response: Option<Response>,
    size: Size,
    expected: Option<&'a Digest>,
    received: u64,
    digester: Digester,
}

impl<'a> Body<'a> {
    pub(crate) fn new<F>(
        size: Size,
        expected: Option<&'a Digest>,
        open: impl Fn(u64) -> F + Send + Sync + 'a,
    ) -> Self
    where
        F: Future<Output = Result<Response, Error>> + Send + 'a,
    {
        Self {
            open: Box::new(move |offset| Box::pin(open(offset))),
            response: None,
            size,
            expected,
            received: 0,
            digester: Digester::default(),
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.received
    }

    /// Counts the next bytes as received.
    pub(crate) fn advance(&mut self, chunk: &[u8]) {
        self.received += chunk.len() as u64;
        self.digester.update(chunk);
    }

    /// The next chunk; `None` only if the whole body has the right size and digest.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        for _ in 0..ATTEMPTS {
            match self.read().await {
                // Without a digest, nothing shows that two responses have the same content.
                Err(error) if error.kind() == ErrorKind::Truncated && self.expected.is_some() => {
                    tracing::warn!(%error, "resuming a download");
                }
                result => return result,
            }
        }
        self.read().await
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Error> {
        let (mut response, mut repeated) = match self.response.take() {
            Some(current) => (current, 0),
            None => self.connect().await?,
        };
        let mut chunk = loop {
            match response.chunk().await {
                Ok(Some(chunk)) if repeated < chunk.len() as u64 => break chunk,
                Ok(Some(chunk)) => repeated -= chunk.len() as u64,
                Ok(None) => return self.verify().map(|()| None),
                Err(_) if self.expected.is_some() && self.verify().is_ok() => return Ok(None),
                Err(error) => return Err(self.truncated(&kelson_trust::root_cause(error))),
            }
        };
        chunk.advance(usize::try_from(repeated).unwrap_or_default());
        self.advance(&chunk);
        self.check_size(self.received)?;
        self.response = Some(response);
        Ok(Some(chunk))
    }

    /// Also returns how many of the response's bytes are known: a server may ignore `Range`.
    async fn connect(&mut self) -> Result<(Response, u64), Error> {
        let response = (self.open)(self.received).await?;
        self.check_size(response.content_length().unwrap_or(0))?;
        let start = match response.status() {
            StatusCode::PARTIAL_CONTENT => range_start(&response),
            _ => Some(0),
        };
        let repeated = start.and_then(|it| self.received.checked_sub(it));
        let wrong = || Error::invalid("the server sent another range than was requested");
        Ok((response, repeated.ok_or_else(wrong)?))
    }

    fn check_size(&self, bytes: u64) -> Result<(), Error> {
        let (limit, name) = match self.size {
            Size::Exactly(size) => (size, "its stated size"),
            Size::AtMost(size) => (size, "the limit"),
        };
        if bytes > limit {
            let message = format!("the download exceeds {name} of {limit} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        Ok(())
    }

    fn verify(&self) -> Result<(), Error> {
        if let Size::Exactly(size) = self.size
            && self.received < size
        {
            return Err(self.truncated(&format!("expected {size}")));
        }
        let actual = self.digester.clone().finish();
        match self.expected {
            Some(expected) if *expected != actual => Err(Error::new(
                ErrorKind::Digest,
                format!("digest mismatch: expected {expected}, received {actual}"),
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn truncated(&self, why: &str) -> Error {
        let message = format!(
            "the download was truncated after {} bytes: {why}",
            self.received
        );
        Error::new(ErrorKind::Truncated, message)
    }

    pub(crate) async fn collect(mut self) -> Result<Vec<u8>, Error> {
        let (mut all, mut attempt) = (Vec::new(), 1);
        loop {
            match self.next().await {
                Ok(Some(chunk)) => all.extend_from_slice(&chunk),
                Ok(None) => return Ok(all),
                Err(error)
                    if error.kind() == ErrorKind::Truncated
                        && self.expected.is_none()
                        && attempt < ATTEMPTS =>
                {
                    tracing::warn!(%error, "restarting a download");
                    (all, attempt, self.received) = (Vec::new(), attempt + 1, 0);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn range_start(response: &Response) -> Option<u64> {
    let range = response
        .headers()
        .get(header::CONTENT_RANGE)?
        .to_str()
        .ok()?;
    range
        .strip_prefix("bytes ")?
        .split_once('-')?
        .0
        .parse()
        .ok()
}
