//! Signs requests to AWS and to S3 servers, with Signature Version 4.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use kelson_model::id::Digest;
use kelson_model::time::WallTime;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Request;
use reqwest::header::{HeaderName, HeaderValue};

use crate::hmac_signing::hmac_sha256;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');

/// Credentials, and the service that they are used with.
#[derive(Clone, Copy)]
pub struct AwsSigner<'a> {
    /// The access key ID.
    pub access_key: &'a str,
    /// The secret access key.
    pub secret_key: &'a str,
    /// The session token of temporary credentials.
    pub session_token: Option<&'a str>,
    /// The region.
    pub region: &'a str,
    /// The service's signing name, such as `s3`.
    pub service: &'a str,
}

impl AwsSigner<'_> {
    /// Escapes a path as a signature requires.
    pub fn escape_path(path: &str) -> String {
        utf8_percent_encode(path, ESCAPED_IN_PATH).to_string()
    }

    /// Signs a request, with a body that is not a stream, and the headers that S3 requires.
    ///
    /// # Errors
    /// The credentials or the region cannot be sent in a header.
    pub fn sign(&self, request: &mut Request, now: SystemTime) -> Result<(), String> {
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let time = WallTime(seconds.saturating_mul(1000)).to_string();
        let time = time.replace(['-', ':'], "");
        let body = request.body().and_then(|it| it.as_bytes());
        let payload = Digest::of(body.unwrap_or_default()).hex().to_owned();
        set_header(request, "x-amz-content-sha256", &payload, false)?;
        set_header(request, "x-amz-date", &time, false)?;
        if let Some(token) = self.session_token {
            set_header(request, "x-amz-security-token", token, true)?;
        }
        let query = canonicalize_query(request);
        let (method, url) = (request.method(), request.url());
        let mut signed = BTreeMap::from([("host", url.authority().into())]);
        let all = request.headers().iter();
        let own = all.filter(|it| it.0 == "content-md5" || it.0.as_str().starts_with("x-amz-"));
        signed.extend(own.map(|it| (it.0.as_str(), String::from_utf8_lossy(it.1.as_bytes()))));
        let names = Vec::from_iter(signed.keys().copied()).join(";");
        let lines = String::from_iter(signed.iter().map(|it| format!("{}:{}\n", it.0, it.1)));
        // Every service but S3 escapes the path a second time.
        let path = match self.service {
            "s3" => url.path().to_owned(),
            _ => Self::escape_path(url.path()),
        };
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}");
        let digest = Digest::of(canonical.as_bytes());
        let scope = format!("{time:.8}/{}/{}/aws4_request", self.region, self.service);
        let statement = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", digest.hex());
        let secret = format!("AWS4{}", self.secret_key).into_bytes();
        let texts = scope.split('/').chain([statement.as_str()]);
        let signature = texts.fold(secret, |key, text| hmac_sha256(&key, text.as_bytes()));
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
            self.access_key,
            hex::encode(signature)
        );
        set_header(request, "authorization", &authorization, true)
    }
}

/// Sorts and escapes the query in the form that is signed, and returns it.
fn canonicalize_query(request: &mut Request) -> String {
    let escape = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
    let url = request.url_mut();
    let mut pairs = Vec::from_iter(url.query_pairs().map(|it| [escape(&it.0), escape(&it.1)]));
    pairs.sort();
    let query = Vec::from_iter(pairs.iter().map(|it| it.join("="))).join("&");
    url.set_query(Some(query.as_str()).filter(|it| !it.is_empty()));
    query
}

fn set_header(
    request: &mut Request,
    name: &'static str,
    value: &str,
    is_secret: bool,
) -> Result<(), String> {
    let mut value = HeaderValue::from_str(value)
        .map_err(|_| "the AWS credentials or the region contain a control character")?;
    value.set_sensitive(is_secret);
    let name = HeaderName::from_static(name);
    request.headers_mut().insert(name, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::time::Duration;

    use reqwest::{Method, Url};

    use super::*;

    #[test]
    fn a_signature_equals_the_one_that_botocore_computes() {
        let query = [("timeout", "5"), ("query", r#"sum(up{job="a b"}) + 1"#)];
        let url = "https://aps.example:8443/work%20spaces/ws-1/api/v1/query";
        let mut request = Request::new(Method::GET, Url::parse_with_params(url, query).unwrap());
        let signer = AwsSigner {
            access_key: "id",
            secret_key: "key",
            session_token: Some("token"),
            region: "eu-west-1",
            service: "aps",
        };
        let now = UNIX_EPOCH + Duration::from_millis(1_700_000_000_250);
        signer.sign(&mut request, now).unwrap();
        assert_eq!(
            request.headers().get("authorization").unwrap(),
            "AWS4-HMAC-SHA256 Credential=id/20231114/eu-west-1/aps/aws4_request, \
             SignedHeaders=host;x-amz-content-sha256;x-amz-date;x-amz-security-token, \
             Signature=beaa88749b0903d87cc7a6aa6cc6e9a52eb61910da5397aa1dfeecc7136d2acb"
        );
        assert!(request.url().query().unwrap().contains("a%20b"));
    }
}
