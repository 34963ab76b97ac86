#![expect(clippy::unwrap_used, reason = "tests")]

use serde_json::{Value, json};

use super::*;
use crate::testing::{Asked, Stage, working_task};
use crate::{Defined, Framework, Runner, Schedules, Slots, Spec, Task, TaskState, Work, Workload};

const AGENTS: u32 = 60;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Guard {
    update: Rolling,
}

impl Spec for Guard {
    const IS_PER_AGENT: bool = true;

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        Slots::per_agent(work).rolling(self.update).keep(work);
        Ok(())
    }
}

impl Defined for Guard {
    fn framework() -> Framework {
        Framework::new("guards", "1").kind::<Self>()
    }
}

fn task(id: u64, agent: u32, version: u64, now: u64) -> Task {
    Task {
        generation: version,
        template_id: version,
        slot: agent,
        agent,
        state_since: now,
        healthy_since: Some(now),
        ..working_task(id)
    }
}

/// Applies a turn's operations. Some are refused, and some tasks fail.
fn carry_out(asked: &Asked, wanted: &[u32], tasks: &[&Task], now: u64) -> Vec<(Task, bool)> {
    let mut rows = Vec::new();
    for mut task in tasks.iter().copied().cloned() {
        let is_ended = asked.kills.iter().any(|(id, _)| *id == task.id) && !now.is_multiple_of(7);
        let fails = task.is_live() && now < 60_000 && u64::from(task.slot) == now % 293;
        if asked.forgets.contains(&task.id) {
            rows.push((task, true));
        } else if is_ended || fails {
            (task.state, task.state_since) = (TaskState::Failed, now);
            rows.push((task, false));
        }
    }
    let new = |agent: &u32| (task(now + u64::from(*agent), *agent, 2, now), false);
    rows.extend(wanted.iter().map(new));
    rows
}

fn roll(update: Value) {
    let mut seats = <[(Runner<Schedules<Guard>>, Stage); 2]>::default();
    let row = Workload {
        id: 1,
        generation: 2,
        template_id: 2,
        ..Workload::default()
    };
    for (_, stage) in &mut seats {
        stage.names.insert(1, "guard".to_owned());
        stage
            .specs
            .insert((1, 2), json!({"update": update}).to_string());
        stage.suitable = (2..=AGENTS).map(|agent| (agent, agent != 9)).collect();
        stage.workloads = vec![row.clone()];
    }
    let old = |agent: u32| (task(agent.into(), agent, 1, 0), false);
    let (mut rows, mut said) = (Vec::from_iter((1..=AGENTS).map(old)), None);
    for now in (1000..300_000).step_by(1000) {
        let [sparing, whole] = seats.each_mut().map(|(runner, stage)| {
            stage.tasks.clone_from(&rows);
            stage.refusals = vec![crate::Refusal::default()];
            runner.turn(stage, now, 0, now).unwrap();
            stage.take()
        });
        assert_eq!(sparing, whole, "at {now}");
        // The first would stop all tasks if it read its agents again. The second checks every slot.
        let [(runner, first), (_, second)] = &mut seats;
        first.suitable.clear();
        second.workloads = vec![row.clone()];
        let wanted = Vec::from_iter(whole.demand.iter().flatten().filter_map(|it| it.agent));
        rows = carry_out(
            &whole,
            &wanted,
            &Vec::from_iter(runner.cluster().tasks()),
            now,
        );
        said = whole.statuses.last().cloned().or(said);
    }
    assert_eq!(said.unwrap().reason, "");
}

#[test]
fn a_rollout_looks_at_the_slots_that_move_and_asks_for_what_a_look_at_all_would() {
    roll(json!({"minHealthyTime": "2s"}));
    roll(json!({"minHealthyTime": "2s", "maxSurge": 2, "maxUnavailable": 1}));
    roll(json!({"maxUnavailable": "30%"}));
}
