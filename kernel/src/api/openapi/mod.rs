//! The OpenAPI document of the HTTP API, generated from the request and response types.
//!
//! `operations.rs` lists the routes, `operation.rs` describes one, and `document.rs` assembles
//! them. A test compares the result with the router and with `docs/reference/openapi.json`, from
//! which the web UI's types are generated.

mod document;
mod operation;
mod operations;

pub(super) use document::document;
