//! Serves `POST /v1/plan` and `/v1/plan/loss`. Previews are queued and run at a lower priority than
//! the leader's other work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::framework::FrameworkSpec;
use kelson_model::loss::LossRequest;
use kelson_model::object::Namespace;
use kelson_model::preview::{PlanRequest, Preview};
use kelson_scheduling::preview::connections::PolicyImpact;
use kelson_scheduling::preview::loss::preview_loss;
use kelson_scheduling::preview::{Candidates, Fork, preview};
use kelson_state::authz::{AccessScope, Requester};
use serde::Deserialize as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

use crate::api::http::{HttpError, HttpResult, QueryParams, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;
use crate::security::tenant_limit::TenantLimit;

/// Maximum new components per preview.
const MAX_CANDIDATES: usize = 8;
/// Maximum running and queued previews. Each holds its request in memory.
const MAX_ADMITTED: usize = 32;
/// How many of those one tenant may have.
const MAX_PER_TENANT: usize = 8;
/// The nice increment of a preview thread, which gives it a tenth of the normal CPU share.
const NICENESS: i32 = 10;
/// Time limit of a running preview. The CLI waits two minutes.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(90);

/// Pending reasons whose messages reveal nothing about other namespaces. The others name preemption
/// candidates and the holders of capacity.
const TENANT_SAFE_REASONS: [&str; 4] = ["NoAgents", "NoFramework", "NoTemplate", "SchedulerPaused"];

static ADMITTED: Semaphore = Semaphore::const_new(MAX_ADMITTED);
static TENANT_ADMITTED: TenantLimit = TenantLimit::new(MAX_PER_TENANT);
static TENANT_RUNNING: TenantLimit = TenantLimit::new(1);
/// Limits running previews, each of which holds a fork and scheduler instances. At least two, since
/// one may be slow.
static RUNNING: LazyLock<Semaphore> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new((processors / 2).max(2))
});

pub(crate) async fn plan(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    query: QueryParams,
    body: Bytes,
) -> HttpResult {
    let namespace = query.namespace()?;
    let is_tenant = kernel
        .allow(&who, &[Role::Reader], &AccessScope::ClusterWide)
        .is_err();
    let tenant = namespace.as_ref().filter(|_| is_tenant);
    let admission = (tenant.map(admit_tenant).transpose()?, admit()?);
    let request: PlanRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    drop(body);
    if let Some(namespace) = &namespace {
        ensure_within(&kernel, &request, namespace)?;
    }
    let mut preview = simulate(kernel, &who, tenant, request, admission).await?;
    if let Some(namespace) = &namespace {
        redact(&mut preview, namespace);
    }
    reply(preview)
}

/// Previews the loss of nodes.
pub(crate) async fn loss(Shared(kernel): Shared<Kernel>, body: Bytes) -> HttpResult {
    let admission = admit()?;
    let request: LossRequest =
        serde_json::from_slice(&body).map_err(|error| HttpError::bad_request(error.to_string()))?;
    super::frameworks::wait_for_built_ins(&kernel).await?;
    let permit = RUNNING.acquire().await;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let (fork, members) = (
        Fork::new(&state, kernel.now(), kernel.wall()),
        kernel.member_rows(),
    );
    let result = run_on_thread(true, move |is_cancelled| {
        let _held = (admission, permit);
        preview_loss(
            fork,
            kernel.host().as_ref(),
            &request.lose,
            &members,
            is_cancelled,
        )
    });
    let invalid = |refusal| HttpError::from_refusal(StatusCode::BAD_REQUEST, refusal);
    reply(result.await?.map_err(invalid)?)
}

/// Waits for a permit and runs the schedulers. `admission` is held until they have finished.
pub(crate) async fn simulate(
    kernel: Kernel,
    who: &Requester,
    tenant: Option<&Namespace>,
    request: PlanRequest,
    admission: impl Send + 'static,
) -> Result<Preview, HttpError> {
    super::frameworks::wait_for_built_ins(&kernel).await?;
    let (candidates, compiling) = candidates(&kernel, who, &request).await;
    let tenant_permit = match tenant {
        Some(tenant) => TENANT_RUNNING
            .for_namespace(tenant)
            .acquire_owned()
            .await
            .ok(),
        None => None,
    };
    let permits = (tenant_permit, RUNNING.acquire().await);
    read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    // A compiler would inherit the low priority and could miss its deadline.
    let low_priority = compiling.is_none();
    let (handle, reader) = (kernel.clone(), tenant.cloned());
    let result = run_on_thread(low_priority, move |is_cancelled| {
        let _held = (compiling, permits);
        let (state, host) = (kernel.state(), kernel.host());
        let (now, wall) = (kernel.now(), kernel.wall());
        preview(
            &state,
            now,
            wall,
            host.as_ref(),
            &request,
            &candidates,
            is_cancelled,
        )
        .map(|it| {
            (
                it,
                PolicyImpact::new(Fork::new(&state, now, wall), &request, reader.as_ref()),
                admission,
            )
        })
    });
    let (mut preview, impact, _admission) = result
        .await?
        .map_err(|refusal| HttpError::from_refusal(StatusCode::CONFLICT, refusal))?;
    if let Some(impact) = impact {
        super::cut_connections::add_to(&mut preview, &handle, impact).await?;
    }
    Ok(preview)
}

/// Rejects references to other namespaces, which the fork's errors could reveal. The error is the
/// same whether or not the target exists.
fn ensure_within(
    kernel: &Kernel,
    request: &PlanRequest,
    namespace: &Namespace,
) -> Result<(), HttpError> {
    let set = request.objects.iter().map(|it| &it.key);
    let mut named = set.chain(&request.prune);
    if named.all(|key| key.namespace == *namespace)
        && kernel.state().is_source_visible(&request.source, namespace)
    {
        return Ok(());
    }
    let message =
        format!("the preview refers to an object or a source outside namespace \"{namespace}\"");
    let hint = "remove it, or use the cluster-wide reader role";
    Err(HttpError::new(
        StatusCode::FORBIDDEN,
        Code::Denied,
        message,
        hint,
    ))
}

/// Removes other namespaces from a preview, keeping only the number of their stopped tasks.
fn redact(preview: &mut Preview, namespace: &Namespace) {
    for step in &mut preview.steps {
        let before = step.stops.len();
        step.stops.retain(|it| it.workload.namespace == *namespace);
        preview.other_stops += (before - step.stops.len()) as u64;
        step.launches
            .retain(|it| it.workload.namespace == *namespace);
        step.statuses
            .retain(|it| it.workload.namespace == *namespace);
    }
    preview.steps.retain(|step| {
        !(step.launches.is_empty() && step.stops.is_empty() && step.statuses.is_empty())
    });
    preview
        .waiting
        .retain(|it| it.workload.namespace == *namespace);
    for waiting in &mut preview.waiting {
        if !TENANT_SAFE_REASONS.contains(&waiting.reason.as_str()) {
            waiting.message =
                "its tasks are pending; the details need the cluster-wide reader role".to_owned();
        }
    }
}

fn admit_tenant(namespace: &Namespace) -> Result<OwnedSemaphorePermit, HttpError> {
    TENANT_ADMITTED
        .for_namespace(namespace)
        .try_acquire_owned()
        .map_err(|_| {
            let message = format!("this tenant has {MAX_PER_TENANT} previews running or queued");
            let status = StatusCode::SERVICE_UNAVAILABLE;
            HttpError::new(status, Code::Unavailable, message, "retry in a moment")
        })
}

fn admit() -> Result<SemaphorePermit<'static>, HttpError> {
    ADMITTED.try_acquire().map_err(|_| {
        let message = format!("{MAX_ADMITTED} previews are running or queued");
        let status = StatusCode::SERVICE_UNAVAILABLE;
        HttpError::new(status, Code::Unavailable, message, "retry in a moment")
    })
}

/// Sets a cancellation flag when dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs work on a dedicated thread, because a lowered priority cannot be raised again. The flag is
/// set when the client disconnects or the work times out.
pub(crate) async fn run_on_thread<T: Send + 'static>(
    low_priority: bool,
    work: impl FnOnce(Arc<AtomicBool>) -> T + Send + 'static,
) -> Result<T, HttpError> {
    let (answer, answered) = oneshot::channel();
    let waiting = CancelOnDrop::default();
    let is_cancelled = Arc::clone(&waiting.0);
    let thread = std::thread::Builder::new().name("preview".to_owned());
    let spawned = thread.spawn(move || {
        // On other systems, the nice value applies to the whole process.
        if low_priority && cfg!(target_os = "linux") {
            let _ = rustix::process::nice(NICENESS);
        }
        let _ = answer.send(work(is_cancelled));
    });
    spawned.map_err(|error| {
        HttpError::unavailable(format!("cannot start a thread for the preview: {error}"))
    })?;
    let late =
        |_| HttpError::unavailable(format!("the preview timed out after {PREVIEW_TIMEOUT:?}"));
    let answer = timeout(PREVIEW_TIMEOUT, answered).await.map_err(late)?;
    answer.map_err(|_| HttpError::unavailable("the preview has failed"))
}

/// Reads the stored components of a preview's Frameworks. They may need compiling, so this is
/// limited to operators and, through the permit, to one preview at a time.
async fn candidates(
    kernel: &Kernel,
    who: &Requester,
    request: &PlanRequest,
) -> (Candidates, Option<SemaphorePermit<'static>>) {
    static COMPILING: Semaphore = Semaphore::const_new(1);
    let state = kernel.state();
    let allowed = kernel
        .rules(&state)
        .authorize(who, &[Role::Operator], &AccessScope::ClusterWide);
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
    let named: Vec<_> = named.take(MAX_CANDIDATES).collect();
    let permit = match named.is_empty() {
        true => None,
        false => COMPILING.acquire().await.ok(),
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
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_namespaced_preview_hides_other_namespaces_and_counts_their_preemptions() {
        let web = json!({"kind": "Service", "namespace": "shop", "name": "web"});
        let vault = json!({"kind": "Service", "namespace": "bank", "name": "vault"});
        let stop =
            json!({"workload": vault, "task": "vault.0", "id": "tsk_3", "reason": "replaced"});
        let launch =
            |of: &Value| json!({"workload": of, "task": "a.0", "agent": "agt_1", "generation": 1});
        let status =
            json!({"workload": vault, "health": "Degraded", "rollout": "complete", "message": ""});
        let waits = |of: &Value| json!({"workload": of, "reason": "MakesRoom", "message": "bank/vault is preempted"});
        let first = json!({"step": 1, "launches": [], "stops": [stop], "statuses": [status]});
        let second = json!({"step": 2, "launches": [launch(&web), launch(&vault)], "stops": []});
        let preview = json!({"index": 1, "truncated": false, "steps": [first, second],
            "waiting": [waits(&web), waits(&vault)]});
        let mut preview: Preview = serde_json::from_value(preview).unwrap();
        redact(&mut preview, &"shop".parse().unwrap());
        let reported = json!(preview).to_string();
        assert!(
            !reported.contains("bank") && !reported.contains("vault"),
            "{reported}"
        );
        let launches: Vec<usize> = preview.steps.iter().map(|it| it.launches.len()).collect();
        assert_eq!(launches, [1]);
        assert_eq!((preview.other_stops, preview.waiting.len()), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_preview_is_cancelled_after_90_seconds() {
        let (began, (end, ended)) = (tokio::time::Instant::now(), std::sync::mpsc::channel());
        let endless = run_on_thread(false, move |is_cancelled| {
            while !is_cancelled.load(Ordering::Relaxed) {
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
    async fn only_the_preview_thread_has_low_priority() {
        let own = || getpriority_process(None).unwrap();
        let before = own();
        let lower = (before + NICENESS).min(19);
        assert_eq!(run_on_thread(true, move |_| own()).await.ok(), Some(lower));
        assert_eq!(
            run_on_thread(false, move |_| own()).await.ok(),
            Some(before)
        );
        assert_eq!(own(), before);
    }

    #[test]
    fn a_tenant_shares_one_limit_with_its_child_namespaces_only() {
        let admit = |namespace: &str| admit_tenant(&namespace.parse().unwrap()).ok();
        let mut permits: Vec<_> = (0..MAX_ADMITTED)
            .filter_map(|it| admit(&format!("busy/n{it}")))
            .collect();
        assert_eq!(permits.len(), MAX_PER_TENANT);
        assert!(admit("busy").is_none() && admit("quiet").is_some());
        permits.pop();
        assert!(admit("busy").is_some());
    }
}
