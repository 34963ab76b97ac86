//! Tests of blocked, slow and asymmetric links.

use super::harness::{CLUSTER, Cluster, Load, assert_exactly_once};
use super::proxy::{Flow, LinkFault};
use super::*;
use crate::{ClusterId, Lane, ProposeError, ReadError};

const ALL: [u64; 3] = [1, 2, 3];

fn others(of: u64) -> Vec<u64> {
    ALL.into_iter().filter(|id| *id != of).collect()
}

/// Timeouts long enough that a busy host causes no election.
fn long_timeouts(config: &mut MemberConfig) {
    config.heartbeat = Duration::from_millis(100);
    config.election_min = Duration::from_millis(1_000);
    config.election_max = Duration::from_millis(2_000);
}

fn short_timeouts(config: &mut MemberConfig) {
    config.request_timeout = Duration::from_secs(2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_leader_fails_in_time_and_loses_no_acknowledged_write() {
    let cluster = Cluster::start_with(3, short_timeouts).await;
    let members = cluster
        .nodes
        .values()
        .map(|node| node.running.member.clone());
    let load = Load::start("load", 4, members.collect());
    cluster.write(&ALL, "before").await;
    let leader = cluster.leader().await;
    cluster.set_all(leader, LinkFault::BLOCKED);
    let rest = others(leader);
    cluster.write(&rest, "meanwhile").await;

    // Every call fails within the request timeout.
    let alone = cluster.member(leader);
    let refused = within(alone.read_barrier()).await.unwrap_err();
    assert!(
        matches!(
            refused,
            ReadError::NoQuorumInTime | ReadError::NotLeader { .. }
        ),
        "{refused}"
    );
    let refused = within(alone.propose("lost")).await.unwrap_err();
    assert!(
        !matches!(refused, ProposeError::Stopped { .. }),
        "{refused}"
    );
    assert!(!cluster.lines(leader).contains(&"meanwhile".to_owned()));

    cluster.set_all(leader, LinkFault::default());
    cluster.wait_for_line(leader, "meanwhile").await;
    let answered = load.stop().await;
    let lines = cluster.converge().await;
    assert_exactly_once(&answered, &lines);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_rejoins_after_a_partition_does_not_depose_the_leader() {
    let cluster = Cluster::start_with(3, long_timeouts).await;
    let leader = cluster.leader().await;
    let [away, _] = others(leader).try_into().unwrap();
    let term = cluster.member(leader).term();
    cluster.set_all(away, LinkFault::BLOCKED);
    // Its election timeout has expired.
    let silence = Duration::from_secs(4);
    within(async {
        let lull = std::sync::Arc::clone(&cluster.member(away).inner.receiver.idle);
        while let Some(left) = silence.checked_sub(lull.since_leader_contact()) {
            tokio::time::sleep(left).await;
        }
    })
    .await;
    cluster.write(&[leader], "meanwhile").await;
    cluster.set_all(away, LinkFault::default());
    cluster.wait_for_line(away, "meanwhile").await;
    cluster.write(&[leader], "after").await;
    cluster.wait_for_line(away, "after").await;
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.member(leader).term(), term);
    assert_eq!(cluster.member(away).term(), term);
    cluster.shutdown().await;
}

const DIRECTIONS: [LinkFault; 2] = [
    LinkFault {
        up: Flow::Hold,
        ..LinkFault::DEFAULT
    },
    LinkFault {
        down: Flow::Hold,
        ..LinkFault::DEFAULT
    },
];

/// Blocks the leader's requests or their responses on these lanes, while the others can still call
/// it. It must soon become a follower.
async fn assert_leader_is_replaced(lanes: &[Lane], link: LinkFault) {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let rest = others(leader);
    for (other, lane) in rest
        .iter()
        .flat_map(|id| lanes.iter().map(|lane| (*id, *lane)))
    {
        cluster.set_lane(leader, other, lane, link);
    }
    // Heartbeats may still pass, so only a stuck entry reveals the failure.
    let old = cluster.member(leader).clone();
    let led = cluster.terms_of(leader);
    let stuck = tokio::spawn(async move { old.propose("stuck").await });
    cluster.write(&rest, "meanwhile").await;
    assert_ne!(cluster.leader_of(&rest).await, leader);
    cluster.wait_for_line(leader, "meanwhile").await;
    assert!(!cluster.member(leader).is_leader());
    let again = cluster.terms_of(leader);
    assert_eq!(again, led, "it led again, as useless as before");
    // The outcome depends on what got through, but the call always returns.
    drop(within(stuck).await.unwrap());
    for other in others(leader) {
        cluster.set(leader, other, LinkFault::default());
    }
    cluster.converge().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_one_way_partition_is_replaced() {
    for link in DIRECTIONS {
        assert_leader_is_replaced(&[Lane::Urgent, Lane::Bulk], link).await;
        assert_leader_is_replaced(&[Lane::Urgent], link).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_loses_entries_but_not_heartbeats_is_replaced() {
    for link in DIRECTIONS {
        assert_leader_is_replaced(&[Lane::Bulk], link).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_soon_reports_no_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.set_all(leader, LinkFault::BLOCKED);
    let mut leadership = cluster.member(leader).watch_leadership();
    let alone = within(leadership.wait_for(|now| now.leader.is_none())).await;
    assert!(!alone.unwrap().is_leader);
    cluster.set_all(leader, LinkFault::default());
    within(leadership.wait_for(|now| now.leader.is_some()))
        .await
        .unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_broken_links_only_add_latency() {
    let cluster = Cluster::start(3).await;
    let members = cluster
        .nodes
        .values()
        .map(|node| node.running.member.clone());
    let load = Load::start("load", 4, members.collect());
    let slow = LinkFault {
        up: Flow::Delay(Duration::from_millis(10)),
        down: Flow::Delay(Duration::from_millis(10)),
        ..LinkFault::default()
    };
    let broken = LinkFault {
        is_cut: true,
        ..LinkFault::default()
    };
    for round in 0..4 {
        let leader = cluster.leader().await;
        let [slowed, cut] = others(leader).try_into().unwrap();
        cluster.set_all(slowed, slow);
        cluster.set(leader, cut, broken);
        cluster.write(&ALL, &format!("round {round}")).await;
        cluster.set(leader, cut, LinkFault::default());
        cluster.set_all(slowed, LinkFault::default());
        cluster.wait_for_line(cut, &format!("round {round}")).await;
    }
    let answered = load.stop().await;
    let lines = cluster.converge().await;
    assert_exactly_once(&answered, &lines);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_another_cluster_and_a_message_for_another_member_are_refused_by_name() {
    use kelson_proto::v1::member_refusal::Reason;
    use kelson_proto::v1::members_client::MembersClient;
    use kelson_proto::v1::{GreetRequest, MemberRefusal, Standing};
    use prost::Message as _;

    use crate::message::{PROTOCOL, envelope};

    let cluster = Cluster::start(2).await;
    let address = format!("http://{}", cluster.address(1));
    let mut client = MembersClient::connect(address).await.unwrap();
    let mut greet = async |envelope| {
        let envelope = Some(envelope);
        let status = client
            .greet(GreetRequest {
                envelope,
                address: String::new(),
            })
            .await
            .err()?;
        let reason = MemberRefusal::decode(status.details()).unwrap().reason();
        Some((reason, status.message().to_owned()))
    };
    let good = envelope(CLUSTER, 2, 1, Standing::Voter);
    assert_eq!(greet(good.clone()).await, None);
    let other = envelope(ClusterId::from_bytes([8; 16]), 2, 1, Standing::Voter);
    let (reason, text) = greet(other).await.unwrap();
    assert_eq!(reason, Reason::OtherCluster);
    assert!(text.contains(&CLUSTER.to_string()), "{text}");
    let (reason, text) = greet(envelope(CLUSTER, 2, 7, Standing::Voter))
        .await
        .unwrap();
    assert_eq!(reason, Reason::OtherMember);
    assert_eq!(text, "this is member 1; the message is for member 7");
    let newer = kelson_proto::v1::Envelope {
        protocol: PROTOCOL + 1,
        ..good
    };
    let (reason, _) = greet(newer).await.unwrap();
    assert_eq!(reason, Reason::NewerProtocol);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_receives_heartbeats_while_its_other_threads_are_busy() {
    let cluster = Cluster::start(3).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let [busy, other] = others(leader).try_into().unwrap();
    // Only these two are left to agree.
    cluster.set_all(other, LinkFault::BLOCKED);
    let (begun, begins) = std::sync::mpsc::channel();
    let (end, ends) = std::sync::mpsc::channel::<()>();
    let server = cluster.nodes.get(&busy).unwrap().server.as_ref().unwrap();
    server.spawn(async move {
        begun.send(()).unwrap();
        let _ = ends.recv();
    });
    begins.recv().unwrap();
    for line in numbered(0..20) {
        cluster.write(&[leader, busy], &line).await;
    }
    drop(end);
    cluster.set_all(other, LinkFault::default());
    cluster.converge().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_apply_stops_no_replication_and_causes_no_election() {
    let cluster = Cluster::start_with(3, long_timeouts).await;
    cluster.converge().await;
    let leader = cluster.member(cluster.leader().await).clone();
    let (term, applied) = (leader.term(), leader.applied());
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    let least = || leader.members().iter().map(|one| one.matched).min();
    // Propose one entry per tick, after the previous one has replicated, for longer than the
    // election timeout.
    for _ in 0..50 {
        let (before, own) = (least(), leader.clone());
        tokio::spawn(async move { own.propose("hang").await });
        within(async {
            while least() == before {
                ticks.tick().await;
            }
        })
        .await;
    }
    assert_eq!(leader.applied(), applied);
    assert_eq!(ALL.map(|id| cluster.member(id).term()), [term; 3]);
    RESUME.set(()).unwrap();
    cluster.converge().await;
    cluster.shutdown().await;
}
