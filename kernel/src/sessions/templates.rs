//! Encodes task templates for agents and caches them, since many tasks share one.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{Index, WorkloadId};
use kelson_model::restart::RestartPolicy;
use kelson_model::template::{File, TaskTemplate};
use kelson_state::{RestartPolicies, State, TaskRef};
use parking_lot::{Mutex, MutexGuard};

use crate::storage::blob_store::BlobStore;

/// Maximum size of a file that is sent inline with its assignment.
pub(crate) const MAX_INLINE_BYTES: usize = 4 << 10;
/// The cache's limits on the number of templates and the size of each.
const MAX_CACHED: usize = 1000;
const MAX_CACHED_BYTES: usize = 8 << 10;

/// Encoded templates by ID. Each is stored with its source, because templates with one ID may
/// differ in fields that do not affect a running task.
type EncodedTemplates = BTreeMap<u64, (Arc<TaskTemplate>, Arc<str>)>;

/// The restart policies and the default readiness port by workload, generation and template, with
/// the index of the state that they were derived from.
type Policies = BTreeMap<(WorkloadId, u64, u32), (Index, RestartPolicies, Option<String>)>;

/// The cache that all sessions share.
#[derive(Debug, Clone, Default)]
pub(crate) struct TemplateCache(Arc<Mutex<EncodedTemplates>>, Arc<Mutex<Policies>>);

impl TemplateCache {
    fn lock(&self) -> MutexGuard<'_, EncodedTemplates> {
        self.0.lock()
    }
}

/// Encodes templates as JSON.
///
/// *Guarantees:* the result is never stale. *Caveats:* a template with large files is not cached,
/// so that each use refreshes the access time of its blobs.
#[derive(Debug, Clone)]
pub(crate) struct TemplateEncoder {
    cache: TemplateCache,
    blobs: BlobStore,
}

impl TemplateEncoder {
    /// Creates an encoder that stores large files in `blobs`.
    pub(crate) fn new(cache: TemplateCache, blobs: BlobStore) -> Self {
        Self { cache, blobs }
    }

    /// Whether all these templates are cached, which suggests that no blob must be stored.
    pub(super) fn are_cached(&self, mut ids: impl Iterator<Item = u64>) -> bool {
        let cache = self.cache.lock();
        ids.all(|id| cache.contains_key(&id))
    }

    /// The restart policy and the default readiness port of a task. A change of policy changes its
    /// tasks, and the port counts only at the start, so what was derived since the task's last
    /// change still holds.
    pub(super) fn policies(
        &self,
        state: &State,
        task: TaskRef<'_>,
    ) -> (Option<RestartPolicy>, Option<String>) {
        let mut cache = self.cache.1.lock();
        if cache.len() > MAX_CACHED {
            cache.clear();
        }
        let key = (task.workload(), task.generation(), task.template());
        let derive = || {
            let port = state.default_readiness_port(task);
            (state.index, RestartPolicies::default(), port)
        };
        let entry = cache.entry(key).or_insert_with(derive);
        if !(task.changed()..=state.index).contains(&entry.0) {
            *entry = derive();
        }
        let (_, policies, port) = entry;
        (policies.of(state, task), port.clone())
    }

    /// Encodes the template `id`. Blocks on the disk when a file's content is first stored.
    pub(super) fn encode(&self, id: u64, template: &Arc<TaskTemplate>) -> Arc<str> {
        if let Some((known, text)) = self.cache.lock().get(&id)
            && (Arc::ptr_eq(known, template) || known == template)
        {
            return Arc::clone(text);
        }
        let text = |template: &TaskTemplate| -> Arc<str> {
            let text = serde_json::to_string(template);
            text.unwrap_or_default().into()
        };
        if template.files().any(is_long) {
            return text(&with_blobs(template, &self.blobs));
        }
        let text = text(template);
        if text.len() <= MAX_CACHED_BYTES {
            let mut cache = self.cache.lock();
            if cache.len() >= MAX_CACHED {
                cache.clear();
            }
            cache.insert(id, (Arc::clone(template), Arc::clone(&text)));
        }
        text
    }
}

fn is_long(file: &File) -> bool {
    let content = file.content.as_ref();
    content.is_some_and(|content| content.len() > MAX_INLINE_BYTES)
}

/// Moves a template's large files into blobs. A file that cannot be stored stays inline.
fn with_blobs(template: &TaskTemplate, blobs: &BlobStore) -> TaskTemplate {
    let mut template = template.clone();
    let of_steps = template
        .init
        .iter_mut()
        .flat_map(|step| &mut step.run.files);
    for file in of_steps
        .chain(&mut template.run.files)
        .filter(|file| is_long(file))
    {
        let Some(content) = file.content.take() else {
            continue;
        };
        match blobs.put(content.as_bytes()) {
            Ok(digest) => file.digest = Some(digest),
            Err(error) => {
                tracing::warn!(%error, path = file.path, "file contents are sent with the assignment");
                file.content = Some(content);
            }
        }
    }
    template
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn templates_without_blobs_are_cached_and_never_stale() {
        let folder = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(folder.path()).unwrap();
        let templates = TemplateEncoder::new(TemplateCache::default(), blobs);
        let of = |spec: serde_json::Value| Arc::new(TaskTemplate::from_spec(&spec, "").unwrap());
        let id = |template: &TaskTemplate| template.content_id();

        let plain = of(json!({"run": {"command": "true"}}));
        assert!(!templates.are_cached([id(&plain)].into_iter()));
        let text = templates.encode(id(&plain), &plain);
        assert!(templates.are_cached([id(&plain)].into_iter()));
        let twin = Arc::new(TaskTemplate::clone(&plain));
        assert!(Arc::ptr_eq(&text, &templates.encode(id(&twin), &twin)));

        let patient = json!({"run": {"command": "true"}, "unreachable": {"replaceAfter": "never"}});
        let patient = of(patient);
        assert_eq!(id(&patient), id(&plain));
        let text = templates.encode(id(&patient), &patient);
        assert_eq!(
            serde_json::from_str::<TaskTemplate>(&text).unwrap(),
            *patient
        );

        let files = json!([{"path": "long", "content": "x".repeat(MAX_INLINE_BYTES + 1)}]);
        let long = of(json!({"run": {"command": "true", "files": files}}));
        let text = templates.encode(id(&long), &long);
        assert!(text.contains("sha256:") && !text.contains("xxx"), "{text}");
        assert!(!templates.are_cached([id(&long)].into_iter()));
    }
}
