//! Tests of elections, replication, failover and catch-up with three members.

use super::harness::{Cluster, Load, assert_exactly_once};
use super::*;

const ALL: [u64; 3] = [1, 2, 3];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_converge_and_two_survive_the_loss_of_the_leader() {
    let mut cluster = Cluster::start(3).await;
    for line in numbered(0..50) {
        cluster.write(&ALL, &line).await;
    }
    assert!(cluster.converge().await.starts_with(&numbered(0..50)));

    let leader = cluster.leader().await;
    let term = cluster.member(leader).term();
    cluster.kill(leader);
    let others: Vec<u64> = ALL.into_iter().filter(|id| *id != leader).collect();
    cluster.write(&others, "without").await;
    let next = cluster.leader_of(&others).await;
    assert!(cluster.member(next).term() > term);

    // The killed member restarts on its directory and catches up.
    cluster.run(leader).await;
    cluster.wait_for_line(leader, "without").await;
    let lines = cluster.converge().await;
    assert!(lines.starts_with(&numbered(0..50)));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_kills_lose_no_acknowledged_write() {
    let mut cluster = Cluster::start(3).await;
    let mut answered = Vec::new();
    for round in 0..4 {
        let members = cluster
            .nodes
            .values()
            .map(|node| node.running.member.clone());
        let load = Load::start(&format!("round {round}"), 4, members.collect());
        cluster.write(&ALL, &format!("begin {round}")).await;
        let leader = cluster.leader().await;
        cluster.kill(leader);
        let others: Vec<u64> = ALL.into_iter().filter(|id| *id != leader).collect();
        cluster.write(&others, &format!("end {round}")).await;
        // The clients hold the member that was killed as well.
        answered.extend(load.stop().await);
        cluster.run(leader).await;
    }
    let lines = cluster.converge().await;
    assert_exactly_once(&answered, &lines);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_resumes_after_all_members_are_killed() {
    let mut cluster = Cluster::start(3).await;
    for line in numbered(0..20) {
        cluster.write(&ALL, &line).await;
    }
    for id in ALL {
        cluster.kill(id);
    }
    for id in ALL {
        cluster.run(id).await;
    }
    assert!(cluster.converge().await.starts_with(&numbered(0..20)));
    cluster.shutdown().await;
}
