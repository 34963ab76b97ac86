//! HMAC signatures and shared-secret checks, for webhooks and AWS.

use ring::hmac;

use crate::redacted_string::Secret;
use crate::token::{hash_of, is_same_hash};

/// The HMAC-SHA256 of a message.
pub(crate) fn hmac_sha256(key: &[u8], message: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, message).as_ref().to_vec()
}

impl Secret {
    /// The HMAC-SHA256 of these parts, one after the other, in lower-case hex digits.
    pub fn mac_of(&self, parts: &[&[u8]]) -> Secret {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.expose().as_bytes());
        let mut context = hmac::Context::with_key(&key);
        for part in parts {
            context.update(part);
        }
        Secret::new(hex::encode(context.sign().as_ref()))
    }

    /// Whether a string equals this secret. The timing reveals neither a common prefix nor its
    /// length.
    pub fn matches(&self, presented: &str) -> bool {
        is_same_hash(&hash_of(self), &hash_of(&Secret::new(presented)))
    }
}
