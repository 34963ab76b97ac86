//! The plan of somebody who reads in one namespace only. The kernel tells them nothing of the
//! others, so those are taken to be as the manifests say.

use anyhow::Result;
use kelson_client::Client;
use kelson_model::code::Code;
use kelson_model::declared::{self, BY_HAND, ENVIRONMENT, RESERVED_KINDS};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::preview::Preview;
use kelson_model::source::Fault;
use kelson_model::text::number;
use kelson_model::time::WallTime;
use kelson_reconciler::Mirror;
use kelson_reconciler::client::{Batch, Row, RowKind};
use kelson_reconciler_core::manifest::Loaded;
use kelson_reconciler_core::plan::Plan;
use serde_json::{Value, json};

use super::plan::{observe, observe_in};
use crate::context::Context;
use crate::exit::Failure;

/// The one namespace that is read.
pub(super) struct Narrowed(pub(super) Namespace);

/// All that the kernel has; where that is denied, what it has in the namespace of `-n`.
///
/// # Errors
/// When the kernel does not answer, or denies that too.
pub(super) async fn observe_allowed(
    client: &Client,
    context: &Context,
) -> Result<(Mirror, Option<Narrowed>)> {
    let error = match observe(client).await {
        Ok(mirror) => return Ok((mirror, None)),
        Err(error) => error,
    };
    let failure = error.downcast_ref::<kelson_client::ClientError>();
    let code = failure.and_then(|it| it.code.as_ref());
    let is_denied = code.is_some_and(|code| *code == Code::Denied);
    let Some(namespace) = context.explicit_limit()?.filter(|_| is_denied) else {
        return Err(error);
    };
    let mut mirror = observe_in(client, Some(&namespace)).await?;
    let narrowed = Narrowed(namespace);
    narrowed.assume_declared(&mut mirror);
    Ok((mirror, Some(narrowed)))
}

/// The row of an object, as the kernel would tell it.
pub(super) fn row(key: &ObjectKey, json: &Value) -> Row {
    Row {
        kind: RowKind::Object,
        key: key.to_string(),
        json: Some(json.to_string()),
    }
}

/// Takes rows for told.
pub(super) fn take_in(mirror: &mut Mirror, rows: Vec<Row>) {
    let batch = Batch {
        index: mirror.index(),
        is_restart: false,
        is_current: true,
        rows,
    };
    mirror.take_in(batch, WallTime::default());
}

impl Narrowed {
    fn has(&self, key: &ObjectKey) -> bool {
        key.namespace == self.0
    }

    /// The object that declares a source, where that is not read.
    fn unread(&self, source: &str) -> Option<ObjectKey> {
        declared::key_of(source).filter(|key| !self.has(key))
    }

    /// What a source has whose declaration is not there is an orphan, and so is what it declares.
    /// Its real rights are held against the preview.
    fn assume_declared(&self, mirror: &mut Mirror) {
        let kinds: Vec<&str> = RESERVED_KINDS.into_iter().chain(["*"]).collect();
        let declaration = |key: ObjectKey| {
            let namespaces = match key.namespace == Namespace::default_namespace() {
                true => json!([]),
                false => json!([key.namespace, self.0]),
            };
            let spec = json!({"may": {"kinds": kinds, "namespaces": namespaces}});
            row(&key, &json!({"key": key, "spec": spec, "source": BY_HAND}))
        };
        let unread = mirror.sources().filter_map(|it| self.unread(&it.name));
        let rows: Vec<Row> = unread.map(declaration).collect();
        take_in(mirror, rows);
    }

    /// Why no plan of a source can be made without `--overlay`.
    pub(super) fn wants_overlay(&self, source: &str) -> Option<Failure> {
        let key = self.unread(source).filter(|it| it.kind == ENVIRONMENT)?;
        let message = format!("{key} cannot be read from {}", self.0);
        Some(Failure::usage(message).with_hint("name its overlay with --overlay"))
    }

    /// What `plan_by` makes of this namespace, where all others are as the manifests say.
    pub(super) fn plan(
        &self,
        (loaded, source): (&Loaded, &str),
        mirror: &Mirror,
        plan_by: impl Fn(&Mirror) -> Plan,
    ) -> Plan {
        let wanted = loaded.objects.iter().map(|it| &it.desired);
        let others = wanted.filter(|it| !self.has(&it.key)).map(|it| {
            let json = json!({"key": it.key, "labels": it.labels, "lifecycle": it.lifecycle,
                "origin": it.origin, "spec": it.spec, "source": source, "sync": "Synced",
                "health": "Healthy"});
            row(&it.key, &json)
        });
        let others: Vec<Row> = others.collect();
        let (assumed, mut rows) = (others.len(), mirror.clone());
        take_in(&mut rows, others);
        let mut plan = plan_by(&rows);
        plan.unchanged = plan.unchanged.saturating_sub(assumed);
        // The hooks of others seem to be due.
        plan.steps.retain(|it| self.has(&it.object));
        plan.later.retain(|it| self.has(&it.object));
        plan.report.retain(|it| self.has(&it.object));
        for held in plan.held.iter_mut().chain(&mut plan.holds) {
            held.objects.retain(|it| self.has(it));
        }
        plan
    }

    /// What such a plan does not show.
    pub(super) fn warnings(&self, source: &str, preview: Option<&Preview>) -> Vec<Fault> {
        let warning =
            |message: String, hint: &str| Fault::of_file(Code::Unlikely, "", message, hint);
        let mut warnings = vec![warning(
            format!("this is the plan of namespace {} alone", self.0),
            "other namespaces are taken to be as the manifests say; they and their policies may hold it",
        )];
        if let Some(key) = self.unread(source) {
            warnings.push(warning(
                format!("{key} cannot be read from there"),
                "name its folder with --path and its overlay with --overlay; it may wait for approval or a window",
            ));
        }
        if let Some(count) = preview.map(|it| it.other_stops).filter(|it| *it > 0) {
            warnings.push(warning(
                format!("{} of other namespaces would end", number(count, "task")),
                "a reader everywhere is shown which",
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_source_whose_declarer_cannot_be_read_is_no_orphan() {
        let shop: Namespace = "shop".parse().unwrap();
        let own = ObjectKey::new("Source", shop.clone(), "own");
        let source = |name: &str| Row {
            kind: RowKind::Source,
            key: name.to_owned(),
            json: Some(
                json!(kelson_model::source::SourceRecord {
                    name: name.to_owned(),
                    ..Default::default()
                })
                .to_string(),
            ),
        };
        let declared = json!({"key": own, "spec": {}, "source": "Source/fleet"});
        let rows = vec![
            row(&own, &declared),
            source("Source/fleet"),
            source("Source/shop/own"),
        ];
        let mut mirror = Mirror::default();
        take_in(&mut mirror, rows);
        let web = ObjectKey::new("Service", shop.clone(), "web");
        let objection = |mirror: &Mirror| {
            let reading = mirror.reading("Source/shop/own").unwrap();
            reading.tenancy.objection_to_key(&web)
        };
        assert!(objection(&mirror).is_some());
        let narrowed = Narrowed(shop);
        narrowed.assume_declared(&mut mirror);
        assert_eq!(objection(&mirror), None);
        assert!(narrowed.wants_overlay("Environment/prod").is_some());
        assert!(narrowed.wants_overlay("Environment/shop/prod").is_none());
    }
}
