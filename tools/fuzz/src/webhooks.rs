//! A request to a webhook, from its headers and body to whether it rings.

use http::{HeaderMap, HeaderName, HeaderValue};
use kelson_reconciler::remote::{ReplayCache, WebhookProof, authenticate_webhook};
use kelson_trust::Secret;
use sha2::{Digest as _, Sha256};

const SECRET: &str = "sixteen-or-more-characters";
const NOW: u64 = 1_800_000_000;
/// In seconds.
const WINDOW: u64 = 300;
const PLAIN: &str = "x-kelson-signature";
const TIME: &str = "x-kelson-timestamp";
const GITHUB: &str = "x-hub-signature-256";
const FORGES: [&str; 3] = [GITHUB, "x-gitea-signature", "x-forgejo-signature"];

/// Takes the input for lines of headers, an empty line, and a body.
///
/// No fuzzer guesses an HMAC. So in a header `$BODY` stands for that of the body, `$TIMED` for that
/// of the time and the body, and `$SECRET` for the secret.
///
/// # Panics
/// Where a request is taken without a right signature or token, under another secret, with another
/// body, a second time, or after its time; or where a plain one is refused that is in order.
pub fn webhooks(input: &[u8]) {
    let (headers, body) = request_of(input);
    let secret = Secret::new(SECRET);
    let text = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());
    let shows = |name: &str, signed: &[u8]| {
        let digits = text(name).map(|it| it.strip_prefix("sha256=").unwrap_or(it));
        digits.is_some_and(|digits| digits.eq_ignore_ascii_case(&hmac(signed)))
    };
    let timed = timed(&headers, body);
    let is_recent = (NOW - WINDOW..=NOW + WINDOW).contains(&seconds(text(TIME)));
    let is_plain = is_recent && shows(PLAIN, &timed);
    let Ok(proof) = authenticate_webhook(&secret, &headers, body, NOW) else {
        assert!(!is_plain, "a right signature is refused");
        return;
    };
    assert!(authenticate_webhook(&Secret::new("another"), &headers, body, NOW).is_err());
    if matches!(proof, WebhookProof::Token) {
        assert_eq!(text("x-gitlab-token"), Some(SECRET));
        return;
    }
    assert!(is_plain || FORGES.iter().any(|name| shows(name, body)));
    assert!(authenticate_webhook(&secret, &headers, &[body, b" "].concat(), NOW).is_err());
    let mut seen = ReplayCache::default();
    assert!(seen.is_new("shop", &proof, NOW) && seen.is_new("blog", &proof, NOW));
    for later in [NOW, NOW + WINDOW, NOW + 2 * WINDOW] {
        let again = authenticate_webhook(&secret, &headers, body, later);
        assert!(!again.is_ok_and(|again| seen.is_new("shop", &again, later)));
    }
    if let Some(signature) = headers.get(PLAIN).filter(|_| is_plain) {
        let late = NOW + 2 * WINDOW + 1;
        assert!(authenticate_webhook(&secret, &headers, body, late).is_err());
        let forge = HeaderMap::from_iter([(HeaderName::from_static(GITHUB), signature.clone())]);
        let is_taken = authenticate_webhook(&secret, &forge, &timed, late).is_ok();
        assert!(!is_taken, "it outlives its time as the request of a forge");
    }
}

fn seconds(text: Option<&str>) -> u64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// What a plain request signs.
fn timed(headers: &HeaderMap, body: &[u8]) -> Vec<u8> {
    let time = headers.get(TIME).map(HeaderValue::as_bytes);
    [time.unwrap_or_default(), b".", body].concat()
}

fn request_of(input: &[u8]) -> (HeaderMap, &[u8]) {
    let mut headers = HeaderMap::new();
    let mut body = input;
    // As many as hyper reads.
    for line in input.split_inclusive(|byte| *byte == b'\n').take(100) {
        body = body.get(line.len()..).unwrap_or_default();
        let mut parts = line.splitn(2, |byte| *byte == b':');
        let (Some(name), Some(value)) = (parts.next(), parts.next()) else {
            break;
        };
        let value = HeaderValue::from_bytes(value.trim_ascii());
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), value) {
            headers.append(name, value);
        }
    }
    let (of_body, of_timed) = (hmac(body), hmac(&timed(&headers, body)));
    for value in headers.values_mut() {
        let Ok(text) = value.to_str() else { continue };
        let text = text.replace("$BODY", &of_body).replace("$TIMED", &of_timed);
        if let Ok(filled) = text.replace("$SECRET", SECRET).parse() {
            *value = filled;
        }
    }
    (headers, body)
}

/// RFC 2104, in hex digits, with no code of the product.
fn hmac(signed: &[u8]) -> String {
    let keyed = |pad: u8, text: &[u8]| {
        let key = SECRET.bytes().chain(std::iter::repeat(0)).take(64);
        let key: Vec<u8> = key.map(|byte| byte ^ pad).collect();
        Sha256::new()
            .chain_update(key)
            .chain_update(text)
            .finalize()
    };
    let mac = keyed(0x5c, &keyed(0x36, signed));
    hex::encode(mac)
}
