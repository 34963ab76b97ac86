//! The token with which a GitHub App authenticates itself.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kelson_model::time::WallTime;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::json;

use crate::redacted_string::Secret;

/// Signs a JWT for the app with this ID or client ID. It is valid for five minutes.
///
/// # Errors
/// `key` is not an RSA key in PEM.
pub fn github_app_jwt(app: &str, key: &Secret, now: WallTime) -> Result<Secret, &'static str> {
    let key = match PrivateKeyDer::from_pem_slice(key.expose().as_bytes()) {
        Ok(PrivateKeyDer::Pkcs1(it)) => RsaKeyPair::from_der(it.secret_pkcs1_der()).ok(),
        Ok(PrivateKeyDer::Pkcs8(it)) => RsaKeyPair::from_pkcs8(it.secret_pkcs8_der()).ok(),
        Ok(_) | Err(_) => None,
    };
    let key = key.ok_or("`app-key` must be the app's unencrypted RSA private key in PEM")?;
    // GitHub rejects a start in the future and an end over ten minutes away, by its own clock.
    let now = now.0 / 1000;
    let issuer = app.parse::<u64>().map_or_else(|_| json!(app), Into::into);
    let claims = json!({"iss": issuer, "iat": now.saturating_sub(60), "exp": now + 300});
    let header = BASE64.encode(r#"{"alg":"RS256","typ":"JWT"}"#);
    let message = format!("{header}.{}", BASE64.encode(claims.to_string()));
    let (mut signature, random) = (vec![0; key.public().modulus_len()], SystemRandom::new());
    key.sign(
        &RSA_PKCS1_SHA256,
        &random,
        message.as_bytes(),
        &mut signature,
    )
    .map_err(|_| "`app-key` cannot sign")?;
    Ok(Secret::new(format!(
        "{message}.{}",
        BASE64.encode(signature)
    )))
}
