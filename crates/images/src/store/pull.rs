//! Pulls an image into the store.
//!
//! *Guarantees*: a cached image is used without its registry only if it was pulled without a
//! secret, or by the same namespace.

use std::path::{Path, PathBuf};

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use kelson_model::id::Digest;
use oci_client::Reference;

use super::cache::{Store, name_of, read_record};
use super::garbage::Lease;
use super::image::{Image, Record};
use super::jobs::Reporter;
use super::owners::unmapped_format;
use super::progress::{Meter, Progress, Report};
use crate::error::{Error, ErrorKind};
use crate::registry::endpoints::parse_reference;
use crate::registry::manifest::{describe, parse_digest};
use crate::registry::session::Session;

const CONCURRENT_LAYERS: usize = 4;

/// A request for an image.
#[derive(Clone, Copy)]
pub struct Pull<'a> {
    /// The reference, as in the manifest.
    pub image: &'a str,
    /// The digest that the tag is pinned to; without one the registry is asked.
    pub digest: Option<&'a Digest>,
    /// The namespace of the workload.
    pub namespace: &'a str,
    /// The value of its pull secret.
    pub secret: Option<&'a [u8]>,
    /// The layers are kept for as long as this path exists. Without one, the pull prepares a
    /// rollout, and fails on rejected credentials even if the image is cached.
    pub holder: Option<&'a Path>,
    /// Whether a record from before HEALTHCHECK was stored counts as not cached.
    pub needs_healthcheck: bool,
}

impl Pull<'_> {
    /// Who may use the pulled image from the cache: a namespace, or everybody.
    fn access(&self) -> &str {
        self.secret.map_or("", |_| self.namespace)
    }
}

impl Store {
    /// Returns an image, from the cache if possible. Cancel-safe.
    ///
    /// # Errors
    /// See [`ErrorKind`]. Only complete, verified layers stay in the cache.
    pub async fn pull(
        &self,
        pull: Pull<'_>,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Image, Error> {
        let default = self
            .settings()
            .registries
            .default_secret(pull.namespace, pull.image);
        let secret = pull
            .secret
            .or(default.as_ref().map(|it| it.expose().as_bytes()));
        let pull = Pull { secret, ..pull };
        // Boxed, so that callers do not embed the state of a whole download.
        let pulling: futures_util::future::BoxFuture<'_, _> =
            Box::pin(self.pull_leased(pull, progress));
        pulling
            .await
            .map_err(|error| error.context(format!("cannot pull image \"{}\"", pull.image)))
    }

    async fn pull_leased(&self, pull: Pull<'_>, progress: Report<'_>) -> Result<Image, Error> {
        let reference = parse_reference(pull.image)?;
        self.open().await?;
        let written = reference.digest().map(parse_digest).transpose()?;
        let pulled = match (written.as_ref(), pull.digest) {
            (Some(written), Some(pinned)) if written != pinned => {
                let message = format!("imageDigest is {pinned}; remove one of the two digests");
                return Err(Error::new(ErrorKind::Digest, message));
            }
            (Some(digest), _) | (None, Some(digest)) => {
                self.by_digest(&reference, digest, pull, progress).await
            }
            (None, None) => self.by_tag(&reference, pull, progress).await,
        };
        let digest = written.as_ref().or(pull.digest);
        let record =
            pulled.or_else(|error| self.cached_without_owners(&reference, digest, pull, error))?;
        if let Some(holder) = pull.holder {
            let holder = std::path::absolute(holder)?.into_os_string();
            let name = name_of(&[&holder.to_string_lossy(), &record.layers.join(" ")]);
            let lease = Lease {
                holder,
                layers: record.layers.clone(),
            };
            self.write_record(&self.path("leases").join(name), &lease)?;
        }
        self.collect_if_due().await;
        Ok(Image::new(record, self.path("content")))
    }

    /// After a failed pull, the copy that was unpacked before the store had subordinate IDs. An
    /// upgrade must not make a cached image depend on its registry.
    fn cached_without_owners(
        &self,
        reference: &Reference,
        digest: Option<&Digest>,
        pull: Pull<'_>,
        error: Error,
    ) -> Result<Record, Error> {
        let stalls_rollout =
            pull.holder.is_none() && pull.secret.is_some() && error.kind() == ErrorKind::Denied;
        let version = match digest {
            _ if self.subordinate_ids().is_none() || stalls_rollout => None,
            Some(digest) => Some(digest.to_string()),
            None => reference
                .tag()
                .filter(|_| error.is_transient())
                .map(str::to_owned),
        };
        version
            .and_then(|it| self.cached_for(unmapped_format(), reference, &it, pull))
            .inspect(
                |_| tracing::warn!(%error, %reference, "using a cached image without file owners"),
            )
            .ok_or(error)
    }

    async fn by_tag(
        &self,
        reference: &Reference,
        pull: Pull<'_>,
        progress: Report<'_>,
    ) -> Result<Record, Error> {
        let tag = reference.tag().unwrap_or_default();
        let format = self.layer_format();
        let path = self.record_path(&format, reference, tag, pull.access());
        match self
            .settings()
            .registries
            .digest_of(reference, pull.secret)
            .await
        {
            Ok(digest) => {
                let record = self.by_digest(reference, &digest, pull, progress).await?;
                self.write_record(&path, &record)?;
                Ok(record)
            }
            Err(error)
                if error.is_transient()
                    && let Some(record) = self.cached_for(&format, reference, tag, pull) =>
            {
                tracing::warn!(%error, %reference, "using the last digest of the tag");
                Ok(record)
            }
            Err(error) => Err(error),
        }
    }

    async fn by_digest(
        &self,
        reference: &Reference,
        digest: &Digest,
        pull: Pull<'_>,
        progress: Report<'_>,
    ) -> Result<Record, Error> {
        let (format, version) = (self.layer_format(), digest.to_string());
        if let Some(record) = self.cached_for(&format, reference, &version, pull) {
            if pull.holder.is_none() && pull.secret.is_some() {
                let pinned = reference.clone_with_digest(version);
                let checked = self
                    .settings()
                    .registries
                    .digest_of(&pinned, pull.secret)
                    .await;
                if let Some(error) = checked.err().filter(|it| it.kind() == ErrorKind::Denied) {
                    return Err(error);
                }
            }
            return Ok(record);
        }
        let path = self.record_path(&format, reference, &version, pull.access());
        let job = |report: Reporter| {
            let (store, reference, digest) = (self.clone(), reference.clone(), digest.clone());
            let (path, secret) = (path.clone(), pull.secret.map(<[u8]>::to_vec));
            async move {
                let registries = &store.settings().registries;
                let download = |session| store.download(session, &digest, &report);
                let record = store
                    .with_space(|| registries.with_session(&reference, secret.as_deref(), download))
                    .await?;
                store.write_record(&path, &record)?;
                Ok(record)
            }
            .boxed()
        };
        self.jobs()
            .run(&path, pull.secret.map(Digest::of), progress, &job)
            .await
    }

    fn cached_for(
        &self,
        format: &str,
        reference: &Reference,
        version: &str,
        pull: Pull<'_>,
    ) -> Option<Record> {
        let path = |access: &str| self.record_path(format, reference, version, access);
        let own = path(pull.access());
        self.cached(&own)
            .or_else(|| {
                // Earlier releases stored a record for each value of the secret.
                let old = path(&format!("{} {}", pull.namespace, Digest::of(pull.secret?)));
                self.cached(&old).or_else(|| self.cached(&path("")))
            })
            .filter(|it| !pull.needs_healthcheck || it.config.healthcheck.is_some())
    }

    async fn download(
        &self,
        session: Session,
        digest: &Digest,
        progress: Report<'_>,
    ) -> Result<Record, Error> {
        let (config, layers) = describe(&session, digest, &self.path("manifests")).await?;
        let names: Vec<String> = layers.iter().map(|it| self.entry_name(it)).collect();
        let _claims: Vec<_> = names.iter().map(|it| self.claim(it)).collect();
        let meter = Meter::start(
            layers.iter().map(|it| it.size).fold(0, u64::saturating_add),
            progress,
        );
        // The base layer is usually the largest, so it starts first.
        let downloads: Vec<_> = layers
            .into_iter()
            .rev()
            .map(|it| self.ensure_layer(&session, it, &meter))
            .collect();
        stream::iter(downloads)
            .buffer_unordered(CONCURRENT_LAYERS)
            .try_collect::<()>()
            .await?;
        for name in &names {
            self.touch(name);
        }
        let record = Record {
            digest: digest.clone(),
            config,
            layers: names,
        };
        self.blocking(|store| store.restore_parents(record)).await
    }

    fn record_path(
        &self,
        format: &str,
        reference: &Reference,
        version: &str,
        access: &str,
    ) -> PathBuf {
        let parts = [
            format,
            reference.registry(),
            reference.repository(),
            version,
            access,
        ];
        self.path("images").join(name_of(&parts))
    }

    fn cached(&self, path: &Path) -> Option<Record> {
        read_record(path).filter(|it: &Record| it.layers.iter().all(|name| self.touch(name)))
    }
}
