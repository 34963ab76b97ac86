//! Which partition is computed next, and where. Nothing here knows of Kelson but that tasks have
//! numbers.
//!
//! A job is a list of stages. What a stage makes of one partition is a *block*, which stays in the
//! memory of the worker that has computed it. There is no code for recovery: the blocks of a worker
//! that is gone are missing like those that were never computed, and [`Plan::ready`] follows the
//! lineage back to whatever is still there.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The most stages of a job, partitions of a stage, and blocks of a job.
const STAGES: usize = 64;
const PARTITIONS: usize = 256;
const BLOCKS: usize = 4096;
/// A job fails when one block has come to nothing so often, or all of them together.
const TRIES: usize = 4;
const SETBACKS: usize = 256;

/// A stage and one of its partitions.
pub type Block = (u32, usize);

/// What is done to each partition without a word to other workers.
#[derive(Serialize, Deserialize)]
pub struct Stage {
    /// The same in every job of a driver.
    id: u32,
    partitions: usize,
    /// Stages of which each partition reads a part of every block.
    #[serde(default)]
    shuffles: Vec<u32>,
    /// A stage of which each partition reads the block of its own number, where that is.
    cached: Option<u32>,
}

/// What tasks say. A worker answers each order once.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Said {
    /// The driver's next job, each stage behind those that it reads. The last is the driver's own:
    /// it collects the result. Blocks of stages that are not listed are forgotten.
    Job(Vec<Stage>),
    /// The block is there.
    Done,
    /// This task did not hand over what it has.
    Missing(u64),
    /// The user's code has failed with these words.
    Failed(String),
}

/// All that is known of one driver and its workers.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// The driver's task.
    pub driver: Option<u64>,
    /// How many jobs it has begun.
    pub jobs: u64,
    /// How many blocks were computed for it.
    pub computed: u64,
    /// How many of them went with their workers.
    pub lost: u64,
    /// Why the job has failed, until the driver is told.
    pub failure: Option<String>,
    /// Workers that are to end. They get no more orders, so no late answer is taken for a new one.
    pub given_up: BTreeSet<u64>,
    /// What each task is busy with.
    pub orders: BTreeMap<u64, Block>,
    /// The block that the driver waits for.
    goal: Option<Block>,
    stages: Vec<Stage>,
    /// By stage and partition, who has the block.
    holders: BTreeMap<u32, Vec<Option<u64>>>,
    /// The orders of this job that came to nothing.
    setbacks: Vec<Block>,
    /// The number of the last message that was taken of each task.
    heard: BTreeMap<u64, u64>,
}

impl Plan {
    /// Begins anew where the driver is another. Who works for the old one is given up.
    pub fn follow(&mut self, driver: Option<u64>) {
        if self.driver != driver {
            let old = std::mem::take(self);
            (self.driver, self.heard, self.given_up) = (driver, old.heard, old.given_up);
            self.given_up.extend(old.orders.keys());
        }
    }

    /// Takes a message, once however often it is shown.
    pub fn hear(&mut self, task: u64, number: u64, said: Said) {
        if self.heard.insert(task, number) == Some(number) {
            return;
        }
        match (said, self.orders.remove(&task)) {
            (Said::Job(stages), _) if self.driver == Some(task) => self.begin(stages),
            (_, None) => {}
            (Said::Done, Some((stage, partition))) => {
                let holders = self.holders.get_mut(&stage);
                if let Some(holder) = holders.and_then(|all| all.get_mut(partition)) {
                    *holder = Some(task);
                    self.computed += 1;
                }
            }
            (Said::Missing(other), Some(block)) => {
                if self.driver != Some(other) {
                    self.given_up.insert(other);
                }
                self.set_back(block, &format!("tsk_{other} does not answer"));
            }
            (Said::Failed(why), Some(block)) => self.set_back(block, &why),
            (Said::Job(_), Some(block)) => self.set_back(block, "a worker has begun a job"),
        }
    }

    /// Forgets all about tasks that are not among these, and the blocks of those given up.
    pub fn retain(&mut self, live: &BTreeSet<u64>) {
        self.heard.retain(|task, _| live.contains(task));
        self.given_up.retain(|task| live.contains(task));
        let good = live - &self.given_up;
        for holder in self.holders.values_mut().flatten() {
            self.lost += u64::from(holder.take_if(|task| !good.contains(task)).is_some());
        }
        let cut_off = self.orders.extract_if(.., |task, _| !good.contains(task));
        for (task, block) in cut_off.collect::<Vec<_>>() {
            self.set_back(block, &format!("tsk_{task} has ended over it"));
        }
    }

    /// Gives each of these tasks that is idle a block to compute, where one is ready.
    pub fn assign(&self, tasks: impl Iterator<Item = u64>) -> Vec<(u64, Block)> {
        let mut ready = self.ready();
        let is_idle = |task: &u64| !self.orders.contains_key(task) && !self.given_up.contains(task);
        let order = |task| {
            // What nobody else can do comes first.
            let own = ready.iter().position(|(_, home)| *home == Some(task));
            let any = ready.iter().position(|(_, home)| home.is_none());
            let place = own.or(any.filter(|_| self.driver != Some(task)))?;
            Some((task, ready.remove(place).0))
        };
        tasks.filter(is_idle).filter_map(order).collect()
    }

    /// The shuffles that a stage reads, and who has each of their blocks.
    pub fn inputs(&self, stage: u32) -> Vec<(u32, Vec<u64>)> {
        let stage = self.stages.iter().find(|it| it.id == stage);
        let shuffles = stage.into_iter().flat_map(|stage| &stage.shuffles);
        let holders = |id| self.blocks(id).filter_map(|it| self.holder(it)).collect();
        shuffles.map(|id| (*id, holders(*id))).collect()
    }

    /// How many blocks of the workers are there, and how many the stages have.
    pub fn progress(&self) -> (usize, usize) {
        let all = self.holders.values().flatten();
        (all.clone().flatten().count(), all.count().saturating_sub(1))
    }

    /// Ends the job, unless the driver has been sent its end already.
    pub fn fail(&mut self, why: String) {
        if self.goal.is_some_and(|goal| !self.is_ordered(goal)) {
            (self.goal, self.failure) = (None, Some(why));
        }
    }

    /// The blocks that are needed and can be computed now, each with the only task that can.
    fn ready(&self) -> Vec<(Block, Option<u64>)> {
        let mut needed = BTreeSet::from_iter(self.goal);
        let mut ready = Vec::new();
        for stage in self.stages.iter().rev() {
            let mut open: Vec<Block> = self.blocks(stage.id).collect();
            open.retain(|it| needed.contains(it) && self.holder(*it).is_none());
            open.retain(|it| !self.is_ordered(*it));
            if open.is_empty() {
                continue;
            }
            let shuffled = stage.shuffles.iter().flat_map(|id| self.blocks(*id));
            let has_inputs = shuffled.clone().all(|it| self.holder(it).is_some());
            needed.extend(shuffled);
            for block in open {
                let cached = stage.cached.map(|id| (id, block.1));
                needed.extend(cached);
                let home = match cached {
                    _ if self.goal == Some(block) => self.driver,
                    Some(cached) => self.holder(cached),
                    None => None,
                };
                if has_inputs && (cached.is_none() || home.is_some()) {
                    ready.push((block, home));
                }
            }
        }
        ready
    }

    fn begin(&mut self, stages: Vec<Stage>) {
        self.jobs += 1;
        self.setbacks.clear();
        self.failure = fault(&stages);
        if self.failure.is_some() {
            self.goal = None;
            return;
        }
        let mut before = std::mem::take(&mut self.holders);
        for stage in &stages {
            let mut holders = before.remove(&stage.id).unwrap_or_default();
            holders.resize(stage.partitions, None);
            self.holders.insert(stage.id, holders);
        }
        self.goal = stages.last().map(|stage| (stage.id, 0));
        self.stages = stages;
    }

    fn set_back(&mut self, block @ (stage, partition): Block, why: &str) {
        self.setbacks.push(block);
        let tries = self.setbacks.iter().filter(|it| **it == block).count();
        if tries >= TRIES || self.setbacks.len() >= SETBACKS {
            self.fail(format!("partition {partition} of stage {stage}: {why}"));
        }
    }

    fn blocks(&self, stage: u32) -> impl Iterator<Item = Block> + Clone + use<> {
        let partitions = self.holders.get(&stage).map_or(0, Vec::len);
        (0..partitions).map(move |partition| (stage, partition))
    }

    fn holder(&self, (stage, partition): Block) -> Option<u64> {
        *self.holders.get(&stage)?.get(partition)?
    }

    fn is_ordered(&self, block: Block) -> bool {
        self.orders.values().any(|it| *it == block)
    }
}

/// Why these stages are no job.
fn fault(stages: &[Stage]) -> Option<String> {
    let mut sizes = BTreeMap::new();
    for stage in stages {
        let (id, size) = (stage.id, stage.partitions);
        if !(1..=PARTITIONS).contains(&size) {
            return Some(format!("stage {id} must have 1 to {PARTITIONS} partitions"));
        }
        let fits = stage.shuffles.len() <= 2
            && stage.shuffles.iter().all(|it| sizes.contains_key(it))
            && stage.cached.is_none_or(|it| sizes.get(&it) == Some(&size));
        if !fits || sizes.insert(id, size).is_some() {
            return Some(format!("stage {id} does not fit those before it"));
        }
    }
    let fits = (1..=STAGES).contains(&stages.len()) && sizes.values().sum::<usize>() <= BLOCKS;
    (!fits).then(|| format!("a job has 1 to {STAGES} stages, and {BLOCKS} partitions in all"))
}
