//! Converts Compose, Kubernetes, Marathon and Chronos definitions to Kelson manifests.
//!
//! [`convert`] reads files and returns what to write; it writes nothing itself. `input` parses
//! into a `tree` that records which fields were read, so that every other field is reported. One
//! module per format fills in `workload`s. Then `network` checks aliases and ports, `secrets` takes
//! out secret values, `pending` finds what must not be deployed yet, and `render` prints it all.

mod compose;
mod conversion;
mod databases;
mod files;
mod input;
mod kubernetes;
mod mesos;
mod network;
mod parse;
mod pending;
mod render;
mod secrets;
mod text;
mod tree;
mod workload;
mod yaml;

pub use conversion::{
    Build, Conversion, Finding, Format, Level, Options, OutputFile, Secret, convert,
};
pub use input::MAX_FILE_BYTES;
