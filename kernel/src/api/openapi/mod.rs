//! The OpenAPI document of the HTTP API, generated from the request and response types.
//!
//! `operation.rs` describes one route, and `document.rs` assembles those of `routes.rs`. A test
//! compares the result with `docs/reference/openapi.json`, the source of the web UI's types.

mod document;
pub(super) mod operation;

pub(super) use document::document;
