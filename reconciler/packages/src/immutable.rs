//! Lists the immutable options of an instance for the reconciler, which holds a change of one.

use std::sync::Arc;

use kelson_reconciler::source::ManifestSource;
use kelson_reconciler::{ImmutableOption, InstancePath};

use crate::error::Error;
use crate::instance::Instance;
use crate::repository::Repository;

/// The immutable options of one instance, with their changes between an old and a new commit.
///
/// An instance that is new or unreadable has nothing to compare; validation reports the latter.
pub fn immutable_options(
    instance: &InstancePath,
    commits: [Arc<dyn ManifestSource>; 2],
) -> Vec<ImmutableOption> {
    let [before, after] = commits.map(|it| Repository::new(it, &instance.directory));
    compare(&before, &after, &instance.name).unwrap_or_default()
}

fn compare(
    before: &Repository,
    after: &Repository,
    name: &str,
) -> Result<Vec<ImmutableOption>, Error> {
    let (old, new) = (Instance::read(before, name)?, Instance::read(after, name)?);
    let (old_values, new_values) = (old.values()?, new.values()?);
    let immutable = new
        .package
        .options()
        .into_iter()
        .filter(|(_, option)| option.immutable);
    let options = immutable.filter_map(|(key, option)| {
        let (from, to) = old_values.get(key).zip(new_values.get(key))?;
        Some(ImmutableOption {
            name: key.to_owned(),
            change: (!option.is_same(from, to)).then(|| [from.to_string(), to.to_string()]),
        })
    });
    Ok(options.collect())
}
