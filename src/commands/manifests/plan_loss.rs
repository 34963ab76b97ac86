//! `kelson plan --lose`: previews the loss of nodes.

use anyhow::Result;
use kelson_model::loss::{LossPreview, LossRequest};
use kelson_model::text::pluralize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, Progress, Table, age, now, print, sanitize};

/// Maximum number of nodes that the summary names.
const MAX_NAMES: usize = 10;

pub(super) async fn run(selectors: &[String], exit_code: bool, context: &Context) -> Result<Exit> {
    if context.common.output.format().is_none() {
        let failure = Failure::usage("`kelson plan --lose` does not print this format");
        return Err(failure.with_hint("use -o table, json or yaml").into());
    }
    let client = context.client().await?;
    let request = LossRequest {
        lose: selectors.to_vec(),
    };
    let _progress = Progress::start("Planning");
    let preview: LossPreview = client.post_as("/v1/plan/loss", &request).await?;
    print(context.format(), &preview, |_| {
        render(&preview, context.palette())
    })?;
    Ok(match exit_code && !preview.tolerated {
        true => Exit::CheckFailed,
        false => Exit::Success,
    })
}

fn render(preview: &LossPreview, palette: Palette) -> String {
    let mut names: Vec<&str> = preview
        .agents
        .iter()
        .take(MAX_NAMES)
        .map(|it| it.name.as_str())
        .collect();
    names.extend((preview.agents.len() > MAX_NAMES).then_some("…"));
    names.extend(preview.agents.is_empty().then_some("members only"));
    let count = pluralize(preview.agents.len() as u64, "agent");
    let mut sections = vec![format!(
        "Loss of {count}: {}\n",
        sanitize(&names.join(", "))
    )];
    if !preview.workloads.is_empty() {
        sections.push(workloads(preview).render(palette));
    }
    if !preview.volumes.is_empty() {
        let table = volumes(preview).render(palette);
        sections.push(format!("These volumes would be lost:\n{table}"));
    }
    sections.push(format!("{}\n", findings(preview).join("\n")));
    sections.join("\n")
}

fn workloads(preview: &LossPreview) -> Table {
    let mut table = Table::new(["NAMESPACE", "WORKLOAD", "LOST", "REPLACED", "OUTAGE", "WHY"]);
    for it in &preview.workloads {
        let outage = match (it.stays_down, it.down) {
            (true, _) => "stays down",
            (false, true) => "until replaced",
            (false, false) => "none",
        };
        table.push([
            it.namespace.as_str().into(),
            format!("{}/{}", it.kind, it.name).into(),
            format!("{} of {}", it.lost, it.tasks).into(),
            it.replaced.to_string().into(),
            outage.into(),
            it.message.as_str().into(),
        ]);
    }
    table
}

fn volumes(preview: &LossPreview) -> Table {
    let mut table = Table::new([
        "NAMESPACE",
        "SLOT",
        "VOLUME",
        "NODE",
        "SURVIVING PEERS",
        "LAST BACKUP",
    ]);
    for it in &preview.volumes {
        let agent = preview.agents.iter().find(|agent| agent.id == it.agent);
        table.push([
            it.namespace.as_str().into(),
            format!("{}/{}.{}", it.kind, it.workload, it.slot).into(),
            it.name.as_str().into(),
            agent.map_or(&it.agent, |agent| &agent.name).as_str().into(),
            it.surviving_peers.to_string().into(),
            it.last_backup
                .as_ref()
                .map_or("none".to_owned(), |at| format!("{} ago", age(at, now())))
                .into(),
        ]);
    }
    table
}

fn findings(preview: &LossPreview) -> Vec<String> {
    let (quorum, mut lines) = (&preview.quorum, Vec::new());
    if !quorum.down.is_empty() {
        lines.push(format!(
            "Quorum {}: {} of {} down ({}).",
            if quorum.lost { "is lost" } else { "holds" },
            quorum.down.len(),
            pluralize(quorum.voters as u64, "voting member"),
            sanitize(&quorum.down.join(", "))
        ));
    }
    if !quorum.unknown.is_empty() {
        let names = quorum.unknown.join(", ");
        lines.push(format!(
            "Members on unknown nodes, assumed to survive: {}.",
            sanitize(&names)
        ));
    }
    if !preview.routes_lost.is_empty() {
        let names = preview.routes_lost.join(", ");
        lines.push(format!(
            "Routes that lose their last ingress: {}.",
            sanitize(&names)
        ));
    }
    let verdicts = [
        (
            preview.ingress_lost,
            "Every ingress is lost: no Route is served.",
        ),
        (
            preview.truncated,
            "The simulation stopped early, so more tasks may be replaced.",
        ),
        (
            quorum.uncertain,
            "The quorum depends on those members: add --lose member=NAME for each that fails too.",
        ),
        (
            preview.tolerated && quorum.uncertain,
            "The cluster tolerates this loss only if the quorum holds.",
        ),
        (
            preview.tolerated && !quorum.uncertain,
            "The cluster tolerates this loss.",
        ),
        (
            !preview.tolerated,
            "The cluster does not tolerate this loss.",
        ),
    ];
    lines.extend(
        verdicts
            .into_iter()
            .filter(|it| it.0)
            .map(|it| it.1.to_owned()),
    );
    lines
}
