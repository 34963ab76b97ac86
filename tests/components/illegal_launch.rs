//! Launches from an offer that was never made: the whole turn must abort.
//!
//! It behaves until the seat has a workload, so that it loads and describes itself.

use kelson_sdk::serde_json::json;
use kelson_sdk::{Cluster, Demand, Description, Kind, Offer, Scheduler, Turn};

/// A scheduler that misbehaves on purpose.
#[derive(Debug, Default)]
pub struct IllegalLaunch;

impl Scheduler for IllegalLaunch {
    fn describe() -> Description {
        Description {
            name: "illegal-launch".into(),
            version: env!("CARGO_PKG_VERSION").into(),
            kinds: vec![Kind {
                kind: "Greedy".into(),
                schema: json!({
                    "type": "object",
                    "properties": {"run": {"type": "object", "default": {"command": "true"}}}
                }),
                templates: vec![String::new()],
                count: None,
            }],
            config_schema: None,
        }
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        let Some(workload) = cluster.workloads().next() else {
            return Ok(());
        };
        turn.set_demand(vec![Demand::of(workload, 1)]);
        for offer in turn.offers() {
            turn.launch(workload.id, workload.generation, 0, 0, &offer);
            let id = offer.id.saturating_add(1000);
            let invented = Offer { id, ..offer };
            turn.launch(workload.id, workload.generation, 0, 1, &invented);
        }
        Ok(())
    }
}

kelson_sdk::export_scheduler!(IllegalLaunch);
