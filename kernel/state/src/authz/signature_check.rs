//! Makes a manual edit or an undo conditional on the image signatures that were verified for it.
//!
//! *Flow*: `apply` cannot ask a registry. A member verifies the edit's [`SignatureCheck`], and puts
//! its fingerprint into the entry. `apply` derives the check again, and compares the two.
//! *Guarantees*: an edit adds only images that were verified with the keys in effect at its entry.
//! *Caveats*: an image that a task of the workload still runs is not added, so a rollout can be
//! aborted without a registry.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::Digester;
use kelson_model::image_pins::{ImageQuery, images_of, unpin_changed};
use kelson_model::object::Namespace;
use kelson_model::request::Refusal;
use kelson_model::task_security::KeyRule;

use crate::command::Command;
use crate::reply::refusal;
use crate::state::State;

/// The signatures that a manual edit or an undo needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignatureCheck {
    /// The namespace of the edited object.
    pub namespace: Namespace,
    /// The rules of that namespace and its ancestors.
    pub rules: Vec<KeyRule>,
    /// The images that the edit adds.
    pub images: Vec<ImageQuery>,
}

impl SignatureCheck {
    /// The SHA-256 hash of its keys and images. Log entries contain it, so it must not change.
    pub fn fingerprint(&self) -> [u8; 32] {
        let keys = Vec::from_iter(self.rules.iter().map(|it| &it.keys));
        let images = Vec::from_iter(self.images.iter().map(|it| &it.image));
        let mut digester = Digester::default();
        digester.update(serde_json::json!([keys, images]).to_string().as_bytes());
        digester.finish().to_bytes()
    }
}

impl Command {
    /// What must be verified before it is applied to this state; `None` if nothing.
    pub fn signature_check(&self, state: &State) -> Option<SignatureCheck> {
        let (key, path) = match self {
            Self::SetField(set) => (&set.object, Some(set.path.as_str())),
            Self::UndoRollout(undo) => (&undo.object, None),
            _ => return None,
        };
        let rules = state.key_rules(&key.namespace);
        if rules.is_empty() || !state.has(Feature::ImageKeys) {
            return None;
        }
        let (object, reader) = (state.objects.get(key)?, state.template_reader(key));
        let (before, mut after) = (object.spec.value(), self.manual_change(state)?.1.value());
        let programs = reader.programs(&after);
        if let Some(path) = path {
            unpin_changed(&before, &mut after, path.strip_prefix("/spec")?, &programs);
        }
        let mut known = images_of(&before, &reader.programs(&before));
        let live = object.workload.into_iter();
        let live = live.flat_map(|it| state.live_tasks_of(it));
        let running = live.filter(|it| it.stop().is_none());
        for number in BTreeSet::from_iter(running.map(|it| it.generation())) {
            if let Some(generation) = object.generation_of(number) {
                let spec = generation.spec.value();
                known.extend(images_of(&spec, &reader.programs(&spec)));
            }
        }
        let mut images = Vec::from_iter(images_of(&after, &programs).into_iter().map(|it| it.1));
        images.retain(|new| known.iter().all(|it| it.1.image != new.image));
        (!images.is_empty()).then(|| SignatureCheck {
            namespace: key.namespace.clone(),
            rules,
            images,
        })
    }

    /// Checks that `passed` is the fingerprint of the check that it needs now, if it needs one.
    ///
    /// # Errors
    /// Other images or keys were verified, or none.
    pub(crate) fn require_signature_check(
        &self,
        state: &State,
        passed: Option<[u8; 32]>,
    ) -> Result<(), Refusal> {
        let needed = self.signature_check(state);
        if needed.is_none_or(|it| Some(it.fingerprint()) == passed) {
            return Ok(());
        }
        Err(refusal(
            Code::SecurityViolation,
            "the object or security.imageKeys changed while the image signatures were checked",
            "nothing was changed; repeat the command",
        ))
    }
}
