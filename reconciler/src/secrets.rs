//! Whether the secrets that objects name can be opened: one that cannot is a fault of its manifest,
//! before any task is replaced for it.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::secret::SecretName;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{LoadedObject, fault_at};

use crate::source::ManifestSource;
use crate::validator::{Unusable, Validator};

/// Most files that are remembered as good.
const REMEMBERED: usize = 100_000;

/// The files of secrets that were found good.
#[derive(Debug, Default)]
pub(crate) struct Secrets(BTreeSet<(SecretName, Digest)>);

impl Secrets {
    /// What is wrong with the secrets of an object, and whether that may pass. `find` gives the
    /// digest of a path that the commit has.
    pub(crate) fn check(
        &mut self,
        object: &LoadedObject,
        find: impl Fn(&str) -> Option<Digest>,
        source: &dyn ManifestSource,
        validator: &dyn Validator,
    ) -> Vec<(Fault, bool)> {
        let mut faults = Vec::new();
        for need in &object.needs {
            let Some(secret) = &need.secret else { continue };
            let found = need.paths.iter().find_map(|it| Some((it, find(it)?)));
            let Some((path, digest)) = found else {
                continue;
            };
            let known = (secret.clone(), digest);
            if self.0.contains(&known) {
                continue;
            }
            let file = source.read_at(path).map_err(|error| Unusable {
                why: error.to_string(),
                may_pass: error.may_pass(),
            });
            let checked = file.and_then(|file| validator.check_secret(secret, &file.bytes));
            let Err(Unusable { why, may_pass }) = checked else {
                if self.0.len() >= REMEMBERED {
                    self.0.clear();
                }
                self.0.insert(known);
                continue;
            };
            let message = format!("the secret {secret}, in {path}, cannot be used: {why}");
            let SecretName { namespace, name } = secret;
            let hint = format!(
                "`kelson secret encrypt {name} -n {namespace}` makes it anew; docs/errors/{}.md has other cures",
                Code::BadSecret.id()
            );
            let fault = fault_at(object, &need.pointer, Code::BadSecret, message, hint);
            faults.push((fault, may_pass));
        }
        faults
    }
}
