//! Reads and lists the objects of an S3 bucket, with Signature Version 4.
//!
//! restic's first request is a HEAD, whose error has no body, and its `init` creates a missing
//! bucket. One listing shows the server's own explanation, the addressing that it takes, and
//! whether it has ListObjectsV2. If that listing is inconclusive, restic runs with its defaults.

use std::collections::BTreeSet;

use kelson_model::id::Digest;
use kelson_trust::{ExternalTls, Proxies, outbound_client, read_up_to, root_cause};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, Url};
use tokio::process::Command;

use crate::access::{Access, trimmed};
use crate::error::{Error, ErrorKind};
use crate::store::CONNECT_TIMEOUT;

/// A page of a listing has up to 1,000 keys.
const MAX_BODY: usize = 1 << 20;
const ESCAPED_IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED_IN_QUERY.remove(b'/');
/// The codes with which Alibaba OSS and Tencent COS demand virtual-hosted addressing.
const PATH_STYLE_FORBIDDEN: [&str; 2] = ["SecondLevelDomainForbidden", "PathStyleDomainForbidden"];

/// The bucket of a store.
#[derive(Debug)]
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

    fn into_error(self) -> Error {
        let kind = match self.status {
            Some(401 | 403) => ErrorKind::Denied,
            None | Some(500..) => ErrorKind::Unreachable,
            Some(_) => ErrorKind::Failed,
        };
        self.conclusive().unwrap_or_else(|| {
            Error::new(kind, format!("cannot list the bucket: {}", self.message))
        })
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
    pub(crate) fn configure(&self, command: &mut Command) {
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
            let key = key_of(&self.access.location, &self.access.folder());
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
        let listed = listed.map_err(Failure::into_error)?;
        Ok(elements(&listed, "Key").any(|it| !it.ends_with('/')))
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
        let unanswered = |message| Failure {
            message,
            ..Failure::default()
        };
        let url = self.url(key, query);
        let url = Url::parse(&url).map_err(|it| unanswered(it.to_string()))?;
        let mut request = self.client.get(url.clone());
        for (name, value) in self.signed_headers(&url) {
            request = request.header(name, value);
        }
        let mut response = request
            .send()
            .await
            .map_err(|it| unanswered(root_cause(it)))?;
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

    /// The URL in its canonical form, which is what is signed.
    fn url(&self, key: &str, query: &[(&str, &str)]) -> String {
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
        let pairs = query.iter().map(|(name, value)| {
            format!("{name}={}", utf8_percent_encode(value, ESCAPED_IN_QUERY))
        });
        let query = Vec::from_iter(BTreeSet::from_iter(pairs)).join("&");
        let path = utf8_percent_encode(&path, ESCAPED_IN_PATH);
        let url = format!("{scheme}//{host}/{path}?{query}");
        url.trim_end_matches('?').to_owned()
    }

    fn signed_headers(&self, url: &Url) -> Vec<(&'static str, String)> {
        let (access, now) = (&self.access, jiff::Timestamp::now());
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{}/s3/aws4_request", now.strftime("%Y%m%d"), self.region);
        let payload = Digest::of(&[]).hex().to_owned();
        let mut headers = vec![
            ("host", url.authority().to_owned()),
            ("x-amz-content-sha256", payload.clone()),
            ("x-amz-date", time.clone()),
        ];
        let token = access.session_token.as_deref().map(trimmed);
        headers.extend(token.map(|it| ("x-amz-security-token", it.to_owned())));
        let names = Vec::from_iter(headers.iter().map(|it| it.0)).join(";");
        let lines = Vec::from_iter(headers.iter().map(|it| format!("{}:{}\n", it.0, it.1)));
        let (path, query) = (url.path(), url.query().unwrap_or_default());
        let request = format!(
            "GET\n{path}\n{query}\n{}\n{names}\n{payload}",
            lines.concat()
        );
        let request = Digest::of(request.as_bytes());
        let statement = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", request.hex());
        let secret = format!("AWS4{}", trimmed(&access.secret_key)).into_bytes();
        let signature = scope
            .split('/')
            .chain([statement.as_str()])
            .fold(secret, |key, text| {
                kelson_trust::hmac_sha256(&key, text.as_bytes())
            });
        let (id, signature) = (trimmed(&access.access_key), hex::encode(signature));
        let credential = format!("Credential={id}/{scope}, SignedHeaders={names}");
        let authorization = format!("AWS4-HMAC-SHA256 {credential}, Signature={signature}");
        headers.push(("authorization", authorization));
        headers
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
