//! Reads, writes, lists and moves the objects of an S3 bucket.
//!
//! restic's first request is a HEAD, whose error has no body, and its `init` creates a missing
//! bucket. One listing shows the server's own explanation, the addressing that it takes, and
//! whether it has ListObjectsV2. If that listing is inconclusive, restic runs with its defaults.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kelson_model::text::trim_input;
use kelson_trust::{AwsSigner, ExternalTls, Proxies, outbound_client, read_up_to, root_cause};
use md5::{Digest as _, Md5};
use reqwest::{Client, RequestBuilder, Url};
use tokio::process::Command;
use tokio::time::sleep;

use crate::access::Access;
use crate::error::{Error, ErrorKind};
use crate::store::CONNECT_TIMEOUT;

/// A page of a listing has up to 1,000 keys.
pub(crate) const MAX_BODY: usize = 1 << 20;
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// The codes with which Alibaba OSS and Tencent COS demand virtual-hosted addressing.
const PATH_STYLE_FORBIDDEN: [&str; 2] = ["SecondLevelDomainForbidden", "PathStyleDomainForbidden"];

/// The bucket of a store.
#[derive(Debug, Clone)]
pub(crate) struct Bucket {
    access: Access,
    client: Client,
    scheme: String,
    /// The server's host and port, without the bucket.
    server: String,
    name: String,
    region: String,
    is_virtual_hosted: bool,
    lacks_list_v2: bool,
}

/// A request without the wanted response.
#[derive(Debug, Default)]
struct Failure {
    /// Absent if the server did not answer.
    status: Option<u16>,
    code: String,
    message: String,
    /// The bucket's region, if the server names it.
    region: Option<String>,
}

impl Failure {
    /// The error, if restic could only fail in the same way.
    fn conclusive(&self) -> Option<Error> {
        let Self { code, message, .. } = self;
        Some(match code.as_str() {
            "NoSuchBucket" => Error::new(ErrorKind::NoBucket, message),
            "InvalidAccessKeyId" => Error::new(ErrorKind::Denied, message),
            "RequestTimeTooSkewed" => Error::failed(format!(
                "the node's clock is too far from the store's; synchronize it ({message})"
            )),
            "ExpiredToken" | "InvalidToken" => Error::failed(format!(
                "the store rejects the session token; renew the temporary credentials ({message})"
            )),
            _ => return None,
        })
    }

    fn into_error(self, action: &str) -> Error {
        let kind = match self.status {
            Some(401 | 403) => ErrorKind::Denied,
            Some(507) => ErrorKind::Full,
            None | Some(500..) => ErrorKind::Unreachable,
            Some(_) => ErrorKind::Failed,
        };
        self.conclusive()
            .unwrap_or_else(|| Error::new(kind, format!("cannot {action}: {}", self.message)))
    }
}

impl Bucket {
    /// Finds out how to address the bucket.
    pub(crate) async fn open(access: &Access) -> Result<Self, Error> {
        let mut parts = access.location.split('/').filter(|it| !it.is_empty());
        let mut next = || parts.next().unwrap_or_default().to_owned();
        let (scheme, host, name) = (next(), next(), next());
        let tls = ExternalTls::new(access.ca.as_deref(), None)
            .map_err(|_| Error::failed("the store's `ca` has no valid PEM certificate"))?;
        let client = outbound_client(&tls, &Proxies::default(), CONNECT_TIMEOUT);
        let client = client.timeout(2 * CONNECT_TIMEOUT).build();
        let mut bucket = Self {
            access: access.clone(),
            client: client.map_err(|it| Error::failed(root_cause(it)))?,
            scheme,
            server: host.clone(),
            region: access.region.clone().unwrap_or("us-east-1".to_owned()),
            is_virtual_hosted: false,
            lacks_list_v2: false,
            name,
        };
        // A server with path-style addressing can have the bucket's name as well.
        if let Some(server) = host.strip_prefix(&format!("{}.", bucket.name)) {
            (bucket.server, bucket.is_virtual_hosted) = (server.to_owned(), true);
            if bucket.try_listing().await.is_ok() {
                return Ok(bucket);
            }
            (bucket.server, bucket.is_virtual_hosted) = (host, false);
        }
        let mut tried = bucket.try_listing().await;
        if matches!(&tried, Err(it) if PATH_STYLE_FORBIDDEN.contains(&it.code.as_str())) {
            bucket.is_virtual_hosted = true;
            tried = bucket.try_listing().await;
        }
        match tried.err().and_then(|it| it.conclusive()) {
            Some(error) => Err(error),
            None => Ok(bucket),
        }
    }

    async fn try_listing(&mut self) -> Result<(), Failure> {
        let prefix = key_of(
            &self.access.location,
            &format!("{}/keys/", self.access.folder()),
        );
        let query = [("max-keys", "1"), ("prefix", prefix.as_str())];
        let mut listed = self.list(&query).await;
        if let Some(region) = listed.as_ref().err().and_then(|it| it.region.clone())
            && self.access.region.is_none()
            && region != self.region
        {
            self.region = region;
            listed = self.list(&query).await;
        }
        if matches!(&listed, Err(it) if it.status == Some(501)) {
            self.lacks_list_v2 = true;
            listed = self.list(&query).await;
        }
        // Such a server ignores `list-type`, so restic would never get a second page.
        self.lacks_list_v2 |= !listed?.contains("<KeyCount>");
        Ok(())
    }

    /// Gives restic the same view of the bucket.
    pub(crate) fn configure(&self, command: &mut Command, folder: &str) {
        // Without a region restic asks for it, in some versions with a path-style request.
        if self.access.region.is_some() || self.is_virtual_hosted {
            command.env("AWS_DEFAULT_REGION", &self.region);
        }
        if self.is_virtual_hosted {
            let Self {
                scheme,
                server,
                name,
                ..
            } = self;
            let key = key_of(&self.access.location, folder);
            command
                .env(
                    "RESTIC_REPOSITORY",
                    format!("s3:{scheme}//{server}/{name}/{key}"),
                )
                .arg("--option=s3.bucket-lookup=dns");
        }
        if self.lacks_list_v2 {
            command.arg("--option=s3.list-objects-v1=true");
        }
    }

    /// The content of a small object below a location, if it can be read.
    pub(crate) async fn read(&self, location: &str, path: &str) -> Option<Vec<u8>> {
        self.get(&key_of(location, path), &[]).await.ok()
    }

    /// Whether a folder below the store's location has an object.
    pub(crate) async fn has_object(&self, folder: &str) -> Result<bool, Error> {
        let prefix = key_of(&self.access.location, folder);
        let listed = self.list(&[("prefix", prefix.as_str())]).await;
        let listed = listed.map_err(|it| it.into_error("list the bucket"))?;
        Ok(elements(&listed, "Key").any(|it| !it.ends_with('/')))
    }

    /// The names of all objects and folders in a folder below the store's location.
    pub(crate) async fn names(&self, folder: &str) -> Result<BTreeSet<String>, Error> {
        let prefix = key_of(&self.access.location, folder);
        let (mut names, mut next) = (BTreeSet::new(), None::<(&str, String)>);
        loop {
            let mut query = vec![("delimiter", "/"), ("prefix", prefix.as_str())];
            query.extend(next.as_ref().map(|it| (it.0, it.1.as_str())));
            let page = self.list(&query).await;
            let page = page.map_err(|it| it.into_error("list the bucket"))?;
            let paths = || elements(&page, "Prefix").chain(elements(&page, "Key"));
            let found = paths().filter_map(|it| it.strip_prefix(&prefix)?.split('/').next());
            names.extend(found.filter(|it| !it.is_empty()).map(str::to_owned));
            let text = |name| elements(&page, name).next();
            if text("IsTruncated") != Some("true") && page.len() < MAX_BODY {
                return Ok(names);
            }
            let position = match text("NextContinuationToken") {
                Some(token) => Some(("continuation-token", token)),
                None => text("NextMarker")
                    .or(paths().max())
                    .map(|it| ("marker", it)),
            };
            let position = position.map(|it| (it.0, it.1.to_owned()));
            if position.is_none() || position == next || page.len() >= MAX_BODY {
                return Err(Error::failed(format!(
                    "the store's listing of {prefix} is incomplete"
                )));
            }
            next = position;
        }
    }

    /// The content of a small object below the store's location, if it exists.
    pub(crate) async fn download(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        match self.get(&key_of(&self.access.location, path), &[]).await {
            Ok(content) => Ok(Some(content)),
            Err(it) if it.status == Some(404) && it.conclusive().is_none() => Ok(None),
            // A key that may list only a prefix can get this in place of 404.
            Err(it) if it.status == Some(403) && !self.has_object(path).await? => Ok(None),
            Err(failure) => Err(failure.into_error(&format!("read {path}"))),
        }
    }

    /// Stores an object below the store's location.
    pub(crate) async fn upload(&self, path: &str, content: Vec<u8>) -> Result<(), Error> {
        // A bucket with object lock requires it.
        let checksum = BASE64_STANDARD.encode(Md5::digest(&content));
        let url = self.url(&key_of(&self.access.location, path));
        let request = self.client.put(url).header("content-md5", checksum);
        let sent = self.send(request.body(content)).await;
        sent.map(drop)
            .map_err(|it| it.into_error(&format!("write {path}")))
    }

    /// Deletes an object below the store's location.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        let url = self.url(&key_of(&self.access.location, path));
        let sent = self.send(self.client.delete(url)).await;
        sent.map(drop)
            .map_err(|it| it.into_error(&format!("delete {path}")))
    }

    /// The first names of the folders at a location; none if it cannot be listed.
    pub(crate) async fn folders(&self, location: &str) -> BTreeSet<String> {
        let prefix = key_of(location, "");
        let query = [("delimiter", "/"), ("prefix", prefix.as_str())];
        let listed = self.list(&query).await.unwrap_or_default();
        let paths = elements(&listed, "Prefix").chain(elements(&listed, "Key"));
        let names = paths.filter_map(|it| it.strip_prefix(&prefix)?.split_once('/'));
        names.map(|it| it.0.to_owned()).collect()
    }

    async fn list(&self, query: &[(&str, &str)]) -> Result<String, Failure> {
        let mut query = query.to_vec();
        query.extend((!self.lacks_list_v2).then_some(("list-type", "2")));
        let body = String::from_utf8_lossy(&self.get("", &query).await?).into_owned();
        match body.contains("<ListBucket") {
            true => Ok(body),
            false => Err(Failure {
                status: Some(200),
                message: "the endpoint's response is no S3 listing".to_owned(),
                ..Failure::default()
            }),
        }
    }

    async fn get(&self, key: &str, query: &[(&str, &str)]) -> Result<Vec<u8>, Failure> {
        let url = Url::parse_with_params(&self.url(key), query);
        let url = url.map_err(|it| unanswered(it.to_string()))?;
        self.send(self.client.get(url)).await
    }

    /// Moves an object below the store's location. The original stays unless the copy is confirmed.
    pub(crate) async fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        let [from, to] = [from, to].map(|it| key_of(&self.access.location, it));
        let source = AwsSigner::escape_path(&format!("/{}/{from}", self.name));
        let copy = self.client.put(self.url(&to)).header("content-length", 0);
        let moved = async {
            let copied = self.send(copy.header("x-amz-copy-source", source)).await?;
            // A copy can fail after its status is sent.
            if !String::from_utf8_lossy(&copied).contains("<CopyObjectResult") {
                return Err(unanswered("the copy was not confirmed".to_owned()));
            }
            self.send(self.client.delete(self.url(&from))).await
        };
        let failed = |it: Failure| Error::failed(format!("{}, moving {from}", it.message));
        moved.await.map(drop).map_err(failed)
    }

    /// Repeats a request that the server fails to serve. All of them are idempotent.
    async fn send(&self, request: RequestBuilder) -> Result<Vec<u8>, Failure> {
        for delay in RETRY_DELAYS {
            let Some(copy) = request.try_clone() else {
                break;
            };
            match self.send_once(copy).await {
                Err(it) if matches!(it.status, Some(429 | 500 | 502..=504)) => {
                    tracing::warn!(it.message, "repeating a request to a backup store");
                    sleep(delay).await;
                }
                result => return result,
            }
        }
        self.send_once(request).await
    }

    async fn send_once(&self, request: RequestBuilder) -> Result<Vec<u8>, Failure> {
        let mut request = request.build().map_err(|it| unanswered(root_cause(it)))?;
        let signer = AwsSigner {
            access_key: trim_input(&self.access.access_key),
            secret_key: trim_input(&self.access.secret_key),
            session_token: self.access.session_token.as_deref().map(trim_input),
            region: &self.region,
            service: "s3",
        };
        let signed = signer.sign(&mut request, SystemTime::now());
        signed.map_err(unanswered)?;
        let response = self.client.execute(request).await;
        let mut response = response.map_err(|it| unanswered(root_cause(it)))?;
        let body = read_up_to(&mut response, MAX_BODY).await;
        let (status, body) = (
            response.status(),
            body.map_err(|it| unanswered(root_cause(it)))?,
        );
        if status.is_success() {
            return Ok(body);
        }
        let body = String::from_utf8_lossy(&body);
        let text = |name| elements(&body, name).next().map(str::to_owned);
        let header = response.headers().get("x-amz-bucket-region");
        let header = header.and_then(|it| it.to_str().ok()).map(str::to_owned);
        Err(Failure {
            status: Some(status.as_u16()),
            code: text("Code").unwrap_or_default(),
            message: text("Message").unwrap_or_else(|| format!("HTTP {status}")),
            region: header.or_else(|| text("Region")),
        })
    }

    fn url(&self, key: &str) -> String {
        let Self {
            scheme,
            server,
            name,
            ..
        } = self;
        let (host, path) = match self.is_virtual_hosted {
            true => (format!("{name}.{server}"), key.to_owned()),
            false => (server.clone(), format!("{name}/{key}")),
        };
        format!("{scheme}//{host}/{}", AwsSigner::escape_path(&path))
    }
}

fn unanswered(message: String) -> Failure {
    Failure {
        message,
        ..Failure::default()
    }
}

/// The texts of the XML elements with a name. A store's URL has no character that XML escapes.
fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split('<')
        .filter_map(move |it| it.strip_prefix(name)?.strip_prefix('>'))
}

/// The key of a path below a location, which is `SCHEME://HOST/BUCKET` and an optional prefix.
fn key_of(location: &str, path: &str) -> String {
    let prefix = location.split('/').skip(4);
    Vec::from_iter(prefix.chain([path])).join("/")
}
