//! The part of `kelson plan` about Environments that would move to another cluster.

use kelson_api_client::Client;
use kelson_model::cluster_move::{MOVE_PATH, MovePreview};
use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, source_name};
use kelson_model::source::Fault;
use kelson_reconciler::Draft;

const HINT: &str = "see docs/gitops/clusters.md";

/// A warning for each move, with its size, and one for each thing that it would wait for.
pub(super) async fn warnings(draft: &Draft, client: &Client) -> Vec<Fault> {
    let mut warnings = Vec::new();
    for (file, source, to) in changed_clusters(draft) {
        let lines = describe(draft, client, &source, &to).await;
        let warning = |line: String| Fault::for_file(Code::SuspiciousValue, &file, line, HINT);
        warnings.extend(lines.into_iter().map(warning));
    }
    warnings
}

/// The file, the source name and the new `cluster` of each Environment that changes it.
fn changed_clusters(draft: &Draft) -> Vec<(String, String, String)> {
    let steps = draft.plan.all_steps();
    let steps = steps.filter(|it| it.object.kind == ENVIRONMENT);
    let changed = steps.filter_map(|step| {
        let field = step.fields.iter().find(|it| it.path == "/spec/cluster")?;
        let file = step.origin.as_ref().map(|it| it.file.clone());
        let to = field.after.as_ref()?.as_str()?.to_owned();
        Some((file.unwrap_or_default(), source_name(&step.object), to))
    });
    changed.collect()
}

async fn describe(draft: &Draft, client: &Client, source: &str, to: &str) -> Vec<String> {
    let Some(record) = draft.mirror.source(source) else {
        return Vec::new();
    };
    if let Some(from) = record.remote().map(|it| &it.cluster).filter(|it| *it != to) {
        return vec![format!(
            "{source} moves from \"{from}\" to \"{to}\"; plan with the context of \"{from}\" for \
             its size and what \"{to}\" lacks"
        )];
    }
    let is_fleet = draft.mirror.declaration(source).each.is_some();
    if is_fleet || record.is_remote() || record.applied.is_none() {
        return Vec::new();
    }
    let query = [("source", source), ("to", to)];
    let preview = match client
        .get_as::<Option<MovePreview>>(MOVE_PATH, &query)
        .await
    {
        Ok(Some(preview)) => preview,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![format!("cannot check the move of {source}: {error}")],
    };
    let size = preview.describe_size();
    let head = format!("{source} moves to \"{to}\" with {size}, and stops briefly for that");
    let obstacles = preview.obstacles.iter();
    let obstacles = obstacles.map(|it| format!("the move of {source} would wait: {it}"));
    [head].into_iter().chain(obstacles).collect()
}
