//! Finds the updates of a plan that change immutable options of installed packages.
//!
//! The package manager owns the format and depends on this crate, so the host supplies the
//! comparison.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::source::SourceRecord;
use kelson_reconciler_core::plan::{ImmutableChange, Plan, StepKind};

use crate::observed::mirror::Mirror;
use crate::source::{GitSource, ManifestSource};
use crate::sync::retry::{PassError, blocking};

/// Lists the immutable options of an instance that differ between an old and a new commit.
pub type CompareOptions = fn(&InstancePath, [Arc<dyn ManifestSource>; 2]) -> Vec<String>;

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

/// Checks the plans of one sync loop.
pub(crate) struct OptionGuard {
    git: Arc<GitSource>,
    compare: CompareOptions,
}

impl OptionGuard {
    pub(crate) fn new(git: Arc<GitSource>, compare: CompareOptions) -> Self {
        Self { git, compare }
    }

    /// Compares a new revision with those that its updated objects were accepted from. The source's
    /// applied revision is no baseline: an error may have kept its options from being deployed.
    pub(crate) async fn changes(
        &self,
        (revision, plan): (&Revision, &Plan),
        record: &SourceRecord,
        mirror: &Mirror,
    ) -> Result<Vec<ImmutableChange>, PassError> {
        let mut updated: BTreeMap<(InstancePath, Revision), Vec<ObjectKey>> = BTreeMap::new();
        for step in plan
            .all_steps()
            .filter(|it| it.kind == StepKind::Update && !it.is_drift)
        {
            let instance = step
                .origin
                .as_ref()
                .and_then(|it| InstancePath::containing(&it.file));
            let live = mirror.objects().get(&step.object);
            if let Some(baseline) = instance.zip(live.and_then(|it| it.revision.clone())) {
                updated
                    .entry(baseline)
                    .or_default()
                    .push(step.object.clone());
            }
        }
        // Later waves need no second confirmation.
        if updated.is_empty() || record.applied.as_ref() == Some(revision) {
            return Ok(Vec::new());
        }
        let (git, compare, revision) = (Arc::clone(&self.git), self.compare, revision.clone());
        blocking(move || {
            let files = |it| Arc::new(git.at(it)) as Arc<dyn ManifestSource>;
            let mut changes = Vec::new();
            for ((instance, accepted), objects) in updated {
                for option in compare(&instance, [accepted, revision.clone()].map(files)) {
                    changes.extend(objects.iter().map(|object| ImmutableChange {
                        object: object.clone(),
                        option: format!("\"{option}\" in {}", instance.overlay()),
                    }));
                }
            }
            changes
        })
        .await
    }
}
