//! Decodes the kernel's JSON rows into observed objects and tasks.
//!
//! Unknown fields are ignored, because a newer kernel may add some.

use std::sync::Arc;

use kelson_model::id::{AgentId, ParseIdError, TaskId};
use kelson_model::object::{Health, RolloutState, Sync};
use kelson_model::report::{TaskRow, gating_health};
use kelson_model::spec::Spec;
use kelson_model::task::Exit;
use kelson_model::view::ObjectRow;
use kelson_reconciler_core::observed::{ObservedObject, ObservedTask};
use serde_json::value::RawValue;

/// A row could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RowError {
    /// The JSON does not match the row's type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It contains an invalid ID.
    #[error(transparent)]
    Id(#[from] ParseIdError),
    /// A task's name does not end in its slot.
    #[error("'{0}' is not a workload's name and a slot, such as web.2")]
    Slot(String),
}

/// Decodes an object, and whether it is terminating. Most rows differ only in their status, so a
/// specification with the text of `known` is not parsed.
pub(crate) fn object(json: &str, known: Option<&Spec>) -> Result<(ObservedObject, bool), RowError> {
    let mut row: ObjectRow<&RawValue> = serde_json::from_str(json)?;
    let mut spec = match known.filter(|it| it.text() == row.spec.get()) {
        Some(known) => known.clone(),
        None => serde_json::from_str(row.spec.get())?,
    };
    // A rollback is planned like a quarantine: git's specification is accepted but has
    // failed. So it is not applied again, its dependents wait, and its revision is not promoted.
    let is_rolled_back = row.rejected_spec.is_some();
    if let Some(rejected) = row.rejected_spec.take() {
        row.health = Health::Degraded;
        match &mut row.by_hand {
            Some(edits) => Arc::make_mut(edits).accepted = rejected,
            None => spec = rejected,
        }
    }
    // A rollout that waits for a user has not yet shown whether it is healthy.
    let is_complete = row
        .rollout
        .is_some_and(|it| it.state == RolloutState::Complete);
    let is_requested = || spec.pointer("/suspend").is_some_and(|it| it == true);
    let health = match row.health {
        Health::Suspended if !is_complete && !is_requested() => Health::Progressing,
        health => gating_health(&row.key.kind, health, row.reason.as_deref()),
    };
    let mut ingress_addresses = Vec::new();
    if row.key.kind == kelson_model::route::ROUTE
        && let Some(it) =
            serde_json::from_str::<serde_json::Value>(json)?.get_mut("ingressAddresses")
    {
        ingress_addresses = serde_json::from_value(it.take())?;
    }
    let object = ObservedObject {
        key: row.key,
        labels: row.labels,
        lifecycle: row.lifecycle,
        spec,
        generation: row.generation,
        good_generation: row.good_generation,
        origin: row.origin,
        revision: row.revision,
        source: row.source,
        by_hand: row.by_hand,
        written: row.written,
        changed_by: row.changed_by,
        quarantined: row.quarantine.is_some() || is_rolled_back,
        is_word_unknown: row.sync == Sync::Unknown,
        has_left_volumes: row.has_left_volumes,
        served_ports: row.served_ports,
        ingress_addresses,
        image_pins: row.image_pins,
        health,
    };
    Ok((object, row.is_removed))
}

/// Decodes a task. The caller sets its end time.
pub(crate) fn task(json: &str) -> Result<ObservedTask, RowError> {
    let row: TaskRow = serde_json::from_str(json)?;
    let slot = row
        .name
        .rsplit_once('.')
        .and_then(|(_, slot)| slot.parse().ok());
    let Some(slot) = slot else {
        return Err(RowError::Slot(row.name.chars().take(80).collect()));
    };
    let id: TaskId = row.id.parse()?;
    let agent = match row.agent.as_str() {
        "" => None,
        agent => Some(agent.parse::<AgentId>()?),
    };
    let by_agent = row.exit_by_agent;
    let (stop_reason, stopped_by) = match row.stop {
        Some(stop) => (Some(stop.reason), Some(stop.by)),
        None => (None, None),
    };
    Ok(ObservedTask {
        id,
        workload: row.workload,
        slot,
        state: row.state,
        health: row.health,
        agent,
        exit: row.state.is_terminal().then(|| Exit {
            code: row.exit.code,
            signal: row.exit.signal,
            oom: row.exit.oom,
            by_agent,
            reason: row.exit.reason.unwrap_or_default(),
            ..Exit::default()
        }),
        stop_reason,
        stopped_by,
        ended_at: None,
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::object::Health;
    use kelson_model::task::StopReason;

    #[test]
    fn an_object_row_is_decoded_and_unknown_fields_are_ignored() {
        let json = r#"{"key":{"kind":"Service","namespace":"shop","name":"web"},"labels":{"team":"shop"},
            "lifecycle":{"prune":"auto","drift":"report"},"origin":{"file":"web.yaml","line":1},"spec":{"instances":3},
            "generation":4,"revision":"00ff0123456789abcdef0123456789abcdefa0b1","source":"dev",
            "quarantine":{"generation":4,"reason":"it failed"},"health":"Degraded","rollout":{"state":"rolledBack"},
            "changedBy":{"actor":"alice","via":"cli"},"changedAt":5,"isRemoved":false,"isNew":"whatever",
            "byHand":{"accepted":{"instances":2},"fields":[{"path":"/spec/instances","by":{"actor":"alice","via":"cli"},"at":5}]}}"#;
        let (read, is_leaving) = object(json, None).unwrap();
        let (again, _) = object(json, Some(&read.spec)).unwrap();
        assert!(again.spec.ptr_eq(&read.spec));
        let (changed, _) = object(json, Some(&Spec::default())).unwrap();
        assert_eq!(changed.spec, read.spec);
        assert!(!is_leaving);
        assert_eq!(read.key.to_string(), "Service shop/web");
        assert!(read.quarantined);
        assert_eq!(read.accepted_spec().text(), r#"{"instances":2}"#);
        assert_eq!(read.health, Health::Degraded);
        assert_eq!(read.changed_by.unwrap().actor, "alice");
        let isolated = json.replace(r#""isNew":"whatever""#, r#""reason":"WorkloadsIsolated""#);
        for (kind, health) in [
            ("Service", Health::Degraded),
            ("Framework", Health::Healthy),
        ] {
            let (read, _) = object(&isolated.replace("Service", kind), None).unwrap();
            assert_eq!(read.health, health);
        }
        let going = json.replace(r#""isRemoved":false"#, r#""isRemoved":true"#);
        assert!(object(&going, None).unwrap().1);
    }

    #[test]
    fn a_task_row_gives_the_slot_and_who_stopped_it() {
        let json = r#"{"id":"tsk_7","name":"web.2","workload":{"kind":"Service","namespace":"shop","name":"web"},"generation":4,
            "agent":"agt_1","state":"killed","health":"healthy","ready":false,"pid":null,"address":null,"ports":{},"startedAt":null,
            "exit":{"code":null,"signal":15,"oom":false,"reason":"asked to"},"isolation":null,"message":null,
            "stop":{"reason":"byHand","by":{"actor":"alice","via":"cli"}},"exitByAgent":true,"isEnded":true}"#;
        let read = task(json).unwrap();
        assert_eq!((read.id, read.slot), (TaskId(7), 2));
        assert_eq!(read.stop_reason, Some(StopReason::ByHand));
        assert!(read.exit.unwrap().by_agent);
        assert!(task(&json.replace("web.2", "web")).is_err());
    }
}
