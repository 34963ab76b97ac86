//! Removing or promoting a member never costs the quorum.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::{AdmitError, MembersError};
use kelson_model::code::Code;
use kelson_model::id::{Digest, MemberId};
use kelson_model::member::{MemberChange, MemberRequest, MemberRole, MemberState};
use kelson_model::principal::Principal;
use kelson_model::request::Refusal;
use kelson_state::authz::Requester;
use kelson_state::command::{Command, RecordBlobs, RemoveMember};

use support::NoHost;
use support::trio::{Peer, Start, leader, until};

fn start() -> Start {
    Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(NoHost)),
    }
}

async fn change(leader: &Peer, change: MemberChange) -> Result<MemberId, MembersError> {
    let principal = Principal::new("somebody", "test");
    let asked = MemberRequest { principal, change };
    leader.kernel.change_members(&Requester::Local, asked).await
}

/// Why a member is not removed.
async fn refusal(leader: &Peer, member: MemberId) -> Refusal {
    let outcome = change(leader, MemberChange::Remove { member }).await;
    let refusal = match &outcome {
        Err(MembersError::Admit(AdmitError::Refused(refusal))) => Some(refusal.clone()),
        _ => None,
    };
    assert!(refusal.is_some(), "{outcome:?}");
    assert!(!leader.kernel.state().members[&member].is_removed());
    refusal.unwrap()
}

fn voters(peer: &Peer) -> Vec<String> {
    let rows = peer.kernel.member_rows().into_iter();
    let voters = rows.filter(|row| row.role == MemberRole::Voter);
    voters.map(|row| row.id).collect()
}

/// A cluster of one, which has a place for another.
async fn alone(start: &Start) -> Peer {
    let first = start.found("a").await;
    until("it has said what it is", async || {
        first.kernel.state().members.contains_key(&first.id())
    })
    .await;
    let (name, address) = ("never".to_owned(), "127.0.0.1:1".to_owned());
    let add = MemberChange::Add { name, address };
    change(&first, add).await.unwrap();
    first
}

#[tokio::test(flavor = "multi_thread")]
async fn where_one_of_three_is_dead_that_one_is_replaced_and_no_other_is_removed() {
    let start = start();
    let mut peers = Vec::from(start.trio().await);
    let dead = peers.remove((leader(&peers).await + 1) % 3);
    let member = dead.id();
    dead.stop().await;
    let at = leader(&peers).await;
    until("it is missed", async || {
        let rows = peers[at].kernel.member_rows();
        rows.iter().any(|row| row.state == MemberState::Unreachable)
    })
    .await;
    let refused = refusal(&peers[at], peers[1 - at].id()).await;
    assert_eq!(refused.code, Code::MemberRefused);
    assert!(refused.message.contains(&member.to_string()), "{refused}");
    let remove = MemberChange::Remove { member };
    change(&peers[at], remove).await.unwrap();
    let new = start.join(&peers[at], "d").await;
    until("the new one votes", async || voters(&new).len() == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_is_not_removed_although_there_is_a_place_for_another() {
    let first = alone(&start()).await;
    let refused = refusal(&first, first.id()).await;
    assert!(refused.message.contains("the only voter"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_cannot_be_done_holds_up_no_other_change_and_is_done_when_it_can() {
    let start = start();
    let first = alone(&start).await;
    // As where two are removed at the same moment.
    let dismiss = Command::RemoveMember(RemoveMember { member: first.id() });
    first.kernel.propose(dismiss).await.unwrap();
    let second = start.join(&first, "b").await;
    until("the second is the only voter", async || {
        voters(&second) == [second.id().to_string()]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn those_that_stay_hold_every_blob_before_a_member_goes_and_a_lost_one_holds_nothing_up() {
    let peers = start().trio().await;
    let kernel = &peers[0].kernel;
    let digest = kernel.put_blob(b"precious".to_vec()).await.unwrap();
    let has = |peer: &Peer| peer.kernel.blobs().has(&digest);
    until("on all", async || peers.iter().all(has)).await;
    let blobs = vec![(Digest::of(b"lost"), 4)];
    let lost = Command::RecordBlobs(RecordBlobs { blobs });
    kernel.propose(lost).await.unwrap();
    // As if they had joined just now.
    let at = leader(&peers).await;
    let others = [1, 2].map(|step| &peers[(at + step) % 3]);
    for other in others {
        let folder = other.kernel.config().data_dir.join("blobs");
        std::fs::remove_file(folder.join(digest.hex())).unwrap();
    }
    let member = peers[at].id();
    let remove = MemberChange::Remove { member };
    change(&peers[at], remove).await.unwrap();
    assert_eq!(others.map(has), [true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_blobs_the_others_cannot_keep_is_not_dismissed() {
    let peers = start().trio().await;
    let digest = peers[0]
        .kernel
        .put_blob(b"precious".to_vec())
        .await
        .unwrap();
    let has = |peer: &Peer| peer.kernel.blobs().has(&digest);
    until("on all", async || peers.iter().all(has)).await;
    let at = leader(&peers).await;
    for other in [1, 2].map(|step| &peers[(at + step) % 3]) {
        // Nothing can be written where a folder is.
        let folder = other.kernel.config().data_dir.join("blobs");
        std::fs::create_dir(folder.join(format!(".{}.part", digest.hex()))).unwrap();
        std::fs::remove_file(folder.join(digest.hex())).unwrap();
    }
    let refusal = refusal(&peers[at], peers[at].id()).await;
    assert!(refusal.message.contains("blob"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_votes_once_it_holds_every_blob_and_a_lost_one_holds_nothing_up() {
    let start = start();
    let first = alone(&start).await;
    let digest = first.kernel.put_blob(b"precious".to_vec()).await.unwrap();
    let blobs = vec![(Digest::of(b"lost"), 4)];
    let lost = Command::RecordBlobs(RecordBlobs { blobs });
    first.kernel.propose(lost).await.unwrap();
    // Nothing can be written where a folder is.
    let folder = tempfile::tempdir().unwrap();
    let in_the_way = folder.path().join(format!("blobs/.{}.part", digest.hex()));
    std::fs::create_dir_all(&in_the_way).unwrap();
    let second = start.join_in(&first, "b", folder).await;
    let member = second.id();
    until("it follows", async || {
        let members = first.kernel.member().members();
        members
            .iter()
            .any(|one| one.id == member.0 && one.matched.is_some())
    })
    .await;
    let outcome = change(&first, MemberChange::Promote { member }).await;
    let is_reported = matches!(
        &outcome,
        Err(MembersError::Admit(AdmitError::Refused(refusal))) if refusal.message.contains("blob")
    );
    assert!(is_reported, "{outcome:?}");
    assert_eq!(voters(&first).len(), 1);

    std::fs::remove_dir(in_the_way).unwrap();
    until("it votes by itself", async || voters(&first).len() == 2).await;
    assert!(second.kernel.blobs().has(&digest));
}
