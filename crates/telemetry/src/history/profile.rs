//! The distribution of the usage of a template's tasks, from which requests are recommended.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use kelson_model::id::Digest;
use kelson_model::template::TaskTemplate;
use serde::{Deserialize, Serialize};

use super::store::{FINE_STEP, Series, Store, Version};
use crate::figures::Usage;
use crate::query::Scope;

/// Tells apart the templates of one generation. An agent does not know a template's index, and
/// adjusts other fields than these.
pub fn fingerprint(template: &TaskTemplate) -> u64 {
    let (run, resources) = (&template.run, &template.resources);
    let program = (&run.image, &run.command, &run.args, &run.env);
    let text = serde_json::to_vec(&(program, resources.cpus.0, resources.memory.0));
    Digest::of(&text.unwrap_or_default()).number()
}

/// A version, and the [`fingerprint`] of one of its templates if that was recorded.
pub type ProfileKey = (Version, Option<u64>);

/// The usage of single tasks over a period.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// The number of measurements by CPU rate, in thousandths of a core.
    cpu: BTreeMap<u64, u64>,
    peak_memory: u64,
    /// The times of the first and the last measurement.
    span: Option<(u64, u64)>,
}

impl Profile {
    /// Adds the measurements of one step.
    pub fn record(&mut self, time: u64, usage: &Usage) {
        let rate = (usage.micro_cpus / usage.count.max(1)).div_ceil(1000);
        // Five significant bits bound the size of the histogram.
        let width = 1 << rate.max(1).ilog2().saturating_sub(4);
        self.add(&Self {
            cpu: [(rate.next_multiple_of(width), usage.count)].into(),
            peak_memory: usage.peak_memory_bytes,
            span: Some((time, time)),
        });
    }

    /// Adds that of another node or generation.
    pub fn add(&mut self, other: &Self) {
        for (rate, count) in &other.cpu {
            let sum = self.cpu.entry(*rate).or_default();
            *sum = sum.saturating_add(*count);
        }
        self.peak_memory = self.peak_memory.max(other.peak_memory);
        let spans = self.span.into_iter().chain(other.span);
        self.span = spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    }

    /// The number of measurements.
    pub fn samples(&self) -> u64 {
        self.cpu.values().fold(0, |sum, it| sum.saturating_add(*it))
    }

    /// For how long tasks were observed. Neither many brief tasks side by side nor a few far apart
    /// make a long history.
    pub fn seconds(&self) -> u64 {
        let length =
            |(first, last): (u64, u64)| last.saturating_sub(first).saturating_add(FINE_STEP);
        let measured = self.samples().saturating_mul(FINE_STEP);
        self.span.map_or(0, length).min(measured)
    }

    /// The largest working set, in bytes.
    pub fn peak_memory(&self) -> u64 {
        self.peak_memory
    }

    /// The 95th percentile of the CPU rate, in thousandths of a core.
    pub fn cpu_p95(&self) -> u64 {
        let mut above = self.samples() / 20;
        for (rate, count) in self.cpu.iter().rev() {
            match above.checked_sub(*count) {
                Some(left) => above = left,
                None => return *rate,
            }
        }
        0
    }

    /// Reads the profiles of a scope from a node's store. Blocks.
    pub(crate) fn read(
        store: &Store,
        scope: &Scope,
        period: &Range<u64>,
    ) -> io::Result<Vec<(ProfileKey, Self)>> {
        let is_wanted = |it: &Series| key_of(it).is_some_and(|((key, _), _)| scope.contains(&key));
        let mut all = BTreeMap::<ProfileKey, Self>::new();
        store.scan(period.clone(), &is_wanted, &mut |series, points| {
            let Some(key) = key_of(series) else { return };
            let profile = all.entry(key).or_default();
            for (time, sample) in points.iter().filter(|it| period.contains(&it.0)) {
                if let Some(usage) = &sample.usage {
                    profile.record(*time, usage);
                }
            }
        })?;
        Ok(Vec::from_iter(all))
    }
}

fn key_of(series: &Series) -> Option<ProfileKey> {
    match series {
        Series::Tasks(version) => Some((version.clone(), None)),
        Series::Template(version, template) => Some((version.clone(), Some(*template))),
        Series::Node | Series::Capacity | Series::Ingress | Series::Requests(..) => None,
    }
}
