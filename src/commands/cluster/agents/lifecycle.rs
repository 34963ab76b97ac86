//! Drains, cordons and resumes agents, marks them as gone, and sets the loss limit.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::quantity::Millis;
use kelson_model::report::TaskRow;
use kelson_model::request::{
    CordonAgent, DeclareGone, DrainAgent, Request, ResetLossLimit, ResumeAgent, SetLossLimit,
};
use kelson_model::text::pluralize;
use kelson_model::view::{AgentResult, AgentView, List};

use crate::commands::options::agent::find_agent;
use crate::commands::options::lists::TaskFilter;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, eprint_line, print, sanitize};

/// Maximum number of tasks listed by name.
const MAX_LISTED_TASKS: usize = 20;

/// The arguments of `drain`.
#[derive(Debug, Args)]
pub(super) struct Drain {
    /// Agent ID (agt_2) or unique name
    agent: String,
    /// Stop remaining tasks after this duration [default: wait indefinitely]
    #[arg(long, value_name = "DURATION")]
    deadline: Option<Millis>,
    /// Reason to record
    #[arg(
        long,
        default_value = "",
        hide_default_value = true,
        value_name = "TEXT"
    )]
    reason: String,
    /// Also move its volumes to other agents, with their tasks; exit with 1 if one cannot move
    #[arg(long)]
    move_volumes: bool,
    /// Wait until the agent has no running tasks; exit with 1 if it is resumed first
    #[arg(long)]
    wait: bool,
}

/// The arguments of `resume`.
#[derive(Debug, Args)]
pub(crate) struct Resume {
    /// Agent ID (agt_2) or unique name
    agent: String,
}

impl Resume {
    pub(crate) async fn run(&self, context: &Context) -> Result<Exit> {
        AgentAdmin::new(context).await?.resume(self).await
    }
}

/// The arguments of `cordon`.
#[derive(Debug, Args)]
pub(crate) struct Cordon {
    /// Agent ID (agt_2) or unique name
    agent: String,
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl Cordon {
    pub(crate) async fn run(&self, context: &Context) -> Result<Exit> {
        AgentAdmin::new(context).await?.cordon(self).await
    }
}

/// The arguments of `gone`.
#[derive(Debug, Args)]
pub(super) struct Gone {
    /// Agent ID (agt_2) or unique name
    agent: String,
    /// Proceed even if tasks may still be running
    #[arg(long)]
    yes: bool,
}

/// The arguments of `limit`.
#[derive(Debug, Args)]
pub(super) struct Limit {
    /// Percentage of all agents, such as 25, or `default` to remove the limit
    #[arg(value_name = "PERCENT", value_parser = parse_limit)]
    percent: LimitValue,
}

/// A percentage, or none for the default. The alias keeps clap from making the argument optional.
type LimitValue = Option<u32>;

fn parse_limit(text: &str) -> Result<LimitValue, &'static str> {
    let percent = (text != "default").then(|| text.parse()).transpose();
    percent.map_err(|_| "expected a percentage such as 25, or `default`")
}

/// Submits administrative changes to agents.
pub(super) struct AgentAdmin<'a> {
    client: Client,
    context: &'a Context,
}

impl<'a> AgentAdmin<'a> {
    pub(super) async fn new(context: &'a Context) -> Result<Self> {
        let client = context.client().await?;
        Ok(Self { client, context })
    }

    pub(super) async fn drain(&self, drain: &Drain) -> Result<Exit> {
        let (id, tasks) = self.find(&drain.agent).await?;
        let request = DrainAgent {
            agent: id,
            reason: drain.reason.clone(),
            deadline: drain.deadline,
        };
        self.client.submit(Request::DrainAgent(request)).await?;
        if drain.move_volumes {
            crate::commands::workloads::transfers::evacuate(&self.client, id, drain.wait).await?;
        }
        if drain.wait {
            self.wait_until_empty(id).await?;
        }
        let left = if drain.wait { 0 } else { tasks.len() };
        self.print_result(id, true, &tasks, || match left {
            0 => format!("{id} is drained: it has no tasks\n"),
            left => format!(
                "{id} is draining: {} to move; `kelson agents` shows the progress\n",
                count(left)
            ),
        })
    }

    pub(super) async fn cordon(&self, cordon: &Cordon) -> Result<Exit> {
        let (agent, tasks) = self.find(&cordon.agent).await?;
        let reason = cordon.reason.clone().unwrap_or_default();
        self.client
            .submit(Request::CordonAgent(CordonAgent { agent, reason }))
            .await?;
        self.print_result(agent, true, &tasks, || {
            format!("{agent} is cordoned: it gets no new tasks until `kelson uncordon {agent}`\n")
        })
    }

    pub(super) async fn resume(&self, resume: &Resume) -> Result<Exit> {
        let (agent, tasks) = self.find(&resume.agent).await?;
        let request = Request::ResumeAgent(ResumeAgent { agent });
        self.client.submit(request).await?;
        self.print_result(agent, true, &tasks, || {
            format!("{agent} accepts new tasks\n")
        })
    }

    /// Lists the tasks that may still be running, and requires `--yes` to mark them lost.
    pub(super) async fn gone(&self, gone: &Gone) -> Result<Exit> {
        let (agent, tasks) = self.find(&gone.agent).await?;
        if !tasks.is_empty() {
            eprint_line(&loss_warning(agent, &tasks));
        }
        if !tasks.is_empty() && !gone.yes {
            eprint_line(&format!(
                "nothing was changed; run `kelson agents gone {agent} --yes` to remove {agent} \
                 permanently"
            ));
            self.print_result(agent, false, &tasks, String::new)?;
            return Ok(Exit::CheckFailed);
        }
        let request = Request::DeclareGone(DeclareGone { agent });
        self.client.submit(request).await?;
        self.print_result(agent, true, &tasks, || {
            format!("{agent} is gone; {} marked lost\n", count(tasks.len()))
        })
    }

    pub(super) async fn limit(&self, limit: &Limit) -> Result<Exit> {
        let Some(percent) = limit.percent else {
            let answer = ResetLossLimit {};
            self.client
                .submit(Request::ResetLossLimit(answer.clone()))
                .await?;
            print(self.context.format(), &answer, |_| {
                "the loss limit is removed: a mass failure is healed at a limited rate\n".to_owned()
            })?;
            return Ok(Exit::Success);
        };
        let answer = SetLossLimit { percent };
        let request = Request::SetLossLimit(answer.clone());
        self.client.submit(request).await?;
        print(self.context.format(), &answer, |_| {
            format!(
                "up to {percent}% of the agents may be lost at once and have their tasks replaced\n"
            )
        })?;
        Ok(Exit::Success)
    }

    /// Resolves an agent, and returns it with its live tasks.
    async fn find(&self, name: &str) -> Result<(AgentId, Vec<TaskRow>)> {
        let agent = find_agent(&self.client, name).await?;
        let tasks = TaskFilter::live_on(&agent.id).fetch(&self.client).await?;
        Ok((agent.id.parse()?, tasks.items))
    }

    async fn agents(&self) -> Result<Vec<AgentView>> {
        let list: List<AgentView> = self.client.get_as("/v1/agents", &[]).await?;
        Ok(list.items)
    }

    /// Waits until nothing runs on an agent any more.
    async fn wait_until_empty(&self, id: AgentId) -> Result<()> {
        // Start the watch before the first read, so that no change is missed.
        let mut changes = self.client.changes("agent,task", None).await?;
        let _progress = Progress::start(&format!("Draining {id}"));
        let mut last_reported = None;
        while changes.changed().await? {
            let agents = self.agents().await?;
            let Some(agent) = agents.iter().find(|agent| agent.id == id.to_string()) else {
                return Ok(());
            };
            if agent.tasks == 0 {
                return Ok(());
            }
            if agent.drain.is_none() {
                let message = format!("the drain of {id} was cancelled: the agent was resumed");
                return Err(Failure::new(Exit::CheckFailed, message).into());
            }
            if last_reported != Some((agent.tasks, agent.state)) {
                last_reported = Some((agent.tasks, agent.state));
                let away = match agent.state {
                    AgentState::Ready => "",
                    AgentState::Unreachable | AgentState::Gone => "; it cannot be reached",
                };
                eprint_line(&format!(
                    "{} left on {id}{away}",
                    pluralize(agent.tasks, "task")
                ));
            }
        }
        Err(self.client.stream_closed().into())
    }

    fn print_result(
        &self,
        agent: AgentId,
        done: bool,
        tasks: &[TaskRow],
        text: impl Fn() -> String,
    ) -> Result<Exit> {
        let answer = AgentResult {
            agent: agent.to_string(),
            done,
            tasks: tasks.iter().map(|task| task.id.clone()).collect(),
        };
        print(self.context.format(), &answer, |_| text())?;
        Ok(Exit::Success)
    }
}

fn count(tasks: usize) -> String {
    pluralize(u64::try_from(tasks).unwrap_or(u64::MAX), "task")
}

/// Describes what happens to the tasks of an agent that is marked as gone.
fn loss_warning(agent: AgentId, tasks: &[TaskRow]) -> String {
    let mut lines = vec![format!(
        "{} on {agent} may still be running. They will be marked lost and replaced immediately; \
         if {agent} reconnects, it stops the old tasks:",
        count(tasks.len())
    )];
    let shown = tasks.iter().take(MAX_LISTED_TASKS);
    lines.extend(shown.map(|task| {
        let name = sanitize(&task.name);
        format!(
            "  - {name} ({}) of {}",
            task.id,
            sanitize(&task.workload.to_string())
        )
    }));
    let more = tasks.len().saturating_sub(MAX_LISTED_TASKS);
    if more > 0 {
        lines.push(format!("  and {more} more"));
    }
    lines.join("\n")
}
