//! Limits backups and restores to the task user's access, since a manifest chooses their store.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use kelson_restic::{Access, Error, User};
use kelson_shim::account::Account;

use crate::shim_binary;

#[derive(Debug)]
struct TaskUser(Account);

/// Applies the agent's task user, if it has one.
pub(crate) fn restrict(mut access: Access, task_user: Option<&Account>) -> Access {
    if let Some(account) = task_user {
        access.user = Some(Arc::new(TaskUser(account.clone())));
    }
    access
}

impl User for TaskUser {
    fn wrapper(&self, cache: &Path) -> Vec<OsString> {
        vec![
            shim_binary::path_for_children().into(),
            "ns-run-as".into(),
            serde_json::json!(self.0).to_string().into(),
            cache.into(),
        ]
    }

    fn inspect(&self, check: &dyn Fn() -> Result<bool, Error>) -> Result<bool, Error> {
        self.0.impersonate(|| Ok(check()))?
    }
}
