//! Checks that referenced secrets can be decrypted, so that a bad one fails its manifest before any
//! task is replaced.

use kelson_model::code::Code;
use kelson_model::secret::{SecretName, SecretStorage};
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{FileReference, LoadedObject, diagnostic_at};

use super::validator::{UnusableSecret, Validator};
use crate::source::ManifestSource;

/// The errors of an object's secrets, each with whether it may be transient. `exists` reports which
/// paths the commit has.
pub(crate) fn check_secrets(
    object: &LoadedObject,
    exists: impl Fn(&str) -> bool,
    source: &dyn ManifestSource,
    validator: &dyn Validator,
) -> Vec<(Fault, bool)> {
    let check = |file_ref: &FileReference| {
        let secret = file_ref.secret.as_ref()?;
        let path = file_ref.paths.iter().find(|path| exists(path))?;
        let file = source.read_at(path).map_err(|error| UnusableSecret {
            why: error.to_string(),
            is_transient: error.is_transient(),
        });
        let checked = file.and_then(|file| validator.check_secret(secret, &file.bytes));
        let UnusableSecret { why, is_transient } = checked.err()?;
        let message = format!("the secret {secret}, in {path}, cannot be used: {why}");
        let (SecretName { namespace, name }, code) = (secret, Code::BadSecret);
        let fix = match path.ends_with(SecretStorage::OnMembers.extension()) {
            true => "give its value to each member, which needs no commit".to_owned(),
            false => format!("re-create it with `kelson secret encrypt {name} -n {namespace}`"),
        };
        let hint = format!("{fix}; `kelson explain {}` lists other fixes", code.id());
        Some((
            diagnostic_at(object, &file_ref.pointer, code, message, hint),
            is_transient,
        ))
    };
    object.file_refs.iter().filter_map(check).collect()
}
