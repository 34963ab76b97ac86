//! Tests that an injected divergence is detected and reported.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::sync::Arc;
use std::time::Duration;

use crate::KernelError;
use crate::support::trio::{Start, leader, until};
use crate::support::{NoHost, write};

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_member_stops_even_as_leader_and_reports_the_rows() {
    let start = Start {
        lease: Duration::from_secs(10),
        host: Arc::new(|| Arc::new(NoHost)),
    };
    let mut peers = Vec::from(start.trio().await);
    let bent = leader(&peers).await;
    write(&peers[bent].kernel, 0..10).await;
    peers[bent].kernel.inject_divergence();
    write(&peers[bent].kernel, 10..600).await;
    let report = |place: usize| {
        let folder = &peers[place].kernel.config().data_dir;
        std::fs::read_to_string(folder.join("difference.txt")).ok()
    };
    until("reported", async || report(bent).is_some()).await;
    let text = report(bent).unwrap();
    assert!(
        text.contains("namespaces: 1 rows differ: default"),
        "{text}"
    );
    assert!(text.contains("kelson members remove"), "{text}");
    for other in (0..3).filter(|place| *place != bent) {
        assert_eq!(report(other), None);
    }
    let config = peers[bent].kernel.config().clone();
    let _stopped = peers.remove(bent).stop().await;
    let again = crate::Kernel::start(config, Arc::new(NoHost)).await;
    assert!(matches!(again.err(), Some(KernelError::Diverged(_))));
}
