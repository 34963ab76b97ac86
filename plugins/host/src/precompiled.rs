//! Deserializes precompiled code. This is the only place that loads native code without validation.
#![expect(
    unsafe_code,
    reason = "wasmtime cannot check compiled code; only what this program compiled, here or in a child, is handed over"
)]

use wasmtime::Engine;
use wasmtime::component::Component;

/// Loads a component that an engine with the same compatibility hash has compiled.
///
/// The caller must ensure that `code` is exactly what [`Engine::precompile_component`] returned.
pub(crate) fn component(engine: &Engine, code: &[u8]) -> wasmtime::Result<Component> {
    // SAFETY: the bytes come from this process's engine, or from a file that this binary wrote to a
    // directory that is private to the user. The checksum of a cached file was just verified.
    unsafe { Component::deserialize(engine, code) }
}
