//! The effects of a rollback that its changed fields do not make evident.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::history::Change;
use kelson_model::template::TaskTemplate;
use kelson_state::object::Object;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The plan of a rollback, with its warnings.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
pub struct WithWarnings<T> {
    /// The plan.
    #[serde(flatten)]
    pub plan: T,
    /// Messages to show before the rollback is confirmed.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Warns of each volume that a workload has now, and not in the generation `target`.
pub(super) fn detached_volumes(object: &Object, target: u64) -> Vec<String> {
    let restored = object.generation_of(target).into_iter();
    let kept = volumes(restored.flat_map(|it| &it.templates));
    let warning = |volume: &String| {
        format!(
            "this detaches {volume} from {}; tasks start without its data, which stays on disk",
            object.key
        )
    };
    volumes(object.newest_templates())
        .difference(&kept)
        .map(warning)
        .collect()
}

fn volumes<'a>(templates: impl Iterator<Item = &'a Arc<TaskTemplate>>) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for template in templates {
        all.extend(
            template
                .volumes
                .iter()
                .map(|it| format!("volume '{}'", it.name)),
        );
        for name in template.shared_volumes() {
            all.insert(format!("shared volume '{name}'"));
        }
    }
    all
}

/// Warns if reverting these changes ends a rollback of their object, by changing its release.
pub(super) fn ended_undo(object: &Object, reverted: &[&Change]) -> Option<String> {
    let status = &object.rollback.as_ref()?.status;
    let is_release = |it: &&Change| it.release == it.generation || it.release == 0;
    reverted.iter().any(is_release).then(|| {
        format!(
            "this ends the undo of {} ({status}); unpinning deploys the release in git again",
            object.key
        )
    })
}
