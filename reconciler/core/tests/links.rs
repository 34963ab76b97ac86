//! A linked directory stops pruning only if it hides the manifest of a live object.

use kelson_reconciler_core::manifest::SkippedPath;

use crate::support::plans::{deletions, plan_in, services};
use crate::support::{accepted_all, load_commit, service};

#[test]
fn an_object_that_moved_behind_a_link_is_kept() {
    let (a, web) = (service("a"), service("web"));
    let observed = accepted_all(&load_commit(&[
        ("a.yaml", a.as_bytes()),
        ("apps/web.yaml", web.as_bytes()),
    ]));
    for (link, is_kept) in [
        (SkippedPath::new("apps", []), true),
        (SkippedPath::new("shared", [web]), true),
        (SkippedPath::new("app", [service("other")]), false),
    ] {
        let mut loaded = services(&["a"]);
        loaded.links.push(link);
        let plan = plan_in(&loaded, &observed, &[], false);
        assert_eq!(deletions(&plan).is_empty(), is_kept);
        assert_eq!(
            plan.report
                .iter()
                .any(|it| it.message.contains("symbolic link")),
            is_kept
        );
    }
}
