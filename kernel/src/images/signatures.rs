//! Verifies the signatures that namespaces require of their images.
//!
//! *Guarantees*: a manual edit or an undo adds no unsigned image, whichever client makes it.
//! `apply` refuses one whose images or keys differ from those that were verified here.

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery, RegistryFailure, SecretFiles};
use kelson_model::object::Namespace;
use kelson_model::request::{Refusal, Request};
use kelson_model::task_security::KeyRule;
use kelson_state::authz::{Requester, SignatureCheck};
use kelson_state::command::Command;
use kelson_trust::Plaintext;

use super::resolve::in_time;
use crate::handle::kernel::Kernel;

impl Kernel {
    /// The signatures that a namespace and its ancestors require.
    pub fn key_rules(&self, namespace: &Namespace) -> Vec<KeyRule> {
        self.state().key_rules(namespace)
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

    /// Verifies the images that a manual edit or an undo adds. Returns the fingerprint of that
    /// check, if the request needs one.
    ///
    /// # Errors
    /// An image lacks a required signature, or the registry cannot be asked.
    pub(crate) async fn verify_edit(
        &self,
        who: &Requester,
        request: &Request,
    ) -> Result<Option<[u8; 32]>, Refusal> {
        let Some(check) = self.authorized_check(who, request) else {
            return Ok(None);
        };
        let files = SecretFiles::new();
        let hint = match matches!(request, Request::UndoRollout(_)) {
            true => "nothing was changed; sign that image, or select another release with --to",
            false => "nothing was changed",
        };
        for query in &check.images {
            let verified = self.verify_image(&check.namespace, query, &files, &check.rules);
            verified.await.map_err(|failure| Refusal {
                code: Code::SecurityViolation.into(),
                message: failure.delay.message,
                hint: hint.to_owned(),
            })?;
        }
        Ok(Some(check.fingerprint()))
    }

    /// The check that a request needs. A caller without the role for it gets `None`, and so cannot
    /// make this member contact a registry; its request is refused later.
    fn authorized_check(&self, who: &Requester, request: &Request) -> Option<SignatureCheck> {
        let request = match request {
            Request::SetField(set) => Request::SetField(set.clone()),
            Request::UndoRollout(undo) => Request::UndoRollout(undo.clone()),
            _ => return None,
        };
        let (state, command) = (self.state(), Command::from(request));
        let check = command.signature_check(&state)?;
        let (role, scope) = command.required_role(&state)?;
        self.rules(&state).authorize(who, &[role], &scope).ok()?;
        Some(check)
    }
}
