//! Authenticated requests to one repository on one server.
//!
//! *Flow*: a request goes out with the last authorization, at first none. Status 401 carries a
//! challenge, which is answered once per request; this also renews an expired token.
//!
//! *Guarantees*: credentials go only to the server and to the token service that it names, never
//! to the target of a redirect, and never from HTTPS to HTTP.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_auth::ChallengeRef;
use kelson_model::id::Digest;
use kelson_trust::{Redactor, read_up_to, root_cause};
use oci_client::Reference;
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
use serde_json::Value;
use tokio::sync::Mutex;

use super::credentials::Login;
use crate::body::{Body, Size};
use crate::error::{Error, ErrorKind};
use crate::http;

/// The limit of a manifest, an image configuration or a token.
pub(super) const DOCUMENT: Size = Size::AtMost(4 << 20);
/// Some registries ignore the requested size of a page, and add details about each entry.
const MAX_PAGE_BYTES: usize = 32 << 20;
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
    /// The directory that a `file://` mirror names.
    layout: Option<PathBuf>,
    repository: String,
    login: Login,
    authorization: Mutex<Login>,
}

fn authorized(request: RequestBuilder, authorization: &Login) -> RequestBuilder {
    match authorization {
        Login::Anonymous | Login::IdentityToken(_) => request,
        Login::Password(user, password) => request.basic_auth(user, Some(password)),
        Login::Bearer(token) => request.bearer_auth(token),
    }
}

/// The query of the link with `rel="next"`, without the `ns` that each request to a mirror has.
fn next_query(response: &Response) -> Option<String> {
    let headers = response.headers().get_all(header::LINK).into_iter();
    let links = headers.filter_map(|it| it.to_str().ok());
    let mut links = links.flat_map(|it| it.split('<').filter_map(|link| link.split_once('>')));
    let (target, _) = links.find(|(_, parameters)| {
        let parameters = parameters.replace(['"', ' '], "");
        parameters.contains("rel=next")
    })?;
    let pairs = target.split_once('?')?.1.split('&');
    Some(Vec::from_iter(pairs.filter(|it| !it.starts_with("ns="))).join("&"))
}

impl Session {
    pub(super) fn new(
        client: Client,
        mut server: Url,
        reference: &Reference,
        is_mirror: bool,
        login: Login,
    ) -> Self {
        let layout = server
            .to_file_path()
            .ok()
            .filter(|_| server.scheme() == "file");
        let prefix = if layout.is_some() { "" } else { server.path() };
        let path = format!(
            "{}/{}",
            prefix.trim_end_matches('/'),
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
            layout,
            repository: path.trim_start_matches('/').to_owned(),
            login,
            authorization: Mutex::new(Login::Anonymous),
        }
    }

    pub(crate) fn host(&self) -> &str {
        http::host(&self.server)
    }

    /// The digest of a tag. HEAD comes first, because it does not count as a pull.
    pub(super) async fn resolve(&self, name: &str) -> Result<Digest, Error> {
        let path = format!("manifests/{name}");
        let response = self.send(Method::HEAD, &path, 0).await?;
        // A server may lack HEAD, and only a GET has a body that explains a refusal. Repeating a
        // wrong password or a request over the rate limit would do harm.
        if matches!(response.status().as_u16(), 0..=399 | 401 | 429 | 500 | 502..) {
            let response = self.successful(response).await?;
            let stated = response.headers().get("docker-content-digest");
            let stated = || stated?.to_str().ok()?.parse::<Digest>().ok();
            if let Some(digest) = name.parse().ok().or_else(stated) {
                return Ok(digest);
            }
        }
        Ok(Digest::of(
            &self.body(path, DOCUMENT, None).collect().await?,
        ))
    }

    /// A manifest, from the directory `cache` if this server has delivered it before and still
    /// grants access to it.
    pub(super) async fn read_manifest(
        &self,
        digest: &Digest,
        cache: &Path,
    ) -> Result<Vec<u8>, Error> {
        let file = cache.join(Digest::of(format!("{} {digest}", self.host()).as_bytes()).hex());
        if let Ok(cached) = tokio::fs::read(&file).await
            && Digest::of(&cached) == *digest
        {
            return self.resolve(&digest.to_string()).await.map(|_| cached);
        }
        let manifest = self
            .body(format!("manifests/{digest}"), DOCUMENT, Some(digest))
            .collect()
            .await?;
        tokio::fs::write(file, &manifest).await?;
        Ok(manifest)
    }

    /// A manifest or an index, by its tag or digest, which is not checked.
    pub(super) async fn manifest(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.body(format!("manifests/{name}"), DOCUMENT, None)
            .collect()
            .await
    }

    /// One page of a list, and the query of the next. The rest of a link is ignored, so that it
    /// cannot lead the credentials elsewhere.
    pub(super) async fn page(
        &self,
        path: &str,
        query: &str,
    ) -> Result<(Vec<u8>, Option<String>), Error> {
        let response = self
            .send(Method::GET, &format!("{path}?{query}"), 0)
            .await?;
        let mut response = self.successful(response).await?;
        let next = next_query(&response);
        let body = read_up_to(&mut response, MAX_PAGE_BYTES).await;
        let body = body.map_err(|error| Error::new(ErrorKind::Truncated, root_cause(error)))?;
        if body.len() > MAX_PAGE_BYTES {
            let message = format!("{} sent more than {MAX_PAGE_BYTES} bytes", self.host());
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        Ok((body, next))
    }

    pub(super) async fn read_blob(&self, digest: &Digest, size: Size) -> Result<Vec<u8>, Error> {
        self.blob(digest, size).collect().await
    }

    pub(crate) fn blob<'a>(&'a self, digest: &'a Digest, size: Size) -> Body<'a> {
        self.body(format!("blobs/{digest}"), size, Some(digest))
    }

    /// Whether the server confirms that these credentials can read a blob.
    pub(crate) async fn can_read(&self, digest: &Digest) -> bool {
        let path = format!("blobs/{digest}");
        let is_granted = |it: Response| it.status() == StatusCode::OK;
        // Some registries reject HEAD for blobs. The body of the GET is not read.
        self.send(Method::HEAD, &path, 0)
            .await
            .is_ok_and(is_granted)
            || self.send(Method::GET, &path, 0).await.is_ok_and(is_granted)
    }

    fn body<'a>(&'a self, path: String, size: Size, digest: Option<&'a Digest>) -> Body<'a> {
        Body::new(size, digest, move |offset| {
            let path = path.clone();
            async move {
                self.successful(self.send(Method::GET, &path, offset).await?)
                    .await
            }
        })
    }

    async fn send(&self, method: Method, path: &str, offset: u64) -> Result<Response, Error> {
        if let Some(layout) = &self.layout {
            return super::layout::get(layout.clone(), &self.repository, path).await;
        }
        let mut url = self.server.clone();
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        url.set_path(&format!("/v2/{}/{path}", self.repository));
        if !query.is_empty() {
            let both = Vec::from_iter(self.server.query().into_iter().chain([query]));
            url.set_query(Some(&both.join("&")));
        }
        let build = |url: &Url, authorization: &Login| {
            let request =
                http::from_offset(self.client.request(method.clone(), url.clone()), offset);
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
                &Login::Anonymous
            };
            let renewed = self.authenticate(&response, login).await?;
            let challenger = response.url().clone();
            response = http::send(|| build(&challenger, &renewed)).await?;
            if is_own {
                *self.authorization.lock().await = renewed;
            }
        }
        Ok(response)
    }

    /// Turns an unsuccessful status into an error, with the registry's explanation.
    async fn successful(&self, response: Response) -> Result<Response, Error> {
        let mut secrets = Redactor::default();
        for login in [&self.login, &*self.authorization.lock().await] {
            match login {
                Login::Anonymous => {}
                Login::Password(user, password) => {
                    secrets.add(password);
                    secrets.add(&BASE64_STANDARD.encode(format!("{user}:{password}")));
                }
                Login::IdentityToken(token) | Login::Bearer(token) => secrets.add(token),
            }
        }
        let mut error = match http::check(response, &secrets).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::Denied && self.login == Login::Anonymous {
            let hint = "no pullSecret has credentials for this registry";
            error = error.with_message(format!("{error} ({hint})"));
        }
        Err(error)
    }

    fn token_request(&self, mut url: Url, login: &Login) -> RequestBuilder {
        let Login::IdentityToken(token) = login else {
            return authorized(self.client.get(url), login);
        };
        url.query_pairs_mut().extend_pairs([
            ("grant_type", "refresh_token"),
            ("client_id", "kelson"),
            ("refresh_token", token),
        ]);
        let form = url.query().unwrap_or_default().to_owned();
        url.set_query(None);
        self.client
            .post(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form)
    }

    async fn authenticate(&self, challenge: &Response, login: &Login) -> Result<Login, Error> {
        let Some(url) = self
            .token_url(challenge)?
            .filter(|_| !matches!(login, Login::Bearer(_)))
        else {
            return Ok(login.clone());
        };
        let request = |_| async {
            self.successful(http::send(|| self.token_request(url.clone(), login)).await?)
                .await
        };
        let body = Body::new(DOCUMENT, None, request).collect().await?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let field = |name: &str| answer.get(name)?.as_str().filter(|it| !it.is_empty());
        match field("token").or_else(|| field("access_token")) {
            Some(token) => Ok(Login::Bearer(token.to_owned())),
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
            .extend_pairs(scope.split_whitespace().map(|it| ("scope", it)))
            .extend_pairs(parameter("service").map(|it| ("service", it)));
        Ok(Some(url))
    }
}
