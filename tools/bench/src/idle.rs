//! Rounds without offers: what they cost a member after each unrelated change.

use std::time::Duration;

use anyhow::Result;
use kelson_model::request::{Request, SetNamespace};
use serde_json::{Value, json};

use crate::clock::cpu_time_of;
use crate::cluster::Cluster;
use crate::series::Series;

/// What came of changes that concern no seat.
#[derive(Debug)]
pub struct Idle {
    /// How long rounds were planned for each, as the member measures it.
    pub planning: Series,
    /// How long each took until it was answered.
    pub answers: Series,
    /// What else there is to know.
    pub details: Value,
}

impl Idle {
    /// Changes an empty namespace this many times, sequentially.
    ///
    /// # Errors
    /// The member does not answer, or refuses it.
    pub fn take(cluster: &mut Cluster, changes: u32) -> Result<Idle> {
        let (address, pid) = (cluster.address()?, cluster.pid()?);
        let cpu = || cpu_time_of(pid).unwrap_or_default();
        let (mut planning, mut answers) = (Series::default(), Series::default());
        let [mut before, first] = cluster.planned()?;
        let mut used = Duration::ZERO;
        for number in 0..changes {
            let change = Request::SetNamespace(SetNamespace {
                namespace: "elsewhere".parse()?,
                weight: number % 2 + 1,
            });
            let from = cpu();
            answers.push(cluster.client.change(&address, change)?);
            used += cpu().saturating_sub(from);
            let [now, _] = cluster.planned()?;
            planning.push_value(now - before);
            before = now;
        }
        let [_, last] = cluster.planned()?;
        Ok(Idle {
            planning,
            answers,
            details: json!({
                "roundsForEachChange": (last - first) / f64::from(changes),
                "kernelCpuMicrosForEachChange": used.as_micros() / u128::from(changes),
            }),
        })
    }
}
