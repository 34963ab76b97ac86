//! The interface of a request body that is being read.

use std::task::{Context, Poll};

use hyper::body::{Bytes, Frame};

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Polled<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

/// Yields the frames of a request body.
pub(crate) trait Frames {
    fn is_finished(&self) -> bool;

    /// The rest of the declared length.
    fn length(&self) -> Option<u64>;

    /// The most that the client's connection has buffered of what was not read yet.
    fn buffered(&mut self) -> u64;

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled<BoxError>;
}
