//! The upgrade of the cluster: the leader says whom it sees whenever a step is due, and hands over
//! when it is the last member to be replaced.

use std::time::Duration;

use kelson_kernel_core::State;
use kelson_kernel_core::command::{AdvanceUpgrade, Command};
use kelson_kernel_core::upgrade::plan_upgrade;
use kelson_model::id::MemberId;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{DutyEnd, Tenure};
use crate::raft::{CAUGHT_UP, MemberView, Role};

/// Between two looks. However many machines say something meanwhile, a look is one entry at most.
const LOOK: Duration = Duration::from_millis(250);
/// How long a look may take before somebody should see why.
const LATE: Duration = Duration::from_secs(60);

/// Follows the Cluster while this member leads.
///
/// *Guarantees:* what is done is `apply`'s word, and stands in the state, so that the next leader
/// goes on; where nothing is due, nothing is written. *Caveats:* without a Cluster it sleeps.
pub(crate) async fn run_upgrade(tenure: Tenure) -> DutyEnd {
    let heart = tenure.hearts().start("upgrade");
    let mut view = tenure.watch();
    loop {
        heart.waits("for its next look at the Cluster", None);
        sleep(LOOK).await;
        if view.wait_for(State::has_upgrades).await.is_err() {
            return Ok(());
        }
        heart.works("looks at the programs of machines", LATE);
        let sight = sight(tenure.member().id(), &tenure.member().members());
        let state = tenure.state();
        let outlook = plan_upgrade(&state, &sight, tenure.now());
        let is_at_rest = state.is_upgrade_at_rest();
        if outlook.changes(&state) {
            match tenure.propose(Command::AdvanceUpgrade(sight)).await {
                Ok(_) => {}
                Err(error) if error.has_stopped() => return Ok(()),
                Err(error) => warn!(%error, "the upgrade stays where it is for now"),
            }
        } else if let Some(successor) = outlook.successor {
            info!(%successor, "this member is the last to be replaced, and hands over");
            if let Err(error) = tenure.member().transfer(successor.0).await {
                warn!(%error, "it leads on for now");
            }
        } else if is_at_rest {
            let seen = state.index;
            drop(state);
            heart.waits("for an entry", None);
            if view.wait_for(|state| state.index > seen).await.is_err() {
                return Ok(());
            }
        }
    }
}

fn sight(leader: u64, members: &[MemberView]) -> AdvanceUpgrade {
    let own = members.iter().find(|member| member.id == leader);
    let last = own.and_then(|own| own.matched).unwrap_or_default();
    let is_present = |member: &&MemberView| {
        let lag = member.matched.map(|matched| last.saturating_sub(matched));
        member.role == Role::Voter
            && member.is_reachable == Some(true)
            && lag.is_some_and(|lag| lag <= CAUGHT_UP)
    };
    let present = members.iter().filter(is_present);
    AdvanceUpgrade {
        leader: MemberId(leader),
        present: present.map(|member| MemberId(member.id)).collect(),
    }
}
