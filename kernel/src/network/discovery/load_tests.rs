//! Which proxies a member lists as reporters.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::sync::Arc;
use std::time::Duration;

use kelson_model::access::Role;
use kelson_model::id::AgentId;
use kelson_model::load::LoadReport;
use kelson_model::time::WallTime;
use kelson_state::authz::{CallerCredential, Known, Requester};
use serde_json::json;

use super::load::LoadForwarder;

#[tokio::test(start_paused = true)]
async fn an_agent_reports_as_itself_and_is_missing_if_it_goes_silent_while_busy() {
    let certified = |role| {
        Requester::Known(Known {
            name: AgentId(7).to_string(),
            proof: CallerCredential::Certificate {
                role,
                from: WallTime(0),
                until: WallTime(1),
            },
            from: [127, 0, 0, 1].into(),
        })
    };
    let forwarder = Arc::new(LoadForwarder::default());
    assert!(
        forwarder
            .reporter(&certified(Role::Member), AgentId(8))
            .is_none()
    );
    let reporter = forwarder
        .reporter(&certified(Role::Agent), AgentId(8))
        .unwrap();
    let listed = || forwarder.take(1, true).unwrap().reporters.unwrap().agents;
    let busy = json!({"service": {"namespace": "shop", "name": "web"}, "total": {}, "held": 1, "tasks": []});
    for (report, is_listed) in [
        (json!({"services": [busy]}), false),
        (json!({"isPartial": true}), false),
        (json!({}), true),
    ] {
        reporter
            .send(&serde_json::from_value::<LoadReport>(report).unwrap())
            .unwrap();
        assert_eq!(forwarder.take(1, false).unwrap().reports[0].agent, 7);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(listed() == [7], is_listed);
    }
    drop(reporter);
    assert!(listed().is_empty());
}
