//! Wraps a core module into a component that imports only the scheduler API.

use std::path::Path;

use anyhow::{Context as _, Result};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// A stub for the WASI functions that language runtimes expect.
const WASI_STUB: &str = include_str!("../quiet.wat");
/// The header of a core module.
const MODULE_MAGIC: &[u8] = b"\0asm\x01\0\0\0";

/// Wraps a toolchain's output unless it is already a component.
pub(super) fn component_of(mut built: Vec<u8>, wit: &Path) -> Result<Vec<u8>> {
    if !built.starts_with(MODULE_MAGIC) {
        return Ok(built);
    }
    let (_, known) = wit_component::metadata::decode(&built)?;
    let world = known.resolve.worlds.get(known.world);
    if world.is_none_or(|world| world.exports.is_empty()) {
        let mut resolve = Resolve::default();
        let (package, _) = resolve.push_path(wit)?;
        let world = resolve.select_world(&[package], Some("framework"))?;
        embed_component_metadata(&mut built, &resolve, world, StringEncoding::UTF8)?;
    }
    let stub = wat::parse_str(WASI_STUB)?;
    (ComponentEncoder::default().validate(true).module(&built))
        .and_then(|encoder| encoder.adapter("wasi_snapshot_preview1", &stub))
        .and_then(|mut encoder| encoder.encode())
        .context("the component must import only the scheduler API, and export a scheduler")
}
