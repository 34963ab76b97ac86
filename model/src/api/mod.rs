//! Requests to the kernel, and the reports, views and events that it returns.

pub mod event;
pub mod preview;
pub mod report;
pub mod request;
pub mod tunnel;
pub mod usage;
pub mod view;
