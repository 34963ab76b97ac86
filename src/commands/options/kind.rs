//! Kinds as users type them.

use kelson_reconciler_core::manifest::nearest;

/// The kind that `word` names in any letter case, in the singular or else the plural.
pub(crate) fn find_kind<'a>(
    word: &str,
    kinds: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let (word, kinds) = (word.to_ascii_lowercase(), Vec::from_iter(kinds));
    [("", ""), ("s", ""), ("es", ""), ("ies", "y")]
        .into_iter()
        .find_map(|(plural, ending)| {
            let singular = format!("{}{ending}", word.strip_suffix(plural)?);
            kinds
                .iter()
                .copied()
                .find(|kind| kind.eq_ignore_ascii_case(&singular))
        })
}

/// The kind that `word` is probably a typo of, in the singular or the plural.
pub(crate) fn nearest_kind<'a>(word: &str, kinds: &[&'a str]) -> Option<&'a str> {
    let spellings = [Some(word), word.strip_suffix('s')].into_iter().flatten();
    let mut near = spellings.filter_map(|it| nearest(it, kinds.iter().copied()));
    near.next().map(|it| it.word)
}
