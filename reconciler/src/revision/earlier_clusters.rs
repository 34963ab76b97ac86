//! Finds the clusters that earlier commits have assigned an Environment to. A new cluster has not
//! seen those commits, and would otherwise start an Environment that still runs elsewhere.
//!
//! *Caveats*: it reads the file that declares the Environment now. A declaration that is generated,
//! or is in another repository, gives an incomplete result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kelson_model::declared::source_key;
use kelson_model::id::Revision;
use kelson_model::ownership::EarlierClusters;
use kelson_reconciler_core::manifest::{instance_cluster, written_cluster};

use crate::observed::mirror::Mirror;
use crate::source::{FileHistory, GitSource};

/// Maximum number of versions that are read.
const MAX_VERSIONS: usize = 200;
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of names that are reported.
const MAX_NAMES: usize = 32;

/// Where an Environment is declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Declared {
    revision: Revision,
    /// The manifest's file and name; for an instance, those of its fleet.
    file: String,
    name: String,
    instance_file: Option<String>,
}

impl Declared {
    /// `None` if the source does not come from a file.
    pub(crate) fn of(source: &str, mirror: &Mirror) -> Option<Self> {
        let object = |source: &str| mirror.all_objects().get(&source_key(source)?);
        let row = mirror.instance(source);
        let manifest = object(row.map_or(source, |it| it.fleet.as_str()))?;
        let own = object(source)?;
        Some(Self {
            revision: own.revision.clone()?,
            file: manifest.origin.as_ref()?.file.clone(),
            name: manifest.key.name.clone(),
            instance_file: row.and_then(|it| it.instance.file()).map(str::to_owned),
        })
    }

    /// Its `cluster` at a commit; `None` if it is not declared there.
    fn cluster_at(&self, git: &GitSource, revision: &Revision) -> Option<Option<String>> {
        let read = |path: &str| git.blob_at(revision, path).ok().map(|it| it.bytes);
        let written = written_cluster(&read(&self.file)?, &self.name)?;
        match &self.instance_file {
            Some(path) => Some(instance_cluster(&read(path)?).or(written)),
            None => Some(written),
        }
    }

    /// Reads its history. Blocks.
    pub(crate) fn earlier_clusters(&self, git: &GitSource) -> EarlierClusters {
        let files = Vec::from_iter([&self.file].into_iter().chain(&self.instance_file));
        let files = Vec::from_iter(files.into_iter().map(String::as_str));
        let history = FileHistory::new(git, files.iter().copied(), Instant::now() + TIME_LIMIT);
        let changes = history.changes(&files, (&self.revision, None), MAX_VERSIONS);
        let changes = changes.unwrap_or_else(|error| {
            tracing::debug!(%error, "the history of an Environment is unknown");
            Vec::new()
        });
        let revisions = changes.iter().map(|it| &it.commit.revision);
        let values: BTreeSet<_> = revisions
            .filter_map(|it| self.cluster_at(git, it))
            .collect();
        let is_generated = |it: &String| it.contains("$(");
        let names = values.iter().flatten().filter(|it| !is_generated(it));
        EarlierClusters {
            names: names.take(MAX_NAMES).cloned().collect(),
            was_everywhere: values.contains(&None),
            is_complete: (1..=MAX_NAMES).contains(&values.len())
                && changes.len() < MAX_VERSIONS
                && !history.is_late()
                && !values.iter().flatten().any(is_generated),
        }
    }
}
