//! Compares this member's state hash with those of the other members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kelson_model::id::MemberId;
use kelson_state::codec::{HASH_VERSION, StateHash};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::report::{RowDiff, write};
use super::verdict::{MemberHash, Verdict, judge};
use crate::handle::kernel::Kernel;
use crate::storage::divergence_marker::DivergenceError;
use kelson_kernel_raft::{MemberView, Role};

/// The shortest time between two comparisons, however many entries there are.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// How long the others may take to answer.
const HASH_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for transferring all row hashes.
const ROWS_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts to diff the rows, since members may advance past the checkpoint.
const ATTEMPTS: usize = 5;

/// Compares state hashes at checkpoints until the log stops.
///
/// *Flow:* each member requests the others' hashes and judges only itself. *Guarantees:* a member
/// that differs from a majority stops, even if it is the leader. Only hashes of the same algorithm
/// version are compared. *Caveats:* until it stops, it serves its diverged state.
///
/// # Errors
/// This member has diverged, and the process must exit.
pub async fn run_divergence_check(kernel: Kernel) -> Result<(), DivergenceError> {
    let watchdog = kernel.watchdog().register("comparison");
    let warning: Arc<Mutex<Option<String>>> = Arc::default();
    let message = Arc::clone(&warning);
    let read = move || message.lock().clone();
    kernel.watchdog().set_check("comparison", read);
    let mut newest = kernel.checkpoints().watch();
    loop {
        watchdog.waiting("for the next checkpoint", None);
        if newest.changed().await.is_err() {
            return Ok(());
        }
        let number = *newest.borrow_and_update();
        watchdog.working(
            "compares its state with the others",
            HASH_TIMEOUT.saturating_mul(2),
        );
        let verdict = compare(&kernel, number).await;
        let found = match &verdict {
            Verdict::Same => None,
            Verdict::OthersDiverged(members) => {
                Some((members, "this member agrees with the cluster"))
            }
            Verdict::Undecided(members) => {
                Some((members, "it is not yet known which state is correct"))
            }
            Verdict::Diverged(right) => {
                watchdog.working(
                    "looks for the rows that differ",
                    ROWS_TIMEOUT.saturating_mul(6),
                );
                let rows = diff_rows(&kernel, *right).await;
                return Err(write(&kernel, *right, number, &rows));
            }
        };
        let found = found.map(|(members, assessment)| {
            let members = members.iter().map(|member| MemberId(*member).to_string());
            let members = members.collect::<Vec<String>>().join(", ");
            let message =
                format!("the state of {members} differs from this member's; {assessment}");
            tracing::error!(checkpoint = number, "{message}");
            message
        });
        *warning.lock() = found;
        sleep(MIN_INTERVAL).await;
    }
}

/// Judges this member at a checkpoint.
async fn compare(kernel: &Kernel, number: u64) -> Verdict {
    let members = kernel.member().members();
    let id = kernel.member().id();
    let is_voter = |member: &MemberView| member.role == Role::Voter;
    let voters = members.iter().filter(|member| is_voter(member)).count();
    if members.len() < 2 {
        return Verdict::Same;
    }
    let requests = members.iter().filter(|member| member.id != id);
    let requests = requests.map(|member| async move {
        let hashes = kernel.relays().hashes(member.id, &member.address, number);
        let hashes = timeout(HASH_TIMEOUT, hashes).await.ok()?.ok()?;
        let hash = <[u8; 16]>::try_from(hashes.hash.as_ref()).ok()?;
        // Hashes from another algorithm version are not comparable.
        (hashes.hashing == HASH_VERSION).then_some(MemberHash {
            member: member.id,
            is_voter: is_voter(member),
            hash: StateHash(u128::from_le_bytes(hash)),
        })
    });
    // Run concurrently, because checkpoint states are retained only briefly.
    let own = kernel.checkpoints().hash(number, HASH_TIMEOUT);
    let (own, others) = tokio::join!(own, join_all(requests));
    let Some(hash) = own else {
        return Verdict::Same;
    };
    let others: Vec<MemberHash> = others.into_iter().flatten().collect();
    let own = members.iter().find(|member| member.id == id);
    let own = MemberHash {
        member: id,
        is_voter: own.is_some_and(is_voter),
        hash,
    };
    let leader = kernel.member().watch_leadership().borrow().leader;
    judge(own, &others, voters, leader)
}

/// Describes the rows that differ from another member's at a common checkpoint.
async fn diff_rows(kernel: &Kernel, right: u64) -> String {
    let mut last = "it is no longer a member".to_owned();
    for _ in 0..ATTEMPTS {
        match timeout(ROWS_TIMEOUT, compare_rows(kernel, right)).await {
            Ok(Ok(rows)) => return rows,
            Ok(Err(status)) => last = status.message().to_owned(),
            Err(_) => last = "it took too long".to_owned(),
        }
    }
    format!("  the rows could not be compared: {last}\n")
}

async fn compare_rows(kernel: &Kernel, right: u64) -> Result<String, Status> {
    let mut members = kernel.member().members().into_iter();
    let member = members.find(|member| member.id == right);
    let member = member.ok_or_else(|| Status::not_found("it is no longer a member"))?;
    let number = *kernel.checkpoints().watch().borrow();
    // Request first, so that the peer retains the checkpoint while the local rows are hashed.
    let mut theirs = kernel.relays().rows(right, &member.address, number).await?;
    let own = kernel.checkpoints().state(number, MIN_INTERVAL).await;
    let own = own.ok_or_else(|| {
        Status::out_of_range("this member's state has advanced since the checkpoint")
    })?;
    let differing = spawn_blocking(move || RowDiff::new(&own)).await;
    let mut differing = differing.map_err(|error| Status::internal(error.to_string()))?;
    while let Some(rows) = theirs.message().await? {
        differing.compare(rows);
    }
    Ok(differing.text())
}
