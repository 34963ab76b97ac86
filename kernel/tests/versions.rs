//! The cluster's version: a kernel raises it to what it knows, and one that is too old stops.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

use crate::support;

use kelson_kernel::KernelError;
use kelson_model::code::Code;
use kelson_state::Reply;
use kelson_state::command::{Command, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;

fn raise(version: u32) -> Command {
    Command::SetClusterVersion(SetClusterVersion { version })
}

#[tokio::test]
async fn a_kernel_alone_lets_its_cluster_have_what_it_knows_once() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    assert_eq!(kernel.state().cluster_version, CLUSTER_VERSION);
    let reply = kernel.propose(raise(CLUSTER_VERSION)).await.unwrap();
    let Reply::Refused(refusal) = reply else {
        panic!("{reply:?}");
    };
    assert!(refusal.code == Code::ClusterVersion, "{refusal}");
}

#[tokio::test]
async fn a_kernel_too_old_for_its_cluster_stops_with_an_error_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let newer = CLUSTER_VERSION + 1;
    let stopped = kernel.propose(raise(newer)).await.unwrap_err();
    assert!(stopped.has_stopped(), "{stopped}");
    kernel.member().shutdown().await;
    drop(kernel);
    let error = support::try_start(folder.path()).await.err().unwrap();
    let KernelError::BinaryTooOld(refusal) = error else {
        panic!("{error}");
    };
    assert!(refusal.code == Code::BinaryTooOld, "{refusal}");
    let message = format!("the cluster has version {newer}");
    assert!(refusal.message.contains(&message), "{refusal}");
}
