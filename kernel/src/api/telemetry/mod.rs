//! The history of usage and requests, the access log and the timeline. Agents hold the figures and
//! the logs; a member only merges their answers.

mod entries;
mod nodes;
mod recommendations;
mod selection;
mod timeline;

pub(crate) use nodes::{access_log, history};
pub(crate) use recommendations::recommendations;
pub(crate) use timeline::timeline;
