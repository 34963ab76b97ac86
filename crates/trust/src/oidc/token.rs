//! Validates an OIDC token and extracts the user's identity.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use kelson_model::time::WallTime;
use serde_json::{Map, Value};

use super::keys::ProviderKeys;
use super::signatures::{ALGORITHMS, use_ring};

/// Maximum size of a token.
const MAX_TOKEN: usize = 16 << 10;
/// The allowed clock skew between the provider and members, in seconds.
const LEEWAY: u64 = 60;

/// The requirements for a token's claims.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedClaims {
    /// The expected issuer.
    pub issuer: String,
    /// The expected audience.
    pub audience: String,
    /// The claim that holds the user's name.
    pub name_claim: String,
    /// The claim that holds their groups. Dots descend into objects, also in `name_claim`.
    pub groups_claim: String,
}

/// The identity in a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcIdentity {
    /// The name, as the provider has it.
    pub name: String,
    /// The groups.
    pub groups: Vec<String>,
    /// Whether the user has groups that the token does not list.
    pub has_unlisted_groups: bool,
    /// The expiry, including the leeway.
    pub until: WallTime,
}

/// Why an OIDC token is invalid. It never includes the token's content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OidcTokenError {
    /// The token cannot be parsed.
    #[error("it is malformed")]
    Malformed,
    /// The token is unsigned or its algorithm is not accepted.
    #[error("its signature algorithm is not accepted")]
    Algorithm,
    /// Its key is not among the provider's known keys.
    #[error("it is signed by a key that the provider does not publish")]
    UnknownKey,
    /// The signature does not verify.
    #[error("its signature is wrong")]
    Signature,
    /// The audience does not match.
    #[error("it is for another audience")]
    Audience,
    /// The issuer does not match.
    #[error("it is from another issuer")]
    Issuer,
    /// The token has expired.
    #[error("it has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("it is not valid yet")]
    NotYetValid,
    /// A required claim is missing or malformed.
    #[error("its {0} is missing or malformed")]
    Claim(String),
}

impl OidcIdentity {
    /// Parses and validates a token.
    ///
    /// # Errors
    /// The token is invalid. After [`OidcTokenError::UnknownKey`], refreshing the keys may help.
    pub fn check(
        token: &str,
        expected: &ExpectedClaims,
        keys: &ProviderKeys,
    ) -> Result<Self, OidcTokenError> {
        use_ring();
        if token.len() > MAX_TOKEN {
            return Err(OidcTokenError::Malformed);
        }
        // An unknown algorithm, including `none`, surfaces as a JSON error in the header.
        let header = decode_header(token).map_err(|error| match error.kind() {
            ErrorKind::Json(_) => OidcTokenError::Algorithm,
            _ => OidcTokenError::Malformed,
        })?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(OidcTokenError::Algorithm);
        }
        let key = keys.find(header.kid.as_deref());
        let key = key.ok_or(OidcTokenError::UnknownKey)?;
        let mut validation = Validation::new(header.alg);
        validation.leeway = LEEWAY;
        validation.validate_nbf = true;
        validation.set_issuer(&[&expected.issuer]);
        validation.set_audience(&[&expected.audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        let decoded = decode::<Map<String, Value>>(token, key, &validation);
        let claims = decoded.map_err(|error| token_error(error.kind()))?.claims;
        let missing = |claim: &str| OidcTokenError::Claim(claim.to_owned());
        // An unverified email address could belong to any user.
        let is_unverified = claims.get("email_verified").is_some_and(|it| !is_true(it));
        if expected.name_claim == "email" && is_unverified {
            return Err(missing("verified email"));
        }
        let name = find(&claims, &expected.name_claim).and_then(Value::as_str);
        let name = name.filter(|name| !name.is_empty());
        // A NumericDate may have a fraction. The cast saturates.
        let until = claims
            .get("exp")
            .and_then(Value::as_f64)
            .map(|it| it as u64);
        let until = until.ok_or_else(|| missing("exp"))?.saturating_add(LEEWAY);
        let (groups, has_unlisted_groups) = groups(&claims, &expected.groups_claim);
        Ok(Self {
            name: name
                .ok_or_else(|| missing(&expected.name_claim))?
                .to_owned(),
            groups,
            has_unlisted_groups,
            until: WallTime(until.saturating_mul(1000)),
        })
    }
}

/// Some providers encode booleans as strings.
fn is_true(claim: &Value) -> bool {
    *claim == true
        || claim
            .as_str()
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
}

/// Finds a claim by its name, or by a path such as `realm_access.roles`. A name may contain dots.
fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        path.match_indices('.').find_map(|(at, _)| {
            let parent = claims.get(path.get(..at)?)?.as_object()?;
            find(parent, path.get(at + 1..)?)
        })
    })
}

/// Reads the groups, from a list or a single string, and whether some are missing.
fn groups(claims: &Map<String, Value>, path: &str) -> (Vec<String>, bool) {
    // A distributed claim (OpenID Connect Core, 5.6.2) is held by another server.
    let distributed = claims.get("_claim_names").and_then(Value::as_object);
    let is_distributed = |path: &str| {
        let mut names = distributed.into_iter().flat_map(Map::keys);
        names.any(|it| path == it || path.starts_with(&format!("{it}.")))
    };
    let items = match find(claims, path) {
        // Entra marks an overage in these two ways, whichever claim would have had the groups.
        None | Some(Value::Null) => {
            let is_overage =
                is_distributed("groups") || claims.get("hasgroups").is_some_and(is_true);
            return (Vec::new(), is_overage || is_distributed(path));
        }
        Some(Value::Array(several)) => several.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    let names = Vec::from_iter(items.iter().filter_map(Value::as_str).map(str::to_owned));
    let is_partial = names.len() < items.len() || is_distributed(path);
    (names, is_partial)
}

fn token_error(kind: &ErrorKind) -> OidcTokenError {
    match kind {
        ErrorKind::InvalidSignature => OidcTokenError::Signature,
        ErrorKind::InvalidAudience => OidcTokenError::Audience,
        ErrorKind::InvalidIssuer => OidcTokenError::Issuer,
        ErrorKind::ExpiredSignature => OidcTokenError::Expired,
        ErrorKind::ImmatureSignature => OidcTokenError::NotYetValid,
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            OidcTokenError::Claim(claim.clone())
        }
        ErrorKind::InvalidAlgorithm | ErrorKind::UnsupportedAlgorithm => OidcTokenError::Algorithm,
        _ => OidcTokenError::Malformed,
    }
}
