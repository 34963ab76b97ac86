//! Reads a pull secret: an authentication file of Docker or podman, the output of a credential
//! helper, or `REGISTRY user:password`.
//!
//! All name their registry. Otherwise a manifest or a plan could have any secret with a colon in
//! it sent to any host, before anyone approves it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use kelson_model::text::trim_input;
use serde::Deserialize;

use super::settings::canonical;
use crate::error::{Error, ErrorKind};

/// The user name by which a credential helper marks an identity token.
const TOKEN_USER: &str = "<token>";

/// How a client authenticates.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Login {
    Anonymous,
    Password(String, String),
    /// An OAuth 2 refresh token, for the token service.
    IdentityToken(String),
    /// An access token, for the registry itself.
    Bearer(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    auths: Option<BTreeMap<String, Entry>>,
    cred_helpers: Option<BTreeMap<String, String>>,
    creds_store: Option<String>,
    #[serde(rename = "ServerURL")]
    server: Option<String>,
    #[serde(rename = "Username")]
    username: Option<String>,
    #[serde(rename = "Secret")]
    secret: Option<String>,
}

#[derive(Default, Deserialize)]
struct Entry {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
}

impl Entry {
    fn login(self) -> Option<Login> {
        let token = |it: Option<String>| it.filter(|it| !it.is_empty());
        let decoded = || {
            let mut text = self.auth?;
            text.retain(|it| it != '=' && !it.is_whitespace());
            // `echo user:password | base64` encodes a newline too.
            split(
                String::from_utf8(STANDARD_NO_PAD.decode(text).ok()?)
                    .ok()?
                    .trim_end_matches(['\r', '\n']),
            )
        };
        token(self.registrytoken)
            .map(Login::Bearer)
            .or(token(self.identitytoken).map(Login::IdentityToken))
            .or_else(decoded)
            .or_else(|| Some(from_password(&self.username?, &self.password?)))
    }
}

fn unusable(why: &str) -> Error {
    Error::new(ErrorKind::Denied, format!("the pull secret {why}"))
}

/// The login for a repository on `host`.
pub(super) fn login(secret: &[u8], host: &str, repository: &str) -> Result<Login, Error> {
    let text = std::str::from_utf8(secret).map_err(|_| unusable("is not UTF-8"))?;
    let text = trim_input(text);
    let candidates = entries(text)?.into_iter().rev();
    let ranked = candidates.filter_map(|(key, login)| Some((rank(&key, host, repository)?, login)));
    match ranked.max_by_key(|(rank, login)| (login.is_some(), *rank)) {
        None => Ok(Login::Anonymous),
        Some((_, login)) => login.ok_or_else(|| {
            unusable(&format!(
                "has no password for {host}; run credential helpers as the command of an external secret"
            ))
        }),
    }
}

/// The logins by registry; `None` where the file leaves it to a credential helper.
fn entries(text: &str) -> Result<Vec<(String, Option<Login>)>, Error> {
    if !text.starts_with('{') {
        let malformed =
            || unusable("is neither a Docker config.json nor \"REGISTRY user:password\"");
        let (registry, rest) = text.split_once(char::is_whitespace).ok_or_else(malformed)?;
        let login = split(rest.trim_start()).ok_or_else(malformed)?;
        return Ok(vec![(registry.to_owned(), Some(login))]);
    }
    // The parser's own message can quote a value.
    let malformed = |error: serde_json::Error| {
        let (line, column) = (error.line(), error.column());
        unusable(&format!(
            "is not a Docker config.json with \"auths\" (line {line}, column {column})"
        ))
    };
    let document: Document = serde_json::from_str(text).map_err(malformed)?;
    if let Some(secret) = document.secret {
        let server = document.server.filter(|it| !it.is_empty());
        let server =
            server.ok_or_else(|| unusable("names no registry; add \"ServerURL\" to it"))?;
        let login = from_password(&document.username.unwrap_or_default(), &secret);
        return Ok(vec![(server, Some(login))]);
    }
    let entries: BTreeMap<String, Entry> = match document.auths {
        Some(entries) => entries,
        None if document.cred_helpers.is_some() || document.creds_store.is_some() => {
            let hosts = document.cred_helpers.unwrap_or_default().into_keys();
            hosts.map(|it| (it, Entry::default())).collect()
        }
        // The older `.dockercfg` has no enclosing object.
        None => serde_json::from_str(text).map_err(malformed)?,
    };
    Ok(entries
        .into_iter()
        .map(|(key, entry)| (key, entry.login()))
        .collect())
}

/// How closely a key names a repository; `None` if it is for another host. The longest matching
/// path wins, and a key for another path of the host is the last resort.
fn rank(key: &str, host: &str, repository: &str) -> Option<(usize, bool)> {
    let (named, host) = (canonical(key), canonical(host));
    let is_exact = named.eq_ignore_ascii_case(host);
    let wildcard = named.strip_prefix("*.").zip(host.split_once('.'));
    if !is_exact && wildcard.is_none_or(|(domain, (_, parent))| domain != parent) {
        return None;
    }
    // The path of a URL, such as `/v1/`, is no repository.
    let path = key.split_once('/').filter(|_| !key.contains("://"));
    let path = path.map_or("", |it| it.1.trim_end_matches('/'));
    let rest = repository.strip_prefix(path);
    let is_parent = path.is_empty() || rest.is_some_and(|it| it.is_empty() || it.starts_with('/'));
    Some((if is_parent { path.len() + 1 } else { 0 }, is_exact))
}

fn from_password(user: &str, password: &str) -> Login {
    match user {
        TOKEN_USER => Login::IdentityToken(password.to_owned()),
        _ => Login::Password(user.to_owned(), password.to_owned()),
    }
}

fn split(text: &str) -> Option<Login> {
    let (user, password) = text.split_once(':')?;
    Some(from_password(user, password))
}
