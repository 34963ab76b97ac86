//! Fixtures that the tests of `kelson-state` and `kelson-scheduling` share.
#![expect(dead_code, reason = "each test binary uses a subset")]

pub(crate) mod clusters;
pub(crate) mod framework_upgrades;
pub(crate) mod frameworks;
pub(crate) mod generator;
pub(crate) mod pipeline;
pub(crate) mod source_reports;
pub(crate) mod sources;
pub(crate) mod world;
