//! Tests of linearizable reads on every member.

use super::harness::Cluster;
use super::proxy::LinkFault;
use super::*;
use crate::ReadError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_barrier_every_member_has_all_acknowledged_writes() {
    let cluster = Cluster::start(3).await;
    for line in numbered(0..20) {
        cluster.write(&[1, 2, 3], &line).await;
        for id in [1, 2, 3] {
            within(cluster.member(id).read_barrier()).await.unwrap();
            assert!(
                cluster.lines(id).contains(&line),
                "member {id}, line {line}"
            );
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_on_a_follower_share_read_index_requests() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = [1, 2, 3].into_iter().find(|id| *id != leader).unwrap();
    let before = cluster.bytes(follower, leader);
    let readers: Vec<_> = (0..2000)
        .map(|_| {
            let member = cluster.member(follower).clone();
            tokio::spawn(async move { member.read_barrier().await })
        })
        .collect();
    for reader in readers {
        within(reader).await.unwrap().unwrap();
    }
    let bytes = cluster.bytes(follower, leader) - before;
    assert!(bytes < 2000 * 40, "{bytes} bytes for 2000 readers");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaderless_follower_times_out_and_only_the_leader_has_a_lease() {
    let cluster =
        Cluster::start_with(3, |config| config.request_timeout = Duration::from_secs(1)).await;
    let leader = cluster.leader().await;
    let follower = [1, 2, 3].into_iter().find(|id| *id != leader).unwrap();
    within(cluster.member(leader).lease_barrier())
        .await
        .unwrap();
    let refused = within(cluster.member(follower).lease_barrier()).await;
    assert!(
        matches!(refused, Err(ReadError::NotLeader { .. })),
        "{refused:?}"
    );
    cluster.set_all(follower, LinkFault::BLOCKED);
    assert_eq!(
        within(cluster.member(follower).read_barrier()).await,
        Err(ReadError::NoQuorumInTime)
    );
    cluster.set_all(follower, LinkFault::default());
    within(async { while cluster.member(follower).read_barrier().await.is_err() {} }).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_election_timeout_does_not_extend_the_lease_beyond_that_of_the_others() {
    let cluster = Cluster::start_with(3, |config| {
        if config.member == 1 {
            config.election_max = std::time::Duration::from_secs(30);
        }
    })
    .await;
    cluster.set_all(1, super::proxy::LinkFault::BLOCKED);
    cluster.leader_of(&[2, 3]).await;
    assert!(within(cluster.member(1).lease_barrier()).await.is_err());
}
