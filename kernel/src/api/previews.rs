//! `POST /v1/plan`: previews take turns, and give way to the rest of the leader's work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_kernel_core::access::{Place, Who};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::framework::FrameworkSpec;
use kelson_model::preview::PlanRequest;
use serde::Deserialize as _;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

use super::http::{Answered, Failure, reply};
use super::reads::{self, Freshness};
use crate::kernel::Kernel;
use crate::leader::preview::{Candidates, preview};

/// New components that one preview tries.
const MOST_CANDIDATES: usize = 8;
/// Previews that are under way or wait; each holds its request.
const MOST_ASKED: usize = 32;
/// What the thread of a preview adds to its nice value: a tenth of the share of any other.
const NICENESS: i32 = 10;
/// How long one turn may last; the command line waits two minutes.
const LONGEST: Duration = Duration::from_secs(90);

static ASKED: Semaphore = Semaphore::const_new(MOST_ASKED);
/// Each turn has a fork and its schedulers' instances. Two at least: one may take long.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((processors / 2).max(2))
});

pub(super) async fn plan(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    body: Bytes,
) -> Answered {
    let asked = admit()?;
    let request: PlanRequest =
        serde_json::from_slice(&body).map_err(|error| Failure::bad(error.to_string()))?;
    drop(body);
    let (candidates, compiling) = candidates(&kernel, &who, &request).await;
    let turn = TURNS.acquire().await;
    reads::state(&kernel, Freshness::Linearizable).await?;
    // A compiler would inherit the priority, and has a limit in time.
    let gives_way = compiling.is_none();
    let shown = aside(gives_way, move |is_given_up| {
        let _held = (asked, compiling, turn);
        let (state, host) = (kernel.state(), kernel.host());
        let (now, wall) = (kernel.now(), kernel.wall());
        preview(
            &state,
            now,
            wall,
            host.as_ref(),
            &request,
            &candidates,
            is_given_up,
        )
    });
    match shown.await? {
        Ok(preview) => reply(preview),
        Err(refusal) => Err(Failure::of(StatusCode::CONFLICT, refusal)),
    }
}

fn admit() -> Result<SemaphorePermit<'static>, Failure> {
    ASKED.try_acquire().map_err(|_| {
        let message = format!("{MOST_ASKED} previews are under way or wait");
        let status = StatusCode::SERVICE_UNAVAILABLE;
        Failure::new(status, Code::Unavailable, message, "ask again in a moment")
    })
}

/// Says that nobody waits for something any more, when it is dropped.
#[derive(Default)]
struct Waiting(Arc<AtomicBool>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Does work on a thread of its own: one that has given way cannot take that back. The work is
/// told when it is given up, since its client has left or it takes too long.
async fn aside<T: Send + 'static>(
    gives_way: bool,
    work: impl FnOnce(Arc<AtomicBool>) -> T + Send + 'static,
) -> Result<T, Failure> {
    let (answer, answered) = oneshot::channel();
    let waiting = Waiting::default();
    let is_given_up = Arc::clone(&waiting.0);
    let thread = std::thread::Builder::new().name("preview".to_owned());
    let spawned = thread.spawn(move || {
        // Elsewhere it would count for the whole process.
        if gives_way && cfg!(target_os = "linux") {
            let _ = rustix::process::nice(NICENESS);
        }
        let _ = answer.send(work(is_given_up));
    });
    spawned.map_err(|error| Failure::unavailable(format!("no thread for a preview: {error}")))?;
    let late = |_| Failure::unavailable(format!("the preview takes longer than {LONGEST:?}"));
    let answer = timeout(LONGEST, answered).await.map_err(late)?;
    answer.map_err(|_| Failure::unavailable("the preview has failed"))
}

/// The components that a preview's Frameworks name, as far as somebody has stored them; for
/// operators, and one preview at a time, which holds the permit: they may have to be compiled.
async fn candidates(
    kernel: &Kernel,
    who: &Who,
    request: &PlanRequest,
) -> (Candidates, Option<SemaphorePermit<'static>>) {
    static PLACE: Semaphore = Semaphore::const_new(1);
    let state = kernel.state();
    let allowed = kernel
        .rules(&state)
        .allow(who, &[Role::Operator], &Place::Everywhere);
    if allowed.is_err() {
        return (Candidates::default(), None);
    }
    let frameworks = request
        .objects
        .iter()
        .filter(|it| it.key.kind == "Framework");
    let named = frameworks.filter_map(|object| {
        let digest = FrameworkSpec::deserialize(object.spec.value())
            .ok()?
            .digest?;
        state
            .blobs
            .contains_key(&digest)
            .then(|| (object.key.clone(), digest))
    });
    let named: Vec<_> = named.take(MOST_CANDIDATES).collect();
    let permit = match named.is_empty() {
        true => None,
        false => PLACE.acquire().await.ok(),
    };
    let mut candidates = Candidates {
        ceiling: kernel.config().ceiling.clone(),
        ..Candidates::default()
    };
    for (key, digest) in named {
        if let Ok(component) = kernel.read_blob(&digest).await {
            candidates
                .components
                .insert(key, (digest, component.into()));
        }
    }
    (candidates, permit)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use rustix::process::getpriority_process;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_preview_without_end_is_given_up_after_a_minute_and_a_half() {
        let (began, (end, ended)) = (tokio::time::Instant::now(), std::sync::mpsc::channel());
        let endless = aside(false, move |is_given_up| {
            while !is_given_up.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            end.send(())
        });
        assert!(endless.await.is_err());
        assert_eq!(began.elapsed().as_secs(), 90);
        ended.recv().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_preview_gives_way_and_nobody_else_does() {
        let own = || getpriority_process(None).unwrap();
        let before = own();
        let lower = (before + NICENESS).min(19);
        assert_eq!(aside(true, move |_| own()).await.ok(), Some(lower));
        assert_eq!(aside(false, move |_| own()).await.ok(), Some(before));
        assert_eq!(own(), before);
    }
}
