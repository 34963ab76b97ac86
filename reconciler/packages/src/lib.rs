//! Packages: versioned folders of manifests with typed options, and their installation.
//!
//! Installing is a commit. A package is vendored into the repository as the base of a short
//! Overlay that holds the user's options, so the reconciler knows nothing of packages.
//!
//! [`install`], [`upgrade`] and [`uninstall`] read a [`Repository`], which is a working tree or any
//! commit, and return a [`Change`]. Only [`Checkout`] writes files, and nothing here talks to a
//! cluster: the caller plans the change, runs the [`Checks`], and turns it into a commit or a
//! patch. Only [`Catalog`] does I/O, and only [`Change::generate_secrets`] is random.
//!
//! Read `format.rs` first, then `install.rs`.

mod catalog;
mod change;
mod checkout;
mod checks;
mod confinement;
mod connect;
mod derived_secret;
mod document;
mod drill_format;
mod error;
mod format;
mod image;
mod immutable;
mod install;
mod instance;
mod lint;
mod options;
mod overlay_edit;
mod package;
mod patch;
mod platforms;
mod prediction;
mod render;
mod repository;
mod scaffold;
mod secrets;
mod test_format;
mod test_needs;
mod test_results;
mod upgrade;
mod verify;

pub use catalog::{Catalog, Origin};
pub use change::Change;
pub use checkout::{Checkout, write_files};
pub use checks::{Checks, Validated, check_names};
pub use connect::ConnectionView;
pub use derived_secret::{DerivedSecret, SecretValues};
pub use drill_format::{Drill, Episode, MetricsEndpoint, OutsidePort, Role, Scale};
pub use error::{Cause, Error, Field};
pub use format::{
    Connection, Dependency, Generator, PackageSpec, Requirement, SecretSpec, UpgradeRule,
};
pub use immutable::immutable_options;
pub use install::{InstallRequest, install};
pub use instance::{Instance, RECORD_FILE, Record};
pub use lint::{LintReport, lint};
pub use options::{OptionSpec, OptionType, Values, fill, text_of};
pub use package::{DEV, Files, PRODUCTION, Package};
pub use patch::patch_of_new_files;
pub use prediction::{displaced_workloads, unchecked_capacity};
pub use repository::{Repository, manifest_directory};
pub use scaffold::scaffold;
pub use test_format::{CLIENT_NODE, PackageTest, Replica, Step, TestEnvironment};
pub use test_needs::TestNeeds;
pub use test_results::{EpisodeResult, Level, RESULTS_FILE, TestResults};
pub use upgrade::{UpgradeRequest, uninstall, upgrade};
pub use verify::{new_errors, verify_objects};
