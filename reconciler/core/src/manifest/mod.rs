//! From the bytes of files to desired objects with their positions, and to faults.
//!
//! The way of a file: `yaml` (bytes to a spanned tree) → `envelope` (what every document has) →
//! `schema` and `normal` (the kind's schema, in our words; defaults and quantities) → [`load`] (all
//! files of a commit) → [`resolve`] (pins files of the commit by digest). [`fix`] writes what is
//! known beyond doubt. `overlay` changes documents before they are checked, and `policy` judges
//! objects after that. `shelf` keeps from all this the files of which nothing new can be said.

mod advice;
mod below;
mod builder;
mod cluster;
mod constraint;
mod declared;
mod document;
mod editor;
mod envelope;
mod file;
mod fix;
mod flaw;
mod foreign;
mod framework;
mod git;
mod imposed;
mod indent;
mod kinds;
mod lines;
mod load;
mod named;
mod namespace;
mod nearest;
mod normal;
mod objects;
mod other_words;
mod overlay;
mod patch;
mod pointer;
mod policy;
mod pool;
mod priority;
mod program;
mod reader_words;
mod reference;
mod rejected;
mod release;
mod resolve;
mod resource;
mod schema;
mod secrets;
mod sentence;
mod shelf;
mod signed;
mod spans;
mod surprise;
mod syntax;
mod template;
mod tree;
mod waiting;
mod words;
mod written;
mod wrong_type;
mod yaml;

pub use advice::{advice, doubts};
pub use declared::{check_declarations, check_rights, flaws_of_declaration, objection_to_fetching};
pub use editor::editor_schema;
pub use file::Outcome;
pub use fix::{Fixed, fix};
pub use flaw::{MAX_FAULTS, tidy};
pub use framework::{FRAMEWORK, check_frameworks, framework_schema};
pub use git::{Location, Objection, Selector, VersionRange, check_git, is_held_name};
pub use kinds::{Kinds, KindsError, Standing};
pub use load::{
    Checker, Loaded, LoadedObject, ManifestFile, ParseCache, Unreadable, fault_at, load,
};
pub use named::Named;
pub use namespace::check_namespaces;
pub use nearest::{Meant, nearest};
pub use objects::Objects;
pub(crate) use objects::changed_keys;
pub use overlay::{Folder, Layout, OVERLAY, Overlays, Tree, amended, is_within};
pub use patch::patch_of;
pub use pointer::join as pointer_join;
pub use policy::Policies;
pub use priority::check_priorities;
pub use reference::reference;
pub use rejected::rejected;
pub use release::check_release;
pub use resolve::{BlobNeed, resolve};
pub use resource::check_resource;
pub use schema::{Changed, Unfit};
pub use shelf::Shelf;
pub use signed::{PublicKey, SignedCommit, check_verify};
pub use spans::Spans;
pub use tree::Position;
pub use waiting::Waiting;
pub use yaml::{MAX_DEPTH, MAX_FILE_BYTES, MAX_NODES, read_document, read_value};
