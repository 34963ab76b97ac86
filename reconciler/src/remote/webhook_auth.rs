//! Authenticates incoming webhook requests and detects replays.

use std::collections::VecDeque;

use hyper::HeaderMap;
use kelson_model::id::Digest;
use kelson_trust::Secret;

/// Maximum difference between a generic request's timestamp and the member's clock, in seconds.
const MAX_CLOCK_SKEW: u64 = 300;
const MAX_REMEMBERED: usize = 4_096;

/// Headers with the HMAC of the body, in hex digits after `sha256=` or alone. The last is
/// Bitbucket's. Other forges put SHA-1 there, beside a header that comes earlier.
const FORGE_SIGNATURE_HEADERS: [&str; 4] = [
    "x-hub-signature-256",
    "x-gitea-signature",
    "x-forgejo-signature",
    "x-hub-signature",
];

/// How a request proved knowledge of the secret.
pub enum WebhookProof {
    /// With this HMAC, which is identical in a replay.
    Signed(Secret),
    /// With the secret itself. Anyone who can replay that can forge any request.
    Token,
}

/// Authenticates a request. `now` is Unix time in seconds.
///
/// # Errors
/// The reason for the rejection, for the member's log.
pub fn authenticate_webhook(
    secret: &Secret,
    headers: &HeaderMap,
    body: &[u8],
    now: u64,
) -> Result<WebhookProof, &'static str> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let signed = |presented: &str, parts: &[&[u8]]| {
        let mac = secret.mac_of(parts);
        let digits = presented.strip_prefix("sha256=").unwrap_or(presented);
        let is_valid = mac.matches(&digits.to_ascii_lowercase());
        is_valid
            .then_some(WebhookProof::Signed(mac))
            .ok_or("the signature is wrong")
    };
    if let Some(presented) = header("x-kelson-signature") {
        let time = header("x-kelson-timestamp").unwrap_or_default();
        let proof = signed(presented, &[time.as_bytes(), b".", body])?;
        let is_recent = time
            .parse()
            .is_ok_and(|time| now.abs_diff(time) <= MAX_CLOCK_SKEW);
        return is_recent
            .then_some(proof)
            .ok_or("its timestamp is too far from this member's clock");
    }
    if let Some(presented) = FORGE_SIGNATURE_HEADERS.into_iter().find_map(header) {
        let check = |content: &[u8]| match content {
            // A generic request with its time moved into the body, to outlive the window.
            [b'+' | b'0'..=b'9', ..] => Err("the body is not a recognized webhook payload"),
            _ => signed(presented, &[content]),
        };
        // For a form, GitHub signs the body, and Gitea and Forgejo the decoded `payload` field.
        return check(body).or_else(|why| match form_urlencoded::parse(body).next() {
            Some((name, payload)) if name == "payload" => check(payload.as_bytes()),
            _ => Err(why),
        });
    }
    // Registries send a fixed header. Harbor sends it as it was entered, with or without a scheme.
    let authorization = header("authorization").map(|it| it.strip_prefix("Bearer ").unwrap_or(it));
    let presented = header("x-gitlab-token").or(authorization);
    check_token(secret, presented.ok_or("it has no signature")?)
}

/// Authenticates a request that presents the secret itself.
pub(super) fn check_token(secret: &Secret, presented: &str) -> Result<WebhookProof, &'static str> {
    secret
        .matches(presented)
        .then_some(WebhookProof::Token)
        .ok_or("the token is wrong")
}

/// The recent signed requests, oldest first.
///
/// They are identified by their HMAC, because a forge's delivery ID is not signed.
#[derive(Default)]
pub struct ReplayCache(VecDeque<(u64, Digest)>);

impl ReplayCache {
    /// Records a request and returns whether it is new.
    pub fn is_new(&mut self, source: &str, proof: &WebhookProof, now: u64) -> bool {
        let mac = match proof {
            WebhookProof::Signed(mac) => mac.expose(),
            WebhookProof::Token => return true,
        };
        // A request that arrives at the start of its window stays valid for twice the allowed skew.
        self.0
            .retain(|(at, _)| now.abs_diff(*at) <= 2 * MAX_CLOCK_SKEW);
        let digest = Digest::of(format!("{mac}{source}").as_bytes());
        if self.0.iter().any(|(_, seen)| *seen == digest) {
            return false;
        }
        if self.0.len() >= MAX_REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back((now, digest));
        true
    }
}
