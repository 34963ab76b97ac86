//! Object records for unit tests.

use kelson_model::id::Index;
use kelson_model::object::{Lifecycle, Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::spec::Spec;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::object::{Object, Status};

/// A Service in its first generation, without task templates.
pub(crate) fn object(spec: Spec) -> Object {
    Object {
        key: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
        labels: Default::default(),
        lifecycle: Lifecycle::default(),
        origin: None,
        desired: Some(spec.digest()),
        spec,
        source: None,
        revision: None,
        generation: 1,
        generation_since: ClusterTime(0),
        workload: None,
        history: Default::default(),
        good_generation: 0,
        quarantine: None,
        rollback: None,
        scale: None,
        status: Status::default(),
        changed_by: Principal::reconciler(),
        changed_at: WallTime(0),
        is_removed: false,
        by_hand: None,
        written: None,
        row_changed: Index(0),
    }
}
