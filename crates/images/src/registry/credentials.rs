//! Reads a pull secret: Docker's `config.json`, or `REGISTRY user:password`.
//!
//! Both name their registry. Otherwise a manifest or a plan could have any secret with a colon in
//! it sent to any host, before anyone approves it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::settings::canonical;
use crate::error::{Error, ErrorKind};

/// A user name and its password.
pub(super) type Login = (String, String);

#[derive(Deserialize)]
struct DockerConfig {
    auths: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct Entry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
}

/// The login for `host`.
pub(super) fn login(secret: &[u8], host: &str) -> Result<Option<Login>, Error> {
    let unusable = |why: &str| Error::new(ErrorKind::Denied, format!("the pull secret {why}"));
    let text = std::str::from_utf8(secret).map_err(|_| unusable("is not UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if !text.starts_with('{') {
        let malformed =
            || unusable("is neither a Docker config.json nor \"REGISTRY user:password\"");
        let (registry, rest) = text.split_once(char::is_whitespace).ok_or_else(malformed)?;
        let login = split(rest.trim_start()).ok_or_else(malformed)?;
        return Ok((canonical(registry) == canonical(host)).then_some(login));
    }
    // The parser's own message can quote a value.
    let config: DockerConfig = serde_json::from_str(text).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        unusable(&format!(
            "is not a Docker config.json with \"auths\" (line {line}, column {column})"
        ))
    })?;
    let mut entries = config.auths.into_iter();
    let Some((_, entry)) = entries.find(|(name, _)| canonical(name) == canonical(host)) else {
        return Ok(None);
    };
    let decoded = entry
        .auth
        .and_then(|it| String::from_utf8(STANDARD.decode(it).ok()?).ok());
    let login = decoded
        .as_deref()
        .and_then(split)
        .or(entry.username.zip(entry.password));
    let why = format!("has no password for {host}; credential helpers are not supported");
    login.map(Some).ok_or_else(|| unusable(&why))
}

fn split(text: &str) -> Option<Login> {
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}
