//! Parses repository URLs. A URL becomes an argument of `git` on a member, so its syntax is an
//! allowlist. No message repeats it, because it may contain a password.

use percent_encoding::percent_decode_str;

use super::git::{FieldViolation, violation};

const MAX_URL_BYTES: usize = 1024;
/// An HTTP user name of this length or more is taken for an access token.
const MIN_TOKEN_BYTES: usize = 32;

/// The transport of a repository URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// HTTPS, with the origin: `https://host:port`.
    Https(String),
    /// HTTP, with the origin.
    Http(String),
    /// Git's unauthenticated protocol.
    Git,
    /// SSH.
    Ssh,
    /// A local path on the member.
    File(String),
}

impl Location {
    /// Parses a URL.
    ///
    /// # Errors
    /// It is malformed, names another transport, or contains a secret.
    pub fn parse(url: &str) -> Result<Self, FieldViolation> {
        let unknown = || {
            let hint = "write https://host/path, ssh://user@host/path, user@host:path or an \
                        absolute path";
            violation("url", "this is not a repository URL", hint)
        };
        let parts = split(url).filter(|_| url.len() <= MAX_URL_BYTES);
        let (scheme, authority, path) = parts.ok_or_else(unknown)?;
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user), address),
            None => (None, authority),
        };
        if user.is_some_and(|user| user.contains(':') || scheme != "ssh" && is_token(user, path)) {
            let hint = "remove it, and revoke it if it was committed; use `credentials` or `auth`";
            return Err(violation(
                "url",
                "the URL contains a password or token",
                hint,
            ));
        }
        let decoded = decode_path(path).filter(|_| scheme == "file" || !path.contains(' '));
        let decoded = decoded.ok_or_else(|| {
            let hint = "remove any query, `.` or `..`; a path has letters, digits, %20 and \
                        -_.~/+=,@()&!";
            violation("url", "the URL's path is not allowed", hint)
        })?;
        // A user name may be an email address.
        let is_user = |user: &str| match scheme {
            "ssh" => user.split('@').all(is_safe_name),
            "http" | "https" => user.split("%40").all(is_safe_name),
            _ => false,
        };
        if !user.is_none_or(is_user) {
            return Err(unknown());
        }
        let origin = format!("{scheme}://{address}");
        match (scheme, host_of(address)) {
            ("https", Some(_)) => Ok(Self::Https(origin)),
            ("http", Some(_)) => Ok(Self::Http(origin)),
            _ if path.is_empty() => Err(unknown()),
            ("ssh", Some(_)) => Ok(Self::Ssh),
            ("git", Some(_)) => Ok(Self::Git),
            // git decodes a URL, but not a plain path.
            ("file", _) if url.starts_with('/') => Ok(Self::File(url.to_owned())),
            ("file", _) if matches!(address, "" | "localhost") => {
                Ok(Self::File(format!("/{decoded}")))
            }
            _ => Err(unknown()),
        }
    }

    /// Whether a password would cross a network unencrypted.
    pub fn is_cleartext(&self) -> bool {
        let Self::Http(origin) = self else {
            return false;
        };
        let host = origin
            .strip_prefix("http://")
            .and_then(host_of)
            .unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<core::net::IpAddr>();
        host != "localhost" && !address.is_ok_and(|it| it.is_loopback())
    }

    /// The user name in a valid URL.
    pub fn user_in(url: &str) -> Option<String> {
        let (_, authority, _) = split(url)?;
        Some(authority.rsplit_once('@')?.0.replace("%40", "@"))
    }
}

/// The scheme, authority and path of a URL, an scp-style address or an absolute path.
fn split(url: &str) -> Option<(&str, &str, &str)> {
    if let Some(path) = url.strip_prefix('/') {
        return Some(("file", "", path));
    }
    let Some((scheme, rest)) = url.split_once("://") else {
        let colon = url.find("]:").map(|at| at + 1).or_else(|| url.find(':'))?;
        return Some(("ssh", url.get(..colon)?, url.get(colon + 1..)?));
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    match scheme {
        "git+ssh" | "ssh+git" => Some(("ssh", authority, path)),
        _ => Some((scheme, authority, path)),
    }
}

/// Forges accept a token as the user name. Azure DevOps puts the organization there, which also
/// starts the path.
fn is_token(user: &str, path: &str) -> bool {
    let is_name = user.contains("%40") || path.split('/').next() == Some(user);
    !is_name && (user.len() >= MIN_TOKEN_BYTES || user.starts_with("glpat-"))
}

/// Whether a user name or host name is valid and cannot be mistaken for an option by ssh.
fn is_safe_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed)
}

/// Percent-decodes a path, unless it could lead out of a prefix in `may.urls` or in credentials.
fn decode_path(path: &str) -> Option<String> {
    let decoded = percent_decode_str(path).decode_utf8().ok()?.into_owned();
    if decoded.matches('/').count() != path.matches('/').count() {
        return None;
    }
    // Some servers trim spaces from a segment.
    let bare = decoded.replace(' ', "");
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.~/+=,@()&!".contains(c);
    let goes_up = |part: &str| part.starts_with("..") || part == ".";
    let is_option = bare.split('@').any(|part| part.starts_with('-'));
    (!is_option && bare.chars().all(is_allowed) && !bare.split('/').any(goes_up)).then_some(decoded)
}

/// The host of `host` or `host:port`.
fn host_of(address: &str) -> Option<&str> {
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    let host = match address.rsplit_once(':') {
        Some((host, port)) if is_port(port) => host,
        _ => address,
    };
    let is_numeric = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .is_some_and(|inner| inner.parse::<core::net::Ipv6Addr>().is_ok());
    (is_numeric || is_safe_name(host)).then_some(host)
}
