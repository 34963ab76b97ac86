//! Starts the reconciler with each of a member's terms as leader.

use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::Kernel as Member;
use kelson_kernel::WatchdogHandle;
use kelson_kernel::leader::{LeaderLoop, LeaderLoopResult};
use kelson_model::principal::Principal;
use kelson_reconciler::client::{GrpcKernel, KernelPort};
use kelson_reconciler::{ReconcilerConfig, ReconcilerHooks, report_blocked, run_reconciler};
use kelson_trust::Dialer;
use tokio::sync::watch;

use crate::declared_sources;
use crate::validator::FrameworkValidator;

/// The retry interval for a repository that cannot be opened.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// The leader loops that sync the declared sources and the `--repo` repository. They are ordinary
/// clients of this kernel, except that they share its sandbox. `warn` receives messages for
/// the user.
pub fn leader_loops(
    local: Option<ReconcilerConfig>,
    own: &Dialer,
    warn: fn(String),
) -> Vec<LeaderLoop> {
    let local_loop = local.clone().map(|config| {
        if let Err(error) = config.open() {
            tracing::warn!(%error, "--repo is not synced while this member is the leader");
        }
        let own = own.clone();
        LeaderLoop::new("reconciler", move |term| {
            sync_local_source(term.kernel().clone(), config.clone(), own.clone(), warn)
        })
    });
    let (config, dialer) = (local.clone(), own.clone());
    let image_loop = LeaderLoop::new("image updates", move |term| {
        crate::image_updates::update_images(term, config.clone(), dialer.clone())
    });
    let own = own.clone();
    let declared_loop = LeaderLoop::new("sources", move |term| {
        let home = declared_sources::remote_directories(term.kernel());
        declared_sources::sync_declared_sources(term, home, local.clone(), own.clone(), warn)
    });
    local_loop
        .into_iter()
        .chain([declared_loop, image_loop])
        .collect()
}

/// The hooks that connect a sync loop to this member.
pub(super) fn hooks(
    member: &Member,
    watchdog: WatchdogHandle,
    warn: fn(String),
) -> ReconcilerHooks {
    ReconcilerHooks {
        validator: Arc::new(FrameworkValidator::new(member.clone())),
        images: Arc::new(super::image_port::MemberImages(member.clone())),
        compare_options: kelson_package_manager::immutable_options,
        receiver_failures: member.receiver_failures().subscribe(),
        image_warnings: member.image_warnings().subscribe(),
        on_note: Arc::new(warn),
        on_heartbeat: Arc::new(move |doing, limit| watchdog.working(doing, limit)),
        ..ReconcilerHooks::default()
    }
}

/// Syncs the `--repo` repository. Failing to open it does not stop the member: if all members had
/// that problem, each new leader would exit until quorum is lost.
async fn sync_local_source(
    member: Member,
    config: ReconcilerConfig,
    own: Dialer,
    warn: fn(String),
) -> LeaderLoopResult {
    let port: Arc<dyn KernelPort> = Arc::new(GrpcKernel::new(own, Principal::reconciler()));
    let mut hooks = hooks(&member, member.watchdog().register("reconciler"), warn);
    let fault = watch::Sender::new(None);
    let (last_error, cleared, on_beat) = (fault.subscribe(), fault.clone(), hooks.on_heartbeat);
    member
        .watchdog()
        .set_check("reconciler", move || last_error.borrow().clone());
    // The first watchdog beat shows that the repository is open.
    hooks.on_heartbeat = Arc::new(move |doing, limit| {
        cleared.send_replace(None);
        on_beat(doing, limit);
    });
    // Until then, the built-in kinds are unknown and every manifest would be invalid.
    built_in_loaded(&member).await;
    loop {
        let (shared, hooks) = (Arc::clone(&port), hooks.clone());
        let ended = run_reconciler(config.clone(), shared, hooks, std::future::pending()).await;
        let Err(error) = ended else {
            return Err("it stopped unexpectedly".to_owned());
        };
        fault.send_replace(Some(error.to_string()));
        report_blocked(&*port, &config.source, error.to_string()).await;
        tokio::time::sleep(REOPEN_INTERVAL).await;
    }
}

/// Waits until every built-in framework is active or has failed.
pub(super) async fn built_in_loaded(member: &Member) {
    let names = member.config().built_in.iter();
    let names: Vec<String> = names.map(|framework| framework.name.clone()).collect();
    let mut states = member.watch();
    let loaded = states.wait_for(|state| {
        names.iter().all(|name| {
            state.frameworks.values().any(|framework| {
                let is_settled = framework.component.is_some() || framework.fault.is_some();
                framework.is_built_in && framework.key.name == *name && is_settled
            })
        })
    });
    if loaded.await.is_err() {
        tracing::debug!("the log has stopped");
    }
}
