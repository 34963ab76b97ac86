//! Decodes the MessagePack of storage format 1, which is read and never written.
//!
//! These two functions instantiate a decoder for every stored type: megabytes of code that runs
//! once, in an upgrade. As a crate, it is not optimized and not rebuilt with the kernel. Its tests
//! are the kernel's: `src/codec` and `tests/format_v1.rs`.

mod decode;

pub use decode::{read_entry, read_records};
