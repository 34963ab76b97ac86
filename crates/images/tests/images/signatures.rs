//! Signatures in both of cosign's formats. cosign 3.0.4 made the samples, with one key.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kelson_images::Registries;
use kelson_model::id::Digest;
use kelson_model::task_security::KeyRule;
use kelson_testkit::containers::{MockServer, Response};
use serde_json::{Value, json};

const KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEfRPWfVZ40Otix4lLBiFZTcmoOS7T\r\n\
                   t4soU0JBjOCMx68bvR81+7ijj0i9sBNM3cAkj68YmjG5I8aFCgqMgYSMuw==";
const OTHER_KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEVzA1Q8fqisvI7r/oRu5IMOKhOj8u\n\
                         Hgwauhe1dVsgwGHOS+zhD3F1e95J7EwnFwdW0DYFewAKQIbQd+eb2+nZdQ==";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// The digest of an image, what was signed about it, and the signature.
struct Sample(&'static str, &'static str, &'static str);

const SIMPLE: Sample = Sample(
    "b099a8789c0e960337efbed51a2b6d9ce9b31f22f58666036fd7b75474fbea23",
    r#"{"critical":{"identity":{"docker-reference":"127.0.0.1:5055/shop"},"image":{"docker-manifest-digest":"sha256:HEX"},"type":"cosign container image signature"},"optional":null}"#,
    "MEUCIQCF1+A1U8a2HeCWGWjxBqkPSI5FJVf1yuMr0FAaSnrevQIgFcsXZ9CzkPGzk48UcbA2H7zZyzR7I/4HRa1Jo6hercE=",
);
const STATEMENT: Sample = Sample(
    "cfbede0169377e362bae4ee74d3ade09c56490087306f79641e35f78270b7e37",
    r#"{"_type":"https://in-toto.io/Statement/v1", "subject":[{"digest":{"sha256":"HEX"}, "annotations":{}}], "predicateType":"https://sigstore.dev/cosign/sign/v1"}"#,
    "MEYCIQCGoHtAXKnBCQwaLTtX28niGOT0OT9H1ZDstrnNS/CnxAIhAMvUpw8/4i+uYyD3RV3hGhSVVJS0DF1DUYno2DJODWGB",
);
const ATTESTATION: Sample = Sample(
    "cb512ca0bd9e5c3754922f5107d05c463cbc0c46144294dc36edc1771a50992c",
    r#"{"_type":"https://in-toto.io/Statement/v0.1","predicateType":"https://cosign.sigstore.dev/attestation/v1","subject":[{"name":"127.0.0.1:5055/shop","digest":{"sha256":"HEX"}}],"predicate":{"Data":"{}\n","Timestamp":"2027-01-09T14:31:44Z"}}"#,
    "MEUCIDUC0ZaClC4a6zkGHOk1eST+ZjnG5+vnZQWbKBWIQz2GAiEA1D72tiutLPj35ZVTrlEu8ds8LRMZFI2LxaevkMuaDOQ=",
);

/// Documents by their path below the repository.
type Content = BTreeMap<String, String>;

/// Stores a blob, and returns a manifest that has it as this layer.
fn manifest(content: &mut Content, blob: String, mut layer: Value) -> String {
    let digest = Digest::of(blob.as_bytes());
    layer["digest"] = json!(digest);
    content.insert(format!("blobs/{digest}"), blob);
    json!({"layers": [layer]}).to_string()
}

/// The sample as the signature of `image`, with `claimed` as the digest in its payload.
fn simple(image: &str, claimed: &str) -> Content {
    let mut content = Content::new();
    let layer = json!({"annotations": {"dev.cosignproject.cosign/signature": SIMPLE.2}});
    let manifest = manifest(&mut content, SIMPLE.1.replace("HEX", claimed), layer);
    content.insert(format!("manifests/sha256-{image}.sig"), manifest);
    content
}

/// A sample as a bundle that the document at `index` lists.
fn bundle(sample: &Sample, claimed: &str, index: String) -> Content {
    let payload = BASE64_STANDARD.encode(sample.1.replace("HEX", claimed));
    let bundle = json!({"dsseEnvelope": {"payload": payload, "signatures": [{"sig": sample.2}]}});
    let mut content = Content::new();
    let layer = json!({"mediaType": BUNDLE});
    let manifest = manifest(&mut content, bundle.to_string(), layer);
    let digest = Digest::of(manifest.as_bytes());
    let entries = json!({"manifests": [{"artifactType": BUNDLE, "digest": digest}]});
    content.insert(format!("manifests/{digest}"), manifest);
    content.insert(index, entries.to_string());
    content
}

fn referrers(image: &str) -> String {
    format!("referrers/sha256:{image}")
}

/// `signed`, or the error.
async fn verify(content: Content, image: &str, keys: &[&str]) -> String {
    let registry = MockServer::start(move |request| {
        let found = content.get(request.path.trim_start_matches("/v2/shop/"));
        found.map_or(Response::status(404), Response::ok)
    })
    .unwrap();
    let pem = |it: &&str| format!("-----BEGIN PUBLIC KEY-----\n{it}\n-----END PUBLIC KEY-----\n");
    let rule = KeyRule {
        namespace: "shop".to_owned(),
        keys: keys.iter().map(pem).collect(),
    };
    let image = format!("{}/shop:1@sha256:{image}", registry.address());
    match Registries::default().verify(&image, None, &rule).await {
        Ok(_) => "signed".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_signature_in_any_format_counts_only_for_its_key() {
    let fallback = format!("manifests/sha256-{}", STATEMENT.0);
    let listed = referrers(STATEMENT.0);
    for (content, image) in [
        (simple(SIMPLE.0, SIMPLE.0), SIMPLE.0),
        (bundle(&STATEMENT, STATEMENT.0, listed), STATEMENT.0),
        (bundle(&STATEMENT, STATEMENT.0, fallback), STATEMENT.0),
    ] {
        let either = verify(content.clone(), image, &[OTHER_KEY, KEY]).await;
        assert_eq!(either, "signed");
        let other = verify(content, image, &[OTHER_KEY]).await;
        assert!(other.contains("no key in security.imageKeys"), "{other}");
    }
}

#[tokio::test]
async fn a_copied_or_altered_signature_and_an_attestation_do_not_count() {
    let image = ATTESTATION.0;
    for content in [
        simple(image, SIMPLE.0),
        simple(image, image),
        bundle(&STATEMENT, STATEMENT.0, referrers(image)),
        bundle(&STATEMENT, image, referrers(image)),
        bundle(&ATTESTATION, image, referrers(image)),
    ] {
        let result = verify(content, image, &[KEY]).await;
        assert!(result.contains("no key in security.imageKeys"), "{result}");
    }
}

#[tokio::test]
async fn a_missing_signature_and_a_damaged_key_are_named() {
    let unsigned = verify(Content::new(), SIMPLE.0, &[KEY]).await;
    assert!(unsigned.contains("the registry has none"), "{unsigned}");
    let damaged = verify(simple(SIMPLE.0, SIMPLE.0), SIMPLE.0, &[KEY, "AAAA"]).await;
    assert!(damaged.contains("imageKeys[1] is damaged"), "{damaged}");
}
