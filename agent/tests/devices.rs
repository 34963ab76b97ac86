//! Devices that an agent has, and that its tasks are given.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support;

use kelson_agent::ShutdownMode;
use kelson_model::resources::Amount;
use kelson_proto::v1::{self, assignment};
use support::{FakeKernel, script};

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_reports_its_devices_and_passes_each_task_its_own() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let mut config = support::config(directory.path(), &kernel);
    let gpus = vec!["a".to_owned(), "b".to_owned()];
    config.devices.insert("gpus".to_owned(), gpus);
    config
        .custom_resources
        .insert("tapes".to_owned(), Amount(1500));
    let agent = kelson_agent::Agent::start(config).await.unwrap();
    kernel.wait_attached(1).await;
    let reported = kernel.seen().attaches[0].description.clone().unwrap();
    assert_eq!(
        (reported.others["gpus"], reported.others["tapes"]),
        (2000, 1500)
    );
    assert_eq!(reported.devices["gpus"].ids, ["a", "b"]);
    let own = v1::Devices {
        ids: vec!["b".to_owned()],
    };
    let spec = v1::TaskSpec {
        template_json: script("echo $KELSON_GPUS $CUDA_VISIBLE_DEVICES").to_string(),
        devices: [("gpus".to_owned(), own)].into(),
        ..v1::TaskSpec::default()
    };
    kernel.assign(1, 1, assignment::Order::Run(spec));
    kernel.wait_over(1).await;
    let log = directory.path().join("tasks/tsk_1/logs/stdout.log");
    assert_eq!(std::fs::read_to_string(log).unwrap(), "b b\n");
    agent.stop(ShutdownMode::StopTasks).await;
}
