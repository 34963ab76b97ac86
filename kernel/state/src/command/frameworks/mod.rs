//! Commands for framework installation, upgrades, calls and scheduler turns.

pub(super) mod call_framework;
pub(super) mod commit_turn;
pub(super) mod end_probation;
pub(super) mod install_framework;
pub(super) mod isolate_workload;
pub(super) mod skip_workload;
pub(super) mod upgrade_framework;
