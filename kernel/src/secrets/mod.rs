//! Secrets: the keys that every member holds (`keys.rs`), the values that an operator has given it
//! (`held.rs`), and the opening of either (`open.rs`). Who is given a value is decided in
//! `api/secrets.rs`. Nothing here is in the log or in a snapshot.

mod held;
mod keys;
mod open;

pub(crate) use held::Held;
pub(crate) use keys::Keys;
pub use keys::run_keys;
pub use open::Unopened;
