//! `kelson rebalance`: lists and moves tasks that would be better placed on another agent.

use anyhow::Result;
use clap::Args;
use kelson_model::id::TaskId;
use kelson_model::moves::Move;
use kelson_model::request::{MoveTasks, Request};
use kelson_model::view::List;

use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Palette, Table, eprint_line, print};

/// The arguments of `rebalance`.
#[derive(Debug, Args)]
pub(crate) struct Rebalance {
    /// Only show what would move
    #[arg(long)]
    plan: bool,
    /// Exit with 1 when something would move
    #[arg(long, requires = "plan")]
    exit_code: bool,
    /// Maximum number of tasks to move, up to 200
    #[arg(long, default_value_t = 20, value_name = "TASKS")]
    most: u32,
    /// Consolidate packed tasks to empty agents, instead of relieving full agents
    #[arg(long)]
    empty: bool,
}

pub(crate) async fn run(arguments: &Rebalance, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (max_tasks, empty) = (arguments.most.to_string(), arguments.empty.to_string());
    let query = [("most", max_tasks.as_str()), ("empty", empty.as_str())];
    let list: List<Move> = client.get_as("/v1/rebalance", &query).await?;
    let has_moves = !list.items.is_empty();
    if has_moves && !arguments.plan {
        let ids = list.items.iter().map(|it| it.task.parse::<TaskId>());
        let tasks = ids.collect::<Result<Vec<_>, _>>()?;
        let request = Request::MoveTasks(MoveTasks { tasks });
        client.submit(request).await?;
    }
    print(context.format(), &list, |_| table(&list, context.palette()))?;
    eprint_line(match (has_moves, arguments.plan) {
        (false, _) => "no task would benefit from a move",
        (true, true) => "nothing was changed; run `kelson rebalance` to move them",
        (true, false) => {
            "tasks move according to each workload's update policy; check progress with `kelson \
             tasks`"
        }
    });
    let has_failed = has_moves && arguments.exit_code;
    Ok(if has_failed {
        Exit::CheckFailed
    } else {
        Exit::Success
    })
}

fn table(list: &List<Move>, palette: Palette) -> String {
    let mut table = Table::new(["TASK", "NAME", "NAMESPACE", "FROM", "TO", "WHY"]);
    for one in &list.items {
        table.push([
            one.task.as_str().into(),
            one.name.as_str().into(),
            one.workload.namespace.as_str().into(),
            one.from.as_str().into(),
            one.to.as_str().into(),
            one.message.as_str().into(),
        ]);
    }
    table.render(palette)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn each_task_is_shown_with_where_it_goes_and_why() {
        let list = serde_json::from_value(json!({
            "apiVersion": "kelson/v1", "kind": "MoveList", "items": [{
                "task": "tsk_7", "name": "web.2", "from": "agt_1", "to": "agt_3",
                "workload": {"kind": "Service", "namespace": "shop", "name": "web"},
                "reason": "Fuller", "message": "agt_1 is 90% full, and agt_3 5%",
            }],
        }));
        assert_eq!(
            table(&list.unwrap(), Palette::plain()),
            "\
TASK   NAME   NAMESPACE  FROM   TO     WHY
tsk_7  web.2  shop       agt_1  agt_3  agt_1 is 90% full, and agt_3 5%
"
        );
    }
}
