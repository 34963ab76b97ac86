//! Replicates all blobs to the new voters before a membership change.

use std::collections::BTreeSet;

use crate::handle::kernel::Kernel;
use crate::peers::blob_transfers::BlobHandoff;
use kelson_kernel_raft::MemberView;

impl Kernel {
    /// Ensures that a majority of `to` holds every recorded blob. A blob that no reachable member
    /// has is skipped, since waiting would not recover it.
    ///
    /// # Errors
    /// Which blob is under-replicated, and why.
    pub(crate) async fn replicate_blobs_to(
        &self,
        to: &[u64],
        handoff: &mut BlobHandoff,
    ) -> Result<(), String> {
        if handoff.to != to {
            let (to, blobs) = (to.to_vec(), BTreeSet::new());
            *handoff = BlobHandoff { to, blobs };
        }
        let quorum = to.len() / 2 + 1;
        let (state, members) = (self.state(), self.member().members());
        let reachable = members.iter().filter(|one| one.is_reachable == Some(true));
        let (targets, others): (Vec<&MemberView>, Vec<&MemberView>) =
            reachable.partition(|one| to.contains(&one.id));
        for digest in state.blobs.keys() {
            if handoff.blobs.contains(digest) {
                continue;
            }
            let result = self.request_replicas(digest, &targets, quorum).await;
            if result.held < quorum {
                // A holder may merely have been slow to serve it, so ask each member directly.
                let is_lost = result.missing == targets.len()
                    && self.request_replicas(digest, &others, 1).await.missing == others.len();
                if !is_lost {
                    return Err(format!(
                        "too few members have blob {digest}: {}",
                        result.last
                    ));
                }
                tracing::warn!(%digest, "no reachable member has this blob");
            }
            handoff.blobs.insert(digest.clone());
        }
        Ok(())
    }
}
