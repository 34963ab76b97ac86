//! Which assignments agents receive, and how often.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_model::access::Role;
use kelson_model::id::{AgentId, TaskId};
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::assignment::Order;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::v1::secrets_client::SecretsClient;
use kelson_proto::{PAGE, v1};
use kelson_scheduler_api::Op;
use kelson_state::State;
use kelson_trust::Protocol;
use prost::Message as _;
use serde_json::json;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::access::Stage;
use crate::sessions::{Listener, commit, launch, serve, tasks, template, with_task};
use crate::support::{self, session};

const DEADLINE: Duration = Duration::from_secs(60);

/// The tasks whose assignments are sent, in order, up to this one.
async fn assigned_up_to(agent: &mut Listener, last: u64) -> Vec<u64> {
    let mut reported = Vec::new();
    while !reported.contains(&last) {
        if let Down::Assignments(page) = agent.next().await {
            reported.extend(page.tasks.iter().map(|one| one.task));
        }
    }
    reported
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assignment_is_sent_once_whatever_its_agent_reports_of_the_task() {
    let folder = tempfile::tempdir().unwrap();
    let (kernel, address, mut agent) = with_task(folder.path()).await;
    assert_eq!(assigned_up_to(&mut agent, 1).await, [1]);
    let running = v1::TaskStatus {
        task: 1,
        sequence: 1,
        state: v1::TaskState::Running.into(),
        ..v1::TaskStatus::default()
    };
    let statuses = vec![running];
    agent
        .send_message(Up::Statuses(v1::StatusUpdates { statuses }))
        .await;
    let mut view = kernel.watch();
    let has_heard = |state: &State| {
        let task = state.tasks.get(TaskId(1));
        task.is_some_and(|task| task.sequence() > 0)
    };
    let heard = tokio::time::timeout(DEADLINE, view.wait_for(has_heard)).await;
    drop(heard.unwrap().unwrap());
    let second = Op::Launch {
        workload: kernel.state().last_workload,
        generation: 1,
        template: 0,
        slot: 1,
        agent: AgentId(1),
        environment: BTreeMap::new(),
        resources: BTreeMap::new(),
    };
    commit(&kernel, std::iter::once(second)).await;
    assert_eq!(assigned_up_to(&mut agent, 2).await, [2]);

    // The next session also learns only that it exists.
    let mut next = Listener::resume(&address, 1, (1, 1), agent.index, "").await;
    next.attached().await;
    let pages = next.list().await;
    assert_eq!(tasks(&pages), BTreeSet::from([2]));
    let unchanged: Vec<u64> = pages.into_iter().flat_map(|page| page.unchanged).collect();
    assert_eq!(unchanged, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_tasks_of_one_agent_are_sent_in_pages_that_fit() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = serve(&kernel).await;
    let mut first = Listener::attach(&address, 0, 1, "").await;
    let agent = AgentId(first.attached().await.agent);
    assert!(first.list().await.is_empty());
    drop(first);
    launch(&kernel, template(json!({})), agent, 10_000).await;

    let reports = |order| matches!(order, Order::Run(spec) if !spec.template_json.is_empty());
    for (incarnation, reads_kin) in [(2, true), (3, false)] {
        let attach = v1::Attach {
            incarnation,
            reads_kin,
            token: "token".to_owned(),
            ..session::attach(agent.0)
        };
        let mut again = Listener::begin(&address, attach).await;
        again.attached().await;
        let pages = again.list().await;
        assert_eq!(tasks(&pages).len(), 10_000);
        assert!(pages.len() > 1, "all of them fit one page");
        for page in pages {
            assert!(page.encoded_len() <= PAGE + 100);
            let mut orders = page.tasks.into_iter().filter_map(|task| task.order);
            // The first carries the template for all, if the client supports that.
            assert!(orders.next().is_some_and(reports));
            assert!(orders.all(|order| reports(order) != reads_kin));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_that_an_agent_sends_one_by_one_do_not_wait_for_an_entry_each() {
    const UPDATES: u64 = 10_000;
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start_with_lease(folder.path(), DEADLINE).await;
    let mut agent = Listener::attach(&serve(&kernel).await, 0, 1, "").await;
    let id = AgentId(agent.attached().await.agent);
    launch(&kernel, template(json!({})), id, 1).await;
    let before = kernel.state().index;
    for sequence in 1..=UPDATES {
        let statuses = vec![v1::TaskStatus {
            task: 1,
            sequence,
            state: v1::TaskState::Running.into(),
            ..v1::TaskStatus::default()
        }];
        agent
            .send_message(Up::Statuses(v1::StatusUpdates { statuses }))
            .await;
    }
    let mut acknowledged = Vec::new();
    while acknowledged.last() != Some(&UPDATES) {
        if let Down::Acks(it) = agent.next().await {
            acknowledged.extend(it.acks.iter().map(|ack| ack.sequence));
        }
    }
    assert!(acknowledged.into_iter().eq(1..=UPDATES));
    let entries = kernel.state().index.0 - before.0;
    assert!(entries < UPDATES / 2, "{entries}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_opened_for_no_agent_but_the_one_whose_assignment_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::start(folder.path()).await;
    let mut agent = Listener::attach(&serve(&stage.kernel).await, 0, 1, "").await;
    let own = AgentId(agent.attached().await.agent);
    let file = stage.kernel.put_blob(b"damaged".to_vec()).await.unwrap();
    let named = json!({"env": {"A": {"secretRef": "db", "digest": file}}});
    launch(&stage.kernel, template(named), own, 1).await;
    for (agent, name, code) in [
        (AgentId(own.0 + 1), "db", Code::PermissionDenied),
        (own, "bank", Code::PermissionDenied),
        // It gets as far as the file.
        (own, "db", Code::FailedPrecondition),
    ] {
        let called = agent.to_string();
        let dialer = stage.dialer(Some((Role::Agent, called.as_str())), Protocol::Http2);
        let endpoint = Endpoint::from_static("http://members.kelson.internal");
        let mut client = SecretsClient::new(endpoint.connect_with_connector_lazy(dialer));
        let request = v1::SecretRequest {
            task: 1,
            name: name.to_owned(),
            recipient: String::new(),
        };
        let refused = client.get(request).await.unwrap_err();
        assert_eq!(refused.code(), code, "{agent} {name}: {refused}");
    }
}
