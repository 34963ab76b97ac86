//! The embedded components.

/// A built-in scheduler.
#[derive(Debug, Clone, Copy)]
pub struct Bundled {
    /// The name of its framework, `service`.
    pub name: &'static str,
    /// Its component.
    pub component: &'static [u8],
    /// The component's answer to `describe`, so that callers need not compile it just for that. A
    /// test checks that they match.
    pub description: &'static str,
}

/// All built-in schedulers, in the build script's order.
pub static ALL: &[Bundled] = include!(concat!(env!("OUT_DIR"), "/all.rs"));

/// The components that packages of the built-in catalog ship, by their paths in the catalog.
pub static CATALOG_FILES: &[(&str, &[u8])] = &[(
    "spark-scheduler/base/spark-scheduler.wasm",
    include_bytes!(concat!(env!("OUT_DIR"), "/spark.wasm")),
)];

/// The component of a built-in framework.
pub fn component(name: &str) -> Option<&'static [u8]> {
    let bundled = ALL.iter().find(|bundled| bundled.name == name)?;
    Some(bundled.component)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_scheduler_is_a_component() {
        assert!(component("service").is_some());
        for bundled in ALL {
            // The magic number, then version 13 in layer 1: a component, not a core module.
            let begin = b"\0asm\x0d\x00\x01\x00";
            assert!(bundled.component.starts_with(begin), "{}", bundled.name);
        }
    }

    #[test]
    fn no_built_in_scheduler_has_a_wasi_import() {
        for bundled in ALL {
            let has_wasi = bundled.component.windows(5).any(|bytes| bytes == b"wasi:");
            assert!(!has_wasi, "{}", bundled.name);
        }
    }
}
