//! A new `before` hook blocks the release however its file is broken.

use super::fake_kernel::framework;
use super::harness::service;
use super::stepped_loop::SteppedLoop;

const HOOK: &str = "apiVersion: kelson/v1
kind: Job
metadata: {name: migrate, lifecycle: {hook: before}}
spec: {run: {command: migrate}}
";

async fn is_released_with(hook: &str) -> bool {
    let mut it = SteppedLoop::new().await;
    it.stand
        .kernel
        .put_framework("batch", framework("batch", &["Job"]));
    it.stand
        .commit(&[("web.yaml", &*service("web", 2)), ("migrate.yaml", hook)]);
    it.after(0).await;
    assert!(
        it.stand
            .kernel
            .inspect(|state| !state.source.errors.is_empty())
    );
    let is_released = it.has("web", 2);
    it.stand.commit(&[("migrate.yaml", HOOK)]);
    it.after(0).await;
    assert!(it.has("web", 2), "the fix releases it");
    is_released
}

#[tokio::test]
async fn an_invalid_new_before_hook_blocks_its_wave() {
    for (good, bad) in [
        ("command:", "comand:"),
        ("migrate}}", "migrate"),
        ("spec:", "spek:"),
        ("before", "befor"),
        ("lifecycle", "lifecyle"),
        ("migrate}}", "migrate, files: [{path: a, source: gone}]}}"),
        ("migrate}}", "migrate}}\n---\nkind: ["),
    ] {
        assert!(!is_released_with(&HOOK.replace(good, bad)).await, "{bad}");
    }
}

#[tokio::test]
async fn other_invalid_jobs_do_not_block_the_wave() {
    let broken = HOOK.replace("migrate}}", "migrate # hook: before");
    for lifecycle in [
        "",
        "hook: after",
        "hook: onFailure",
        "hook: before, wave: 1",
    ] {
        let job = broken.replacen("hook: before", lifecycle, 1);
        assert!(is_released_with(&job).await, "{lifecycle}");
    }
}
