//! Blobs on several members: on a quorum before they may be referenced, and then on all.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use std::sync::Arc;
use std::time::Duration;

use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_proto::v1;
use kelson_proto::v1::kernel_client::KernelClient;
use kelson_scheduler_api::SchedulerHost;
use parking_lot::Mutex;
use serde_json::json;

use self::support::NoHost;
use self::support::text_host::{TextHost, accept, framework};
use self::support::trio::{Peer, Start, leader, until};

fn start() -> Start {
    Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(NoHost)),
    }
}

/// Content of many pieces, another one for each seed.
fn content(seed: u8) -> Vec<u8> {
    (0..3_000_000_u32)
        .map(|at| seed.wrapping_add(at.to_le_bytes()[1]))
        .collect()
}

fn holders(peers: &[Peer], digest: &Digest) -> usize {
    let has = |peer: &&Peer| peer.kernel.blobs().get(digest).is_ok();
    peers.iter().filter(has).count()
}

async fn ask(address: &str, digest: &Digest) -> Result<Vec<u8>, tonic::Status> {
    let address = format!("http://{address}");
    let mut client = KernelClient::connect(address).await.unwrap();
    let request = v1::BlobRequest {
        digest: digest.to_string(),
        ..v1::BlobRequest::default()
    };
    let mut chunks = client.get_blob(request).await?.into_inner();
    let mut content = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        content.extend_from_slice(&chunk.data);
    }
    Ok(content)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blob_is_on_a_quorum_when_it_is_answered_and_on_all_members_soon() {
    let peers = start().trio().await;
    for (seed, peer) in (0..).zip(&peers) {
        let digest = peer.kernel.put_blob(content(seed)).await.unwrap();
        assert!(holders(&peers, &digest) >= 2);
        assert!(peer.kernel.state().blobs.contains_key(&digest));
        until("on all", async || holders(&peers, &digest) == 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_blocks_no_upload_and_catches_up_later() {
    let start = start();
    let [a, b, c] = start.trio().await;
    let stopped = c.stop().await;
    let digest = a.kernel.put_blob(content(7)).await.unwrap();
    assert_eq!(b.kernel.blobs().get(&digest).unwrap(), content(7));
    let stopped_too = b.stop().await;
    let alone = tokio::time::timeout(Duration::from_secs(5), a.kernel.put_blob(content(8)));
    assert!(!matches!(alone.await, Ok(Ok(_))), "no quorum has it");
    let (b, c) = tokio::join!(start.again(stopped_too), start.again(stopped));
    until("fetched", async || c.kernel.blobs().has(&digest)).await;
    a.kernel.put_blob(content(8)).await.unwrap();
    drop(b);
}

#[tokio::test(flavor = "multi_thread")]
async fn any_member_gives_a_blob_that_it_has_lost_or_that_is_damaged() {
    let peers = start().trio().await;
    let digest = peers[0].kernel.put_blob(content(1)).await.unwrap();
    until("on all", async || holders(&peers, &digest) == 3).await;
    let file = |peer: &Peer| {
        let folder = &peer.kernel.config().data_dir;
        folder.join("blobs").join(digest.hex())
    };
    std::fs::remove_file(file(&peers[1])).unwrap();
    std::fs::write(file(&peers[2]), b"damaged").unwrap();
    for peer in &peers {
        assert_eq!(ask(&peer.address, &digest).await.unwrap(), content(1));
    }
    assert_eq!(holders(&peers, &digest), 3);
    let unknown = ask(&peers[1].address, &Digest::of(b"never")).await;
    assert_eq!(unknown.unwrap_err().code(), tonic::Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_framework_is_in_force_although_the_leader_dies_right_after_its_commit() {
    let hosts: Arc<Mutex<Vec<Arc<TextHost>>>> = Arc::default();
    let made = Arc::clone(&hosts);
    let start = Start {
        host: Arc::new(move || {
            let host = Arc::new(TextHost::default());
            made.lock().push(Arc::clone(&host));
            host as Arc<dyn SchedulerHost>
        }),
        ..start()
    };
    let mut peers = Vec::from(start.trio().await);
    let loaded_by = |digest: &Digest| {
        let hosts = hosts.lock();
        let loaded = |host: &&Arc<TextHost>| host.loaded.lock().contains(digest);
        hosts.iter().filter(loaded).count()
    };
    // Those who follow load a component too, long before one of them leads.
    let fish = framework(&peers[0].kernel, "fish", "describe Fish 10", json!({})).await;
    accept(&peers[0].kernel, vec![fish.clone()]).await;
    let of_fish = Digest::of(b"describe Fish 10");
    until("loaded by all three", async || loaded_by(&of_fish) == 3).await;
    let first = leader(&peers).await;
    let kernel = &peers[first].kernel;
    let birds = framework(kernel, "birds", "describe Bird 10", json!({})).await;
    accept(kernel, vec![fish, birds]).await;
    let digest = Digest::of(b"describe Bird 10");
    peers.remove(first).stop().await;
    hosts.lock().remove(first);
    let second = leader(&peers).await;
    let key = ObjectKey::new("Framework", "data".parse().unwrap(), "birds");
    until("in force", async || {
        let state = peers[second].kernel.state();
        let known = state.frameworks.get(&key);
        known.is_some_and(|known| known.component.as_ref() == Some(&digest))
    })
    .await;
    until("loaded by both others", async || loaded_by(&digest) == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blob_that_is_lost_or_damaged_is_asked_for_and_taken_again() {
    let folder = tempfile::tempdir().unwrap();
    let kernel = support::start(folder.path()).await;
    let address = format!("http://{}", support::serve(&kernel).await);
    let client = KernelClient::connect(address).await.unwrap();
    let contents = [b"kept", b"lost", b"torn"];
    let put_all = async || {
        for content in contents {
            kernel.put_blob(content.to_vec()).await.unwrap();
        }
    };
    let digests = contents.map(|content| Digest::of(content));
    let all: Vec<String> = digests.iter().map(ToString::to_string).collect();
    let missing = async || {
        let digests = all.clone();
        let mut client = client.clone();
        let answer = client.missing_blobs(v1::BlobDigests { digests }).await;
        answer.unwrap().into_inner().digests
    };
    put_all().await;
    let file = |digest: &Digest| folder.path().join("blobs").join(digest.hex());
    std::fs::remove_file(file(&digests[1])).unwrap();
    std::fs::write(file(&digests[2]), b"to").unwrap();
    assert_eq!(missing().await, all[1..]);
    put_all().await;
    assert_eq!(missing().await, all[..0]);
}
