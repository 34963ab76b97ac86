//! Finds immutable options that were changed by editing an overlay, which bypasses `upgrade`.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_reconciler::InstancePath;
use kelson_reconciler::source::ManifestSource;

use crate::error::Error;
use crate::instance::Instance;
use crate::repository::Repository;

/// One warning for each immutable option whose value differs between two revisions.
///
/// Instances that are new or unreadable have nothing to compare; validation reports the latter.
pub fn immutable_option_warnings(before: &Repository, after: &Repository) -> Vec<Fault> {
    let names = after.instance_names().unwrap_or_default();
    let compared = names
        .iter()
        .filter_map(|it| compare(before, after, it).ok());
    compared.flatten().map(|(_, warning)| warning).collect()
}

/// The immutable options of one instance that differ between an old and a new commit.
pub fn changed_immutable_options(
    instance: &InstancePath,
    commits: [Arc<dyn ManifestSource>; 2],
) -> Vec<String> {
    let [before, after] = commits.map(|it| Repository::new(it, &instance.directory));
    let changed = compare(&before, &after, &instance.name).unwrap_or_default();
    changed.into_iter().map(|(option, _)| option).collect()
}

/// Each changed option, with its warning.
fn compare(
    before: &Repository,
    after: &Repository,
    name: &str,
) -> Result<Vec<(String, Fault)>, Error> {
    let (old, new) = (Instance::read(before, name)?, Instance::read(after, name)?);
    let (old_values, new_values) = (old.values()?, new.values()?);
    let mut warnings = Vec::new();
    for (key, option) in new.package.options() {
        if let Some((from, to)) = old_values.get(key).zip(new_values.get(key))
            && option.immutable
            && !option.is_same(from, to)
        {
            let warning = Fault::for_file(
                Code::SuspiciousValue,
                new.overlay(),
                format!(
                    "the option \"{key}\" of {name} is immutable, but changes from {from} to {to}"
                ),
                "restore its value or install another instance; the change can lose data, so the \
                 cluster holds it until `kelson confirm`",
            );
            warnings.push((key.to_owned(), warning));
        }
    }
    Ok(warnings)
}
