//! An identity provider that is nowhere: its keys, and one token that it has issued.

/// Its keys, as a JWK set.
pub const KEYS: &str = r#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "a",
    "x": "vLnKvFc3pv9DUq_rT6n-QsDtowtFUTpcdfun2ARcUb0",
    "y": "vLFy0GXNoxC3sxHbHsm1n8y1ocW9lp6p6aIo4wcfT1w"}]}"#;
/// Of alice, by `i` for kelson, until the year 2100.
pub const TOKEN: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6ImEifQ.\
    eyJpc3MiOiJpIiwiYXVkIjoia2Vsc29uIiwic3ViIjoiYWxpY2UiLCJleHAiOjQxMDI0NDQ4MDB9.\
    DYLCClweNltJwTKpXbT2Jcc_XSZ0zBsfCuL_0Iu5SWy5sOpRSupvmHs4iTiYLmNka0PD2FKFwFbt--TXchFZOw";
