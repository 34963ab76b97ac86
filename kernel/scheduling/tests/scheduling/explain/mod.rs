//! The answers of `kelson why`.

mod frameworks;
mod objects;
mod source_reports;
mod sources;
