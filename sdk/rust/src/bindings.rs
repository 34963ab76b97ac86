//! The code that is generated from `wit/`: the only place of the SDK that knows the binary
//! interface.

/// Generated from the scheduler API, for [`crate::export_scheduler!`] only.
#[doc(hidden)]
pub mod generated {
    #![allow(warnings, unsafe_code, clippy::restriction, reason = "generated")]
    include!("../generated/framework.rs");
}
