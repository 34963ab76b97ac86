//! A range of versions in the syntax of Cargo, npm or Flux, and the tags that it selects.

use std::fmt;

use semver::{BuildMetadata, Version, VersionReq};

use super::git::{FieldViolation, violation};

const OPERATORS: [char; 6] = ['<', '>', '=', '!', '^', '~'];

/// A range such as `>=1.2, <2`, `>=1.0.0 <2.0.0 !=1.4.1` or `1.x || 2.0 - 2.3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionRange {
    text: String,
    alternatives: Vec<Alternative>,
}

/// One operand of `||`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Alternative {
    required: VersionReq,
    excluded: Vec<VersionReq>,
}

/// The version that a tag names, with an optional `v` and without build metadata.
pub(crate) fn version_of(tag: &str) -> Option<Version> {
    let mut version = Version::parse(tag.strip_prefix('v').unwrap_or(tag)).ok()?;
    version.build = BuildMetadata::EMPTY;
    Some(version)
}

impl VersionRange {
    pub(crate) fn parse(text: &str) -> Result<Self, FieldViolation> {
        let alternatives: Result<_, String> = text.split("||").map(Alternative::parse).collect();
        let alternatives = alternatives.map_err(|why| {
            let hint = "write `>=1.2 <2`, `^1.2`, `~1.2.3`, `1.x` or `=1.2.3`";
            violation("semver", format!("invalid version range: {why}"), hint)
        })?;
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        Ok(Self { text, alternatives })
    }

    pub(crate) fn contains(&self, version: &Version) -> bool {
        self.alternatives.iter().any(|it| it.matches(version))
    }

    /// The first of the [highest tags](Self::all_highest).
    pub fn highest<'a>(&self, tags: impl Iterator<Item = &'a str>) -> Option<&'a str> {
        self.all_highest(tags).first().copied()
    }

    /// The tags of the highest precedence in the range, in the given order. They differ only in a
    /// leading `v` or in build metadata.
    pub fn all_highest<'a>(&self, tags: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
        let matching = tags.filter_map(|tag| {
            let version = version_of(tag)?;
            self.contains(&version).then_some((version, tag))
        });
        let matching: Vec<_> = matching.collect();
        let highest = matching.iter().map(|(version, _)| version).max();
        let tied = matching
            .iter()
            .filter(|(version, _)| Some(version) == highest);
        tied.map(|(_, tag)| *tag).collect()
    }
}

impl Alternative {
    fn parse(text: &str) -> Result<Self, String> {
        let text = text.replace(',', " ");
        let mut words = text.split_whitespace().peekable();
        words.peek().ok_or("a version is missing")?;
        let mut parsed = Self::default();
        while let Some(word) = words.next() {
            let version = word.trim_start_matches(OPERATORS);
            let operator = word.strip_suffix(version).unwrap_or_default();
            if version.is_empty() {
                parsed.add(operator, words.next().unwrap_or_default())?;
            } else if operator.is_empty() && words.next_if_eq(&"-").is_some() {
                parsed.add(">=", version)?;
                parsed.add("<=", words.next().unwrap_or_default())?;
            } else {
                parsed.add(operator, version)?;
            }
        }
        Ok(parsed)
    }

    fn add(&mut self, operator: &str, version: &str) -> Result<(), String> {
        let version = version.strip_prefix('v').unwrap_or(version);
        let parse = |operator: &str| {
            VersionReq::parse(&format!("{operator}{version}")).map_err(|error| error.to_string())
        };
        if operator == "!=" {
            self.excluded.push(parse("=")?);
            return Ok(());
        }
        self.required
            .comparators
            .extend(parse(operator)?.comparators);
        // A bare `1.2.3` means `>=1.2.3, <2` to Cargo, but exactly that version to other tools.
        if operator.is_empty() && !version.ends_with(['x', 'X', '*']) {
            return Err("a version without an operator is ambiguous".to_owned());
        }
        Ok(())
    }

    fn matches(&self, version: &Version) -> bool {
        self.required.matches(version) && !self.excluded.iter().any(|it| it.matches(version))
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
