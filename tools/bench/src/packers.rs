//! Published policies for placing tasks on nodes with GPUs: the baselines for Kelson's scheduler.
//! They see all nodes and have no overhead.
//!
//! The figures that were published for them stand beside each, so that the model of the cluster can
//! be checked.

use std::collections::BTreeMap;

use crate::openb::{Dice, GpuNode, GpuTask, OpenB};

/// A published policy. Of equally good nodes, the first is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packer {
    /// Any node, and any of its GPUs.
    Random,
    /// The node with the least free capacity, in CPUs and GPUs alike.
    BestFit,
    /// Fragmentation gradient descent (Weng et al., USENIX ATC 2023): where the gpus that typical
    /// tasks cannot use grow least.
    Fgd,
}

/// Typical tasks with their share of all.
type Typical = Vec<(GpuTask, f64)>;

impl Packer {
    /// All rules.
    pub const ALL: [Packer; 3] = [Self::Random, Self::BestFit, Self::Fgd];

    /// The display name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::BestFit => "best fit",
            Self::Fgd => "FGD",
        }
    }

    /// The share of gpus, in percent, that tasks held in the end where it was published: tasks
    /// worth 130 % of them had come, and it is the mean of ten seeds.
    #[must_use]
    pub fn published(self) -> f64 {
        match self {
            Self::Random => 87.5,
            Self::BestFit => 93.1,
            Self::Fgd => 95.4,
        }
    }

    /// The percentage of GPUs that is allocated once these tasks are placed on these nodes.
    #[must_use]
    pub fn place(self, trace: &OpenB, seed: u64, tasks: &[GpuTask]) -> f64 {
        let mut machines = trace.machines(seed);
        let mut dice = Dice::of(seed);
        let typical = typical(&trace.tasks);
        // The score of each node for a task; a node that has changed is scored again.
        let mut known: BTreeMap<GpuTask, Vec<Option<Option<i64>>>> = BTreeMap::new();
        let mut held = 0;
        for task in tasks {
            let scores = known.entry(*task);
            let scores = scores.or_insert_with(|| vec![None; machines.len()]);
            let places = machines.iter().zip(scores).enumerate();
            let fitting = places.filter_map(|(place, (machine, score))| {
                let look = || {
                    machine
                        .fits(*task)
                        .then(|| self.score(machine, *task, &typical))
                };
                Some((score.get_or_insert_with(look).as_ref().copied()?, place))
            });
            let fitting: Vec<(i64, usize)> = fitting.collect();
            let best = match self {
                Self::Random => fitting.get(dice.below(fitting.len())),
                Self::BestFit | Self::Fgd => fitting.iter().rev().max_by_key(|(score, _)| *score),
            };
            let Some((place, machine)) =
                best.and_then(|(_, place)| Some((*place, machines.get_mut(*place)?)))
            else {
                continue;
            };
            let gpu = self.gpu(machine, *task, &typical, &mut dice);
            *machine = with(machine, *task, gpu);
            held += task.gpus;
            for scores in known.values_mut() {
                if let Some(score) = scores.get_mut(place) {
                    *score = None;
                }
            }
        }
        100.0 * held as f64 / trace.capacity() as f64
    }

    /// The score of a node for a task, from 0 to 100.
    fn score(self, machine: &GpuNode, task: GpuTask, typical: &Typical) -> i64 {
        match self {
            Self::Random => 0,
            Self::BestFit => {
                let gpus = machine.gpus.iter().sum::<u64>() - task.gpus;
                let cpus = machine.cpus - task.cpus;
                // Of the largest node: 128 CPUs and 8 GPUs.
                let left = cpus as f64 / 128_000.0 + gpus as f64 / 8000.0;
                (100.0 - 50.0 * left) as i64
            }
            Self::Fgd => {
                let choices = choices(machine, task).into_iter();
                let scores = choices.map(|gpu| descent(machine, task, gpu, typical));
                scores.max().unwrap_or(0)
            }
        }
    }

    /// The gpu for a share of one.
    fn gpu(self, machine: &GpuNode, task: GpuTask, typical: &Typical, dice: &mut Dice) -> usize {
        let choices = choices(machine, task);
        let free = |gpu: &usize| machine.gpus.get(*gpu).copied();
        let gpu = match self {
            Self::Random => choices.get(dice.below(choices.len())),
            Self::BestFit => choices.iter().min_by_key(|gpu| free(gpu)),
            Self::Fgd => {
                let descent = |gpu: &&usize| descent(machine, task, **gpu, typical);
                choices.iter().rev().max_by_key(descent)
            }
        };
        gpu.copied().unwrap_or(0)
    }
}

/// The gpus from which a task may begin to take what it needs: for a share, each that has it.
fn choices(machine: &GpuNode, task: GpuTask) -> Vec<usize> {
    if task.gpus == 0 || task.gpus >= 1000 {
        return vec![0];
    }
    let gpus = machine.gpus.iter().enumerate();
    let enough = gpus.filter(|(_, free)| **free >= task.gpus);
    enough.map(|(gpu, _)| gpu).collect()
}

/// What is left of a node once a task has taken its GPUs, from this one on.
fn with(machine: &GpuNode, task: GpuTask, gpu: usize) -> GpuNode {
    let mut left = machine.clone();
    left.cpus -= task.cpus;
    left.memory -= task.memory;
    let enough = left.gpus.iter_mut().skip(gpu);
    let enough = enough.filter(|free| **free >= task.share());
    for free in enough.take(task.count()) {
        *free -= task.share();
    }
    left
}

/// The tasks that make up 95 % of all, each by what it takes of cpus and gpus.
fn typical(tasks: &[GpuTask]) -> Typical {
    let mut counts: BTreeMap<GpuTask, f64> = BTreeMap::new();
    for task in tasks {
        *counts.entry(GpuTask { memory: 0, ..*task }).or_default() += 1.0;
    }
    let mut counts: Typical = counts.into_iter().collect();
    counts.sort_by(|one, other| other.1.total_cmp(&one.1));
    let mut seen = 0.0;
    counts.retain(|(_, count)| {
        let is_typical = seen < 0.95 * tasks.len() as f64;
        seen += count;
        is_typical
    });
    let sum: f64 = counts.iter().map(|(_, count)| count).sum();
    counts.iter_mut().for_each(|(_, count)| *count /= sum);
    counts
}

/// How much a task reduces the node's GPU fragmentation for typical tasks, scaled to 100 points.
fn descent(machine: &GpuNode, task: GpuTask, gpu: usize, typical: &Typical) -> i64 {
    let less = lost(machine, typical) - lost(&with(machine, task, gpu), typical);
    (100.0 / (1.0 + (-less / 1000.0).exp())) as i64
}

/// What a typical task cannot use of a node's GPUs, on average.
fn lost(machine: &GpuNode, typical: &Typical) -> f64 {
    let lost = |task: GpuTask| {
        let gpus = machine.gpus.iter();
        let can_run = task.gpus > 0 && machine.fits(task);
        gpus.filter(|free| !can_run || **free < task.share())
            .sum::<u64>()
    };
    let weighed = typical
        .iter()
        .map(|(task, share)| share * lost(*task) as f64);
    weighed.sum()
}
