//! Starts a member, and writes the first entries of a new cluster.

use std::sync::Arc;

use kelson_model::time::WallTime;
use kelson_scheduler_api::SchedulerHost;
use kelson_state::command::{BootstrapCluster, Command, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;

use crate::handle::config::KernelConfig;
use crate::handle::leader_term::LeaderTerm;
use crate::handle::proposals::SubmitError;
use crate::leader::{sync_epoch, track_leadership};

use crate::handle::kernel::{Kernel, KernelError};

impl Kernel {
    /// Opens the data directory. A sole voter also waits until it is the leader.
    ///
    /// # Errors
    /// See [`KernelError`].
    pub async fn start(
        config: KernelConfig,
        host: Arc<dyn SchedulerHost>,
    ) -> Result<Self, KernelError> {
        let kernel = Self::open(config, host).await?;
        tokio::spawn(track_leadership(
            kernel.downgrade(),
            kernel.member().watch_leadership(),
        ));
        if let Some(leader_term) = kernel.first_leader_term().await {
            kernel.bootstrap(&leader_term).await?;
        }
        Ok(kernel)
    }

    /// Writes the cluster's first entry. A sole member also raises the cluster version to the
    /// binary's and sets the clock.
    async fn bootstrap(&self, leader_term: &LeaderTerm) -> Result<(), SubmitError> {
        if self.state().cluster.is_empty() {
            let cluster = self.member().cluster().to_string();
            let found = BootstrapCluster { cluster };
            leader_term
                .propose(Command::BootstrapCluster(found))
                .await?;
        }
        if self.member().members().len() > 1 {
            return Ok(());
        }
        let version = CLUSTER_VERSION;
        if self.state().cluster_version < version {
            let raise = SetClusterVersion { version };
            leader_term
                .propose(Command::SetClusterVersion(raise))
                .await?;
        }
        // A leader loop syncs the clock later, but it must be set before the first turn.
        if self.state().epoch == WallTime::default() {
            sync_epoch(leader_term).await?;
        }
        Ok(())
    }

    /// Waits for the leader term to begin, if this member has already been elected.
    async fn first_leader_term(&self) -> Option<LeaderTerm> {
        let mut terms = self.watch_leader_term();
        let mut leadership = self.member().watch_leadership();
        loop {
            if let Some(term) = *terms.borrow_and_update() {
                return Some(LeaderTerm::new(self.clone(), term));
            }
            if !leadership.borrow_and_update().is_leader {
                return None;
            }
            tokio::select! {
                changed = terms.changed() => changed.ok()?,
                changed = leadership.changed() => changed.ok()?,
            }
        }
    }
}
