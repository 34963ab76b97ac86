//! Finds "did you mean" suggestions by edit distance.

/// A suggested correction of a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Suggestion<'a> {
    /// The word.
    pub word: &'a str,
    /// Whether it is at most one edit away and no other candidate is as close.
    pub is_certain: bool,
}

/// The known word closest to `word`, if the difference is small enough to be a typo.
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<Suggestion<'a>> {
    let length = word.chars().count();
    let mut near: Vec<(usize, &str)> = known
        .map(|candidate| {
            let edits = distance(&word.to_lowercase(), &candidate.to_lowercase());
            (edits, candidate)
        })
        .filter(|(edits, candidate)| *edits <= max_edits(length.min(candidate.chars().count())))
        .collect();
    near.sort_unstable();
    let (edits, best) = *near.first()?;
    let is_unique = near.get(1).is_none_or(|(next, _)| *next > edits);
    Some(Suggestion {
        word: best,
        is_certain: is_unique && (edits == 0 || edits == 1 && length >= 4),
    })
}

/// The maximum edit distance for a word of this length. A word that differs by half is not a typo.
fn max_edits(length: usize) -> usize {
    match length {
        0 | 1 => 0,
        2..=5 => 1,
        6..=8 => 2,
        _ => 3,
    }
}

/// The edit distance, counting insertions, deletions, substitutions and adjacent transpositions.
/// Returns `usize::MAX` for strings of more than 64 characters.
fn distance(a: &str, b: &str) -> usize {
    match a.chars().count().max(b.chars().count()) {
        ..=64 => strsim::osa_distance(a, b),
        _ => usize::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_match_and_unrelated_words_do_not() {
        let known = ["instances", "run", "resources", "health", "maxUnavailable"];
        let find = |word| nearest(word, known.iter().copied()).map(|meant| meant.word);
        assert_eq!(find("instnaces"), Some("instances"));
        assert_eq!(find("Instances"), Some("instances"));
        assert_eq!(find("resource"), Some("resources"));
        assert_eq!(find("maxunavailable"), Some("maxUnavailable"));
        assert_eq!(find("replicas"), None);
        assert_eq!(find("x"), None);
        assert_eq!(find("rn"), Some("run"));
        assert_eq!(find("ru"), Some("run"));
        assert_eq!(find("rules"), None);
        assert_eq!(find("wealthy"), Some("health"));
    }

    #[test]
    fn only_a_unique_single_edit_is_certain() {
        let known = ["instances", "prune", "prone", "maxSurge"];
        let certain = |word| nearest(word, known.iter().copied()).map(|meant| meant.is_certain);
        assert_eq!(certain("instnaces"), Some(true));
        assert_eq!(certain("maxsurge"), Some(true));
        assert_eq!(certain("instnacse"), Some(false));
        assert_eq!(certain("prxne"), Some(false));
    }
}
