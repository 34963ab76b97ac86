//! The integration tests of the workbench, in one binary so that wasmtime is linked once.

mod certify;
mod service;
