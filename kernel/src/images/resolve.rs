//! Lists and resolves image tags.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_images::ErrorKind;
use kelson_model::id::Digest;
use kelson_model::image_pins::{
    Delay, IMAGE_DIGEST, ImageQuery, RegistryFailure, SecretFiles, TagUse,
};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Millis;
use kelson_model::secret::{SecretName, SecretRef};
use kelson_model::spec::Spec;
use kelson_state::State;
use kelson_state::object::Object;
use kelson_trust::Plaintext;

use crate::handle::kernel::Kernel;

const DEADLINE: Duration = Duration::from_secs(45);
/// The pause after a registry fails or limits the request rate without naming one.
const DEFAULT_PAUSE: Duration = Duration::from_secs(30);
/// Registries count their limits over some hours at most.
const MAX_PAUSE: Duration = Duration::from_hours(6);

/// The pinned tags of a specification.
pub(crate) fn tags_of(state: &State, key: &ObjectKey, spec: &Spec) -> Vec<TagUse> {
    if !spec.text().contains(IMAGE_DIGEST) {
        return Vec::new();
    }
    let spec = spec.value();
    TagUse::all(&spec, &state.template_reader(key).programs(&spec))
}

/// The digests that a rollback returns to. The oldest wins over one that was set by hand later.
/// Those in references are included, because a rollback needs no signature check.
pub(crate) fn pins_of(state: &State, object: &Object) -> BTreeMap<Digest, Digest> {
    let tags = object
        .history
        .iter()
        .rev()
        .flat_map(|it| tags_of(state, &object.key, &it.spec));
    let templates = object.history.iter().flat_map(|it| &it.templates);
    let written = templates.flat_map(|it| it.runs()).filter_map(|run| {
        let image = run.image.as_deref()?;
        let digest = image.split_once('@')?.1.parse::<Digest>().ok()?;
        Some((Digest::of(image.as_bytes()), digest))
    });
    tags.filter_map(|it| Some((it.fingerprint, it.digest?)))
        .chain(written)
        .collect()
}

pub(super) fn delay(error: &kelson_images::Error) -> Delay {
    Delay {
        message: error.to_string(),
        is_failure: !error.is_transient(),
    }
}

/// Runs a request about an image until its deadline.
pub(super) async fn in_time<T>(
    image: &str,
    request: impl Future<Output = Result<T, kelson_images::Error>>,
) -> Result<T, RegistryFailure> {
    let Ok(result) = tokio::time::timeout(DEADLINE, request).await else {
        let message = format!("cannot look up image \"{image}\": no answer within {DEADLINE:?}");
        return Err(Delay::transient(message).into());
    };
    result.map_err(|error| {
        let pause = error.retry_after().unwrap_or(DEFAULT_PAUSE).min(MAX_PAUSE);
        let is_busy = error.kind() == ErrorKind::Unavailable;
        RegistryFailure {
            delay: delay(&error),
            pause: is_busy.then(|| Millis(pause.as_secs() * 1000)),
        }
    })
}

impl Kernel {
    /// The cluster's credentials for an image, if this namespace may use them.
    pub(super) fn default_pull_secret(
        &self,
        namespace: &Namespace,
        image: &str,
    ) -> Option<Plaintext> {
        let secret = self
            .config()
            .registries
            .default_secret(namespace.as_str(), image)?;
        Plaintext::new(secret.expose().into()).ok()
    }

    /// The digest that a tag names now.
    ///
    /// # Errors
    /// The pull secret cannot be opened, or the registry does not give the digest.
    pub async fn resolve_image(
        &self,
        namespace: &Namespace,
        query: &ImageQuery,
        files: &SecretFiles,
    ) -> Result<Digest, RegistryFailure> {
        let secret = self.pull_secret(namespace, query, files).await?;
        let (image, secret) = (&query.image, secret.as_ref().map(Plaintext::expose));
        in_time(image, self.config().registries.resolve(image, secret)).await
    }

    /// The tags in the repository of an image.
    ///
    /// # Errors
    /// The pull secret cannot be opened, or the registry does not list them all.
    pub async fn list_tags(
        &self,
        namespace: &Namespace,
        query: &ImageQuery,
    ) -> Result<Vec<String>, RegistryFailure> {
        let files = SecretFiles::new();
        let secret = self.pull_secret(namespace, query, &files).await?;
        let (image, secret) = (&query.image, secret.as_ref().map(Plaintext::expose));
        in_time(image, self.config().registries.tags(image, secret)).await
    }

    /// The value of an image's pull secret, or else the namespace's default one.
    pub(super) async fn pull_secret(
        &self,
        namespace: &Namespace,
        query: &ImageQuery,
        files: &SecretFiles,
    ) -> Result<Option<Plaintext>, Delay> {
        let secret = query.secret.clone().map(|secret_ref| SecretRef {
            secret_ref,
            digest: query.secret_digest.clone(),
        });
        let secret = self
            .open_pull_secret(namespace, secret.as_ref(), files)
            .await?;
        Ok(secret.or_else(|| self.default_pull_secret(namespace, &query.image)))
    }

    pub(super) async fn open_pull_secret(
        &self,
        namespace: &Namespace,
        secret: Option<&SecretRef>,
        files: &SecretFiles,
    ) -> Result<Option<Plaintext>, Delay> {
        let Some(SecretRef { secret_ref, digest }) = secret else {
            return Ok(None);
        };
        let unpinned = || Delay::failure(format!("the pull secret \"{secret_ref}\" has no digest"));
        let digest = digest.as_ref().ok_or_else(unpinned)?;
        let name = SecretName {
            namespace: namespace.clone(),
            name: secret_ref.clone(),
        };
        let opened = match files.get(digest) {
            Some(file) => self.open_secret_file(&name, file.clone()).await,
            None => self.open_secret(&name, digest).await,
        };
        opened.map(Some).map_err(|error| Delay {
            message: format!("cannot decrypt the pull secret \"{name}\": {error}"),
            is_failure: !error.is_transient(),
        })
    }
}
