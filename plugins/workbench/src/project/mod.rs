//! Creates framework projects and builds them into components.

mod embedded;
mod files;
mod scaffold;
mod toolchain;
mod wrap;

pub use scaffold::{TEMPLATES, scaffold};
pub use toolchain::Project;
