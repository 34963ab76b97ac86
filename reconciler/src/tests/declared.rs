//! Tests of fetch permissions and supervision of declared sources.

use std::sync::Arc;

use kelson_model::id::{Index, Revision};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use super::fake_kernel::State;
use super::harness::{DEADLINE, Harness};
use super::stepped_loop::SteppedLoop;
use crate::client::KernelPort;
use crate::config::{ReconcilerConfig, ReconcilerHooks};
use crate::remote::{AccessIdentity, RemoteDirectories, RemoteError};
use crate::source::Limits;
use crate::sync::fetcher::FetchEnd;
use crate::sync::supervisor::{
    Declaration, Declarations, SupervisorContext, access_identities, run_sources,
};

/// A Source with this URL, declared by an Environment with these permissions. With `None`, the
/// Environment was removed.
fn declared(url: &str, may: Option<Value>) -> Declarations {
    let declaration = |spec: Value, owner: &str| Declaration {
        spec: serde_json::from_value(spec).unwrap(),
        owner: owner.to_owned(),
        fetch_requested: Index(0),
    };
    let own = declaration(json!({"git": {"url": url}}), "Environment/above");
    let mut all = Declarations::from([("Source/shop/own".to_owned(), own)]);
    if let Some(may) = may {
        let above = declaration(json!({"may": may}), "dev");
        all.insert("Environment/above".to_owned(), above);
    }
    all
}

#[test]
fn a_restricted_declarer_fetches_as_a_tenant_and_its_removal_lifts_no_url_restriction() {
    let reach = |all: Declarations| access_identities(&all).remove("Source/shop/own").unwrap();
    let (url, narrow) = (
        "https://forge/shop",
        json!({"namespaces": ["shop"], "urls": ["*"]}),
    );
    for owner in ["dev", "hand"] {
        let mut all = declared(url, None);
        all.get_mut("Source/shop/own").unwrap().owner = owner.to_owned();
        assert_eq!(reach(all), Ok(AccessIdentity::AsMember));
    }
    assert_eq!(
        reach(declared(url, Some(json!({})))),
        Ok(AccessIdentity::AsMember)
    );
    assert_eq!(
        reach(declared(url, Some(narrow))),
        Ok(AccessIdentity::AsTenant)
    );
    for may in [
        json!({"urls": ["https://other"]}),
        json!({"namespaces": ["shop"]}),
    ] {
        let denied = reach(declared(url, Some(may)));
        assert!(matches!(
            denied,
            Err(RemoteError::InvalidDeclaration { .. })
        ));
    }
    let orphan = reach(declared(url, None));
    assert!(matches!(orphan, Err(RemoteError::Orphaned(_))));
}

#[test]
fn max_bytes_is_capped_and_cannot_be_set_by_a_tenant() {
    let given = |most: &str, may: Value| {
        let mut all = declared("https://forge/shop", Some(may));
        let own = all.get_mut("Source/shop/own").unwrap();
        let git = own.spec.git.as_mut().unwrap();
        assert_eq!(Limits::for_remote(git).total_bytes, 16 << 20);
        git.max_bytes = Some(most.parse().unwrap());
        let bytes = Limits::for_remote(git).total_bytes;
        let reach = access_identities(&all).remove("Source/shop/own").unwrap();
        reach.ok().map(|_| bytes)
    };
    assert_eq!(given("64Mi", json!({})), Some(64 << 20));
    assert_eq!(given("1Gi", json!({})), Some(512 << 20));
    let tenant = json!({"namespaces": ["shop"], "urls": ["*"]});
    assert_eq!(given("64Mi", tenant), None);
}

#[tokio::test]
async fn member_local_repositories_are_fetched_only_while_the_declarer_has_every_namespace() {
    let (harness, folder) = (Harness::new(), tempfile::tempdir().unwrap());
    let commit = harness.commit(&[("a.txt", "a")]);
    let on_disk = format!("file://{}", harness.repository.path.display());
    let (kernel, (ended, mut fetches)) = (harness.kernel.clone(), mpsc::unbounded_channel());
    let means = SupervisorContext {
        directories: RemoteDirectories {
            mirrors: folder.path().join("sources"),
            credentials: folder.path().join("credentials").into(),
            secrets: None,
        },
        local: Some(ReconcilerConfig::dev(harness.repository.path.clone())),
        port: Arc::new(move || -> Arc<dyn KernelPort> { Arc::new(kernel.clone()) }),
        hooks: Arc::new(|_: &str| ReconcilerHooks::default()),
        on_fetch: Arc::new(move |_: &str| -> FetchEnd {
            let ended = ended.clone();
            Box::new(move |found: Result<Revision, String>| drop(ended.send(found)))
        }),
    };
    let narrow = || Some(json!({"namespaces": ["shop"], "urls": ["*"]}));
    let (sender, declarations) = watch::channel(declared("ssh://localhost/bank", narrow()));
    let story = async {
        let refused = fetches.recv().await.unwrap().unwrap_err();
        assert!(refused.contains("the members' own SSH key"), "{refused}");
        sender.send_replace(declared(&on_disk, Some(json!({}))));
        while fetches.recv().await.unwrap() != Ok(commit.clone()) {}
        for (may, reason, why) in [
            (narrow(), "Unreachable", "local to the members"),
            (None, "Orphaned", "is an orphan"),
        ] {
            sender.send_replace(declared(&on_disk, may));
            let held = harness.kernel.until(why, |state| {
                let held = state.source.held.clone();
                held.filter(|it| it.message.contains(why))
            });
            assert_eq!(held.await.reason.word(), reason);
        }
    };
    tokio::select! {
        () = run_sources(means, declarations) => panic!("the sources are followed no more"),
        reported = tokio::time::timeout(DEADLINE, story) => reported.unwrap(),
    }
}

#[tokio::test]
async fn a_new_leader_or_a_loop_that_cannot_start_resets_the_soak() {
    let (mut it, folder) = (
        SteppedLoop::for_environment().await,
        tempfile::tempdir().unwrap(),
    );
    let kernel = it.stand.kernel.clone();
    assert!(kernel.inspect(|state| state.source.healthy().is_some()));
    let means = SupervisorContext {
        directories: RemoteDirectories {
            mirrors: folder.path().join("sources"),
            credentials: folder.path().join("credentials").into(),
            secrets: None,
        },
        local: None,
        port: Arc::new(move || -> Arc<dyn KernelPort> { Arc::new(kernel.clone()) }),
        hooks: Arc::new(|_: &str| ReconcilerHooks::default()),
        on_fetch: Arc::new(|_: &str| -> FetchEnd { Box::new(|_: Result<Revision, String>| ()) }),
    };
    let staging = Declaration {
        spec: serde_json::from_value(json!({})).unwrap(),
        owner: "dev".to_owned(),
        fetch_requested: Index(0),
    };
    let all = Declarations::from([("Environment/staging".to_owned(), staging)]);
    let (sender, declarations) = watch::channel(Declarations::new());
    let kernel = it.stand.kernel.clone();
    let is_over = |state: &State| state.source.healthy().is_none().then_some(());
    let ended = async {
        kernel.until("its end before any loop", is_over).await;
        it.after(0).await;
        assert_eq!(kernel.inspect(is_over), None, "its loop restarts it");
        sender.send_replace(all);
        kernel.until("its end without a loop", is_over).await;
    };
    tokio::select! {
        () = run_sources(means, declarations) => panic!("the sources are followed no more"),
        () = ended => {}
    }
}
