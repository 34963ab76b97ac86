//! Streams a task's logs from its agent to an HTTP client. A trailer reports an early end.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use http_body::{Body, Frame};
use kelson_model::code::Code;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::request::Refusal;
use kelson_model::time::{WallTime, rfc3339};
use kelson_proto::v1;
use kelson_proto::v1::kernel_message::Message as Down;
use serde_json::json;
use tokio::sync::mpsc;

use crate::handle::kernel::Kernel;
use crate::sessions::{LogEvent, LogFailure, WINDOW};

/// The trailer that carries a JSON refusal when the stream fails.
pub(crate) const TRAILER: &str = "kelson-error";
/// How long an agent may take to open the log.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The agent's flow-control window is replenished after this many chunks.
const WINDOW_UPDATE_THRESHOLD: u32 = WINDOW / 2;

/// An RFC 3339 time in a query.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct SinceTime(#[serde(with = "rfc3339")] pub(crate) WallTime);

/// A client's log request.
#[derive(Debug, Clone)]
pub(crate) struct LogQuery {
    /// The task to read.
    pub(crate) task: TaskId,
    /// `stdout` or `stderr`.
    pub(crate) stream: String,
    /// Start at most this many bytes before the end. By default, read everything.
    pub(crate) tail: Option<u64>,
    /// Whether to keep streaming new output.
    pub(crate) follow: bool,
    /// Further limits on the start, and whether lines get timestamps.
    pub(crate) filter: v1::LogFilter,
}

/// Why a log cannot be opened or was interrupted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LogError {
    /// There is no such task.
    NoTask(TaskId),
    /// Its agent would ignore the filter.
    Unsupported(AgentId),
    /// The agent reported an error or is unavailable.
    Failed(LogFailure, String),
}

impl LogError {
    fn unavailable(message: impl Into<String>) -> Self {
        Self::Failed(LogFailure::Unavailable, message.into())
    }

    /// The error as shown to the user.
    pub(crate) fn refusal(&self) -> Refusal {
        let (code, message, hint) = match self {
            Self::NoTask(task) => (
                Code::NoSuchTask,
                format!("there is no task {task}"),
                "see `kelson tasks -A`",
            ),
            Self::Unsupported(agent) => (
                Code::AgentUnsupported,
                crate::handle::agent_streams::too_old(*agent).message,
                "upgrade the agent, or leave out --lines, --since and --timestamps",
            ),
            Self::Failed(LogFailure::NoTimestamps, message) => (
                Code::AgentUnsupported,
                message.clone(),
                "leave out --since and --timestamps, or replace the task with `kelson restart`",
            ),
            Self::Failed(LogFailure::NotRetained, message) => (
                Code::LogsGone,
                message.clone(),
                "`kelson tasks` lists the retained tasks; a log sink keeps output for longer",
            ),
            Self::Failed(LogFailure::Unavailable, message) => (
                Code::LogsUnavailable,
                message.clone(),
                "try again; see `kelson agents`",
            ),
            Self::Failed(LogFailure::NoStream, message) => (
                Code::UnreadableRequest,
                message.clone(),
                "see docs/reference/http.md",
            ),
        };
        Refusal {
            code: code.into(),
            message,
            hint: hint.to_owned(),
        }
    }
}

/// A streaming log body. Dropping it cancels the request on the agent.
pub(crate) struct LogBody {
    guard: LogRequestGuard,
    chunks: mpsc::Receiver<LogEvent>,
    first: Option<LogEvent>,
    consumed: u32,
    is_finished: bool,
    has_trailers: bool,
}

/// Cancels a log request on the agent when dropped.
struct LogRequestGuard {
    kernel: Kernel,
    agent: AgentId,
    request: u64,
}

impl LogRequestGuard {
    fn send(&self, down: Down) -> bool {
        self.kernel.sessions().try_send(self.agent, down)
    }
}

impl Drop for LogRequestGuard {
    fn drop(&mut self) {
        if self.kernel.sessions().log_streams.close(self.request) {
            self.send(Down::Log(v1::LogRequest {
                request: self.request,
                cancel: true,
                ..v1::LogRequest::default()
            }));
        }
    }
}

/// Requests a task's log and waits until its agent has opened it. `has_trailers` is whether the
/// client accepts trailers.
pub(crate) async fn open_log(
    kernel: &Kernel,
    query: LogQuery,
    has_trailers: bool,
) -> Result<LogBody, LogError> {
    let state = kernel.state();
    let id = query.task;
    let gone = || {
        if id > TaskId(0) && id <= state.last_task {
            // The ID was allocated, but the task has been garbage-collected.
            LogError::Failed(
                LogFailure::NotRetained,
                format!(
                    "the output of {id} is no longer retained: newer tasks have replaced it in \
                     its workload's history, or the workload was deleted"
                ),
            )
        } else {
            LogError::NoTask(id)
        }
    };
    let task = state.tasks.get(id).ok_or_else(gone)?;
    let agent = task.agent();
    let is_ended = task.state().is_terminal();
    let filter = Some(query.filter).filter(|it| *it != v1::LogFilter::default());
    let is_old = kernel
        .sessions()
        .find(agent)
        .is_some_and(|it| it.streams.get().is_none());
    if filter.is_some() && is_old {
        return Err(LogError::Unsupported(agent));
    }
    let (request, mut chunks) = kernel.sessions().log_streams.open(agent);
    let guard = LogRequestGuard {
        kernel: kernel.clone(),
        agent,
        request,
    };
    let sent = guard.send(Down::Log(v1::LogRequest {
        request,
        task: id.0,
        stream: query.stream,
        tail_bytes: query.tail.unwrap_or(0),
        from_end: query.tail == Some(0),
        follow: query.follow,
        cancel: false,
        window: WINDOW,
        filter,
    }));
    if !sent {
        let message = format!("{agent} cannot be reached; the output is stored on that node");
        return Err(LogError::unavailable(message));
    }
    let first = tokio::time::timeout(OPEN_TIMEOUT, chunks.recv()).await;
    let first = first.map_err(|_| {
        let seconds = OPEN_TIMEOUT.as_secs();
        LogError::unavailable(format!("{agent} did not answer within {seconds} s"))
    })?;
    match first {
        Some(first @ (LogEvent::Opened { .. } | LogEvent::Data(_) | LogEvent::End)) => {
            Ok(LogBody {
                guard,
                chunks,
                first: Some(first),
                consumed: 0,
                is_finished: false,
                has_trailers,
            })
        }
        Some(LogEvent::Failed(LogFailure::NotRetained, _)) if !is_ended => Err(
            LogError::unavailable(format!("{id} has not been started yet")),
        ),
        Some(LogEvent::Failed(fault, message)) => Err(LogError::Failed(fault, message)),
        None => Err(LogError::unavailable(format!("{agent} did not answer"))),
    }
}

impl LogBody {
    /// The response header that reports output lost to log rotation, if any was.
    pub(crate) fn truncation(&self) -> Option<[(&'static str, &'static str); 1]> {
        let is_truncated = self.first == Some(LogEvent::Opened { is_truncated: true });
        is_truncated.then_some([("kelson-truncated", "true")])
    }

    /// Counts a consumed chunk and returns flow-control credit to the agent.
    fn consume_chunk(&mut self) {
        self.consumed += 1;
        if self.consumed >= WINDOW_UPDATE_THRESHOLD {
            let window = v1::LogWindow {
                request: self.guard.request,
                chunks: self.consumed,
            };
            if self.guard.send(Down::Window(window)) {
                self.consumed = 0;
            }
        }
    }

    fn fail(&mut self, error: &LogError) -> Poll<Option<Result<Frame<Bytes>, LogInterrupted>>> {
        self.is_finished = true;
        let refusal = json!(error.refusal()).to_string();
        match HeaderValue::from_bytes(refusal.as_bytes()) {
            Ok(value) if self.has_trailers => {
                let trailers = HeaderMap::from_iter([(HeaderName::from_static(TRAILER), value)]);
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
            Ok(_) | Err(_) => Poll::Ready(Some(Err(LogInterrupted(refusal)))),
        }
    }
}

/// Aborts the response for a client without trailers, to which a clean end would look like a
/// complete log.
#[derive(Debug, thiserror::Error)]
#[error("the output was interrupted: {0}")]
pub(crate) struct LogInterrupted(String);

impl Body for LogBody {
    type Data = Bytes;
    type Error = LogInterrupted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, LogInterrupted>>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        loop {
            let next = match self.first.take() {
                Some(first) => Poll::Ready(Some(first)),
                None => self.chunks.poll_recv(context),
            };
            return match next {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Some(LogEvent::Opened { .. })) => continue,
                Poll::Ready(Some(LogEvent::Data(data))) => {
                    self.consume_chunk();
                    Poll::Ready(Some(Ok(Frame::data(data))))
                }
                Poll::Ready(Some(LogEvent::End)) => {
                    self.is_finished = true;
                    Poll::Ready(None)
                }
                Poll::Ready(Some(LogEvent::Failed(fault, message))) => {
                    self.fail(&LogError::Failed(fault, message))
                }
                Poll::Ready(None) => {
                    let message = format!("{} interrupted the output", self.guard.agent);
                    self.fail(&LogError::unavailable(message))
                }
            };
        }
    }
}
