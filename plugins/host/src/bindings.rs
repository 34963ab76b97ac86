//! The generated host bindings of the scheduler API in `wit/`.

wasmtime::component::bindgen!({
    path: "../../wit",
    world: "framework",
    imports: { default: trappable },
    additional_derives: [serde::Serialize],
});

pub(crate) use kelson::scheduler::{clock, limits, log, outcome, state, tables};
