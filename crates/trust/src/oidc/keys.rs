//! Parses an identity provider's JWK set.

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use serde::Deserialize;
use serde_json::Value;

use crate::error::TrustError;

/// Maximum keys read from a set.
const MAX_KEYS: usize = 100;

/// A provider's signing keys.
#[derive(Debug, Clone)]
pub struct ProviderKeys {
    /// With their ids.
    keys: Vec<(Option<String>, DecodingKey)>,
}

#[derive(Deserialize)]
struct Published {
    keys: Vec<Value>,
}

impl ProviderKeys {
    /// Maximum size of a JWK set.
    pub const MAX_BYTES: usize = 256 << 10;

    /// Parses a JWK set, skipping unknown key types and keys that are not for signatures.
    ///
    /// # Errors
    /// The set is invalid or has no usable key.
    pub fn from_json(text: &str) -> Result<Self, TrustError> {
        let unusable = |why: String| TrustError::unusable("the keys of the identity provider", why);
        if text.len() > Self::MAX_BYTES {
            let max = Self::MAX_BYTES;
            return Err(unusable(format!("they have more than {max} bytes")));
        }
        let published: Published =
            serde_json::from_str(text).map_err(|error| unusable(error.to_string()))?;
        let known = published.keys.into_iter().take(MAX_KEYS);
        let known = known.filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
        let keys = known.filter(is_for_signatures).filter_map(|key| {
            let own = DecodingKey::from_jwk(&key).ok()?;
            Some((key.common.key_id, own))
        });
        let keys: Vec<_> = keys.collect();
        if keys.is_empty() {
            return Err(unusable("none of them can verify a signature".to_owned()));
        }
        Ok(Self { keys })
    }

    /// Finds a key by ID. Without an ID, the set must have exactly one key.
    pub(super) fn find(&self, id: Option<&str>) -> Option<&DecodingKey> {
        if let (None, [(_, only)]) = (id, self.keys.as_slice()) {
            return Some(only);
        }
        let id = id?;
        let found = self
            .keys
            .iter()
            .find(|(known, _)| known.as_deref() == Some(id));
        found.map(|(_, key)| key)
    }
}

fn is_for_signatures(key: &Jwk) -> bool {
    // Reject symmetric keys, with which any reader of the set could sign.
    let is_public = matches!(
        key.algorithm,
        AlgorithmParameters::RSA(_)
            | AlgorithmParameters::EllipticCurve(_)
            | AlgorithmParameters::OctetKeyPair(_)
    );
    let usage = key.common.public_key_use.as_ref();
    is_public && usage.is_none_or(|usage| *usage == PublicKeyUse::Signature)
}
