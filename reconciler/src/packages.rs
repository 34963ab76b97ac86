//! Detects changes to the immutable options of installed packages.
//!
//! The package manager owns the format and depends on this crate, so the host supplies the options.

use std::sync::Arc;

use kelson_model::text::truncate;
use kelson_reconciler_core::manifest::{LoadedObject, is_within};

use crate::source::ManifestSource;

/// Maximum length of a value in a message.
const MAX_VALUE_LENGTH: usize = 100;

/// Lists the immutable options of an instance, given an old and a new commit.
pub type CompareOptions = fn(&InstancePath, [Arc<dyn ManifestSource>; 2]) -> Vec<ImmutableOption>;

/// An immutable option of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImmutableOption {
    /// Its name, which is also that of its variable.
    pub name: String,
    /// The old and new value, if the instance's own overlay or profile changes it.
    pub change: Option<[String; 2]>,
}

/// The location of an installed package: `DIRECTORY/packages/NAME/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct InstancePath {
    /// Empty for the repository root, otherwise with a trailing slash.
    pub directory: String,
    /// The instance's name.
    pub name: String,
}

impl InstancePath {
    /// The instance that a file would belong to, judging by its path.
    pub(crate) fn containing(file: &str) -> Option<Self> {
        let file = format!("/{file}");
        let (directory, rest) = file.rsplit_once("/packages/")?;
        Some(Self {
            directory: format!("{directory}/").strip_prefix('/')?.to_owned(),
            name: rest.split_once('/')?.0.to_owned(),
        })
    }

    /// The path of the user's overlay.
    pub(crate) fn overlay(&self) -> String {
        format!("{}packages/{}.yaml", self.directory, self.name)
    }
}

/// Describes how an update changes an option: in the instance, in an outer overlay, or with a patch
/// of a field that has the option's value.
pub(crate) fn changed_option(
    instance: &InstancePath,
    option: &ImmutableOption,
    old: Option<&LoadedObject>,
    new: &LoadedObject,
) -> Option<String> {
    let name = &option.name;
    let values = |from: &str, to: &str| {
        let [from, to] = [from, to].map(|it| truncate(it, MAX_VALUE_LENGTH));
        format!("changes from {from} to {to}")
    };
    let vendored = format!("{}packages/{}", instance.directory, instance.name);
    let is_outer = |file: &str| file != instance.overlay() && !is_within(file, &vendored);
    let overridden = || {
        let ((from, old_file), (to, new_file)) = old?.variable(name).zip(new.variable(name))?;
        let file = [new_file, old_file].into_iter().find(|it| is_outer(it))?;
        (from != to).then(|| format!("{} in {file}", values(from, to)))
    };
    // A field that takes the option in one version, and a value of the user's in the other.
    let patched = |plain: &LoadedObject, other: &LoadedObject| {
        let (uses, remaining) = (plain.uses_of(name), other.uses_of(name));
        let document = other.document();
        let mut lost = uses.iter().filter(|_| remaining.len() < uses.len());
        lost.find_map(|(pointer, value)| {
            let (file, written) = (other.origin_of(pointer).file, document.pointer(pointer));
            let is_patch = match written {
                Some(_) => !is_within(&file, &vendored),
                None => plain.has_same_base(other, &vendored),
            };
            (is_patch && written != Some(value))
                .then(|| format!("a patch changes {pointer} of {}", new.desired.key))
        })
    };
    let how = (option.change.as_ref().map(|[from, to]| values(from, to)))
        .or_else(overridden)
        .or_else(|| patched(old?, new))
        .or_else(|| patched(new, old?))?;
    Some(format!(
        "the option \"{name}\" of {} is immutable, but {how}, which can lose data",
        instance.name
    ))
}
