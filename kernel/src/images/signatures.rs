//! Verifies the signatures that namespaces require of their images.
//!
//! *Guarantees*: a manual edit adds no unsigned image, whichever client makes it.
//! *Caveats*: `apply` cannot ask a registry, so the check precedes the proposal, and can miss a
//! rule that is committed at the same moment.

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::image_pins::{
    Delay, ImageQuery, RegistryFailure, SecretFiles, images_of, unpin_changed,
};
use kelson_model::object::Namespace;
use kelson_model::request::{Refusal, Request, SetField};
use kelson_model::task_security::KeyRule;
use kelson_state::authz::Requester;
use kelson_state::command::Command;
use kelson_trust::Plaintext;

use super::resolve::in_time;
use crate::handle::kernel::Kernel;

impl Kernel {
    /// The signatures that a namespace and its ancestors require.
    pub fn key_rules(&self, namespace: &Namespace) -> Vec<KeyRule> {
        let state = self.state();
        let rule = |path: &str| state.declared(path)?.security.as_ref()?.key_rule(path);
        namespace.ancestors().filter_map(rule).collect()
    }

    /// Checks that an image, named by digest, has a signature for each rule. Returns the digest.
    ///
    /// # Errors
    /// It has no digest or lacks a signature, or the registry cannot be asked.
    pub async fn verify_image(
        &self,
        namespace: &Namespace,
        query: &ImageQuery,
        files: &SecretFiles,
        rules: &[KeyRule],
    ) -> Result<Digest, RegistryFailure> {
        let (image, registries) = (&query.image, &self.config().registries);
        for rule in rules {
            let secret = self.pull_secret(namespace, query, files).await?;
            let secret = secret.as_ref().map(Plaintext::expose);
            in_time(image, registries.verify(image, secret, rule)).await?;
        }
        let digest = image.split_once('@').and_then(|it| it.1.parse().ok());
        digest.ok_or_else(|| Delay::failure(format!("image \"{image}\" has no digest")).into())
    }

    /// The refusal of a manual edit that adds an image without a required signature.
    pub(crate) async fn signature_refusal(
        &self,
        who: &Requester,
        request: &Request,
    ) -> Option<Refusal> {
        let Request::SetField(set) = request else {
            return None;
        };
        let namespace = &set.object.namespace;
        let (rules, files) = (self.key_rules(namespace), SecretFiles::new());
        if rules.is_empty() {
            return None;
        }
        let added = self.added_images(who, set)?;
        for query in &added {
            if let Err(failure) = self.verify_image(namespace, query, &files, &rules).await {
                return Some(Refusal {
                    code: Code::SecurityViolation.into(),
                    message: failure.delay.message,
                    hint: "nothing was changed".to_owned(),
                });
            }
        }
        None
    }

    /// The images that a request adds to an object. A caller without the role for it gets `None`,
    /// and so cannot make this member contact a registry; its request is refused later.
    fn added_images(&self, who: &Requester, set: &SetField) -> Option<Vec<ImageQuery>> {
        let (state, command) = (self.state(), Command::from(Request::SetField(set.clone())));
        let (role, scope) = command.required_role(&state)?;
        self.rules(&state).authorize(who, &[role], &scope).ok()?;
        let (key, after) = command.manual_change(&state)?;
        let (before, mut after) = (state.objects.get(key)?.spec.value(), after.value());
        let reader = state.template_reader(key);
        let (programs, pointer) = (reader.programs(&after), set.path.strip_prefix("/spec")?);
        unpin_changed(&before, &mut after, pointer, &programs);
        let known = images_of(&before, &reader.programs(&before));
        let images = images_of(&after, &programs).into_iter().map(|it| it.1);
        let added = images.filter(|new| known.iter().all(|it| it.1.image != new.image));
        Some(added.collect())
    }
}
