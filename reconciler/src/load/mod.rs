//! Loads the manifests of a revision into validated desired objects. Read `desired.rs` first.

pub(crate) mod bases;
pub(crate) mod desired;
pub(crate) mod framework_validation;
pub(crate) mod instances;
pub(crate) mod kinds;
mod links;
pub(crate) mod parallel;
pub(crate) mod pool;
mod referenced_files;
pub(crate) mod secrets;
mod template_files;
pub(crate) mod validator;
