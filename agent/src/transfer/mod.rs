//! The agent's side of moves and restores. The leader drives each volume through a request stream.

mod copy_process;
mod request;

pub use copy_process::run_copy_mode;
pub(crate) use request::serve;
