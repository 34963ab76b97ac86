//! OpenB, the trace of a production cluster: nodes with GPUs, and tasks that take some or a share
//! of one. It is read from a folder with `nodes.csv` and `pods.csv`, as it was published.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// A whole gpu, in thousandths.
const WHOLE: u64 = 1000;

/// The total or free resources of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GpuNode {
    /// Thousandths of a cpu.
    pub cpus: u64,
    /// Mebibytes.
    pub memory: u64,
    /// Thousandths of each gpu.
    pub gpus: Vec<u64>,
}

/// What a task takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GpuTask {
    /// Thousandths of a cpu.
    pub cpus: u64,
    /// Mebibytes.
    pub memory: u64,
    /// Thousandths of a gpu: whole ones, or a share of one.
    pub gpus: u64,
}

impl GpuTask {
    /// What it takes of each of its gpus.
    pub(crate) fn share(self) -> u64 {
        self.gpus.min(WHOLE)
    }

    /// On how many gpus it is.
    pub(crate) fn count(self) -> usize {
        usize::try_from(self.gpus.div_ceil(WHOLE)).unwrap_or(usize::MAX)
    }
}

impl GpuNode {
    /// Whether a task fits.
    pub(crate) fn fits(&self, task: GpuTask) -> bool {
        let enough = self.gpus.iter().filter(|free| **free >= task.share());
        self.cpus >= task.cpus && self.memory >= task.memory && enough.count() >= task.count()
    }
}

/// The nodes that have GPUs, and the tasks.
#[derive(Debug, Clone)]
pub struct OpenB {
    machines: Vec<GpuNode>,
    pub(crate) tasks: Vec<GpuTask>,
}

impl OpenB {
    /// Reads the trace.
    ///
    /// # Errors
    /// The files are not there, or are others.
    pub fn read(folder: &Path) -> Result<Self> {
        let amount = |row: &BTreeMap<String, u64>, name| row.get(name).copied().unwrap_or(0);
        let machine = |row: BTreeMap<String, u64>| GpuNode {
            cpus: amount(&row, "cpu_milli"),
            memory: amount(&row, "memory_mib"),
            gpus: (0..amount(&row, "gpu")).map(|_| WHOLE).collect(),
        };
        let machines = rows(&folder.join("nodes.csv"))?.into_iter().map(machine);
        let task = |row: BTreeMap<String, u64>| GpuTask {
            cpus: amount(&row, "cpu_milli"),
            memory: amount(&row, "memory_mib"),
            gpus: amount(&row, "num_gpu") * amount(&row, "gpu_milli"),
        };
        let trace = Self {
            machines: machines.filter(|row| !row.gpus.is_empty()).collect(),
            tasks: rows(&folder.join("pods.csv"))?
                .into_iter()
                .map(task)
                .collect(),
        };
        let has_gpus = trace.capacity() > 0 && trace.tasks.iter().any(|task| task.gpus > 0);
        ensure!(has_gpus, "{} has no gpus", folder.display());
        Ok(trace)
    }

    /// Thousandths of gpus in all.
    #[must_use]
    pub fn capacity(&self) -> u64 {
        self.machines.iter().flat_map(|row| &row.gpus).sum()
    }

    /// The nodes, shuffled by the seed.
    #[must_use]
    pub fn machines(&self, seed: u64) -> Vec<GpuNode> {
        let mut machines = self.machines.clone();
        Dice::of(seed).shuffle(&mut machines);
        machines
    }

    /// The tasks in the order in which they come, until they have asked for this share of all gpus:
    /// those of the trace in an order of the seed's, and then any of them again and again.
    #[must_use]
    pub fn arrivals(&self, seed: u64, percent: u64) -> Vec<GpuTask> {
        let mut dice = Dice::of(!seed);
        let mut first = self.tasks.clone();
        dice.shuffle(&mut first);
        let again = std::iter::from_fn(|| self.tasks.get(dice.below(self.tasks.len())).copied());
        let most = self.capacity() * percent / 100;
        let mut asked = 0;
        let tasks = first.into_iter().chain(again);
        tasks
            .take_while(|task| {
                asked += task.gpus;
                asked <= most
            })
            .collect()
    }
}

/// The rows of a table by the names of their columns, as far as they are numbers.
fn rows(path: &Path) -> Result<Vec<BTreeMap<String, u64>>> {
    let text = std::fs::read_to_string(path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    let mut lines = text.lines();
    let names: Vec<&str> = lines.next().unwrap_or_default().split(',').collect();
    let row = |line: &str| {
        let cells = names.iter().zip(line.split(','));
        let numbers =
            cells.filter_map(|(name, cell)| Some(((*name).to_owned(), cell.parse().ok()?)));
        numbers.collect()
    };
    Ok(lines.map(row).collect())
}

/// Numbers that look random and are the same on every run (SplitMix64).
#[derive(Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn of(seed: u64) -> Self {
        Self(seed.wrapping_mul(0xd134_2543_de82_ef95))
    }

    /// A number below `bound`; 0 where that is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let number = (mixed ^ (mixed >> 31)) % (bound as u64).max(1);
        number as usize
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for place in (1..items.len()).rev() {
            items.swap(place, self.below(place + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn tasks_come_until_they_have_asked_for_their_share_of_the_gpus() {
        let folder = tempfile::tempdir().unwrap();
        let nodes = "sn,cpu_milli,memory_mib,gpu,model\na,32000,1024,0,\nb,64000,2048,2,T4\n";
        let pods = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec\nx,1000,64,1,470,\ny,2000,64,0,0,\nz,1000,64,2,1000,\n";
        std::fs::write(folder.path().join("nodes.csv"), nodes).unwrap();
        std::fs::write(folder.path().join("pods.csv"), pods).unwrap();
        let trace = OpenB::read(folder.path()).unwrap();
        assert_eq!((trace.capacity(), trace.machines(1).len()), (2000, 1));
        for seed in 1..20 {
            let tasks = trace.arrivals(seed, 1000);
            let first: u64 = tasks.iter().take(3).map(|task| task.gpus).sum();
            let all: u64 = tasks.iter().map(|task| task.gpus).sum();
            assert_eq!((first, tasks.clone()), (2470, trace.arrivals(seed, 1000)));
            assert!((18_001..=20_000).contains(&all), "{all}");
        }
    }
}
