//! Turns files into desired objects with their positions, and into validation errors.
//!
//! `yaml/` parses a file, `overlay/` patches its documents, and `schema/` validates and normalizes
//! them. `loading/` does this for a whole commit, skips unchanged files, and pins referenced files
//! by digest. `builtin/` and `policy/` check the resulting objects. `diagnostics/` has the messages
//! and the automatic fixes.

mod builtin;
mod diagnostics;
mod document;
mod drift_patch;
mod field_edits;
mod loading;
mod overlay;
mod pointer;
mod policy;
mod scale;
mod schema;
mod yaml;

pub use builtin::agent_pool::check_pools;
pub use builtin::backup::check_backups;
pub use builtin::cluster::check_clusters;
pub use builtin::cluster_history::{instance_cluster, written_cluster};
pub use builtin::framework::{FRAMEWORK, check_frameworks, framework_schema};
pub use builtin::git::{FieldViolation, Selector, check_git, is_credential_name};
pub use builtin::git_url::Location;
pub use builtin::lifecycle::check_release;
pub use builtin::namespace::check_namespaces;
pub use builtin::priority::check_priorities;
pub use builtin::resource::check_resource;
pub(crate) use builtin::route::routes;
pub use builtin::route::{LiveRoutes, check_routes};
pub use builtin::signatures::{PublicKey, SignedCommit, check_verify};
pub use builtin::source::{
    check_declarations, check_permissions, declaration_errors, fetch_denial,
};
pub use builtin::task_security::{check_host_access, check_security, security_rules};
pub use builtin::version_range::VersionRange;
pub use builtin::volume::{check_volumes, missing_volumes};
pub use diagnostics::error::{MAX_DIAGNOSTICS, sort_and_truncate};
pub use diagnostics::fix::{Fixed, fix};
pub use diagnostics::rejected::rejected;
pub use diagnostics::route_backends::missing_backends;
pub use diagnostics::suggestions::{Suggestion, nearest};
pub use diagnostics::warnings::{commit_warnings, object_warnings};
pub use drift_patch::{edited_manifest, unified_diff};
pub use field_edits::FieldEdits;
pub use loading::commit::{
    Checker, LoadedCommit, LoadedObject, ManifestFile, ParseCache, UnreadableFile, diagnostic_at,
    load,
};
pub use loading::directories::Directory;
pub use loading::file::FileOutcome;
pub use loading::file_cache::FileCache;
pub use loading::links::SkippedPath;
pub use loading::objects::Objects;
pub(crate) use loading::objects::changed_keys;
pub use loading::pending_kinds::WaitingObject;
pub use loading::referenced_files::ReferencedFiles;
pub use loading::resolve::{FileReference, resolve};
pub use overlay::{
    Bindings, InstanceFile, Layout, ManifestListing, ManifestTree, OVERLAY, OverlaySelector,
    Parameters, Percentage, amended_text, is_within, named_overlays,
};
pub use overlay::{ImageEditError, ImageReference, ImageReferenceError, image_name, set_image};
pub use overlay::{NoTag, OverlayImages, TagPolicy, TrackedImage};
pub use pointer::join as pointer_join;
pub use policy::{Policies, denials};
pub use scale::scaled;
pub use schema::editor::editor_schema;
pub use schema::kinds::{FrameworkScope, Kinds, KindsError};
pub use schema::reference::{Field, fields_of, reference};
pub use schema::units::{
    bytes as convert_bytes, cpus as convert_cpus, duration as convert_duration,
};
pub use schema::validate::{ChangeValidation, SpecViolation};
pub use yaml::editor::{Editor, Placement};
pub use yaml::encoding::{DecodeCause, DecodeError, decode_lossy, decode_text, encode_like};
pub use yaml::parse::{
    MAX_DEPTH, MAX_FILE_BYTES, MAX_NODES, has_manifest, read_document, read_foreign, read_value,
};
pub use yaml::spans::Spans;
pub use yaml::tree::{
    Content as YamlContent, Entry as YamlEntry, Node as YamlNode, Position, Scalar as YamlScalar,
};
