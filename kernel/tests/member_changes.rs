//! Three members: any of them answers, one leads, and no acknowledged write is lost when the leader
//! fails.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests"
)]

use crate::support;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::{Kernel, SUPPORTED_VERSIONS};
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::member::{
    MemberChange, MemberDescription, MemberRequest, MemberRole, MemberState,
};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::request::{Answer, Request, SetNamespace, Submission};
use kelson_model::time::ClusterTime;
use kelson_proto::v1;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_state::Reply;
use kelson_state::authz::Requester;
use serde_json::Value;
use support::NoHost;
use support::session::{Session, attach};
use support::trio::{DEADLINE, Peer, Start, admit, leader, until};
use tokio::sync::watch;
use tokio_stream::StreamExt;

fn start() -> Start {
    Start {
        lease: Duration::from_secs(2),
        host: Arc::new(|| Arc::new(NoHost)),
    }
}

fn weight(client: &str, sequence: u64, weight: u32) -> Submission {
    Submission {
        client: client.to_owned(),
        sequence,
        since: ClusterTime(0),
        principal: Principal::new("somebody", "test"),
        request: Request::SetNamespace(SetNamespace {
            namespace: client.parse().unwrap(),
            weight,
        }),
    }
}

/// The status and the JSON at a path.
async fn get(address: &str, path: &str) -> (u16, Value) {
    let answer = support::get(address, path).await;
    (answer.status, answer.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn any_member_accepts_a_change_and_shows_it_immediately_and_all_converge() {
    let peers = start().trio().await;
    // A weight of 1 is the default.
    for (place, peer) in (2..).zip(&peers) {
        let client = format!("client-{place}");
        let reply = peer.kernel.submit(weight(&client, 1, place)).await.unwrap();
        assert!(matches!(reply, Reply::Done { .. }), "{reply:?}");
        let known = peer.kernel.state();
        let namespace: Namespace = client.parse().unwrap();
        let shown = known.namespaces.get(&namespace).cloned();
        assert_eq!(
            shown.unwrap().weight,
            place,
            "it is shown where it was asked"
        );
        // A lease read is as fresh everywhere: a follower asks the leader.
        for any in &peers {
            let (number, list) = get(&any.address, "/v1/namespaces?lease=true").await;
            let mut items = list["items"].as_array().unwrap().iter();
            let is_shown =
                items.any(|one| one["name"] == client.as_str() && one["weight"] == place);
            assert!(number == 200 && is_shown, "{list}");
        }
        // Asked again at another member, it is answered alike.
        let other = &peers[usize::try_from(place).unwrap() % 3];
        let again = other
            .kernel
            .submit(weight(&client, 1, place))
            .await
            .unwrap();
        assert_eq!(again, reply);
    }
    until("one state", async || {
        let states: Vec<_> = peers.iter().map(|peer| peer.kernel.state()).collect();
        let index = states[0].index;
        states.iter().all(|state| state.index == index)
            && states.iter().all(|state| state.hash() == states[0].hash())
    })
    .await;
    for peer in &peers {
        let (number, list) = get(&peer.address, "/v1/members").await;
        assert_eq!(number, 200, "{list}");
        let items = list["items"].as_array().unwrap();
        let names: Vec<&str> = items
            .iter()
            .map(|one| one["name"].as_str().unwrap())
            .collect();
        assert_eq!(names, ["a", "b", "c"]);
        let leaders = items.iter().filter(|one| one["state"] == "leader").count();
        assert_eq!(leaders, 1, "{list}");
        assert!(
            items
                .iter()
                .all(|one| one["role"] == "voter" && one["lag"].is_u64()),
            "{list}"
        );
        let (number, status) = get(&peer.address, "/v1/status").await;
        assert_eq!(
            (number, status["members"].as_array().unwrap().len()),
            (200, 3)
        );
        let index = peer.kernel.state().index.0;
        let path = format!("/v1/status?stale=true&min_index={index}");
        assert_eq!(get(&peer.address, &path).await.0, 200);
        assert_eq!(get(&peer.address, "/v1/frameworks").await.0, 200);
    }
}

#[tokio::test]
async fn a_stale_read_waits_for_the_index_that_it_names() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = support::serve(&kernel).await;
    let index = kernel.state().index.0 + 30;
    let path = format!("/v1/namespaces?stale=true&min_index={index}");
    let ((number, list), ()) = tokio::join!(get(&address, &path), support::write(&kernel, 1..31));
    let mut items = list["items"].as_array().unwrap().iter();
    let has_last = items.any(|one| one["name"] == "team-30");
    assert!(number == 200 && has_last, "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn five_members_lose_nothing_and_continue_when_two_leaders_fail_in_turn() {
    let start = start();
    let mut peers = vec![start.found("a").await];
    for name in ["b", "c", "d", "e"] {
        let joined = start.join(&peers[0], name).await;
        peers.push(joined);
    }
    until("five voters", async || {
        let rows = peers[0].kernel.member_rows();
        rows.len() == 5 && rows.iter().all(|row| row.role == MemberRole::Voter)
    })
    .await;
    for sequence in 1..=2 {
        support::write(&peers[0].kernel, sequence..sequence + 1).await;
        let at = leader(&peers).await;
        peers.remove(at).stop().await;
    }
    support::write(&peers[0].kernel, 3..4).await;
    for peer in &peers {
        peer.kernel.member().read_barrier().await.unwrap();
        let state = peer.kernel.state();
        for name in ["team-1", "team-2", "team-3"] {
            let namespace: Namespace = name.parse().unwrap();
            assert!(state.namespaces.contains_key(&namespace), "{name}");
        }
    }
}

/// Sends a request to a member. `None` if it does not answer, or does not know the outcome.
async fn ask(address: &str, submission: &Submission) -> Option<Answer> {
    let mut client = KernelClient::connect(format!("http://{address}"))
        .await
        .ok()?;
    let submission_json = serde_json::to_string(submission).unwrap();
    let requests = tokio_stream::iter([v1::SubmitRequest { submission_json }]);
    let mut answers = client.submit(requests).await.ok()?.into_inner();
    let answer = answers.next().await?.ok()?;
    Some(serde_json::from_str(&answer.answer_json).unwrap())
}

/// Writes consecutive numbers at any member that answers, and returns the acknowledged ones, each
/// with the index of its entry.
async fn write_load(
    addresses: Vec<String>,
    client: String,
    stop: watch::Sender<bool>,
) -> Vec<(u32, u64)> {
    let mut answered = Vec::new();
    let mut place = 0;
    for number in 1.. {
        let asked = weight(&client, u64::from(number), number);
        let answer = loop {
            if *stop.borrow() {
                return answered;
            }
            place += 1;
            if let Some(answer) = ask(&addresses[place % addresses.len()], &asked).await {
                break answer;
            }
        };
        let Answer::Done { index, .. } = answer else {
            panic!("{answer:?}");
        };
        answered.push((number, index.0));
    }
    answered
}

/// How often each client's numbers were carried out, as a watch over all that happened saw it.
async fn watch_events(address: &str, token: (u64, String)) -> tonic::Streaming<v1::WatchBatch> {
    let mut client = KernelClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let request = v1::WatchRequest {
        kinds: vec!["event".to_owned()],
        resume: token.0,
        cluster: token.1,
        ..v1::WatchRequest::default()
    };
    client.watch(request).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_or_repeated_when_the_leader_fails_and_a_watch_misses_nothing()
 {
    let start = start();
    let mut peers: Vec<Peer> = start.trio().await.into();
    let stop = watch::Sender::new(false);
    let mut load = Vec::new();
    for client in 0..4 {
        let addresses = peers.iter().map(|peer| peer.address.clone()).collect();
        let load_of_one = write_load(addresses, format!("client-{client}"), stop.clone());
        load.push(tokio::spawn(load_of_one));
    }
    // What was carried out, as one watch saw it, wherever it was attached.
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    let mut token = (0, String::new());
    let mut stopped = Vec::new();
    for round in 0..3 {
        let at = leader(&peers).await;
        let watched = peers[(at + 1 + round) % peers.len()].address.clone();
        let mut watch = watch_events(&watched, token.clone()).await;
        let mut batches = 0;
        while batches < 20 {
            let batch = tokio::time::timeout(DEADLINE, watch.next()).await.unwrap();
            let Some(Ok(batch)) = batch else { break };
            assert!(
                !batch.restart || token.0 == 0,
                "a token of this cluster goes on"
            );
            for row in batch.rows {
                let event: Value = serde_json::from_str(&row.json).unwrap();
                if event["reason"] == "NamespaceSet" {
                    *seen
                        .entry(event["message"].as_str().unwrap().to_owned())
                        .or_default() += 1;
                }
            }
            if batch.current {
                token = (batch.index, batch.cluster);
                batches += 1;
            }
        }
        drop(watch);
        let at = leader(&peers).await;
        let gone = peers.remove(at);
        stopped.push(gone.stop().await);
        leader(&peers).await;
        peers.push(start.again(stopped.pop().unwrap()).await);
    }
    stop.send_replace(true);
    let mut answered = Vec::new();
    for client in load {
        answered.push(client.await.unwrap());
    }
    assert!(
        answered.iter().all(|numbers| numbers.len() > 20),
        "{answered:?}"
    );
    let at = leader(&peers).await;
    let kernel = &peers[at].kernel;
    kernel.member().read_barrier().await.unwrap();
    let state = kernel.state();
    let set = state
        .events
        .iter()
        .filter(|event| event.reason == "NamespaceSet");
    let mut known = BTreeSet::new();
    for event in set {
        assert!(
            known.insert(event.message.clone()),
            "carried out twice: {}",
            event.message
        );
    }
    for numbers in &answered {
        // Each client counts up and waits for each answer.
        let numbers: Vec<u32> = numbers.iter().map(|(number, _)| *number).collect();
        let counted: Vec<u32> = (1..=numbers.last().copied().unwrap()).collect();
        assert_eq!(numbers, counted, "one was not answered");
    }
    for (client, numbers) in answered.iter().enumerate() {
        let namespace: Namespace = format!("client-{client}").parse().unwrap();
        let last = state.namespaces[&namespace].weight;
        let (reported, _) = numbers.last().copied().unwrap();
        assert!(
            last == reported || last == reported + 1,
            "client {client}: {reported} was answered, {last} is kept"
        );
    }
    for (message, times) in &seen {
        assert_eq!(*times, 1, "the watch saw {message} more than once");
    }
    // Its last token shows that it has received everything up to there.
    let mut due = Vec::new();
    for (client, numbers) in answered.iter().enumerate() {
        let before = numbers.iter().filter(|(_, index)| *index <= token.0);
        due.extend(before.map(|(number, _)| format!("client-{client} weighs {number}")));
    }
    assert!(!due.is_empty(), "nothing was answered up to {token:?}");
    due.retain(|message| !seen.contains_key(message));
    assert!(due.is_empty(), "the watch has missed {due:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_removed_permanently_and_leadership_is_transferred() {
    let start = start();
    let peers = start.trio().await;
    let at = leader(&peers).await;
    let next = peers[(at + 1) % 3].id();
    let change = |change| MemberRequest {
        principal: Principal::new("somebody", "test"),
        change,
    };
    // Nothing is written for a while, and that time is not lost with the leadership.
    let heir = &peers[(at + 1) % 3].kernel;
    let is_quiet = async || heir.member().led_since_entry() > Duration::from_secs(1);
    until("a quiet second", is_quiet).await;
    let written = heir.state().time;
    let transfer = change(MemberChange::Transfer { member: next });
    peers[at]
        .kernel
        .change_members(&Requester::Local, transfer)
        .await
        .unwrap();
    until("another leader", async || {
        peers[(at + 1) % 3]
            .kernel
            .watch_leader_term()
            .borrow()
            .is_some()
    })
    .await;
    let leads = heir;
    assert!(leads.now().since(written).0 >= 1000);
    let gone = peers[at].id();
    let remove = change(MemberChange::Remove { member: gone });
    leads
        .change_members(&Requester::Local, remove)
        .await
        .unwrap();
    let rows = leads.member_rows();
    assert!(
        rows.iter().all(|row| row.id != gone.to_string()),
        "{rows:?}"
    );
    assert!(rows.iter().any(|row| row.state == MemberState::Leader));
    // Another member has its place now, and its ID is unused.
    let description = MemberDescription {
        name: "d".to_owned(),
        address: "127.0.0.1:1".to_owned(),
        version: "test".to_owned(),
        supports: SUPPORTED_VERSIONS,
    };
    let known = &peers[(at + 2) % 3].kernel;
    assert_eq!(admit(known, description).await.0, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_whose_messages_wait_for_the_log_blocks_no_other_on_its_connection() {
    let start = Start {
        lease: Duration::from_secs(120),
        ..start()
    };
    let mut peers: Vec<Peer> = start.trio().await.into();
    let at = leader(&peers).await;
    let alone = peers.remove(at);
    let address = format!("http://{}", alone.address);
    let connection = tonic::transport::Endpoint::from_shared(address).unwrap();
    let connection = connection.connect().await.unwrap();
    let (busy, _) = Session::attach_over(connection.clone(), attach(0)).await;
    for peer in peers {
        peer.stop().await;
    }
    let status = v1::TaskStatus {
        state: v1::TaskState::Running.into(),
        message: "x".repeat(1 << 20),
        ..v1::TaskStatus::default()
    };
    let statuses = v1::agent_message::Message::Statuses(v1::StatusUpdates {
        statuses: vec![status],
    });
    // More than is read of it: the last ones wait on its side.
    for _ in 0..20 {
        let message = Some(statuses.clone());
        busy.up.send(v1::AgentMessage { message }).await.unwrap();
    }
    let mut client = KernelClient::new(connection);
    let answered = client.begin(v1::BeginRequest::default());
    let answered = tokio::time::timeout(DEADLINE / 2, answered).await;
    answered.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_only_with_a_quorum_and_a_member_without_one_redirects_its_agents() {
    let mut peers: Vec<Peer> = start().trio().await.into();
    let at = leader(&peers).await;
    let (mut of_follower, attached) = Session::attach(&peers[(at + 1) % 3].address, 0).await;
    assert!(of_follower.send_heartbeat(7).await);
    assert_eq!(of_follower.lease().await, Ok(7));
    // The same agent, at the leader.
    let (mut of_leader, _) = Session::attach(&peers[at].address, attached.agent).await;
    assert!(of_leader.send_heartbeat(1).await);
    assert_eq!(of_leader.lease().await, Ok(1));
    let addresses: Vec<String> = peers.iter().map(|one| one.address.clone()).collect();
    let alone = peers.remove(at);
    for peer in peers {
        peer.stop().await;
    }
    assert!(of_leader.send_heartbeat(2).await);
    let goodbye = of_leader.goodbye().await;
    assert_eq!(goodbye.end(), v1::SessionEnd::Unavailable);
    assert_eq!(goodbye.members, addresses);
    drop(alone);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_member_sends_its_agents_the_addresses_of_the_others() {
    let peers = start().trio().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (end, ends) = tokio::sync::oneshot::channel::<()>();
    let kernel = peers[leader(&peers).await].kernel.clone();
    let ends = async { drop(ends.await) };
    tokio::spawn(kelson_kernel::api::run_api(kernel, listener, ends));
    // It sends no heartbeat, so that no response to one can inform it.
    let (session, _) = Session::attach(&address, 0).await;
    drop(end);
    let goodbye = session.goodbye().await;
    assert_eq!(goodbye.end(), v1::SessionEnd::Unavailable);
    assert_eq!(
        goodbye.members,
        peers.each_ref().map(|one| one.address.clone())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_a_member_serves_stale_reads() {
    let mut peers: Vec<Peer> = start().trio().await.into();
    let alone = peers.remove(0);
    for peer in peers {
        peer.stop().await;
    }
    let (number, refused) = get(&alone.address, "/v1/status").await;
    assert_eq!(number, 503, "{refused}");
    let hint = refused["error"]["hint"].as_str().unwrap();
    assert!(hint.contains("kelson status --stale"), "{hint}");
    for path in ["/v1/status", "/v1/members", "/v1/tasks"] {
        let (number, answer) = get(&alone.address, &format!("{path}?stale=true")).await;
        assert_eq!(number, 200, "{path}: {answer}");
    }
    until("it says that it is not ready", async || {
        let (number, reported) = get(&alone.address, "/readyz").await;
        number == 503 && reported.to_string().contains("no contact with a leader")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_of_a_follower_stays_ready_across_a_change_of_leader_and_is_missed_when_it_goes() {
    let start = start();
    let mut peers: Vec<Peer> = start.trio().await.into();
    let at = leader(&peers).await;
    let (session, attached) = Session::attach(&peers[(at + 1) % 3].address, 0).await;
    let agent = AgentId(attached.agent);
    let address = peers[(at + 1) % 3].address.clone();
    let beating = tokio::spawn(async move {
        session.beat().await;
        // Where an election takes half a lease it is sent away, and comes back as agents do.
        loop {
            let address = address.clone();
            let again = tokio::spawn(async move { Session::attach(&address, agent.0).await });
            if let Ok((session, _)) = again.await {
                session.beat().await;
            }
        }
    });
    let is = |kernel: &Kernel, state: AgentState| {
        kernel
            .state()
            .agents
            .get(&agent)
            .is_some_and(|agent| agent.state == state)
    };
    // Another leader, which the agent is not attached to either.
    let follower = peers[(at + 1) % 3].id();
    let gone = peers.remove(at);
    gone.stop().await;
    leader(&peers).await;
    let holder = peers.iter().position(|peer| peer.id() == follower).unwrap();
    if leader(&peers).await == holder {
        let other = peers[1 - holder].id();
        let transfer = MemberRequest {
            principal: Principal::new("somebody", "test"),
            change: MemberChange::Transfer { member: other },
        };
        peers[holder]
            .kernel
            .change_members(&Requester::Local, transfer)
            .await
            .unwrap();
    }
    let leads = &peers[1 - holder].kernel;
    until("the other one leads", async || {
        leads.watch_leader_term().borrow().is_some()
    })
    .await;
    // Longer than two leases, in which only the follower hears of it.
    let mut view = leads.watch();
    let is_lost = view.wait_for(|state| {
        state
            .agents
            .get(&agent)
            .is_some_and(|agent| agent.state != AgentState::Ready)
    });
    let lost = tokio::time::timeout(Duration::from_secs(5), is_lost).await;
    assert!(lost.is_err(), "an agent that speaks is ready");
    drop(lost);
    beating.abort();
    until("the agent is missed", async || {
        is(leads, AgentState::Unreachable)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_rejects_a_write_with_the_stale_parameter() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let peers = start().trio().await;
    let follower = &peers[(leader(&peers).await + 1) % 3];
    let request = MemberRequest {
        principal: Principal::new("somebody", "test"),
        change: MemberChange::Transfer {
            member: follower.id(),
        },
    };
    let (body, host) = (serde_json::to_string(&request).unwrap(), &follower.address);
    let request = format!(
        "POST /v1/members?stale=true HTTP/1.0\r\nHost: {host}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = tokio::net::TcpStream::connect(host).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer.split(' ').nth(1), Some("400"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_ends_for_any_reason_lists_the_members() {
    let peers = start().trio().await;
    let (silent, attached) = Session::attach(&peers[0].address, 0).await;
    let goodbye = silent.goodbye().await;
    assert_eq!(goodbye.end(), v1::SessionEnd::Silent);
    assert_eq!(goodbye.members, attached.members);
}
