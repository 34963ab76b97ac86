//! Finds and checks the cosign signatures of an image.
//!
//! *Flow*: cosign 3 stores a Sigstore bundle in a manifest that refers to the image. The referrers
//! API lists those, or else the index under the tag `sha256-HEX`. cosign 2 stores a simple signing
//! payload under the tag `sha256-HEX.sig`.
//!
//! *Guarantees*: the registry is not trusted. A signature counts only if its signed content names
//! the image's digest, and is a signature rather than an attestation.
//!
//! *Caveats*: as with cosign, the repository's name is not compared. No transparency log is asked.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kelson_model::id::Digest;
use kelson_model::task_security::KeyRule;
use kelson_trust::ImageKey;
use serde_json::Value;

use super::endpoints::{Registries, parse_reference};
use super::manifest::parse_digest;
use super::session::{DOCUMENT, Session};
use crate::error::{Error, ErrorKind};

const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// The prefixes of the artifact types that may hold a signature. A list of referrers may give the
/// type of a bundle's empty configuration instead of its own.
const ARTIFACT_TYPES: [&str; 3] = [
    BUNDLE,
    "application/vnd.oci.empty.",
    "application/vnd.dev.cosign.artifact.sig.",
];
const SIGNATURE_ANNOTATION: &str = "/annotations/dev.cosignproject.cosign~1signature";
const SIGNATURE_TYPE: &str = "cosign container image signature";
const SIGNATURE_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";
const IN_TOTO: &str = "application/vnd.in-toto+json";
/// How many referrers, layers of a manifest and signatures of a bundle are examined.
const MAX_ENTRIES: usize = 64;
const MAX_REFERRER_PAGES: usize = 10;

impl Registries {
    /// Checks that one of a rule's keys has signed `image`, which must have a digest. Returns that.
    ///
    /// # Errors
    /// `NotFound` without such a signature, `Invalid` for an unusable key, and the errors of
    /// [`Self::resolve`].
    pub async fn verify(
        &self,
        image: &str,
        secret: Option<&[u8]>,
        rule: &KeyRule,
    ) -> Result<Digest, Error> {
        let verifying = async {
            let reference = parse_reference(image)?;
            let digest = reference.digest();
            let digest = parse_digest(digest.ok_or_else(|| Error::invalid("it has no digest"))?)?;
            let keys = parse_keys(rule)?;
            let wanted = Wanted {
                digest: &digest,
                keys: &keys,
            };
            let search = |session: Session| async move { wanted.search(&session).await };
            self.with_session(&reference, secret, search).await?;
            Ok(digest)
        };
        verifying.await.map_err(|error: Error| {
            error.context(format!(
                "namespace \"{}\" requires a signature of image \"{image}\"",
                rule.namespace
            ))
        })
    }
}

fn parse_keys(rule: &KeyRule) -> Result<Vec<ImageKey>, Error> {
    let parse = |(index, pem): (usize, &String)| {
        ImageKey::parse(pem).ok_or_else(|| {
            Error::invalid(format!(
                "security.imageKeys[{index}] is damaged, or is neither ECDSA nor RSA"
            ))
        })
    };
    rule.keys.iter().enumerate().map(parse).collect()
}

/// A signature of this digest by one of these keys.
#[derive(Clone, Copy)]
struct Wanted<'a> {
    digest: &'a Digest,
    keys: &'a [ImageKey],
}

impl Wanted<'_> {
    async fn search(self, session: &Session) -> Result<(), Error> {
        let tag = format!("sha256-{}", self.digest.hex());
        let manifest = json(session.manifest(&format!("{tag}.sig")).await)?;
        if self.is_in_manifest(session, &manifest).await? {
            return Ok(());
        }
        let referrers = self.referrers(session, &tag).await?;
        for name in &referrers {
            let manifest = json(session.manifest(name).await)?;
            if self.is_in_manifest(session, &manifest).await? {
                return Ok(());
            }
        }
        let has_other = !manifest.is_null() || !referrers.is_empty();
        let message = match has_other {
            true => "no key in security.imageKeys has signed it",
            false => "the registry has none",
        };
        // An error, so that the registry is asked after a mirror that lacks the signature.
        let message = format!("{message}; sign it with `cosign sign --key`");
        Err(Error::new(ErrorKind::NotFound, message))
    }

    /// The digests of the referrers that may be signatures.
    async fn referrers(self, session: &Session, tag: &str) -> Result<Vec<String>, Error> {
        let path = format!("referrers/{}", self.digest);
        let (mut found, mut query) = (Vec::new(), String::new());
        for _ in 0..MAX_REFERRER_PAGES {
            let (index, next) = match session.page(&path, &query).await {
                Ok((body, next)) => (json(Ok(body))?, next),
                Err(error) if error.is_transient() => return Err(error),
                // Registries without this API refuse it with various statuses.
                Err(_) => (json(session.manifest(tag).await)?, None),
            };
            let entries = list(&index, "/manifests").iter().filter(|it| {
                let kind = text(it, "/artifactType");
                ARTIFACT_TYPES.iter().any(|it| kind.starts_with(it))
            });
            let digests = entries.filter_map(|it| parse_digest(text(it, "/digest")).ok());
            found.extend(digests.map(|it| it.to_string()));
            let Some(next) = next else { break };
            query = next;
        }
        found.truncate(MAX_ENTRIES);
        Ok(found)
    }

    async fn is_in_manifest(self, session: &Session, manifest: &Value) -> Result<bool, Error> {
        // cosign appends, so the newest signatures are last.
        for layer in list(manifest, "/layers").iter().rev().take(MAX_ENTRIES) {
            if self.is_in_layer(session, layer).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_in_layer(self, session: &Session, layer: &Value) -> Result<bool, Error> {
        let signature = text(layer, SIGNATURE_ANNOTATION);
        let is_bundle = text(layer, "/mediaType").starts_with(BUNDLE);
        let digest = parse_digest(text(layer, "/digest")).ok();
        let Some(digest) = digest.filter(|_| is_bundle || !signature.is_empty()) else {
            return Ok(false);
        };
        let blob = match session.read_blob(&digest, DOCUMENT).await {
            // A large attestation must not hide the signature beside it.
            Err(error) if error.kind() == ErrorKind::TooLarge => return Ok(false),
            blob => blob?,
        };
        let content = serde_json::from_slice::<Value>(&blob).unwrap_or_default();
        Ok(match is_bundle {
            true => self.is_in_bundle(&content),
            false => {
                text(&content, "/critical/type") == SIGNATURE_TYPE
                    && text(&content, "/critical/image/docker-manifest-digest")
                        == self.digest.to_string()
                    && self.is_signed(&blob, signature)
            }
        })
    }

    /// A bundle holds a DSSE envelope, whose payload is an in-toto statement.
    fn is_in_bundle(self, bundle: &Value) -> bool {
        let payload = BASE64_STANDARD.decode(text(bundle, "/dsseEnvelope/payload"));
        let payload = payload.unwrap_or_default();
        let statement = serde_json::from_slice::<Value>(&payload).unwrap_or_default();
        let is_image = |subject: &Value| text(subject, "/digest/sha256") == self.digest.hex();
        let header = format!("DSSEv1 {} {IN_TOTO} {} ", IN_TOTO.len(), payload.len());
        let message = [header.as_bytes(), payload.as_slice()].concat();
        let mut signatures = list(bundle, "/dsseEnvelope/signatures")
            .iter()
            .take(MAX_ENTRIES);
        text(&statement, "/predicateType") == SIGNATURE_PREDICATE
            && list(&statement, "/subject").iter().any(is_image)
            && signatures.any(|it| self.is_signed(&message, text(it, "/sig")))
    }

    fn is_signed(self, message: &[u8], signature: &str) -> bool {
        self.keys.iter().any(|it| it.has_signed(message, signature))
    }
}

/// A document as JSON; `null` if it is missing or malformed.
fn json(document: Result<Vec<u8>, Error>) -> Result<Value, Error> {
    match document {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Value::Null),
        document => Ok(serde_json::from_slice(&document?).unwrap_or_default()),
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    let text = value.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default()
}

fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    let list = value.pointer(pointer).and_then(Value::as_array);
    list.map(Vec::as_slice).unwrap_or_default()
}
