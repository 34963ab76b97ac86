//! Why a request failed.

use std::error::Error;
use std::{fmt, io};

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// A failed request. It displays its root cause, and never the URL or a header.
#[derive(Debug)]
pub struct HttpError(BoxError);

impl HttpError {
    /// Wraps an error, such as one from reading a streamed body.
    pub fn new(error: impl Into<BoxError>) -> Self {
        Self(error.into())
    }

    /// The first cause of this type, such as an `io::Error` or a `DialError`.
    pub fn find<T: Error + 'static>(&self) -> Option<&T> {
        self.causes().find_map(|cause| cause.downcast_ref())
    }

    fn causes(&self) -> impl Iterator<Item = &(dyn Error + 'static)> {
        let first: &(dyn Error + 'static) = &*self.0;
        std::iter::successors(Some(first), |&cause| cause.source())
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.causes().last().map_or(Ok(()), |it| write!(f, "{it}"))
    }
}

impl Error for HttpError {}

impl From<HttpError> for io::Error {
    /// Keeps the kind of a socket error; a protocol error is `InvalidData`.
    fn from(error: HttpError) -> Self {
        let kind = error.find().map_or(io::ErrorKind::InvalidData, Self::kind);
        Self::new(kind, error)
    }
}
