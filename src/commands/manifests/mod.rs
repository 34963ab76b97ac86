//! Commands that create, validate, render and plan manifests.

pub(crate) mod apply;
pub(crate) mod comment;
pub(crate) mod explain;
mod explain_code;
pub(crate) mod image;
mod image_git;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod local;
pub(crate) mod plan;
mod plan_loss;
mod plan_moves;
pub(crate) mod render;
pub(crate) mod scale;
pub(crate) mod schema;
pub(crate) mod validate;
