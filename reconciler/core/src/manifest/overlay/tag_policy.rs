//! Orders the tags of a registry by the `track` field of an image.

use regex::bytes::{Regex, RegexBuilder};
use semver::Version;

use super::image_reference::is_tag;
use crate::manifest::builtin::git::FieldViolation;
use crate::manifest::builtin::version_range::{VersionRange, version_of};

const MAX_PATTERN_BYTES: usize = 256 << 10;
/// The length of an abbreviated commit hash.
const MIN_HASH_DIGITS: usize = 7;

/// Selects and orders tags.
#[derive(Debug, Clone)]
pub struct TagPolicy(Rule);

#[derive(Debug, Clone)]
enum Rule {
    Semver(VersionRange),
    Pattern(Regex),
}

/// Why a policy selects no tag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoTag {
    /// The registry has this many tags, and none matches.
    #[error("none of the {0} tags in the registry matches `track`")]
    NoMatch(usize),
    /// The highest matching tag, which is below the current one.
    #[error("the highest matching tag, {0}, is lower than the current one")]
    Lower(String),
    /// The two highest tags.
    #[error("the tags {0} and {1} differ by a commit hash, which has no order")]
    Unordered(String, String),
}

impl NoTag {
    /// A suggested fix.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::NoMatch(_) => {
                "`semver` needs tags such as 1.4.0 or v1.4.0, and `pattern` must match a whole tag"
            }
            Self::Lower(_) => "a tracked image is never downgraded; use `kelson image set`",
            Self::Unordered(..) => {
                "put a build number or a time into the tags, and a group around it in `pattern`"
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Rank<'a> {
    Version(Version),
    Natural(Vec<Run<'a>>),
}

/// A run of digits or of other characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Run<'a> {
    /// The count and the digits after leading zeros, which order numbers of any size.
    Number(usize, &'a [u8]),
    Text(&'a [u8]),
}

impl TagPolicy {
    pub(super) fn semver(range: &str) -> Result<Self, FieldViolation> {
        VersionRange::parse(range).map(|it| Self(Rule::Semver(it)))
    }

    pub(super) fn pattern(pattern: &str) -> Result<Self, FieldViolation> {
        let invalid = |message: String, hint: String| ("pattern", message, hint);
        let is_glob = pattern.starts_with('*') || pattern.ends_with("-*");
        if is_glob {
            let message = "`pattern` is a regular expression, not a wildcard".to_owned();
            let hint = format!("write '{}'", pattern.replace('*', ".*"));
            return Err(invalid(message, hint));
        }
        let compile = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            builder.unicode(false).size_limit(MAX_PATTERN_BYTES).build()
        };
        // Alone first, because the anchors would balance `a)(b`.
        let anchored = compile(pattern).and_then(|_| compile(&format!("^(?:{pattern})$")));
        anchored.map(|it| Self(Rule::Pattern(it))).map_err(|error| {
            // The lines before the last one quote the pattern.
            let error = error.to_string();
            let cause = error.lines().next_back().unwrap_or_default();
            let cause = cause.trim_start_matches("error: ");
            let message = format!("the regular expression is invalid: {cause}");
            invalid(message, r"write one such as 'main-(\d+)'".to_owned())
        })
    }

    /// The matching tags that are higher than `current`, highest first, and then `current` itself
    /// if the registry has it and it matches.
    ///
    /// # Errors
    /// There is no such tag, or the highest is uncertain.
    pub fn candidates<'a>(&self, tags: &'a [String], current: &str) -> Result<Vec<&'a str>, NoTag> {
        // Signatures and attestations are stored under such tags.
        let images = tags
            .iter()
            .filter(|it| is_tag(it) && !it.starts_with("sha256-"));
        let mut ranked: Vec<(Rank<'a>, &'a str)> = images
            .clone()
            .filter_map(|tag| Some((self.rank(tag)?, tag.as_str())))
            .filter(|(rank, _)| self.admits(rank))
            .collect();
        ranked.sort_by(|one, other| other.cmp(one));
        let Some(highest) = ranked.first().map(|it| it.1) else {
            return Err(NoTag::NoMatch(images.count()));
        };
        if let Some((_, second)) = ranked.get(1)
            && self.differ_by_hash(highest, second)
        {
            return Err(NoTag::Unordered(highest.to_owned(), (*second).to_owned()));
        }
        let floor = self.rank(current);
        ranked.retain(|(rank, tag)| *tag == current || floor.as_ref().is_none_or(|it| rank > it));
        match ranked.is_empty() {
            true => Err(NoTag::Lower(highest.to_owned())),
            false => Ok(ranked.into_iter().map(|it| it.1).collect()),
        }
    }

    /// Whether `tag` is higher than `other`. A tag of another form is the lowest.
    pub fn is_higher(&self, tag: &str, other: &str) -> bool {
        self.rank(tag) > self.rank(other)
    }

    fn admits(&self, rank: &Rank<'_>) -> bool {
        match (&self.0, rank) {
            (Rule::Semver(range), Rank::Version(version)) => range.contains(version),
            (Rule::Semver(_), Rank::Natural(_)) => false,
            (Rule::Pattern(_), _) => true,
        }
    }

    /// A version has a rank even outside the range, so that a new range cannot downgrade.
    fn rank<'a>(&self, tag: &'a str) -> Option<Rank<'a>> {
        if let Rule::Semver(_) = self.0 {
            return version_of(tag).map(Rank::Version);
        }
        let runs = self
            .sort_key(tag)?
            .chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit());
        let run = |bytes: &'a [u8]| match bytes.first().is_some_and(u8::is_ascii_digit) {
            true => {
                let zeros = bytes.iter().take_while(|it| **it == b'0').count();
                let digits = bytes.get(zeros..).unwrap_or_default();
                Run::Number(digits.len(), digits)
            }
            false => Run::Text(bytes),
        };
        Some(Rank::Natural(runs.map(run).collect()))
    }

    /// What the first group of a pattern matches, or else the whole tag.
    fn sort_key<'a>(&self, tag: &'a str) -> Option<&'a [u8]> {
        let Rule::Pattern(pattern) = &self.0 else {
            return None;
        };
        let groups = pattern.captures(tag.as_bytes())?;
        Some(groups.get(1).or(groups.get(0))?.as_bytes())
    }

    /// Whether the first part in which two tags differ looks like a commit hash.
    fn differ_by_hash(&self, one: &str, other: &str) -> bool {
        let Some((one, other)) = self.sort_key(one).zip(self.sort_key(other)) else {
            return false;
        };
        let is_separator = |it: &u8| !it.is_ascii_alphanumeric();
        let mut parts = one.split(is_separator).zip(other.split(is_separator));
        parts.find(|(one, other)| one != other).is_some_and(|it| {
            let is_hex = |part: &&[u8]| {
                part.len() >= MIN_HASH_DIGITS && part.iter().all(u8::is_ascii_hexdigit)
            };
            let both = [it.0, it.1];
            both.iter().all(is_hex) && both.concat().iter().any(u8::is_ascii_alphabetic)
        })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn select(policy: &TagPolicy, tags: &str, current: &str) -> Result<String, NoTag> {
        let tags: Vec<String> = tags.split(' ').map(str::to_owned).collect();
        policy.candidates(&tags, current).map(|it| it.join(" "))
    }

    #[test]
    fn a_range_selects_higher_releases_and_never_downgrades() {
        let policy = TagPolicy::semver("^1").unwrap();
        let tags = "latest 1.3.0 1.4.0 v1.4.0 1.9.0 1.10.0 1.11.0-rc.1 2.0.0";
        for (current, expected) in [
            ("1.4.0", Ok("1.10.0 1.9.0 1.4.0")),
            ("1.10.0", Ok("1.10.0")),
            ("latest", Ok("1.10.0 1.9.0 v1.4.0 1.4.0 1.3.0")),
            ("2.0.0", Err(NoTag::Lower("1.10.0".to_owned()))),
        ] {
            assert_eq!(select(&policy, tags, current), expected.map(str::to_owned));
        }
        assert_eq!(select(&policy, "1 1.4", "1"), Err(NoTag::NoMatch(2)));
    }

    #[test]
    fn a_pattern_matches_whole_tags_and_orders_numbers_by_value() {
        for (pattern, tags, expected) in [
            (
                r"main-\d+",
                "main-9 main-010 main-11-arm",
                "main-010 main-9",
            ),
            (
                r"[0-9a-f]+-(\d+)",
                "fffffff-1 0000abc-2",
                "0000abc-2 fffffff-1",
            ),
            ("latest", "latest latest-arm", "latest"),
            ("[^x]*", "1 sha256-ab.sig $(vars.a)", "1"),
        ] {
            let policy = TagPolicy::pattern(pattern).unwrap();
            assert_eq!(select(&policy, tags, "x"), Ok(expected.to_owned()));
        }
    }

    #[test]
    fn commit_hashes_are_not_ordered() {
        let policy = TagPolicy::pattern("main-.*").unwrap();
        let hashes = select(&policy, "main-1a2b3c4 main-9f8e7d6", "x");
        assert!(matches!(hashes, Err(NoTag::Unordered(..))), "{hashes:?}");
        let dated = select(&policy, "main-20270101-9f8e7d6 main-20270102-1a2b3c4", "x");
        assert!(dated.unwrap().starts_with("main-20270102"));
    }

    #[test]
    fn a_wildcard_and_an_invalid_expression_are_rejected() {
        let hint = TagPolicy::pattern("main-*").unwrap_err().2;
        assert_eq!(hint, "write 'main-.*'");
        for pattern in ["a)(b", "(", "(a{1000}){1000}"] {
            assert!(TagPolicy::pattern(pattern).is_err(), "{pattern}");
        }
    }
}
