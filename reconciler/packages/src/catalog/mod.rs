//! Catalogs: the built-in one, directories and git repositories.
//!
//! A package is the folder `NAME`, or `NAME/VERSION` for each of several versions.

mod git;
mod index;
mod origin;
mod store;

pub use index::Catalog;
pub use origin::Origin;
