//! Applies overlays, which customize a set of base manifests for one environment.
//!
//! An Overlay is not an object. Its bases are parsed and patched as trees and only then validated
//! like any manifest, so every value keeps its source position.
//!
//! *Flow*: `declaration` parses an Overlay, `bases` finds its files, `render` applies `variables`,
//! `image` and `patch`, and `select` chooses a commit's objects, with or without an overlay.
//! `claims` separates bases from plain manifests. `layers` maps a value back to its file.
//! `contribution` is the cached result per file, so that only bases in the working set are
//! rendered. `amend` writes manual changes back to an overlay. `parameters` applies the namespace
//! and variables of an Environment, and those of an `instance_file`. `image_edit` sets a version.

mod amend;
mod base_detection;
mod bases;
mod contribution;
mod declaration;
mod image;
mod image_edit;
mod image_reference;
mod image_tracking;
mod instance_file;
mod layers;
mod parameters;
mod patch;
mod percentage;
mod render;
mod select;
mod tag_policy;
mod variable_uses;
mod variables;

pub use amend::amended_text;
pub use bases::{ManifestListing, ManifestTree, is_within};
pub use contribution::Layout;
pub(crate) use contribution::{Contribution, Contributions, UsageMark};
pub use declaration::OVERLAY;
pub(crate) use declaration::{Overlay, overlay_schema};
pub use image_edit::{ImageEditError, set_image};
pub use image_reference::{ImageReference, ImageReferenceError, image_name};
pub use image_tracking::{OverlayImages, TrackedImage};
pub use instance_file::InstanceFile;
pub(crate) use instance_file::{labels_schema, vars_schema};
pub(crate) use layers::Layers;
pub use parameters::{Bindings, Parameters};
pub use percentage::Percentage;
pub(crate) use select::instance_patterns;
pub use select::{OverlaySelector, named_overlays};
pub use tag_policy::{NoTag, TagPolicy};
