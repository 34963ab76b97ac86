//! What a source needs a grant for in a task: access to the files of its node.

use super::{Tenancy, source_name};
use crate::task_security::programs;
use crate::template::{SandboxLevel, TaskTemplate};

impl Tenancy {
    /// How to do without access to the node, or to grant it.
    pub const HOST_ACCESS_HINT: &str =
        "remove it, or set `spec.may.hostAccess: true` where the source is declared";

    /// The fields of a template that it may not set, each as a JSON pointer and a reason. They
    /// would expose the volumes and secrets of other namespaces, so a source that has every
    /// namespace needs no grant.
    pub fn host_access_denials(&self, template: &TaskTemplate) -> Vec<(String, String)> {
        let mut chain = self.chain.iter();
        let Some((declaring, _)) =
            chain.find(|(_, may)| may.namespaces.is_some() && !may.host_access)
        else {
            return Vec::new();
        };
        let denial = |what: &str| format!("{} has no grant for {what}", source_name(declaring));
        let mut found = Vec::new();
        if template.run.sandbox == Some(SandboxLevel::None) {
            found.push(("/run/sandbox".to_owned(), denial("`sandbox: none`")));
        }
        for (at, run) in programs(template) {
            for (index, mount) in run.mounts.iter().enumerate() {
                found.extend(mount.host_path.as_ref().map(|path| {
                    let reason = denial(&format!("the hostPath \"{path}\""));
                    (format!("{at}/mounts/{index}/hostPath"), reason)
                }));
            }
        }
        found
    }
}
