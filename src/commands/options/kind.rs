//! Kinds as users type them.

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
