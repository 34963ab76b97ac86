//! Acts of tasks that end.

use anyhow::{Result, bail};

use super::stage::Stage;

const FILE: &str = "kelson/report.yaml";
/// Index 1 of the first fails at its first try.
const JOBS: &str = r#"apiVersion: kelson/v1
kind: Job
metadata: {name: gather}
spec:
  completions: 3
  parallelism: 3
  run: {command: test, args: ["${KELSON_INDEX}.${KELSON_TRY}", "!=", "1.1"]}
  resources: {cpus: 0.05, memory: 16Mi}
---
apiVersion: kelson/v1
kind: Job
metadata: {name: report}
spec:
  after: [{workload: Job/gather}]
  run: {command: echo, args: [all is gathered]}
  resources: {cpus: 0.05, memory: 16Mi}
"#;

/// Two Jobs in one commit → the first, with a retry, and then the second.
pub(crate) fn jobs(stage: &mut Stage) -> Result<()> {
    stage.repo.write(FILE, JOBS)?;
    stage.commit("gather, then report")?;
    stage
        .dev
        .ok(&["wait", "Job/report", "--revision", "HEAD"])?;
    let events = stage.dev.ok(&["events", "Job/gather"])?;
    if !events.contains("gather.1 failed") {
        bail!("gather.1 should have failed once: {events}");
    }
    let history = stage.dev.ok(&["jobs", "history", "gather"])?;
    if !history.contains("3 of 3 done") {
        bail!("gather should be done before report is: {history}");
    }
    stage.saw("gather.1 failed and was retried; all three indexes succeeded");
    let output = stage.dev.ok(&["logs", "Job/report"])?;
    stage.saw(&format!("then report ran and printed: {}", output.trim()));
    stage.repo.remove(FILE)?;
    let commit = stage.commit("remove the finished jobs")?;
    stage.settle(&commit).map(drop)
}
