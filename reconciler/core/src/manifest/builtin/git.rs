//! What `spec.git` of a Source may say: where a repository is, and which of its commits is meant.
//!
//! All of it ends up as arguments of `git` on a member, and whoever can push writes it. So each
//! part is held to a list of what is allowed, and a URL is never repeated in a message: it may hold
//! a password.

use kelson_model::declared::Git;
use kelson_model::id::Revision;
use kelson_model::quantity::Millis;
use semver::{Version, VersionReq};

const MAX_URL_BYTES: usize = 1024;
const MAX_REF_BYTES: usize = 200;
const MAX_NAME_BYTES: usize = 63;
const SHORTEST_INTERVAL: Millis = Millis(100);

/// A field, what is wrong with it, and what to do.
pub type Objection = (&'static str, String, String);

/// Says what is wrong with the `git` of a Source; the fields are its own, such as `url`.
pub fn check_git(git: &Git) -> Vec<Objection> {
    let mut found = Vec::new();
    found.extend(Location::parse(&git.url).err());
    found.extend(Selector::of(git).err());
    for (field, name) in [("credentials", &git.credentials), ("webhook", &git.webhook)] {
        if name.as_deref().is_some_and(|name| !is_held_name(name)) {
            let hint = "write the name under which the members hold it, not the secret: at most \
                        63 of a-z, 0-9, `-`, `_` and `.`";
            found.push(objection(field, format!("`{field}` is no name"), hint));
        }
    }
    if let Some(auth) = &git.auth {
        if git.credentials.is_some() {
            let message = "`auth` stands in the place of `credentials`";
            found.push(objection("auth", message, "keep one of the two"));
        }
        if Location::parse(&git.url) == Ok(Location::Ssh) && auth.known_hosts.is_none() {
            let hint = "add `knownHosts`, with what `ssh-keyscan HOST` prints";
            found.push(objection("auth", "ssh needs the keys of the server", hint));
        }
    }
    if git.webhook.is_some() && git.webhook_secret.is_some() {
        let message = "`webhookSecret` stands in the place of `webhook`";
        found.push(objection("webhookSecret", message, "keep one of the two"));
    }
    if git.interval.is_some_and(|it| it < SHORTEST_INTERVAL) {
        let message = format!("the interval is shorter than {SHORTEST_INTERVAL}");
        let hint = "a webhook tells of a push at once, whatever the interval";
        found.push(objection("interval", message, hint));
    }
    found
}

/// Whether a text can name something that members hold: it is one plain part of a path.
pub fn is_held_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || "-_.".contains(c))
}

fn objection(field: &'static str, message: impl Into<String>, hint: &str) -> Objection {
    (field, message.into(), hint.to_owned())
}

/// How a repository is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// By https, at this origin: `https://host:port`.
    Https(String),
    /// By http, at this origin, which is the member itself.
    Http(String),
    /// By ssh.
    Ssh,
    /// At this path of the member.
    File(String),
}

impl Location {
    /// Reads a URL.
    ///
    /// # Errors
    /// It is none that may be fetched from.
    pub fn parse(url: &str) -> Result<Self, Objection> {
        let unknown = || {
            let hint = "write https://host/path, ssh://user@host/path, user@host:path or \
                        file:///path";
            objection("url", "this is no URL of a repository", hint)
        };
        if url.len() > MAX_URL_BYTES {
            return Err(unknown());
        }
        let (scheme, authority, path) = match url.split_once("://") {
            Some((scheme, rest)) => {
                let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
                (scheme, authority, path)
            }
            None => {
                let (authority, path) = url.split_once(':').ok_or_else(unknown)?;
                ("ssh", authority, path)
            }
        };
        let (user, address) = match authority.rsplit_once('@') {
            Some((user, address)) => (Some(user), address),
            None => (None, authority),
        };
        // Forges take a token in the place of the user.
        if user.is_some_and(|user| scheme != "ssh" || user.contains(':')) {
            let hint = "take it out, and change it if it was committed; `credentials` names what \
                        the members hold";
            return Err(objection("url", "the URL has a user or a password", hint));
        }
        if !user.is_none_or(is_word) || !is_path(path) {
            return Err(unknown());
        }
        let origin = format!("{scheme}://{address}");
        match (scheme, host_of(address)) {
            ("https", Some(_)) => Ok(Self::Https(origin)),
            ("http", Some(host)) if is_loopback(host) => Ok(Self::Http(origin)),
            ("http", Some(_)) => Err(objection(
                "url",
                "anybody on the way can change what comes by http",
                "write https://; http is for 127.0.0.1, [::1] and localhost",
            )),
            ("ssh", Some(_)) if !path.is_empty() => Ok(Self::Ssh),
            ("file", None) if address.is_empty() && !path.is_empty() => {
                Ok(Self::File(format!("/{}", path.replace("%20", " "))))
            }
            _ => Err(unknown()),
        }
    }
}

/// A user or the name of a host: nothing that ssh could take for an option.
fn is_word(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(is_allowed)
}

/// Nothing in it leads out of the prefix that credentials are bound to, however it is decoded.
fn is_path(path: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.~/+=,".contains(c);
    let path = path.replace("%20", "");
    let goes_up = |part: &str| part.starts_with("..") || part == ".";
    !path.starts_with('-') && path.chars().all(is_allowed) && !path.split('/').any(goes_up)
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
    (is_numeric || is_word(host)).then_some(host)
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<core::net::IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// Which commit of a repository is meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// That of the branch which its `HEAD` names.
    Head,
    /// That of a branch.
    Branch(String),
    /// That of a tag.
    Tag(String),
    /// This one.
    Commit(Revision),
    /// That of the highest tag in a range.
    Semver(VersionRange),
}

impl Selector {
    /// Reads it.
    ///
    /// # Errors
    /// More than one is given, or the one cannot be read.
    pub fn of(git: &Git) -> Result<Self, Objection> {
        match (&git.branch, &git.tag, &git.commit, &git.semver) {
            (None, None, None, None) => Ok(Self::Head),
            (Some(name), None, None, None) => ref_name("branch", name).map(Self::Branch),
            (None, Some(name), None, None) => ref_name("tag", name).map(Self::Tag),
            (None, None, Some(id), None) => id.parse().map(Self::Commit).map_err(|_| {
                let hint = "write all 40 hex digits, as `git rev-parse` prints them";
                objection("commit", "this is no id of a commit", hint)
            }),
            (None, None, None, Some(range)) => VersionRange::parse(range).map(Self::Semver),
            (_, _, commit, semver) => {
                let last = match (commit, semver) {
                    (_, Some(_)) => "semver",
                    (Some(_), None) => "commit",
                    (None, None) => "tag",
                };
                let message = "more than one of `branch`, `tag`, `commit` and `semver` is given";
                Err(objection(last, message, "keep one"))
            }
        }
    }
}

/// The rules of `git check-ref-format`, for a name without `refs/heads/` or `refs/tags/`.
fn ref_name(field: &'static str, name: &str) -> Result<String, Objection> {
    let is_barred = |c: char| c.is_control() || c.is_whitespace() || "~^:?*[\\".contains(c);
    let is_part =
        |part: &str| !(part.is_empty() || part.starts_with('.') || part.ends_with(".lock"));
    let is_bad = name.len() > MAX_REF_BYTES
        || name.contains(is_barred)
        || ["..", "@{"].iter().any(|bad| name.contains(bad))
        || ["-", "refs/"].iter().any(|bad| name.starts_with(bad))
        || name.ends_with('.')
        || ["@", "HEAD"].contains(&name)
        || !name.split('/').all(is_part);
    if is_bad {
        let hint = format!("write it as `git {field}` lists it");
        let message = format!("this is no name of a {field}");
        return Err((field, message, hint));
    }
    Ok(name.to_owned())
}

/// A range of versions, as Cargo writes them: `>=1.2, <2`, `^1.2`, `1.x`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionRange(VersionReq);

impl VersionRange {
    fn parse(text: &str) -> Result<Self, Objection> {
        let hint = "write `>=1.2, <2`, `^1.2`, `~1.2.3`, `1.x` or `=1.2.3`";
        let range = VersionReq::parse(text).map_err(|error| {
            objection(
                "semver",
                format!("this is no range of versions: {error}"),
                hint,
            )
        })?;
        // To Cargo a bare `1.2.3` is all below 2, to other tools that one version.
        let is_bare = |part: &str| {
            part.trim_start().starts_with(|c: char| c.is_ascii_digit())
                && !part.trim_end().ends_with(['x', 'X', '*'])
        };
        if text.split(',').any(is_bare) {
            let message = "a version alone does not say which others may follow";
            return Err(objection("semver", message, hint));
        }
        Ok(Self(range))
    }

    /// The tag with the highest version in it; a tag may begin with `v`.
    pub fn highest<'a>(&self, tags: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        let version_of = |tag: &str| Version::parse(tag.strip_prefix('v').unwrap_or(tag)).ok();
        let versions = tags.filter_map(|tag| Some((version_of(tag)?, tag)));
        let (_, tag) = versions.filter(|(it, _)| self.0.matches(it)).max()?;
        Some(tag)
    }
}

impl std::fmt::Display for VersionRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}
