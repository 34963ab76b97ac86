//! Sessions of agents: who is attached, what each has not been told yet, and which outputs are
//! read over them.
//!
//! `attaching.rs` paces those that come, `registry.rs` holds the sessions, `news.rs` what one of
//! them has not been told, `writer.rs` tells it, in messages that `pages.rs` cuts, with templates
//! that `templates.rs` writes, `dispatch.rs` finds out what is news for whom, `outputs.rs` takes
//! the output of tasks to those who read it, `unheard.rs` keeps what the leader is to hear of them,
//! `inbox.rs` what waits for the log, and `allowance.rs` bounds what tasks say. Nothing here knows
//! the API above it; `api/sessions.rs` is the service that agents attach to.

mod allowance;
mod attaching;
mod dispatch;
mod inbox;
mod news;
mod outputs;
mod pages;
mod registry;
mod templates;
mod unheard;
mod writer;

pub(crate) use dispatch::run_dispatch;
pub(crate) use outputs::{Fault, Piece, WINDOW};
pub(crate) use registry::{Ending, News, Outbox, Session, SessionId, Sessions};
pub(crate) use templates::INLINE;
pub(crate) use unheard::Change;
pub(crate) use writer::{run_writer, say};
