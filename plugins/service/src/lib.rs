//! The scheduler of `kind: Service`: keeps `instances` tasks running, and rolls a new version out
//! with its health in view.
//!
//! It decides which slots need a task, from which generation, when a failed one is tried again,
//! when an old one may go, and when a version is given up. It never decides whether that is legal
//! (the kernel does) nor how a task runs (its agent does). Everything is derived from the rows of
//! the turn, and from the little that the seat's state keeps (`steps.rs`, `extras.rs`); so a
//! restored instance answers as a warm one.
//!
//! Read next: [`plan_workload`] (the whole decision, pure), `status.rs` (its words), `service.rs`
//! (from turns to plans and back), `groups.rs` (sidecars), `gates.rs`, `manifest.rs`.

mod actions;
mod containers;
mod extras;
mod gates;
mod groups;
mod lanes;
mod manifest;
mod pace;
mod placing;
mod plan;
mod roster;
mod runs;
mod schema;
mod service;
mod sidecars;
mod slots;
mod spec;
mod status;
mod steps;
mod validate;
mod view;

pub use actions::Action;
pub use placing::Needs;
pub use plan::{Plan, plan_workload};
pub use roster::{Roster, Selection};
pub use service::Service;
pub use sidecars::Sidecars;
pub use spec::{OnFailure, Spec, Update};
pub use status::{Reason, Said, Waiting};
pub use steps::{Reach, Step};
pub use view::{Start, View, Want};

kelson_sdk::export_scheduler!(Service);
