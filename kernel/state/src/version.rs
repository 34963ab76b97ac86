//! The cluster version that this binary supports, and the checks against it.

use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::framework::Description;
use kelson_model::request::Refusal;
use kelson_model::template::list_pointer;

use crate::reply::refusal;
use crate::state::State;

/// The newest cluster version that this binary supports. A cluster adopts it once all members
/// support it. A member stops if its cluster has a newer one.
pub const CLUSTER_VERSION: u32 = if cfg!(feature = "next") { 6 } else { 5 };

/// Checks that a binary which supports versions up to `newest` can run in the cluster.
///
/// # Errors
/// The cluster version is higher.
pub fn ensure_supported(newest: u32, cluster_version: u32) -> Result<(), Refusal> {
    if cluster_version <= newest {
        return Ok(());
    }
    Err(binary_too_old(format!(
        "the cluster has version {cluster_version}, but this binary supports versions up to {newest}"
    )))
}

/// The error for data that only a newer binary supports.
pub fn binary_too_old(message: impl Into<String>) -> Refusal {
    let hint = "start the version that the other members run";
    refusal(Code::BinaryTooOld, message, hint)
}

/// Why a framework with template lists must wait until the cluster version is raised.
pub fn template_lists_unsupported(state: &State, description: &Description) -> Option<String> {
    let mut pointers = description.kinds.iter().flat_map(|kind| &kind.templates);
    let waits = !state.has(Feature::TemplateLists) && pointers.any(|it| list_pointer(it).is_some());
    let since = Feature::TemplateLists.since();
    waits.then(|| format!("it has lists of templates, which require cluster version {since}"))
}
