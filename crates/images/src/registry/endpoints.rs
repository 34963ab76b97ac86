//! Chooses the server for a reference: its mirrors first, then its registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::config::ConfigValues;
use kelson_model::id::Digest;
use kelson_trust::Secret;
use kelson_trust::{Redactor, is_loopback_url};
use oci_client::Reference;
use parking_lot::RwLock;
use reqwest::{Client, Url};
use tokio::sync::OnceCell;

use super::cluster::ClusterRegistry;
use super::credentials::{Login, login};
use super::layout::LOCAL_REGISTRY;
use super::session::Session;
use super::settings::{RegistrySettings, canonical};
use crate::body::{Body, Size};
use crate::error::{Error, ErrorKind};
use crate::http;

/// A client of registries and web servers. Clones share connections.
#[derive(Debug, Clone, Default)]
pub struct Registries(Arc<RwLock<Arc<Shared>>>);

#[derive(Debug, Default)]
struct Shared {
    settings: RegistrySettings,
    cluster: Vec<ClusterRegistry>,
    loopback: OnceCell<Client>,
    remote: OnceCell<Client>,
}

pub(crate) fn parse_reference(image: &str) -> Result<Reference, Error> {
    image.parse().map_err(|error| {
        Error::invalid(format!(
            "{error}; write [REGISTRY/]NAME[:TAG][@sha256:DIGEST]"
        ))
    })
}

impl Registries {
    /// Creates a client, without any I/O.
    pub fn new(settings: RegistrySettings) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(Shared {
            settings,
            ..Shared::default()
        }))))
    }

    fn current(&self) -> Arc<Shared> {
        Arc::clone(&self.0.read())
    }

    /// Replaces the cluster's settings in all clones. Downloads in progress continue.
    pub fn configure(&self, entries: &BTreeMap<String, ConfigValues>) {
        let parse = |(host, values): (&String, _)| {
            let parsed = ClusterRegistry::parse(host, values);
            parsed
                .inspect_err(|error| tracing::warn!(host, %error, "invalid registry settings"))
                .ok()
        };
        let shared = Shared {
            settings: self.current().settings.clone(),
            cluster: entries.iter().filter_map(parse).collect(),
            ..Shared::default()
        };
        *self.0.write() = Arc::new(shared);
    }

    /// The cluster's credentials for an image, which apply if it has no pull secret.
    pub fn default_secret(&self, namespace: &str, image: &str) -> Option<Secret> {
        let (shared, host) = (self.current(), Self::registry_of(image)?);
        let registry = shared
            .cluster
            .iter()
            .find(|it| it.host == canonical(&host))?;
        registry.credentials_for(namespace)
    }

    /// The registry that a reference names; `None` if it is malformed.
    pub fn registry_of(image: &str) -> Option<String> {
        Some(parse_reference(image).ok()?.registry().to_owned())
    }

    /// The digest of the manifest or index that `image` names now.
    ///
    /// # Errors
    /// The registry is unreachable, denies access or does not have the image.
    pub async fn resolve(&self, image: &str, secret: Option<&[u8]>) -> Result<Digest, Error> {
        let resolving = async { self.digest_of(&parse_reference(image)?, secret).await };
        resolving
            .await
            .map_err(|error| error.context(format!("cannot resolve image \"{image}\"")))
    }

    pub(crate) async fn digest_of(
        &self,
        reference: &Reference,
        secret: Option<&[u8]>,
    ) -> Result<Digest, Error> {
        let name = reference.digest().or(reference.tag()).unwrap_or("latest");
        self.with_session(reference, secret, |session| async move {
            session.resolve(name).await
        })
        .await
    }

    /// Downloads at most `limit` bytes from an HTTP URL, or the blob `digest` of
    /// `oci://REGISTRY/REPOSITORY`. Only a registry receives the secret.
    ///
    /// # Errors
    /// The download fails, is too large or has another digest.
    pub async fn download(
        &self,
        url: &str,
        digest: &Digest,
        secret: Option<&[u8]>,
        limit: u64,
    ) -> Result<Vec<u8>, Error> {
        let size = Size::AtMost(limit);
        if let Some(repository) = url.strip_prefix("oci://") {
            let read = |session: Session| async move { session.read_blob(digest, size).await };
            return self
                .with_session(&parse_reference(repository)?, secret, read)
                .await;
        }
        let url = http::parse_url(url)?;
        self.get(&url, size, digest).collect().await
    }

    pub(crate) fn get<'a>(&'a self, url: &'a Url, size: Size, digest: &'a Digest) -> Body<'a> {
        Body::new(size, Some(digest), move |offset| async move {
            let client = self.client(url).await?;
            let response =
                http::send(|| http::from_offset(client.get(url.clone()), offset)).await?;
            let mut secrets = Redactor::default();
            secrets.add_url(url, false);
            http::check(response, &secrets).await
        })
    }

    async fn client(&self, url: &Url) -> Result<Client, Error> {
        let is_remote = !is_loopback_url(url);
        let shared = self.current();
        let cell = if is_remote {
            &shared.remote
        } else {
            &shared.loopback
        };
        let build = || async {
            let files = shared.settings.ca_files.clone();
            let bundle =
                Vec::from_iter(shared.cluster.iter().filter_map(|it| it.ca.as_deref())).join("\n");
            tokio::task::spawn_blocking(move || http::client(&files, &bundle, is_remote)).await?
        };
        cell.get_or_try_init(build).await.cloned()
    }

    /// Runs `work` against one server after another until it succeeds.
    pub(crate) async fn with_session<T, F>(
        &self,
        reference: &Reference,
        secret: Option<&[u8]>,
        work: impl Fn(Session) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let shared = self.current();
        let (settings, registry, work) = (&shared.settings, reference.registry(), &work);
        let cluster = shared
            .cluster
            .iter()
            .find(|it| it.host == canonical(registry));
        let cluster_mirrors = cluster.map(|it| it.mirrors.as_slice()).unwrap_or_default();
        let attempt = |url: Url, is_mirror: bool| async move {
            let host = if is_mirror {
                http::host(&url)
            } else {
                registry
            };
            let path = format!(
                "{}/{}",
                url.path().trim_end_matches('/'),
                reference.repository()
            );
            let login = secret
                .map(|it| login(it, host, path.trim_start_matches('/')))
                .transpose()?;
            let client = self.client(&url).await?;
            work(Session::new(
                client,
                url,
                reference,
                is_mirror,
                login.unwrap_or(Login::Anonymous),
            ))
            .await
        };
        let mut of_mirror = None;
        for mirror in settings.mirrors.iter().chain(cluster_mirrors) {
            if mirror.registry != canonical(registry) {
                continue;
            }
            match attempt(mirror.url.clone(), true).await {
                Err(error)
                    if !matches!(error.kind(), ErrorKind::DiskFull | ErrorKind::Platform) =>
                {
                    tracing::warn!(%error, %reference, "a mirror failed; trying the next server");
                    of_mirror = Some(error);
                }
                result => return result,
            }
        }
        if registry == LOCAL_REGISTRY {
            let error = of_mirror.unwrap_or_else(|| {
                Error::new(ErrorKind::NotFound, "it was built for `kelson dev`")
            });
            let hint = "run `kelson import --build` again, with --registry for any other cluster";
            return Err(error.with_message(format!("{error}; {hint}")));
        }
        let host = reference.resolve_registry();
        let secure = http::parse_url(&format!("https://{host}"))?;
        let may_be_plain = is_loopback_url(&secure)
            || cluster.is_some_and(|it| it.is_insecure)
            || settings.insecure.iter().any(|it| canonical(it) == registry);
        let mut result = attempt(secure, false).await;
        if may_be_plain
            && result
                .as_ref()
                .is_err_and(|it| it.kind() == ErrorKind::Unreachable)
        {
            result = attempt(http::parse_url(&format!("http://{host}"))?, false).await;
        }
        result.map_err(|error| match of_mirror {
            // On an air-gapped node, the mirror has the last word.
            Some(first) if error.kind() == ErrorKind::Unreachable => {
                first.with_message(format!("{first} (registry: {error})"))
            }
            Some(first) => error.with_message(format!("{error} (mirror: {first})")),
            None => error,
        })
    }
}
