//! GET /v1/search: finds anything that the caller may read by its name or ID.

use std::collections::BTreeSet;
use std::fmt::Display;

use axum::Extension;
use axum::extract::State as Shared;
use kelson_model::access::Role;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::summary::{SearchResult, SearchResultType as Type};
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};

use crate::api::http::{HttpError, HttpResult, QueryParams, list, offload};
use crate::api::lists::filter::{Terms, allow_only};
use crate::api::lists::task_text::TaskText;
use crate::api::read_consistency;
use crate::handle::kernel::Kernel;

const DEFAULT_LIMIT: usize = 20;
const MAX_LIMIT: usize = 100;
/// Shorter strings match hashes by accident.
const MIN_HASH_PREFIX: usize = 4;

pub(crate) async fn get(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    allow_only(&params, &[])?;
    let state = params.state(&kernel).await?;
    offload(move || {
        let query = params
            .q
            .ok_or_else(|| HttpError::bad_request("`q` is required"))?;
        let mut search = Search {
            terms: Terms::parse(Some(&query))?,
            limit: params.limit.unwrap_or(DEFAULT_LIMIT).min(MAX_LIMIT),
            by_rank: Default::default(),
        };
        let (rules, reads_all) = (
            kernel.rules(&state),
            read_consistency::reads_all(&kernel, &who),
        );
        let namespaces = state
            .namespace_paths()
            .into_iter()
            .filter_map(|it| it.parse::<Namespace>().ok());
        let readable: BTreeSet<Namespace> = namespaces
            .filter(|it| {
                rules
                    .authorize(&who, &[Role::Reader], &AccessScope::In(it.clone()))
                    .is_ok()
            })
            .collect();
        let may_read = |key: &ObjectKey| reads_all || readable.contains(&key.namespace);
        for key in state.objects.keys().filter(|it| may_read(it)) {
            search.consider(Type::Object, key, &key.name, Some(key));
        }
        for namespace in &readable {
            search.consider(Type::Namespace, namespace, namespace, None);
        }
        for name in state.sources.keys() {
            if reads_all || readable.iter().any(|it| state.is_source_visible(name, it)) {
                search.consider(Type::Source, name, name, None);
            }
        }
        if reads_all {
            search.nodes(&state);
            search.revisions(&state, &query.trim().to_ascii_lowercase());
        }
        for volume in state.volumes.values().filter(|it| may_read(&it.object)) {
            search.consider(Type::Volume, &volume.id, &volume.name, Some(&volume.object));
        }
        search.tasks(&state, query.trim(), may_read)?;
        let results = search.by_rank.into_iter().flatten().take(search.limit);
        list("SearchResultList", results.collect())
    })
    .await
}

struct Search {
    terms: Terms,
    limit: usize,
    /// Exact, prefix and substring matches.
    by_rank: [Vec<SearchResult>; 3],
}

impl Search {
    fn consider(
        &mut self,
        r#type: Type,
        id: &dyn Display,
        name: &dyn Display,
        object: Option<&ObjectKey>,
    ) {
        let bucket = self
            .terms
            .rank(format_args!("{id} {name}"))
            .and_then(|it| self.by_rank.get_mut(it));
        if let Some(bucket) = bucket.filter(|it| it.len() < self.limit) {
            bucket.push(SearchResult {
                r#type,
                id: id.to_string(),
                name: name.to_string(),
                object: object.cloned(),
            });
        }
    }

    fn nodes(&mut self, state: &State) {
        for agent in state.agents.values() {
            self.consider(Type::Agent, &agent.id, &agent.description.name, None);
        }
        for member in state.members.values().filter(|it| !it.is_removed()) {
            self.consider(Type::Member, &member.id, &member.description.name, None);
        }
    }

    fn revisions(&mut self, state: &State, prefix: &str) {
        if prefix.len() < MIN_HASH_PREFIX {
            return;
        }
        let history = state.history.iter();
        let known = history.filter_map(|it| Some((it.revision.as_ref()?.to_string(), &it.source)));
        let found: BTreeSet<_> = known.filter(|(hash, _)| hash.starts_with(prefix)).collect();
        for (hash, source) in found {
            self.consider(Type::Revision, &hash, source, None);
        }
    }

    /// Terminated tasks share the names of their replacements, so only their IDs find them.
    fn tasks(
        &mut self,
        state: &State,
        query: &str,
        may_read: impl Fn(&ObjectKey) -> bool,
    ) -> Result<(), HttpError> {
        let (exact, terms) = (query.parse().ok(), Terms::parse(Some(query))?);
        // It accepts every task that can match, and is faster than ranking.
        let mut text = TaskText::new(state, &terms);
        for task in state.tasks.iter().filter(|it| text.matches(*it)) {
            let (id, key, slot) = (task.id(), task.object(), task.slot());
            if (!task.state().is_terminal() || exact == Some(id)) && may_read(key) {
                self.consider(
                    Type::Task,
                    &id,
                    &format_args!("{}.{slot}", key.name),
                    Some(key),
                );
            }
        }
        Ok(())
    }
}
