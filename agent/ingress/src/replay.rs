//! Keeps the start of a request body, for an HTTP/2 backend that declares the request unprocessed.
//!
//! *Guarantees*: the body still streams. Only the reader of the latest attempt takes frames from
//! the client. Recording stops at the response, or at a limit per request or over all requests.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use hyper::body::{Bytes, Frame};
use parking_lot::Mutex;

use crate::frames::{BoxError, Frames, Polled};

/// Above the initial flow-control window of common servers, which bounds what they can refuse.
const MAX_BYTES: usize = 2 << 20;
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// What a frame is charged beyond its data.
const FRAME_BYTES: usize = 128;

static TOTAL_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Tape<S> {
    source: S,
    has_ended: bool,
    frames: Vec<Frame<Bytes>>,
    /// Its share of [`TOTAL_BYTES`].
    bytes: usize,
    /// Whether `frames` has everything that was read.
    is_recording: bool,
    attempt: usize,
    /// The next frame of that attempt.
    position: usize,
}

/// Starts the body again. Dropping it ends the recording.
pub(crate) struct Recording<S>(Arc<Mutex<Tape<S>>>);

/// The body of one attempt.
pub(crate) struct Reader<S>(Arc<Mutex<Tape<S>>>, usize);

/// Copies the data, because a slice would keep the client's whole read buffer.
fn copy_of(frame: &Frame<Bytes>) -> Frame<Bytes> {
    match frame.data_ref() {
        Some(data) => Frame::data(Bytes::copy_from_slice(data)),
        None => Frame::trailers(frame.trailers_ref().cloned().unwrap_or_default()),
    }
}

impl<S> Tape<S> {
    fn record(&mut self, frame: &Frame<Bytes>) {
        let size = frame.data_ref().map_or(0, Bytes::len) + FRAME_BYTES;
        self.bytes += size;
        let total = TOTAL_BYTES.fetch_add(size, Relaxed) + size;
        self.is_recording = self.bytes <= MAX_BYTES && total <= MAX_TOTAL_BYTES;
        if self.is_recording {
            self.frames.push(copy_of(frame));
            self.position += 1;
        }
    }

    fn unsent(&self) -> u64 {
        let data = self
            .frames
            .iter()
            .skip(self.position)
            .filter_map(Frame::data_ref);
        data.map(|it| it.len() as u64).sum()
    }

    /// Frees the frames once no attempt needs them.
    fn trim(&mut self) {
        if !self.is_recording && self.position >= self.frames.len() && self.bytes > 0 {
            TOTAL_BYTES.fetch_sub(std::mem::take(&mut self.bytes), Relaxed);
            self.frames = Vec::new();
        }
    }
}

impl<S> Drop for Tape<S> {
    fn drop(&mut self) {
        TOTAL_BYTES.fetch_sub(self.bytes, Relaxed);
    }
}

impl<S> Recording<S> {
    pub(crate) fn start(source: S) -> (Self, Reader<S>) {
        let tape = Arc::new(Mutex::new(Tape {
            source,
            has_ended: false,
            frames: Vec::new(),
            bytes: 0,
            is_recording: true,
            attempt: 0,
            position: 0,
        }));
        (Self(Arc::clone(&tape)), Reader(tape, 0))
    }

    /// The body from its start; `None` if a limit was reached.
    pub(crate) fn rewind(&self) -> Option<Reader<S>> {
        let mut tape = self.0.lock();
        tape.is_recording.then(|| {
            tape.attempt += 1;
            tape.position = 0;
            Reader(Arc::clone(&self.0), tape.attempt)
        })
    }
}

impl<S> Drop for Recording<S> {
    fn drop(&mut self) {
        let mut tape = self.0.lock();
        tape.is_recording = false;
        tape.trim();
    }
}

impl<S: Frames> Frames for Reader<S> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled<BoxError> {
        let mut tape = self.0.lock();
        // The stream of an earlier attempt is closed, which ends its task.
        if tape.attempt != self.1 {
            return Poll::Pending;
        }
        if let Some(frame) = tape.frames.get(tape.position).map(copy_of) {
            tape.position += 1;
            tape.trim();
            return Poll::Ready(Some(Ok(frame)));
        }
        if tape.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(tape.source.poll_frame(context));
        match &frame {
            Some(Ok(frame)) if tape.is_recording => tape.record(frame),
            Some(Ok(_)) => {}
            Some(Err(_)) => tape.is_recording = false,
            None => tape.has_ended = true,
        }
        tape.trim();
        Poll::Ready(frame)
    }

    fn is_finished(&self) -> bool {
        let tape = self.0.lock();
        tape.position >= tape.frames.len() && (tape.has_ended || tape.source.is_finished())
    }

    fn length(&self) -> Option<u64> {
        let tape = self.0.lock();
        Some(tape.source.length()? + tape.unsent())
    }

    fn buffered(&mut self) -> u64 {
        let mut tape = self.0.lock();
        tape.source.buffered() + tape.unsent()
    }
}
