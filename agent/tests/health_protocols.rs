//! HTTPS checks against Python's server, and gRPC checks against tonic's health service.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_agent::ShutdownMode;
use kelson_model::task::TaskState;
use serde_json::{Value, json};
use tonic_health::ServingStatus;

use crate::health::free_port;
use crate::support::{FakeKernel, script, start};

/// Runs a task with a readiness check, and returns its port.
fn run(kernel: &FakeKernel, task: u64, mut template: Value, kind: &str, mut check: Value) -> u16 {
    let port = free_port();
    check["port"] = json!("main");
    template["ports"] = json!([{"name": "main"}]);
    template["readiness"] =
        json!({kind: check, "interval": "50ms", "timeout": "10s", "failures": 1, "grace": "0s"});
    kernel.run_with(task, &template, &[("main", port)], true);
    port
}

async fn passes(kernel: &FakeKernel, task: u64) {
    kernel
        .wait("readiness", |seen| seen.last(task)?.ready.then_some(()))
        .await;
}

async fn fails(kernel: &FakeKernel, task: u64, why: &str) {
    kernel
        .wait(why, |seen| {
            seen.last(task)
                .filter(|it| !it.ready && it.message.contains(why))
                .cloned()
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn https_sends_its_headers_and_server_name_over_both_tls_versions() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    let server = |version: &str| {
        let mut template = script(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other \
             -keyout key.pem -out cert.pem && exec python3 server.py {version}"
        ));
        template["run"]["files"] =
            json!([{"path": "server.py", "content": include_str!("https_server.py")}]);
        template["run"]["env"] =
            json!({"LISTEN": {"template": "${HOST}:${KELSON_HOST_PORT_MAIN}"}});
        template
    };
    let bare = json!({"scheme": "https"});
    let full =
        json!({"scheme": "https", "headers": {"host": "shop.example:443", "X-Probe": "yes"}});
    let plain = script("exec python3 -m http.server --bind $HOST $PORT");
    run(&kernel, 1, server("TLSv1_2"), "http", full.clone());
    run(&kernel, 2, server("TLSv1_3"), "http", full);
    run(&kernel, 3, server("TLSv1_3"), "http", bare.clone());
    run(&kernel, 4, plain, "http", bare);
    passes(&kernel, 1).await;
    passes(&kernel, 2).await;
    fails(&kernel, 3, "status 421").await;
    fails(&kernel, 4, "it does not speak TLS").await;
    agent.stop(ShutdownMode::StopTasks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_follows_the_serving_status_of_the_named_service() {
    let (kernel, directory) = (FakeKernel::start().await, tempfile::tempdir().unwrap());
    let agent = start(directory.path(), &kernel).await;
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("cart", ServingStatus::Serving)
        .await;
    for (task, check) in (1..).zip([
        json!({}),
        json!({"service": "cart"}),
        json!({"service": "none"}),
    ]) {
        let port = run(&kernel, task, script("exec sleep 1000"), "grpc", check);
        kernel.wait_state(task, TaskState::Running).await;
        let server = tonic::transport::Server::builder().add_service(service.clone());
        tokio::spawn(server.serve(([127, 0, 0, 1], port).into()));
    }
    passes(&kernel, 2).await;
    reporter
        .set_service_status("cart", ServingStatus::NotServing)
        .await;
    fails(&kernel, 2, "status NOT_SERVING").await;
    fails(&kernel, 3, "has no service").await;
    passes(&kernel, 1).await;
    agent.stop(ShutdownMode::StopTasks).await;
}
