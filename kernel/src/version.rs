//! The release version of this binary.

/// A marker, the version, and padding. The test kit overwrites the version in a copy of the
/// executable, which gives upgrade tests a newer release without a second build.
static STAMP: &str = concat!(
    "kelson-version-stamp=",
    env!("CARGO_PKG_VERSION"),
    "        "
);

/// The release version, such as `0.2.0`.
pub fn version() -> &'static str {
    if cfg!(feature = "faults") {
        return "1000.0.0";
    }
    let stamp = std::hint::black_box(STAMP);
    stamp.rsplit('=').next().unwrap_or_default().trim_end()
}
