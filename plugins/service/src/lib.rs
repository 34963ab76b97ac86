//! The scheduler of `kind: Service`: keeps `instances` tasks running, with health-checked rollouts.
//!
//! It decides which slots need a task and of which generation, when to retry a failed one, when to
//! stop an old one, and when to roll back. The kernel validates those decisions, and agents run the
//! tasks. Everything derives from the turn's rows and a little stored state (`steps.rs`,
//! `extras.rs`), so a restored instance behaves like a warm one.
//!
//! Read [`plan_workload`], the pure decision function, then `status.rs`, `service.rs`, which
//! connects turns and plans, `groups.rs` for sidecars, `gates.rs` and `manifest.rs`.

mod actions;
mod analysis;
mod analysis_run;
mod containers;
mod deadline;
mod desired_slots;
mod extras;
mod gates;
mod group_placement;
mod groups;
mod lanes;
mod manifest;
mod plan;
mod runs;
mod scaling;
mod schema;
mod service;
mod sidecars;
mod slots;
mod spec;
mod status;
mod steps;
mod traffic_hold;
mod validate;
mod view;

pub use actions::Action;
pub use analysis::Analysis;
pub use desired_slots::{DesiredSlots, Selection};
pub use group_placement::GroupResources;
pub use plan::{Plan, plan_workload};
pub use scaling::{Autoscale, ScaleUp};
pub use service::Service;
pub use sidecars::Sidecars;
pub use spec::{OnFailure, Spec, Update};
pub use status::{Reason, ServiceStatus, Waiting};
pub use steps::{RolloutScope, Step};
pub use view::{Start, TargetVersion, View};

kelson_sdk::export_scheduler!(Service);
