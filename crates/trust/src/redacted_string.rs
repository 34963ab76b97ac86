//! Secret strings, which are redacted in output and zeroized on drop.

use std::fmt;

use rustix::rand::{GetRandomFlags, getrandom};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::error::TrustError;

/// A secret string, such as a PEM key or a token's secret.
///
/// *Guarantees*: `Debug` is redacted, there is no `Display`, and the memory is zeroized on drop.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Wraps a string.
    pub fn new(text: impl Into<String>) -> Self {
        Self(Zeroizing::new(text.into()))
    }

    /// Generates `N` random bytes, hex-encoded.
    ///
    /// # Errors
    /// The random source failed.
    pub fn random<const N: usize>() -> Result<Self, TrustError> {
        let bytes = Zeroizing::new(random_bytes::<N>()?);
        Ok(Self(Zeroizing::new(hex::encode(bytes.as_ref()))))
    }

    /// The plaintext. Never log it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl PartialEq for Secret {
    /// Compares in constant time.
    fn eq(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Reads bytes from the system's random source.
pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], TrustError> {
    let mut bytes = [0_u8; N];
    let mut filled = 0_usize;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        let more = getrandom(rest, GetRandomFlags::empty())
            .map_err(|error| TrustError::Random(error.into()))?;
        filled = filled.saturating_add(more);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn debug_output_is_redacted() {
        let secret = Secret::random::<20>().unwrap();
        assert_eq!(
            format!("{secret:?} {:?}", Some(&secret)),
            "(secret) Some((secret))"
        );
        assert_eq!(secret.expose().len(), 40);
        assert_ne!(secret, Secret::random::<20>().unwrap());
        assert_eq!(secret, Secret::new(secret.expose()));
    }
}
