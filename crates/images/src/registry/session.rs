//! Authenticated requests to one repository on one server.
//!
//! *Flow*: a request goes out with the last authorization, at first none. Status 401 carries a
//! challenge, which is answered once per request; this also renews an expired token.
//!
//! *Guarantees*: credentials go only to the server and to the token service that it names, never
//! to the target of a redirect, and never from HTTPS to HTTP.

use http_auth::ChallengeRef;
use kelson_model::id::Digest;
use oci_client::Reference;
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
};
use oci_client::secrets::RegistryAuth;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
use serde_json::Value;
use tokio::sync::Mutex;

use super::credentials::Login;
use crate::error::{Error, ErrorKind};
use crate::http::{self, Body, Size};

/// The limit of a manifest, an image configuration or a token.
pub(super) const DOCUMENT: Size = Size::AtMost(4 << 20);
const ACCEPTED: [&str; 5] = [
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
    "*/*",
];

pub(crate) struct Session {
    client: Client,
    server: Url,
    repository: String,
    login: RegistryAuth,
    authorization: Mutex<RegistryAuth>,
}

fn authorized(request: RequestBuilder, authorization: &RegistryAuth) -> RequestBuilder {
    match authorization {
        RegistryAuth::Anonymous => request,
        RegistryAuth::Basic(user, password) => request.basic_auth(user, Some(password)),
        RegistryAuth::Bearer(token) => request.bearer_auth(token),
    }
}

impl Session {
    pub(super) fn new(
        client: Client,
        mut server: Url,
        reference: &Reference,
        is_mirror: bool,
        login: Option<Login>,
    ) -> Self {
        let path = format!(
            "{}/{}",
            server.path().trim_end_matches('/'),
            reference.repository()
        );
        if is_mirror {
            server
                .query_pairs_mut()
                .append_pair("ns", reference.registry());
        }
        Self {
            client,
            server,
            repository: path.trim_start_matches('/').to_owned(),
            login: login.map_or(RegistryAuth::Anonymous, |it| {
                RegistryAuth::Basic(it.0, it.1)
            }),
            authorization: Mutex::new(RegistryAuth::Anonymous),
        }
    }

    pub(crate) fn host(&self) -> &str {
        http::host(&self.server)
    }

    /// The digest of a tag. HEAD comes first, because it does not count as a pull.
    pub(super) async fn resolve(&self, name: &str) -> Result<Digest, Error> {
        let response = self
            .request(Method::HEAD, &format!("manifests/{name}"))
            .await?;
        let stated = response.headers().get("docker-content-digest");
        match name
            .parse()
            .ok()
            .or_else(|| stated?.to_str().ok()?.parse().ok())
        {
            Some(digest) => Ok(digest),
            None => Ok(Digest::of(
                &self
                    .read(&format!("manifests/{name}"), DOCUMENT, None)
                    .await?,
            )),
        }
    }

    pub(super) async fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>, Error> {
        self.read(&format!("manifests/{digest}"), DOCUMENT, Some(digest))
            .await
    }

    pub(super) async fn read_blob(&self, digest: &Digest, size: Size) -> Result<Vec<u8>, Error> {
        self.read(&format!("blobs/{digest}"), size, Some(digest))
            .await
    }

    pub(crate) async fn open_blob(&self, digest: &Digest, size: u64) -> Result<Body, Error> {
        let response = self
            .request(Method::GET, &format!("blobs/{digest}"))
            .await?;
        Ok(Body::new(response, Size::Exactly(size), Some(digest)))
    }

    /// Whether the server confirms that these credentials can read a blob.
    pub(crate) async fn can_read(&self, digest: &Digest) -> bool {
        let path = format!("blobs/{digest}");
        // Some registries reject HEAD for blobs. The body of the GET is not read.
        self.request(Method::HEAD, &path).await.is_ok()
            || self.request(Method::GET, &path).await.is_ok()
    }

    async fn read(
        &self,
        path: &str,
        size: Size,
        digest: Option<&Digest>,
    ) -> Result<Vec<u8>, Error> {
        http::retrying(|| async {
            let response = self.request(Method::GET, path).await?;
            Body::new(response, size, digest).collect().await
        })
        .await
    }

    async fn request(&self, method: Method, path: &str) -> Result<Response, Error> {
        let mut url = self.server.clone();
        url.set_path(&format!("/v2/{}/{path}", self.repository));
        let build = |url: &Url, authorization: &RegistryAuth| {
            let request = self.client.request(method.clone(), url.clone());
            authorized(
                request.header(header::ACCEPT, ACCEPTED.join(", ")),
                authorization,
            )
        };
        let last = self.authorization.lock().await.clone();
        let mut response = http::send(|| build(&url, &last)).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            // A server that the registry redirects to gets an anonymous token at most.
            let is_own = response.url().origin() == url.origin();
            let login = if is_own {
                &self.login
            } else {
                &RegistryAuth::Anonymous
            };
            let renewed = self.authenticate(&response, login).await?;
            let challenger = response.url().clone();
            response = http::send(|| build(&challenger, &renewed)).await?;
            if is_own {
                *self.authorization.lock().await = renewed;
            }
        }
        self.successful(response)
    }

    fn successful(&self, response: Response) -> Result<Response, Error> {
        http::successful(response).map_err(|error| {
            if error.kind() == ErrorKind::Denied && self.login == RegistryAuth::Anonymous {
                let hint = "no pullSecret has credentials for this registry";
                return Error::new(ErrorKind::Denied, format!("{error} ({hint})"));
            }
            error
        })
    }

    async fn authenticate(
        &self,
        challenge: &Response,
        login: &RegistryAuth,
    ) -> Result<RegistryAuth, Error> {
        let Some(url) = self.token_url(challenge)? else {
            return Ok(login.clone());
        };
        let response = http::send(|| authorized(self.client.get(url.clone()), login)).await?;
        let body = Body::new(self.successful(response)?, DOCUMENT, None)
            .collect()
            .await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let field = |name: &str| answer.get(name)?.as_str().filter(|it| !it.is_empty());
        match field("token").or_else(|| field("access_token")) {
            Some(token) => Ok(RegistryAuth::Bearer(token.to_owned())),
            None => Err(Error::invalid(format!(
                "{} returned no token",
                http::host(&url)
            ))),
        }
    }

    /// Where a Bearer challenge sends the client; `None` for any other challenge.
    fn token_url(&self, response: &Response) -> Result<Option<Url>, Error> {
        let headers = response.headers().get_all(header::WWW_AUTHENTICATE).iter();
        let parsed = headers.filter_map(|it| http_auth::parse_challenges(it.to_str().ok()?).ok());
        let is_bearer = |it: &ChallengeRef<'_>| it.scheme.eq_ignore_ascii_case("bearer");
        let Some(challenge) = parsed.flatten().find(is_bearer) else {
            return Ok(None);
        };
        let parameter = |name: &str| {
            let found = challenge
                .params
                .iter()
                .find(|it| it.0.eq_ignore_ascii_case(name));
            found.map(|it| it.1.to_unescaped())
        };
        let mut url = http::parse_url(&parameter("realm").unwrap_or_default())
            .map_err(|error| error.context("the registry's token service"))?;
        if self.server.scheme() == "https" && url.scheme() != "https" {
            return Err(Error::invalid(
                "the registry names a token service without TLS",
            ));
        }
        let scope = parameter("scope").unwrap_or(format!("repository:{}:pull", self.repository));
        url.query_pairs_mut()
            .append_pair("scope", &scope)
            .extend_pairs(parameter("service").map(|it| ("service", it)));
        Ok(Some(url))
    }
}
