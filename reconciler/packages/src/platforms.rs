//! Compares the platforms of a package's conda lockfiles with the architectures of the agents.

use std::collections::{BTreeMap, BTreeSet};

use kelson_reconciler_core::manifest::decode_lossy;

use crate::instance::Instance;

/// Conda's platforms, each with the value of an agent's `runtime.arch`.
const PLATFORMS: [(&str, &str); 2] = [("linux-64 ", "x86_64"), ("linux-aarch64 ", "aarch64")];

impl Instance {
    /// The architectures that it pins conda packages for. Empty if it needs none in particular.
    pub(crate) fn architectures(&self) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        // An image replaces the distribution, but not the package's Java.
        let has_image = self.set.get("image").is_some_and(|it| it != "");
        let suffix = if has_image { "/java.lock" } else { ".lock" };
        for (path, bytes) in &self.package.files {
            if path.ends_with(suffix) && !path.starts_with("tests/") {
                let text = decode_lossy(bytes);
                let is_pinned = |prefix| text.lines().any(|it| it.starts_with(prefix));
                found.extend(PLATFORMS.iter().filter(|it| is_pinned(it.0)).map(|it| it.1));
            }
        }
        found
    }

    /// Why no agent can install those packages. An older agent reports no architecture.
    pub(crate) fn missing_platform(&self, agents: &[BTreeMap<String, String>]) -> Option<String> {
        let pinned = self.architectures();
        let mut present = agents.iter().map(|it| it.get("runtime.arch"));
        let is_possible = present.any(|it| it.is_none_or(|it| pinned.contains(it.as_str())));
        (!is_possible && !pinned.is_empty() && !agents.is_empty()).then(|| {
            format!(
                "{} pins its software only for {}, and no agent has that architecture",
                self.name,
                Vec::from_iter(pinned).join(" and ")
            )
        })
    }
}
