//! Commands for framework installation, upgrades, calls and scheduler turns.

pub(super) mod call_framework;
pub(super) mod commit_turn;
pub(super) mod end_probation;
pub(super) mod install_framework;
pub(super) mod isolate_workload;
pub(super) mod skip_workload;
pub(super) mod upgrade_framework;

pub use self::call_framework::CallFramework;
pub use self::commit_turn::CommitTurn;
pub use self::end_probation::EndProbation;
pub(crate) use self::install_framework::built_in_conflict;
pub use self::install_framework::{
    FailFramework, InstallFramework, activation_error, was_rolled_back,
};
pub use self::isolate_workload::IsolateWorkload;
pub use self::upgrade_framework::UpgradeFramework;
