//! Runs the restic of a scheduled test with the lowest CPU and I/O priority.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use kelson_restic::{Access, Error, User};

/// Wraps the user that the store is accessed as, if that is not the agent's.
#[derive(Debug)]
struct LowPriority(Option<Arc<dyn User>>);

pub(super) fn lowered(mut access: Access) -> Access {
    access.user = Some(Arc::new(LowPriority(access.user.take())));
    access
}

impl User for LowPriority {
    fn wrapper(&self, cache: &Path) -> Vec<OsString> {
        // The agent or the shim, which both have this mode. A rootless agent's shim is out of reach
        // from the user namespace of a restore.
        let own = ["/proc/self/exe", "low-priority"].map(OsString::from);
        let inner = self.0.iter().flat_map(|it| it.wrapper(cache));
        own.into_iter().chain(inner).collect()
    }

    fn inspect(&self, check: &dyn Fn() -> Result<bool, Error>) -> Result<bool, Error> {
        self.0.as_ref().map_or_else(check, |it| it.inspect(check))
    }
}
