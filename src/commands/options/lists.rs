//! Reads statuses and tasks. The member filters them, so a request about one object does not
//! download the others.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::report::{SourceStatus, StatusReport, TaskList};

use crate::exit::Failure;

/// The query that limits a response to a namespace.
pub(crate) fn scope(limit: Option<&Namespace>) -> Vec<(&'static str, &str)> {
    limit
        .map(|namespace| ("namespace", namespace.as_str()))
        .into_iter()
        .collect()
}

/// The status report, of one namespace or of all.
///
/// # Errors
/// The kernel is unreachable or rejects the request.
pub(crate) async fn status(
    client: &Client,
    limit: Option<&Namespace>,
) -> Result<StatusReport, Failure> {
    Ok(client.list(&scope(limit), &[]).await?)
}

/// The status report with only the objects of a name.
///
/// # Errors
/// As [`status`].
pub(crate) async fn status_named(
    client: &Client,
    limit: Option<&Namespace>,
    name: &str,
) -> Result<StatusReport, Failure> {
    let mut report: StatusReport = client.list(&scope(limit), &[("name", name)]).await?;
    report.objects.retain(|it| it.name == name);
    Ok(report)
}

/// Enough objects to suggest one for a misspelled name, at a bounded cost.
///
/// # Errors
/// As [`status`].
pub(crate) async fn status_sample(
    client: &Client,
    limit: Option<&Namespace>,
) -> Result<StatusReport, Failure> {
    let mut query = scope(limit);
    query.push(("limit", "1000"));
    Ok(client.get_as("/v1/status", &query).await?)
}

/// The statuses of the sources.
///
/// # Errors
/// As [`status`].
pub(crate) async fn source_statuses(
    client: &Client,
    limit: Option<&Namespace>,
) -> Result<Vec<SourceStatus>, Failure> {
    let mut query = scope(limit);
    query.push(("limit", "0"));
    let report: StatusReport = client.get_as("/v1/status", &query).await?;
    Ok(report.sources)
}

/// The keys of a report's objects.
///
/// # Errors
/// One has an invalid namespace.
pub(crate) fn keys(report: &StatusReport) -> Result<Vec<ObjectKey>> {
    report
        .objects
        .iter()
        .map(|object| {
            Ok(ObjectKey::new(
                &object.kind,
                object.namespace.parse()?,
                &object.name,
            ))
        })
        .collect()
}

/// Selects tasks. The default selects all, including terminated ones.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TaskFilter<'a> {
    pub(crate) namespace: Option<&'a Namespace>,
    /// The exact kind of their object.
    pub(crate) kind: Option<&'a str>,
    /// The name of their object.
    pub(crate) name: Option<&'a str>,
    /// Their own name, such as `web.2`.
    pub(crate) slot: Option<&'a str>,
    /// The ID or name of their agent.
    pub(crate) agent: Option<&'a str>,
    pub(crate) is_live: bool,
}

impl<'a> TaskFilter<'a> {
    pub(crate) fn of_object(key: &'a ObjectKey) -> Self {
        Self {
            namespace: Some(&key.namespace),
            kind: Some(&key.kind),
            name: Some(&key.name),
            ..Self::default()
        }
    }

    pub(crate) fn live_on(agent: &'a str) -> Self {
        Self {
            agent: Some(agent),
            is_live: true,
            ..Self::default()
        }
    }

    /// The selected tasks, by ID.
    ///
    /// # Errors
    /// The kernel is unreachable or rejects the request.
    pub(crate) async fn fetch(self, client: &Client) -> Result<TaskList, Failure> {
        let mut query = scope(self.namespace);
        query.extend((!self.is_live).then_some(("all", "true")));
        let filters = [
            ("kind", self.kind),
            ("name", self.name),
            ("q", self.slot),
            ("agent", self.agent),
        ];
        let filters = filters.iter().filter_map(|(key, it)| Some((*key, (*it)?)));
        let filters = Vec::from_iter(filters);
        let mut list: TaskList = client.list(&query, &filters).await?;
        list.items.retain(|task| {
            let is_on = |it: &str| task.agent == it || task.agent_name.as_deref() == Some(it);
            self.kind.is_none_or(|it| task.workload.kind == it)
                && self.name.is_none_or(|it| task.workload.name == it)
                && self.slot.is_none_or(|it| task.name == it)
                && self.agent.is_none_or(is_on)
        });
        Ok(list)
    }
}
