//! Sorting and paging.

use crate::api::http::{HttpError, QueryParams};

/// What a row is sorted by. All rows of a column use the same variant.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SortKey<'a> {
    Number(u64),
    /// A string, and a number that breaks ties.
    Text(&'a str, u64),
}

impl<'a> SortKey<'a> {
    pub(crate) fn text(text: &'a str) -> Self {
        Self::Text(text, 0)
    }

    /// Sorts `node-2` before `node-10`.
    pub(super) fn name(name: &'a str) -> Self {
        let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
        let number = name.strip_prefix(stem).and_then(|it| it.parse().ok());
        Self::Text(stem, number.unwrap_or(0))
    }
}

/// A value of `sort`, and the key that it selects.
pub(crate) type Column<'f, 'a, T> = (&'static str, &'f dyn Fn(T) -> SortKey<'a>);

/// The `sort`, `offset` and `limit` parameters.
pub(crate) struct Paging<'q> {
    pub(crate) sort: Option<&'q str>,
    pub(crate) offset: Option<usize>,
    pub(crate) limit: Option<usize>,
    /// Whether it follows another page, by `after`. Counting the rest for each page of a list would
    /// take quadratic time.
    pub(crate) is_continued: bool,
}

impl<'q> Paging<'q> {
    pub(super) fn from_params(params: &'q QueryParams) -> Self {
        Self {
            sort: params.sort.as_deref(),
            offset: params.offset,
            limit: params.limit,
            is_continued: params.after.is_some(),
        }
    }

    /// How many of the matching rows [`Paging::apply`] needs.
    pub(super) fn needed_rows(&self) -> usize {
        let limit = self
            .limit
            .filter(|_| self.is_continued && self.sort.is_none());
        limit.map_or(usize::MAX, |it| it.saturating_add(self.offset.unwrap_or(0)))
    }

    /// Returns the requested rows and, for a page that is not continued, the number of all rows.
    /// Ties keep the input order, reversed in a descending sort, so pages of one state never
    /// overlap.
    pub(crate) fn apply<'a, T: Copy>(
        &self,
        rows: Vec<T>,
        columns: &[Column<'_, 'a, T>],
    ) -> Result<(Vec<T>, Option<usize>), HttpError> {
        let is_counted = self.limit.or(self.offset).is_some() && !self.is_continued;
        let total = is_counted.then_some(rows.len());
        let (offset, limit) = (self.offset.unwrap_or(0), self.limit.unwrap_or(usize::MAX));
        let Some(sort) = self.sort.filter(|it| !it.is_empty()) else {
            return Ok((rows.into_iter().skip(offset).take(limit).collect(), total));
        };
        if self.is_continued {
            let message = "`after` cannot be combined with `sort`; use `offset`";
            return Err(HttpError::bad_request(message));
        }
        let name = sort.strip_prefix('-').unwrap_or(sort);
        let Some((_, key)) = columns.iter().find(|(known, _)| *known == name) else {
            let known: Vec<&str> = columns.iter().map(|(known, _)| *known).collect();
            let known = known.join(", ");
            return Err(HttpError::bad_request(format!(
                "cannot sort by {name:?}: expected one of {known}"
            )));
        };
        let mut keys: Vec<_> = rows.iter().copied().map(key).zip(0..).collect();
        keep_first(&mut keys, offset.saturating_add(limit), name != sort);
        let page = keys
            .iter()
            .skip(offset)
            .filter_map(|(_, at)| rows.get(*at).copied());
        Ok((page.collect(), total))
    }
}

/// Keeps the first `count` keys in order, without sorting the others.
fn keep_first(keys: &mut Vec<(SortKey<'_>, usize)>, count: usize, is_descending: bool) {
    let order = |a: &_, b: &_| match is_descending {
        true => Ord::cmp(b, a),
        false => Ord::cmp(a, b),
    };
    if count < keys.len() {
        keys.select_nth_unstable_by(count, order);
        keys.truncate(count);
    }
    keys.sort_unstable_by(order);
}
