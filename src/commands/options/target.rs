//! Parses and resolves a command's target: `[Kind/]name`, or a task.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::code::Code;
use kelson_model::declared::RESERVED_KINDS;
use kelson_model::id::TaskId;
use kelson_model::object::{Namespace, ObjectKey, is_valid_name};
use kelson_model::report::TaskRow;
use kelson_model::route::ROUTE;
use kelson_model::volume::VOLUME;
use kelson_reconciler_core::manifest::nearest;

use super::lists::{TaskFilter, keys, status_named, status_sample};
use crate::context::Context;
use crate::exit::{Exit, Failure};

/// An object reference on the command line: `web`, `service/web`, `Service/web`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// The kind, case-insensitive; absent for any kind.
    pub(crate) kind: Option<String>,
    /// The name.
    pub(crate) name: String,
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, name) = match text.split_once('/') {
            Some((kind, name)) => (Some(kind), name),
            None => (None, text),
        };
        let how = format!(
            "write NAME or KIND/NAME{}",
            namespace_hint(text).unwrap_or_default()
        );
        if is_task(name) {
            return Err(format!(
                "'{name}' is a task, and this command takes an object: {how}, or run \
                 `kelson describe {name}`"
            ));
        }
        if !is_valid_name(name) {
            let spelled = name.to_ascii_lowercase().replace('_', "-");
            let suggestion = match (is_valid_name(&spelled), kind) {
                (true, Some(kind)) => format!("; did you mean {kind}/{spelled}?"),
                (true, None) => format!("; did you mean {spelled}?"),
                (false, _) => String::new(),
            };
            return Err(format!(
                "invalid name '{name}': use 1 to 63 characters of a-z, 0-9 and -; {how}{suggestion}"
            ));
        }
        if kind.is_some_and(|kind| {
            kind.is_empty() || !kind.bytes().all(|byte| byte.is_ascii_alphanumeric())
        }) {
            return Err(format!("a kind is a word, such as Service; {how}"));
        }
        Ok(Self {
            kind: kind.map(str::to_owned),
            name: name.to_owned(),
        })
    }
}

/// Whether `text` has the form of a task ID (`tsk_7`) or a slot name (`web.2`).
pub(crate) fn is_task(text: &str) -> bool {
    text.strip_prefix("tsk_").is_some_and(is_number) || workload_of_slot(text).is_some()
}

/// Returns the workload's name in a slot name: `web` in `web.2`.
pub(crate) fn workload_of_slot(text: &str) -> Option<&str> {
    let (workload, slot) = text.split_once('.')?;
    (is_valid_name(workload) && is_number(slot)).then_some(workload)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// A hint for a name with a namespace prefix, as command output prints it.
fn namespace_hint(text: &str) -> Option<String> {
    let (path, name) = text.rsplit_once('/')?;
    let (kind, path) = match path.split_once(['/', ' ']) {
        Some((kind, rest)) if !is_valid_name(kind) => (format!("{kind}/"), rest),
        Some(_) | None => (String::new(), path),
    };
    (is_valid_name(name) && path.parse::<Namespace>().is_ok())
        .then(|| format!(", and the namespace with -n: {kind}{name} -n {path}"))
}

impl Target {
    /// Whether an object matches, regardless of its namespace.
    pub(crate) fn matches(&self, kind: &str, name: &str) -> bool {
        self.name == name
            && self
                .kind
                .as_deref()
                .is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind))
    }

    /// The matching key, if any.
    ///
    /// # Errors
    /// Several keys match.
    pub(crate) fn select(
        &self,
        keys: impl IntoIterator<Item = ObjectKey>,
    ) -> Result<Option<ObjectKey>> {
        let mut found: Vec<ObjectKey> = keys
            .into_iter()
            .filter(|key| self.matches(&key.kind, &key.name))
            .collect();
        let first = found.pop();
        if found.is_empty() {
            return Ok(first);
        }
        let all: Vec<String> = first
            .iter()
            .chain(&found)
            .map(ToString::to_string)
            .collect();
        Err(Failure::usage(format!(
            "'{self}' is ambiguous: it matches {}",
            all.join(" or ")
        ))
        .with_hint("write KIND/NAME, and the namespace with -n")
        .into())
    }

    /// Keeps only the keys in a namespace, if one of those matches.
    pub(crate) fn prefer_namespace(&self, keys: &mut Vec<ObjectKey>, namespace: &Namespace) {
        let is_here = |key: &ObjectKey| key.namespace == *namespace;
        if keys
            .iter()
            .any(|it| is_here(it) && self.matches(&it.kind, &it.name))
        {
            keys.retain(is_here);
        }
    }

    /// Resolves the target against the kernel's objects.
    ///
    /// # Errors
    /// None matches, or several do.
    pub(crate) async fn find(&self, client: &Client, context: &Context) -> Result<ObjectKey> {
        self.resolve(client, context, false).await
    }

    /// Like [`Self::find`], for commands about tasks: a workload takes precedence over a Route or
    /// another object of its name that has no tasks.
    ///
    /// # Errors
    /// None matches, or several workloads do.
    pub(crate) async fn find_workload(
        &self,
        client: &Client,
        context: &Context,
    ) -> Result<ObjectKey> {
        self.resolve(client, context, true).await
    }

    async fn resolve(
        &self,
        client: &Client,
        context: &Context,
        prefers_workload: bool,
    ) -> Result<ObjectKey> {
        let limit = context.namespace_filter()?;
        let keys = self.candidates(client, limit.as_ref()).await?;
        let workloads = keys.iter().filter(|it| {
            !RESERVED_KINDS.contains(&&*it.kind)
                && ![ROUTE, VOLUME, BACKUP_STORE].contains(&&*it.kind)
        });
        if prefers_workload && let Some(key) = self.select(workloads.cloned())? {
            return Ok(key);
        }
        match self.select(keys.iter().cloned())? {
            Some(key) => Ok(key),
            None => Err(self.not_found(limit.as_ref(), &keys).into()),
        }
    }

    /// Checks that a matching object exists in the namespace `limit`, or in any.
    ///
    /// # Errors
    /// None matches.
    pub(crate) async fn ensure_exists(
        &self,
        client: &Client,
        limit: Option<&Namespace>,
    ) -> Result<()> {
        let keys = self.candidates(client, limit).await?;
        if keys.iter().any(|key| self.matches(&key.kind, &key.name)) {
            return Ok(());
        }
        Err(self.not_found(limit, &keys).into())
    }

    /// The objects of this name if one matches. Otherwise also others, for an error to suggest.
    ///
    /// # Errors
    /// The kernel is unreachable or rejects the request.
    pub(crate) async fn candidates(
        &self,
        client: &Client,
        limit: Option<&Namespace>,
    ) -> Result<Vec<ObjectKey>> {
        let mut found = keys(&status_named(client, limit, &self.name).await?)?;
        if !found.iter().any(|key| self.matches(&key.kind, &key.name)) {
            let others = keys(&status_sample(client, limit).await?)?.into_iter();
            found.extend(others.filter(|key| key.name != self.name));
        }
        Ok(found)
    }

    /// The not-found error, with suggestions from `keys`.
    pub(crate) fn not_found(&self, limit: Option<&Namespace>, keys: &[ObjectKey]) -> Failure {
        let message = match limit {
            Some(namespace) => format!("\"{self}\" not found in namespace \"{namespace}\""),
            None => format!("\"{self}\" not found in any namespace"),
        };
        let all = "`kelson status -A` lists all objects; -n NAMESPACE selects another namespace";
        let suggestions = self.suggestions(keys);
        Failure::new(Exit::Refused, message)
            .with_code(Code::NoSuchObject)
            .with_hint(if suggestions.is_empty() {
                all.to_owned()
            } else {
                format!("did you mean {}? {all}", suggestions.join(" or "))
            })
    }

    /// The objects with the most similar name, of any kind.
    pub(crate) fn suggestions(&self, keys: &[ObjectKey]) -> Vec<String> {
        const MAX_SUGGESTIONS: usize = 3;
        let names = || keys.iter().map(|key| key.name.as_str());
        let Some(closest) = nearest(&self.name, names()) else {
            return Vec::new();
        };
        keys.iter()
            .filter(|key| key.name == closest.word)
            .take(MAX_SUGGESTIONS)
            .map(ToString::to_string)
            .collect()
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.kind {
            Some(kind) => write!(f, "{kind}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// Finds a task by ID (`tsk_1`, in any namespace unless `-n` names one) or by name (`web.2`: the
/// live task, or else the newest).
///
/// # Errors
/// None matches, or several do.
pub(crate) async fn task(client: &Client, context: &Context, text: &str) -> Result<TaskRow> {
    select_task(tasks_for(client, context, text).await?, text)
}

/// Like [`task`], but if a rollout has several live tasks in the slot, returns the newest and the
/// others.
///
/// # Errors
/// None matches, or tasks of different objects do.
pub(crate) async fn newest_task(
    client: &Client,
    context: &Context,
    text: &str,
) -> Result<(TaskRow, Vec<TaskRow>)> {
    select_newest(tasks_for(client, context, text).await?, text)
}

/// The tasks that `text` may refer to.
async fn tasks_for(client: &Client, context: &Context, text: &str) -> Result<Vec<TaskRow>> {
    if text.starts_with("tsk_") {
        return task_by_id(client, context.explicit_namespace_filter()?.as_ref(), text).await;
    }
    let limit = context.namespace_filter()?;
    let filter = TaskFilter {
        namespace: limit.as_ref(),
        name: Some(text.split_once('.').map_or(text, |it| it.0)),
        slot: Some(text),
        ..TaskFilter::default()
    };
    Ok(filter.fetch(client).await?.items)
}

async fn task_by_id(client: &Client, limit: Option<&Namespace>, id: &str) -> Result<Vec<TaskRow>> {
    match client.get_as::<TaskRow>("/v1/task", &[("task", id)]).await {
        Ok(row) if limit.is_none_or(|it| row.workload.namespace == *it) => Ok(vec![row]),
        Ok(_) => Ok(Vec::new()),
        Err(error) if error.code == Some(Code::NoSuchTask.into()) => Ok(Vec::new()),
        // A user of one namespace is denied for a task that does not exist. The list tells which.
        Err(error) if error.code == Some(Code::Denied.into()) => {
            let filter = TaskFilter {
                namespace: limit,
                ..TaskFilter::default()
            };
            Ok(filter.fetch(client).await?.items)
        }
        Err(error) => Err(Failure::from(error).into()),
    }
}

fn select_newest(rows: Vec<TaskRow>, text: &str) -> Result<(TaskRow, Vec<TaskRow>)> {
    let is_live = |row: &&TaskRow| row.name == text && !row.state.is_terminal();
    let mut live = in_launch_order(rows.iter().filter(is_live).cloned().collect());
    match live.pop() {
        Some(newest) if live.iter().all(|it| it.workload == newest.workload) => Ok((newest, live)),
        Some(_) | None => Ok((select_task(rows, text)?, Vec::new())),
    }
}

fn select_task(rows: Vec<TaskRow>, text: &str) -> Result<TaskRow> {
    let is_match = |row: &TaskRow| row.id == text || row.name == text;
    let (ended, mut found): (Vec<TaskRow>, Vec<TaskRow>) = rows
        .into_iter()
        .filter(is_match)
        .partition(|row| row.state.is_terminal());
    if found.is_empty() {
        // Fall back to each object's newest terminated task.
        let newest: BTreeMap<String, TaskRow> = in_launch_order(ended)
            .into_iter()
            .map(|row| (row.workload.to_string(), row))
            .collect();
        found.extend(newest.into_values());
    }
    match (found.pop(), found.as_slice()) {
        (Some(task), []) => Ok(task),
        (Some(task), others) => {
            let mut ids: Vec<&str> = others.iter().map(|other| other.id.as_str()).collect();
            ids.push(&task.id);
            Err(Failure::usage(format!("'{text}' is ambiguous: it matches {}", ids.join(" or "))).into())
        }
        (None, _) => Err(Failure::new(Exit::Refused, format!("task \"{text}\" not found"))
            .with_code(Code::NoSuchTask)
            .with_hint("`kelson tasks -A` lists all tasks; a name such as web.0 is looked up in the namespace of -n")
            .into()),
    }
}

/// Tasks in the order in which they were launched.
pub(crate) fn in_launch_order(mut rows: Vec<TaskRow>) -> Vec<TaskRow> {
    rows.sort_by_key(|row| row.id.parse::<TaskId>().ok());
    rows
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn key(kind: &str, namespace: &str, name: &str) -> ObjectKey {
        ObjectKey::new(kind, namespace.parse().unwrap(), name)
    }

    #[test]
    fn an_object_is_a_name_or_a_kind_in_any_case_and_a_name() {
        let target: Target = "sErvice/web".parse().unwrap();
        assert!(target.matches("Service", "web"));
        assert!(!target.matches("Framework", "web"));
        assert!("web".parse::<Target>().unwrap().matches("Framework", "web"));
    }

    #[test]
    fn a_slot_without_a_live_task_resolves_to_its_newest_terminated_one() {
        let row = |id: &str, namespace: &str, state: &str| -> TaskRow {
            let workload = json!({"kind": "Service", "namespace": namespace, "name": "loop"});
            let row = json!({"id": id, "name": "loop.0", "workload": workload, "state": state});
            serde_json::from_value(row).unwrap()
        };
        let mut rows = vec![
            row("tsk_10", "shop", "failed"),
            row("tsk_9", "shop", "failed"),
        ];
        let id = |rows: &[TaskRow]| select_task(rows.to_vec(), "loop.0").unwrap().id;
        assert_eq!(id(&rows), "tsk_10");
        rows.push(row("tsk_8", "shop", "running"));
        assert_eq!(id(&rows), "tsk_8");
        // During a rollout, reads use the newer task, and the name is too ambiguous for a stop.
        rows.insert(0, row("tsk_11", "shop", "running"));
        let (newest, others) = select_newest(rows.clone(), "loop.0").unwrap();
        assert_eq!((newest.id.as_str(), others.len()), ("tsk_11", 1));
        assert!(select_task(rows.clone(), "loop.0").is_err());
        rows.remove(0);
        rows.push(row("tsk_7", "lab", "running"));
        assert!(select_newest(rows.clone(), "loop.0").is_err());
        let error = select_task(rows.clone(), "loop.0").unwrap_err();
        assert_eq!(crate::exit::exit_for_error(&error), Exit::Usage);
        let error = select_task(rows, "loop.1").unwrap_err();
        assert_eq!(crate::exit::exit_for_error(&error), Exit::Refused);
    }

    #[test]
    fn an_invalid_target_explains_the_syntax() {
        for text in ["", "/web", "a b/web", "Service/", "Service/WEB", "a/b/c"] {
            assert!(
                text.parse::<Target>().unwrap_err().contains("KIND/NAME"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_task_in_place_of_an_object_points_to_describe() {
        for text in ["web.0", "tsk_7"] {
            let error = text.parse::<Target>().unwrap_err();
            assert!(
                error.contains(&format!("kelson describe {text}")),
                "{error}"
            );
        }
    }

    #[test]
    fn an_invalid_name_suggests_its_valid_spelling() {
        let error = |text: &str| text.parse::<Target>().unwrap_err();
        assert!(error("Volume/store_data").ends_with("; did you mean Volume/store-data?"));
        assert!(error("My_App").ends_with("; did you mean my-app?"));
        assert!(!error("my app").contains("did you mean"));
    }

    #[test]
    fn a_namespace_prefix_suggests_the_namespace_flag() {
        for (text, closest) in [
            ("shop/checkout/pay", ": pay -n shop/checkout"),
            ("Service/shop/pay", ": Service/pay -n shop"),
            ("Service shop/pay", ": Service/pay -n shop"),
            ("my-shop/pay", ": pay -n my-shop"),
        ] {
            let error = text.parse::<Target>().unwrap_err();
            assert!(error.ends_with(closest), "{error}");
        }
    }

    #[test]
    fn an_ambiguous_name_is_a_usage_error_that_lists_the_matches() {
        let target: Target = "web".parse().unwrap();
        let keys = [key("Service", "shop", "web"), key("Service", "lab", "web")];
        let error = target.select(keys.clone()).unwrap_err();
        assert_eq!(crate::exit::exit_for_error(&error), Exit::Usage);
        assert!(error.to_string().contains("Service shop/web"), "{error}");
        assert_eq!(
            target.select(keys.into_iter().take(1)).unwrap(),
            Some(key("Service", "shop", "web"))
        );
        assert_eq!(target.select([]).unwrap(), None);
    }

    #[test]
    fn an_unknown_name_gets_a_suggestion() {
        let keys = [key("Service", "shop", "web"), key("Service", "shop", "api")];
        let hint = |text: &str| {
            let target: Target = text.parse().unwrap();
            let failure = target.not_found(None, &keys);
            assert_eq!(failure.exit, Exit::Refused);
            failure.hint.unwrap()
        };
        assert!(hint("wbe").starts_with("did you mean Service shop/web? "));
        assert!(hint("framework/api").starts_with("did you mean Service shop/api? "));
        assert!(hint("payments").starts_with("`kelson status -A`"));
    }
}
