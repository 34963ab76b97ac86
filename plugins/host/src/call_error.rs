//! Classifies wasmtime errors into the reasons for an aborted call.

use kelson_model::quantity::Bytes;
use kelson_scheduler_api::TurnError;
use wasmtime::{Trap, WasmBacktrace};

use crate::limits;
use crate::text;

/// Why a host function aborted the call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiViolation {
    /// The outcome violates the scheduler API.
    #[error("{0}")]
    Malformed(String),
    /// The function may not be called now.
    #[error("{function} may be called during `turn` only")]
    Misplaced {
        /// The function, such as `outcome.launch`.
        function: &'static str,
    },
    /// The call has exhausted its budget for host work.
    #[error("the call exceeded its host work limit")]
    OutOfWork,
}

impl ApiViolation {
    /// A violation with this message.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::Malformed(message.into())
    }
}

/// The context of a call that failed without an answer.
pub(crate) struct FailedCall<'a> {
    /// The name of the call.
    pub(crate) call: &'static str,
    /// The limit of its memory.
    pub(crate) memory: Bytes,
    /// Whether it was refused memory.
    pub(crate) is_denied: bool,
    /// Its last log line, if that is an error.
    pub(crate) last_error: Option<&'a str>,
}

/// Determines why a call failed without an answer.
pub(crate) fn classify(error: &wasmtime::Error, failed: &FailedCall<'_>) -> TurnError {
    let call = failed.call;
    if let Some(violation) = error.downcast_ref::<ApiViolation>() {
        return match violation {
            ApiViolation::Malformed(message) => TurnError::Malformed {
                message: text::message(message, limits::MESSAGE_BYTES),
            },
            ApiViolation::Misplaced { .. } => TurnError::Trapped {
                call,
                message: violation.to_string(),
            },
            ApiViolation::OutOfWork => TurnError::OutOfFuel { call },
        };
    }
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => TurnError::OutOfFuel { call },
        Some(Trap::Interrupt) => TurnError::TimedOut { call },
        _ if failed.is_denied => TurnError::OutOfMemory {
            limit: failed.memory,
        },
        _ => {
            let cause = error.root_cause();
            let message = match failed.last_error {
                Some(logged) => format!("{logged} ({cause}){}", own_frames(error)),
                None => cause.to_string(),
            };
            TurnError::Trapped {
                call,
                message: text::message(&message, limits::MESSAGE_BYTES),
            }
        }
    }
}

/// The Rust functions on the stack, innermost first, without the standard library and the SDK. A
/// Rust guest cannot walk its own stack, and the position of a panic may be inside a dependency.
fn own_frames(error: &wasmtime::Error) -> String {
    const RUNTIME: [&str; 5] = ["core", "std", "alloc", "__rustc", "kelson_sdk"];
    // Only the text of a backtrace has demangled names, each as `module!crate[hash]::function`.
    let trace = error.downcast_ref::<WasmBacktrace>();
    let trace = trace.map(ToString::to_string).unwrap_or_default();
    let names = trace
        .lines()
        .filter_map(|line| Some(line.split_once('!')?.1));
    let names = names.map(|name| name.split(['[', ']']).step_by(2).collect::<String>());
    let is_own = |name: &String| {
        let root = name
            .split_once("::")
            .and_then(|it| it.0.rsplit(['<', '&', ' ']).next());
        root.is_some_and(|it| !RUNTIME.contains(&it))
    };
    let own: Vec<String> = names.filter(is_own).collect();
    match own.is_empty() {
        true => String::new(),
        false => format!("; in {}", own.join(", from ")),
    }
}
