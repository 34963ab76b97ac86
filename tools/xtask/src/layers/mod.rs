//! `cargo xtask layers`: which crate may import which, and what a pure crate may not contain.
//!
//! Six checks. `imports` reads `cargo metadata`: which workspace package depends on which other,
//! and which crates may use the confined dependencies. `sources` reads the Rust files: paths that
//! only one folder may name, and words that a pure crate may not contain. `texts` reads the raw
//! files: the width of comments, and codes outside their registry. `file_rules` checks the layout
//! of files, and `lock` the third-party packages. `cycles` finds import cycles between the modules
//! of a crate. The rules for packages are one table, in `rules`.

mod check;
mod code;
mod cycles;
mod file_rules;
mod imports;
mod lock;
mod metadata;
mod rules;
mod sources;
mod texts;
mod violation;

pub(crate) use check::run;
