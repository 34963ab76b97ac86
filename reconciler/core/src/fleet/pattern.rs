//! The patterns of `each.files` and `each.branches`, and the names that they yield.

use kelson_model::id::Digest;

/// Maximum length of a name that is derived from a branch.
const MAX_BRANCH_NAME: usize = 40;
/// The length of the hash that keeps shortened names distinct.
const HASH_LENGTH: usize = 6;

/// A path or a branch name with one `*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pattern<'a> {
    prefix: &'a str,
    suffix: &'a str,
}

impl<'a> Pattern<'a> {
    /// Parses a pattern.
    ///
    /// # Errors
    /// What is wrong with it, as a phrase to follow its name.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        let (prefix, suffix) = text.split_once('*').ok_or("has no *")?;
        if suffix.contains('*') || text.contains(['?', '[', '{']) {
            return Err("has more than one wildcard");
        }
        if text.contains('\\') || text.split('/').any(|it| matches!(it, "" | "." | "..")) {
            return Err("is not a plain relative path");
        }
        Ok(Self { prefix, suffix })
    }

    /// The directory below which all matching files are.
    pub fn directory(&self) -> &'a str {
        self.prefix.rsplit_once('/').map_or("", |it| it.0)
    }

    fn wildcard<'b>(&self, text: &'b str) -> Option<&'b str> {
        let matched = text.strip_prefix(self.prefix)?.strip_suffix(self.suffix)?;
        Some(matched).filter(|it| !it.is_empty())
    }

    /// The name of a matching file: its stem, or the directory that has the `*`. As in a shell, `*`
    /// matches neither a slash nor a hidden file.
    pub fn file_name<'b>(&self, path: &'b str) -> Option<&'b str> {
        self.wildcard(path).filter(|it| !it.contains('/'))?;
        let part = path.split('/').nth(self.prefix.matches('/').count())?;
        let name = match self.suffix.contains('/') {
            true => part,
            false => part.rsplit_once('.').map_or(part, |it| it.0),
        };
        (!part.starts_with('.')).then_some(name)
    }

    /// The path of the file with this name, if the pattern has one.
    pub fn path_of(&self, name: &str) -> Option<String> {
        let start = self.prefix.rfind('/').map_or(0, |it| it + 1);
        let end = self.suffix.find('/').or(self.suffix.rfind('.'))?;
        let path = [self.prefix.get(..start)?, name, self.suffix.get(end..)?].concat();
        (self.file_name(&path) == Some(name)).then_some(path)
    }

    /// The name of a matching branch: what `*` matches, converted to a valid name.
    pub fn branch_name(&self, branch: &str) -> Option<String> {
        let matched = self.wildcard(branch)?;
        let words = matched.split(|it: char| !it.is_ascii_alphanumeric());
        let name = Vec::from_iter(words.filter(|it| !it.is_empty())).join("-");
        Some(match name.is_empty() {
            true => short_hash(matched),
            false => shortened(&name.to_ascii_lowercase(), MAX_BRANCH_NAME),
        })
    }
}

/// A name of at most `limit` characters. A longer one ends in a hash.
pub(super) fn shortened(name: &str, limit: usize) -> String {
    if name.len() <= limit {
        return name.to_owned();
    }
    let start: String = name.chars().take(limit - HASH_LENGTH - 1).collect();
    format!("{start}-{}", short_hash(name))
}

fn short_hash(text: &str) -> String {
    let digest = Digest::of(text.as_bytes());
    digest.hex().chars().take(HASH_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::object::is_valid_name;

    use super::*;

    #[test]
    fn a_file_is_named_after_its_stem_or_its_directory() {
        for (pattern, path, name) in [
            ("customers/*.yaml", "customers/acme.yaml", Some("acme")),
            ("eu-*.yaml", "eu-acme.yaml", Some("eu-acme")),
            ("sites/*/site.yaml", "sites/oslo/site.yaml", Some("oslo")),
            ("customers/*.yaml", "customers/old/acme.yaml", None),
            ("customers/*.yaml", "customers/.acme.yaml", None),
            ("customers/*.yaml", "customers/acme.yml", None),
        ] {
            let pattern = Pattern::parse(pattern).unwrap();
            assert_eq!(pattern.file_name(path), name);
            assert!(name.is_none_or(|it| pattern.path_of(it).unwrap() == path));
        }
    }

    #[test]
    fn every_matching_branch_gets_a_valid_name() {
        let name = |branch: &str| Pattern::parse("preview/*").unwrap().branch_name(branch);
        assert_eq!(name("preview/SHOP-12_fix/ui").unwrap(), "shop-12-fix-ui");
        assert_eq!(name("main"), None);
        let long = |end: &str| name(&format!("preview/{}{end}", "x".repeat(90))).unwrap();
        assert_ne!(long("a"), long("b"));
        assert!(is_valid_name(&long("a")) && is_valid_name(&name("preview/日本").unwrap()));
    }

    #[test]
    fn a_pattern_has_one_wildcard_and_stays_in_the_repository() {
        for pattern in ["a.yaml", "a/**/b.yaml", "../*.yaml", "/a/*", "*.{yml,yaml}"] {
            assert!(Pattern::parse(pattern).is_err(), "{pattern}");
        }
    }
}
