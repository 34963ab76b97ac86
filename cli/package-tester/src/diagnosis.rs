//! What a failed test prints.

use kelson_model::report::{TaskList, TaskRow};
use kelson_model::task::TaskState;

use crate::cluster::TestCluster;
use crate::steps::CLIENT;

/// Maximum number of tasks whose logs a failure shows.
const MAX_LOGS: usize = 6;

impl TestCluster {
    /// The state of the cluster, and the logs of the tasks that are most likely to say what failed.
    pub(super) async fn diagnosis(&self) -> String {
        let mut text = String::new();
        for arguments in [["status", "-A"], ["tasks", "-A"]] {
            text.push_str(
                &self
                    .kelson(&arguments)
                    .await
                    .unwrap_or_else(|it| format!("{it}\n")),
            );
        }
        let mut all = self.all_tasks().await;
        all.retain(|it| it.state != TaskState::Finished && it.state != TaskState::Killed);
        all.sort_by_key(|it| {
            (
                !it.name.starts_with(CLIENT),
                it.ready,
                std::cmp::Reverse(it.started_at.clone()),
            )
        });
        let mut shown = Vec::new();
        for task in &all {
            // One ended and one live task of each slot.
            if shown.len() < MAX_LOGS && !shown.contains(&(&task.name, task.is_ended)) {
                shown.push((&task.name, task.is_ended));
                let arguments = [
                    "logs",
                    &task.id,
                    "--lines",
                    "30",
                    "-n",
                    task.workload.namespace.as_str(),
                ];
                let output = self.command("kelson").args(arguments).output().await;
                let log = output
                    .map(|it| [it.stdout, it.stderr].concat())
                    .unwrap_or_default();
                text.push_str(&format!(
                    "--- {} ({})\n{}",
                    task.name,
                    task.id,
                    String::from_utf8_lossy(&log)
                ));
            }
        }
        text
    }

    /// Copies the events, and the output of each task whose node is reachable, to `logs`.
    pub(super) async fn save_logs(&self) {
        let script = r#"exec 2>&1; kelson events -A >../logs/events.txt
            while [ $# -gt 0 ]; do
                timeout 20 kelson logs "$1" -n "$2" --timestamps >"../logs/$3.$1.txt" 2>&1
                shift 3
            done"#;
        let tasks = self.all_tasks().await;
        let mut arguments = vec!["-c", script, "sh"];
        for task in &tasks {
            arguments.extend([&task.id, task.workload.namespace.as_str(), &task.name]);
        }
        // Each file holds the error of its command.
        drop(self.output("sh", &arguments).await);
    }

    async fn all_tasks(&self) -> Vec<TaskRow> {
        let Ok(client) = self.client() else {
            return Vec::new();
        };
        let query = [("all", "true")];
        let list = client.get_as::<TaskList>("/v1/tasks", &query).await;
        list.map(|it| it.items).unwrap_or_default()
    }
}
