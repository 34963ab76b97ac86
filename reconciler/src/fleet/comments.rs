//! Derives the comments on a fleet's pull requests from the state of its instances.

use std::collections::BTreeMap;

use kelson_model::declared::source_name;
use kelson_model::id::Revision;
use kelson_model::object::{Health, Namespace, ObjectKey};
use kelson_model::route::{ROUTE, RouteSpec};
use kelson_model::source::Fault;
use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::{
    BranchSelection, Candidate, Fleet, pull_request_branch, pull_request_number,
};
use kelson_reconciler_core::review::{Preview, PreviewComments, PreviewState};

use super::pull_requests::Comments;
use crate::observed::mirror::Mirror;

/// The comments of the requests that have an instance or are about to, and of the others with the
/// label. Without a label, a request that has never had an instance gets none.
pub(super) fn comments(
    (source, fleet): (&str, &Fleet),
    (candidates, selection): (&BTreeMap<u64, Candidate>, &BranchSelection),
    mirror: &Mirror,
    now: WallTime,
) -> Comments {
    let names = PreviewComments {
        fleet: source,
        label: fleet.label(),
    };
    let live = mirror.instances_of(source).map(|it| &it.1.instance);
    let instances = live.chain(&selection.instances).filter_map(|it| {
        let number = pull_request_number(it.branch()?)?;
        Some((number, (fleet.key_of(&it.name), it.revision.as_ref()?)))
    });
    let instances: BTreeMap<u64, (ObjectKey, &Revision)> = instances.collect();
    let mut comments = Comments::new();
    for (number, (key, revision)) in &instances {
        let name = source_name(key);
        comments.insert(
            *number,
            names.deployed(&preview(&name, revision, mirror, now)),
        );
    }
    for (number, candidate) in candidates.iter().filter(|_| names.label.is_some()) {
        let text = comments.entry(*number).or_insert_with(|| {
            let reason = selection.omitted.get(&pull_request_branch(*number));
            names.absent(reason.map(String::as_str))
        });
        let deployed = instances.get(number).map(|it| it.1);
        let allowed = candidate.approved.as_ref().or(deployed);
        if let Some(head) = candidate
            .fork_head
            .as_ref()
            .filter(|it| Some(*it) != allowed)
        {
            text.push_str(&names.unapproved(head));
        }
    }
    comments
}

fn preview<'a>(
    source: &'a str,
    revision: &'a Revision,
    mirror: &'a Mirror,
    now: WallTime,
) -> Preview<'a> {
    let record = mirror.source(source);
    let read = record.filter(|it| it.observed.as_ref() == Some(revision));
    let errors = read.into_iter().flat_map(|it| &it.errors);
    let mut errors: Vec<&Fault> = errors.filter(|it| it.is_blocking()).collect();
    let applied = record.filter(|it| it.applied.as_ref() == Some(revision));
    let is_blocked = record.is_some_and(|it| it.pinned(now).is_some())
        || read.is_some_and(|it| it.held.is_some());
    let state = match applied.map(|it| it.health()) {
        _ if !errors.is_empty() => PreviewState::Failed,
        _ if is_blocked => PreviewState::Blocked,
        Some(Health::Healthy) => PreviewState::Ready,
        Some(Health::Degraded) => PreviewState::Failed,
        Some(_) | None => PreviewState::Deploying,
    };
    // The others describe the cluster, which the readers of a pull request may not see.
    errors.retain(|it| !it.file.is_empty());
    let first = ObjectKey::new(ROUTE, Namespace::lower_bound(), "");
    let objects = mirror.objects().range(first..).map(|it| it.1);
    let routes = objects.take_while(|it| it.key.kind == ROUTE);
    let routes = routes.filter(|it| it.source.as_deref() == Some(source));
    Preview {
        source,
        revision,
        state,
        routes: Vec::from_iter(routes.filter_map(|it| RouteSpec::from_spec(&it.spec).ok())),
        errors,
    }
}
