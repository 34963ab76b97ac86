//! Sends key material to another member, in buffers that are zeroized afterwards.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, Version};
use kelson_trust::Secret;
use serde::Serialize;
use tokio::time::timeout;
use tonic::client::GrpcService;

use crate::peers::channels::PeerChannels;

/// Timeout for pushing a key to another member.
const KEY_PUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Posts keys to a member, and returns whether it accepted them.
pub(crate) async fn push_keys(
    peers: &PeerChannels,
    member: u64,
    address: &str,
    path: &str,
    keys: &Secret,
) -> bool {
    let push = async {
        let body = tonic::body::Body::new(zeroizing_body(&keys.expose()).ok()?);
        let request = Request::post(path)
            .version(Version::HTTP_2)
            .body(body)
            .ok()?;
        let mut channel = peers.channel(member, address).ok()?;
        std::future::poll_fn(|context| channel.poll_ready(context))
            .await
            .ok()?;
        Some(channel.call(request).await.ok()?.status().is_success())
    };
    timeout(KEY_PUSH_TIMEOUT, push).await == Ok(Some(true))
}

/// An upper bound on the size of a response that contains the CA key.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// A JSON body for key material. Its buffer is zeroized after sending.
pub(crate) fn zeroizing_body(content: &impl Serialize) -> serde_json::Result<Body> {
    // Preallocate, because a reallocation would leave a copy behind.
    let mut text = Vec::with_capacity(MAX_RESPONSE_BYTES);
    serde_json::to_writer(&mut text, content)?;
    let text = String::from_utf8(text).unwrap_or_default();
    Ok(Body::from(Bytes::from_owner(SecretBody(Secret::new(text)))))
}

/// A secret as a body.
struct SecretBody(Secret);

impl AsRef<[u8]> for SecretBody {
    fn as_ref(&self) -> &[u8] {
        self.0.expose().as_bytes()
    }
}
