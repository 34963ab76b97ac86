use super::*;
use crate::reason::HoldReason;
use serde_json::json;

#[test]
fn member_and_framework_responses_keep_their_json_shape() {
    let info = MemberInfo {
        cluster: "cls".to_owned(),
        version: "0.1.0".to_owned(),
        index: Index(88),
        term: 2,
        state_hash: "ab".to_owned(),
        member: 1,
        data_dir: "/data".into(),
        repository: Some("/repository".into()),
    };
    assert_eq!(
        json!(info),
        json!({"cluster": "cls", "version": "0.1.0", "index": 88, "term": 2,
            "stateHash": "ab", "member": 1, "dataDir": "/data", "repository": "/repository"})
    );
    let late = LoopReport {
        name: "rounds".to_owned(),
        state: LoopState::Late,
        doing: "waits".to_owned(),
        silent_ms: 5,
        limit_ms: None,
    };
    assert_eq!(
        json!(Readiness::from_loops(vec![late])),
        json!({"apiVersion": "kelson/v1", "kind": "Readiness", "ready": false, "loops": [
            {"name": "rounds", "state": "late", "doing": "waits", "silentMs": 5, "limitMs": null}]})
    );
    let line = LogLineView {
        namespace: Namespace::default_namespace(),
        turn_no: 3,
        at: "2026-01-01T00:00:00Z".to_owned(),
        level: LogLevel::from_number(2),
        text: "no birds".to_owned(),
        is_void: true,
    };
    assert_eq!(
        json!(line),
        json!({"namespace": "default", "turnNo": 3, "at": "2026-01-01T00:00:00Z",
            "level": "warn", "text": "no birds", "isVoid": true})
    );
}

#[test]
fn command_results_keep_their_json_shape() {
    let wait = WaitResult {
        wanted: "healthy".to_owned(),
        revision: None,
        index: 88,
    };
    assert_eq!(
        json!(wait),
        json!({"for": "healthy", "revision": null, "index": 88})
    );
    let confirm = ConfirmResult {
        revision: "abcdef0".to_owned(),
        hold: None,
        left: vec![HoldReason::PruneGuard],
    };
    assert_eq!(
        json!(confirm),
        json!({"revision": "abcdef0", "hold": null, "left": ["PruneGuard"]})
    );
    let set = SetResult {
        object: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
        generation: Some(2),
        changes: vec![SetChange {
            path: "/spec/instances".to_owned(),
            before: json!(1),
            after: Value::Null,
        }],
    };
    assert_eq!(
        json!(set),
        json!({"object": {"kind": "Service", "namespace": "default", "name": "web"},
            "generation": 2, "changes": [{"path": "/spec/instances", "before": 1, "after": null}]})
    );
}

#[test]
fn unknown_fields_in_a_refusal_are_ignored() {
    let said =
        json!({"error": {"code": format!("K{}", 9901), "message": "no", "hint": "", "more": 1}});
    let read: Option<ErrorReport> = serde_json::from_value(said).ok();
    assert_eq!(
        read.map(|it| it.error.to_string()),
        Some("K9901: no".to_owned())
    );
}
