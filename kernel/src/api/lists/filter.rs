//! The filters that lists share.

use std::fmt::{Arguments, Write};

use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::selector::{Selector, SelectorError};
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use crate::api::http::{HttpError, QueryParams};
use crate::api::namespace_filter::NamespaceFilter;

/// Bounds the work per row.
const MAX_FILTER_BYTES: usize = 1024;

fn bounded<'a>(parameter: &str, value: Option<&'a str>) -> Result<&'a str, HttpError> {
    let value = value.unwrap_or_default();
    if value.len() > MAX_FILTER_BYTES {
        return Err(HttpError::bad_request(format!(
            "`{parameter}` is longer than {MAX_FILTER_BYTES} bytes"
        )));
    }
    Ok(value)
}

/// The `q` parameter: terms that must all occur in a row, ignoring ASCII case.
pub(crate) struct Terms {
    terms: Vec<String>,
    buffer: String,
}

impl Terms {
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, HttpError> {
        let terms = bounded("q", query)?.split_whitespace();
        Ok(Self {
            terms: terms.map(str::to_ascii_lowercase).collect(),
            buffer: String::new(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// The terms in lower case.
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.terms.iter().map(String::as_str)
    }

    pub(crate) fn occur_in(&mut self, row: Arguments<'_>) -> bool {
        if self.is_empty() {
            return true;
        }
        let text = lowercase(&mut self.buffer, row);
        self.terms.iter().all(|it| text.contains(it.as_str()))
    }

    /// Ranks a matching row by its worst term: 0 for a whole word, 1 for a prefix, otherwise 2.
    pub(crate) fn rank(&mut self, row: Arguments<'_>) -> Option<usize> {
        if !self.occur_in(row) {
            return None;
        }
        let rank = |term: &String| {
            let rests = self
                .buffer
                .split(' ')
                .filter_map(|it| it.strip_prefix(term.as_str()));
            rests.map(|rest| rest.len().min(1)).min().unwrap_or(2)
        };
        self.terms.iter().map(rank).max()
    }
}

/// Replaces the content of `buffer` with `text` in ASCII lower case.
pub(super) fn lowercase<'a>(buffer: &'a mut String, text: Arguments<'_>) -> &'a str {
    buffer.clear();
    let _infallible = buffer.write_fmt(text);
    buffer.make_ascii_lowercase();
    buffer
}

/// A comma-separated list of accepted values. An empty one accepts all.
pub(crate) struct AnyOf<T>(Vec<T>);

impl<T: DeserializeOwned> AnyOf<T> {
    pub(crate) fn parse(parameter: &str, list: Option<&str>) -> Result<Self, HttpError> {
        let values = bounded(parameter, list)?
            .split(',')
            .filter(|it| !it.is_empty());
        let parsed: Result<_, Error> = values
            .map(|it| T::deserialize(StrDeserializer::new(it)))
            .collect();
        parsed
            .map(Self)
            .map_err(|error| HttpError::bad_request(format!("invalid `{parameter}`: {error}")))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn accepts(&self, matches: impl Fn(&T) -> bool) -> bool {
        self.is_empty() || self.0.iter().any(matches)
    }
}

pub(super) fn selector(params: &QueryParams) -> Result<Selector, HttpError> {
    let parsed = bounded("selector", params.selector.as_deref())?.parse();
    parsed.map_err(|error: SelectorError| HttpError::bad_request(error.to_string()))
}

/// The `namespace`, `kind` and `name` parameters.
pub(super) struct KeyFilter<'a> {
    namespaces: NamespaceFilter,
    kinds: AnyOf<String>,
    name: Option<&'a str>,
}

impl<'a> KeyFilter<'a> {
    pub(super) fn parse(params: &'a QueryParams) -> Result<Self, HttpError> {
        Ok(Self {
            namespaces: params.namespaces()?,
            kinds: AnyOf::parse("kind", params.kind.as_deref())?,
            name: params.name.as_deref(),
        })
    }

    /// The only namespace that is accepted, if there is one.
    pub(super) fn single_namespace(&self) -> Option<&Namespace> {
        let namespaces = &self.namespaces;
        namespaces
            .root
            .as_ref()
            .filter(|_| !namespaces.has_children)
    }

    pub(super) fn accepts(&self, key: &ObjectKey) -> bool {
        self.namespaces.contains(&key.namespace)
            && self.name.is_none_or(|it| key.name == it)
            && self.kinds.accepts(|it| it.eq_ignore_ascii_case(&key.kind))
    }
}

/// Rejects filters that a list does not have. Ignoring one would return rows that the caller
/// takes for matches.
pub(crate) fn allow_only(params: &QueryParams, supported: &[&str]) -> Result<(), HttpError> {
    let given = [
        ("after", params.after.is_some()),
        ("agent", params.agent.is_some()),
        ("health", params.health.is_some()),
        ("selector", params.selector.is_some()),
        ("source", params.source.is_some()),
        ("state", params.states.is_some()),
        ("sync", params.sync.is_some()),
        ("workloads", params.workloads.is_some()),
    ];
    match given
        .iter()
        .find(|(name, is_given)| *is_given && !supported.contains(name))
    {
        Some((name, _)) => Err(HttpError::bad_request(format!(
            "this list has no filter `{name}`"
        ))),
        None => Ok(()),
    }
}
