//! Validates `spec.git` of a Source: the repository's location and the commit selector.
//!
//! These values become arguments of `git` on a member, and anyone with push access can set them, so
//! each is checked against an allowlist. Messages never repeat a URL, because it may contain a
//! password.

use kelson_model::declared::Git;
use kelson_model::id::Revision;
use kelson_model::quantity::Millis;

use super::git_url::Location;
use super::version_range::VersionRange;

const MAX_REF_BYTES: usize = 200;
const MAX_NAME_BYTES: usize = 63;
const MIN_INTERVAL: Millis = Millis(100);

/// A field name, an error message and a hint.
pub type FieldViolation = (&'static str, String, String);

/// Validates the `git` section of a Source. Field names are relative to it, such as `url`.
pub fn check_git(git: &Git) -> Vec<FieldViolation> {
    let mut found = Vec::new();
    found.extend(Location::parse(&git.url).err());
    found.extend(Selector::from_git(git).err());
    for (field, name) in [("credentials", &git.credentials), ("webhook", &git.webhook)] {
        if name
            .as_deref()
            .is_some_and(|name| !is_credential_name(name))
        {
            let hint = "write the name of the credentials stored on the members, not the secret: \
                at most 63 of a-z, 0-9, `-`, `_` and `.`";
            found.push(violation(
                field,
                format!("`{field}` is not a valid name"),
                hint,
            ));
        }
    }
    if let Some(auth) = &git.auth {
        if git.credentials.is_some() {
            let message = "`auth` and `credentials` are mutually exclusive";
            found.push(violation("auth", message, "keep one of the two"));
        }
        if Location::parse(&git.url).is_ok_and(|it| it.is_cleartext()) {
            let hint = "use an https or ssh URL, or `credentials` that have `insecure=true`";
            found.push(violation(
                "auth",
                "the secret would be sent unencrypted",
                hint,
            ));
        }
        if Location::parse(&git.url) == Ok(Location::Ssh) && auth.known_hosts.is_none() {
            let hint = "add `knownHosts` with the output of `ssh-keyscan HOST`";
            found.push(violation(
                "auth",
                "ssh requires the server's host keys",
                hint,
            ));
        }
    }
    for (field, is_set) in [
        ("auth", git.auth.is_some()),
        ("credentials", git.credentials.is_some()),
    ] {
        if is_set && Location::parse(&git.url) == Ok(Location::Git) {
            found.push(violation(
                field,
                "git:// has no authentication",
                "use https or ssh",
            ));
        }
    }
    if git.webhook.is_some() && git.webhook_secret.is_some() {
        let message = "`webhookSecret` and `webhook` are mutually exclusive";
        found.push(violation("webhookSecret", message, "keep one of the two"));
    }
    if git.interval.is_some_and(|it| it < MIN_INTERVAL) {
        let message = format!("the interval is shorter than {MIN_INTERVAL}");
        let hint = "use a webhook to sync immediately after a push";
        found.push(violation("interval", message, hint));
    }
    found
}

/// Whether a string can name a credential stored on the members. It must be a single plain path
/// segment.
pub fn is_credential_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(is_plain)
        && name.chars().all(|c| is_plain(c) || "-_.".contains(c))
}

pub(super) fn violation(
    field: &'static str,
    message: impl Into<String>,
    hint: &str,
) -> FieldViolation {
    (field, message.into(), hint.to_owned())
}

/// Selects a commit of a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// The tip of the default branch (`HEAD`).
    Head,
    /// The tip of a branch.
    Branch(String),
    /// A tag.
    Tag(String),
    /// A specific commit.
    Commit(Revision),
    /// The highest tag in a version range.
    Semver(VersionRange),
}

impl Selector {
    /// Parses the selector of a `git` section.
    ///
    /// # Errors
    /// More than one selector is set, or it is invalid.
    pub fn from_git(git: &Git) -> Result<Self, FieldViolation> {
        match (&git.branch, &git.tag, &git.commit, &git.semver) {
            (None, None, None, None) => Ok(Self::Head),
            (Some(name), None, None, None) => ref_name("branch", name).map(Self::Branch),
            (None, Some(name), None, None) => ref_name("tag", name).map(Self::Tag),
            (None, None, Some(id), None) => id.parse().map(Self::Commit).map_err(|_| {
                let hint = "write all 40 hex digits, as `git rev-parse` prints them";
                violation("commit", "this is not a valid commit ID", hint)
            }),
            (None, None, None, Some(range)) => VersionRange::parse(range).map(Self::Semver),
            (_, _, commit, semver) => {
                let last = match (commit, semver) {
                    (_, Some(_)) => "semver",
                    (Some(_), None) => "commit",
                    (None, None) => "tag",
                };
                let message = "more than one of `branch`, `tag`, `commit` and `semver` is given";
                Err(violation(last, message, "keep one"))
            }
        }
    }
}

/// The rules of `git check-ref-format`, for a name without `refs/heads/` or `refs/tags/`.
fn ref_name(field: &'static str, name: &str) -> Result<String, FieldViolation> {
    let is_forbidden = |c: char| c.is_control() || c.is_whitespace() || "~^:?*[\\".contains(c);
    let is_part =
        |part: &str| !(part.is_empty() || part.starts_with('.') || part.ends_with(".lock"));
    let is_bad = name.len() > MAX_REF_BYTES
        || name.contains(is_forbidden)
        || ["..", "@{"].iter().any(|bad| name.contains(bad))
        || ["-", "refs/"].iter().any(|bad| name.starts_with(bad))
        || name.ends_with('.')
        || ["@", "HEAD"].contains(&name)
        || !name.split('/').all(is_part);
    if is_bad {
        let hint = format!("write it as `git {field}` lists it");
        let message = format!("this is not a valid {field} name");
        return Err((field, message, hint));
    }
    Ok(name.to_owned())
}
