//! Assembles the built-in package catalog.

use kelson_package_manager::Catalog;

/// The built-in catalog, with the scheduler components that the build produces.
pub fn built_in_catalog() -> Catalog {
    Catalog::built_in(kelson_plugins_bundle::CATALOG_FILES)
}
