//! Request bodies, which are streamed with their trailers.

use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};

use crate::config::MAX_HEADER_BYTES;
use crate::frames::{BoxError, Frames, Polled};
use crate::rejection::Rejection;
use crate::replay::{Reader, Recording};

/// Absent if empty.
#[derive(Default)]
pub(crate) struct RequestBody(Option<Box<Streaming>>);

struct Streaming {
    source: Source,
    upload: Arc<Upload>,
    /// How many more bytes may pass.
    allowance: u64,
    hold: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

pub(crate) enum Source {
    Http1(Incoming),
    /// With the rest of its declared length.
    Http2(h2::RecvStream, Option<u64>),
    Recorded(Reader<Source>),
}

/// Recreates a request's body for another attempt.
pub(crate) struct Replay {
    recording: Recording<Source>,
    upload: Arc<Upload>,
    allowance: u64,
}

impl Replay {
    /// `None` if too much of the body has been sent.
    pub(crate) fn body(&self) -> Option<RequestBody> {
        let source = Source::Recorded(self.recording.rewind()?);
        self.upload.is_finished.store(false, Relaxed);
        Some(RequestBody(Some(Box::new(Streaming {
            source,
            upload: Arc::clone(&self.upload),
            allowance: self.allowance,
            hold: None,
        }))))
    }
}

/// The state of a request body that a backend's connection has taken over.
#[derive(Default)]
pub(crate) struct Upload {
    pub(crate) has_progressed: AtomicBool,
    pub(crate) is_finished: AtomicBool,
    /// Set if it failed through the client's fault.
    pub(crate) failure: OnceLock<Rejection>,
}

impl Frames for Source {
    fn is_finished(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(stream, _) => stream.is_end_stream(),
            Self::Recorded(reader) => reader.is_finished(),
        }
    }

    fn length(&self) -> Option<u64> {
        match self {
            Self::Http1(body) => body.size_hint().exact(),
            Self::Http2(_, length) => *length,
            Self::Recorded(reader) => reader.length(),
        }
    }

    fn buffered(&mut self) -> u64 {
        match self {
            Self::Http1(body) => body
                .size_hint()
                .upper()
                .unwrap_or(u64::MAX)
                .min(MAX_HEADER_BYTES.into()),
            Self::Http2(stream, _) => stream.flow_control().used_capacity() as u64,
            Self::Recorded(reader) => reader.buffered(),
        }
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled<BoxError> {
        let (stream, length) = match self {
            Self::Http1(body) => return Pin::new(body).poll_frame(context).map_err(Into::into),
            Self::Http2(stream, length) => (stream, length),
            Self::Recorded(reader) => return reader.poll_frame(context),
        };
        let Some(data) = ready!(stream.poll_data(context)).transpose()? else {
            let trailers = ready!(stream.poll_trailers(context))?;
            return Poll::Ready(trailers.map(|it| Ok(Frame::trailers(it))));
        };
        stream.flow_control().release_capacity(data.len())?;
        *length = length.map(|it| it.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }
}

impl RequestBody {
    pub(crate) fn new(source: Source) -> Self {
        Self((!source.is_finished()).then(|| {
            Box::new(Streaming {
                source,
                upload: Arc::default(),
                allowance: u64::MAX,
                hold: None,
            })
        }))
    }

    pub(crate) fn upload(&self) -> Option<Arc<Upload>> {
        self.0.as_ref().map(|it| Arc::clone(&it.upload))
    }

    /// The most that the client's connection has buffered of a body that was not read yet.
    pub(crate) fn buffered(&mut self) -> u64 {
        self.0.as_mut().map_or(0, |it| it.source.buffered())
    }

    /// Keeps what is read from now on; `None` if the body is empty.
    pub(crate) fn record(&mut self) -> Option<Replay> {
        let mut body = self.0.take()?;
        let (recording, reader) = Recording::start(body.source);
        body.source = Source::Recorded(reader);
        let replay = Replay {
            recording,
            upload: Arc::clone(&body.upload),
            allowance: body.allowance,
        };
        self.0 = Some(body);
        Some(replay)
    }

    /// Fails at once if the declared length is too large, and otherwise when the limit is passed.
    pub(crate) fn limit(&mut self, bytes: u64) -> Result<(), Rejection> {
        if self.size_hint().lower() > bytes {
            return Err(Rejection::BodyTooLarge);
        }
        if let Some(body) = &mut self.0 {
            body.allowance = body.allowance.min(bytes);
        }
        Ok(())
    }

    /// Delays the first read. The future starts once the request's headers are sent.
    pub(crate) fn hold(&mut self, until: impl Future<Output = ()> + Send + Sync + 'static) {
        if let Some(body) = &mut self.0 {
            body.hold = Some(Box::pin(until));
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled<BoxError> {
        let Some(body) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        if let Some(hold) = &mut body.hold {
            ready!(hold.as_mut().poll(context));
            body.hold = None;
        }
        let upload = &body.upload;
        let frame = ready!(body.source.poll_frame(context))
            .transpose()
            .inspect_err(|_| {
                upload.failure.get_or_init(|| Rejection::BadBody);
            })?;
        let size = frame
            .as_ref()
            .and_then(Frame::data_ref)
            .map(|it| it.len() as u64);
        let Some(left) = body.allowance.checked_sub(size.unwrap_or(0)) else {
            upload.failure.get_or_init(|| Rejection::BodyTooLarge);
            return Poll::Ready(Some(Err("the request body is too large".into())));
        };
        body.allowance = left;
        upload.has_progressed.store(true, Relaxed);
        upload
            .is_finished
            .store(size.is_none() || body.source.is_finished(), Relaxed);
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|it| it.source.is_finished())
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.0.as_ref().map_or(Some(0), |it| it.source.length());
        length.map(SizeHint::with_exact).unwrap_or_default()
    }
}
