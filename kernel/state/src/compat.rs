//! What older cluster versions do in place of today's behaviour, so that their logs replay to the
//! same state.
//!
//! [`Feature`] lists what each version adds. Code that a version only adds is guarded in place, by
//! `state.has`. Where an older version does something else, the caller has today's rule and this
//! module the old one. No function here has any effect at the newest version.
//!
//! Rows are converted in `lifecycle/migrations.rs` when the version is raised, and completed in
//! `state/features.rs` when an old snapshot is read. `codec/spec_versions.rs` keeps a command that
//! needs a newer version out of the log.

use kelson_model::agent::{AgentDescription, Devices};
use kelson_model::declared::Tenancy;
use kelson_model::feature::Feature;
use kelson_model::overrides::Order;
use kelson_model::resources::CustomResources;
use kelson_model::spec::Spec;
use kelson_model::task::{ExitCause, TaskStatus};
use kelson_scheduler_api::RefusalRow;
use kelson_scheduler_api::refusal::RefusalDetails;

/// How many proven generations are retained without [`Feature::Releases`].
const RETAINED_PROVEN: usize = 3;

/// Removes the resources of an agent that the cluster version cannot store.
pub(crate) fn restrict_description(version: u32, description: &mut AgentDescription) {
    if !Feature::CustomResources.is_in(version) {
        description.devices = Devices::new();
        description.resources.custom = CustomResources::default();
    }
}

/// Removes the restarts and the exit cause of a status that the cluster version cannot store.
pub(crate) fn restrict_status(version: u32, status: &mut TaskStatus) {
    if !Feature::Restarts.is_in(version) {
        status.restarts = None;
    }
    if !Feature::MachineUnfit.is_in(version)
        && let Some(exit) = &mut status.exit
        && exit.cause == Some(ExitCause::MachineUnfit)
    {
        exit.cause = None;
    }
}

/// Removes the details of refusals, if the cluster version stores only their summaries.
pub(crate) fn restrict_refusals(version: u32, refusals: &mut [RefusalRow]) {
    if !Feature::RefusalDetails.is_in(version) {
        for row in refusals {
            row.details = RefusalDetails::default();
        }
    }
}

/// Rejects a Namespace with a field that members of the cluster version cannot read.
pub(crate) fn check_namespace_fields(version: u32, spec: &Spec) -> Result<(), String> {
    for (pointer, name, feature) in [
        ("/security", "security", Feature::TaskSecurity),
        ("/network", "network", Feature::NetworkPolicy),
        ("/security/grants", "/security/grants", Feature::Grants),
        (
            "/security/imageKeys",
            "/security/imageKeys",
            Feature::ImageKeys,
        ),
        ("/maxLimits", "/maxLimits", Feature::Limits),
    ] {
        if !feature.is_in(version) && spec.pointer(pointer).is_some() {
            return Err(format!("{name} needs cluster version {}", feature.since()));
        }
    }
    Ok(())
}

/// Removes the Route grants that an Environment inherits. It used to need its own.
pub(crate) fn restrict_tenancy(version: u32, mut tenancy: Tenancy) -> Tenancy {
    if !Feature::InheritedRouteGrants.is_in(version) {
        tenancy.revoke_inherited_routes();
    }
    tenancy
}

/// Whether the failure of an active component is ignored. It used to count only on probation.
pub(crate) fn ignores_component_failure(version: u32, is_on_probation: bool) -> bool {
    !Feature::FailingFrameworks.is_in(version) && !is_on_probation
}

/// The name in a certificate's event, if it is that of the record instead of its Route.
pub(crate) fn certificate_event_name(version: u32, record: &str) -> Option<&str> {
    (!Feature::CertificateEvents.is_in(version)).then_some(record)
}

/// Whether a team may change a cluster-wide operator's override. It used to be able to change the
/// suspension of one object.
pub(crate) fn team_may_change(version: u32, order: &Order) -> bool {
    !Feature::SourceTracking.is_in(version) && matches!(order, Order::Suspend(Some(_)))
}

/// Whether accepting a revision records the source's selection, if an older rule decides that. That
/// rule ignores pins, and before it nothing was recorded.
pub(crate) fn takes_selection(
    version: u32,
    is_new_revision: bool,
    is_prune_confirmed: bool,
) -> Option<bool> {
    (!Feature::SourceTracking.is_in(version)).then_some(
        Feature::SourceSelections.is_in(version) && (is_new_revision || is_prune_confirmed),
    )
}

/// Whether creating an object whose specification equals the initial, empty one counts as the
/// revert of a manual edit.
pub(crate) fn creation_can_be_revert(version: u32) -> bool {
    !Feature::Releases.is_in(version)
}

/// Whether a rollback cannot name a generation. The newest one used to be excluded.
pub(crate) fn excludes_undo_target(version: u32, target: u64, newest: u64) -> bool {
    !Feature::Releases.is_in(version) && target == newest
}

/// Whether a generation has no origin. Only those of workloads used to have one, and before that
/// none.
pub(crate) fn omits_origin(version: u32, is_workload: bool) -> bool {
    match is_workload {
        true => !Feature::WorkloadRecords.is_in(version),
        false => !Feature::Releases.is_in(version),
    }
}

/// What the retention of generations reads of one, in a cluster without releases.
pub(crate) struct RetentionCandidate {
    pub(crate) number: u64,
    /// The generation that it rolled back to.
    pub(crate) restores: Option<u64>,
    /// Whether a commit or a rollback created it, and it completed its rollout.
    pub(crate) is_proven: bool,
}

/// The generations that a cluster without releases retains beside the newest: the last proven ones
/// that no rollback has skipped. `None` if it has releases.
pub(crate) fn retained_generations(
    version: u32,
    newest_first: impl Iterator<Item = RetentionCandidate>,
) -> Option<Vec<u64>> {
    if Feature::Releases.is_in(version) {
        return None;
    }
    let mut newest = u64::MAX;
    let lineage = newest_first.filter(|it| {
        let is_kept = it.number <= newest;
        newest = newest.min(it.restores.unwrap_or(u64::MAX));
        is_kept
    });
    let proven = lineage.filter(|it| it.is_proven).take(RETAINED_PROVEN);
    Some(proven.map(|it| it.number).collect())
}
