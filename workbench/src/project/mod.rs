//! Projects: the folder in which somebody writes a framework, and how it becomes a component.

mod carried;
mod files;
mod scaffold;
mod toolchain;
mod wrap;

pub use scaffold::{TEMPLATES, scaffold};
pub use toolchain::Project;
