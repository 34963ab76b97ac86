//! The generated side of the scheduler API: all that is used of the SDK.

pub(crate) use kelson_sdk::__generated::{exports, kelson};

// The export names hold `:` and `#`, which native linkers do not take.
#[cfg(target_arch = "wasm32")]
use crate::crew::Scheduler;
#[cfg(target_arch = "wasm32")]
kelson_sdk::__generated::export_generated!(Scheduler);
