//! Sets up a process's logging to stderr.

use std::io::IsTerminal as _;

use anyhow::Result;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::exit::Failure;

/// The filter if KELSON_LOG is unset. openraft warns of every heartbeat that an unreachable member
/// misses, whereas the raft crate reports the outage once.
const DEFAULT_FILTER: &str = "info,openraft=error";

/// Starts logging with the filter in KELSON_LOG: a level, or `target=level,…`.
///
/// # Errors
/// KELSON_LOG is invalid.
pub(crate) fn start() -> Result<()> {
    let wanted = std::env::var("KELSON_LOG").unwrap_or_default();
    let text = if wanted.is_empty() {
        DEFAULT_FILTER
    } else {
        &wanted
    };
    let targets: Targets = text.parse().map_err(|error| {
        Failure::usage(format!("KELSON_LOG is '{text}': {error}"))
            .with_hint("write a level (error, warn, info, debug, trace), or TARGET=LEVEL,…")
    })?;
    let is_coloured = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(is_coloured);
    tracing_subscriber::registry()
        .with(targets)
        .with(lines)
        .init();
    Ok(())
}
