//! Git credentials from the cluster configuration.

use std::sync::Arc;

use kelson_model::config::{ConfigKind, ConfigValues};
use kelson_model::declared::Git;
use kelson_model::id::Revision;
use kelson_reconciler::ClusterConfig;
use kelson_reconciler::remote::{Remote, RemoteError};

use crate::forge::{Forge, TOKEN, sshd};
use crate::origin::{Origin, SOURCE, of_url};

#[derive(Debug)]
struct OneEntry(Arc<ConfigValues>);

impl ClusterConfig for OneEntry {
    fn entry(&self, kind: ConfigKind, name: &str) -> Option<Arc<ConfigValues>> {
        (kind.key(name) == "git/forge").then(|| Arc::clone(&self.0))
    }

    fn names(&self, _: ConfigKind) -> Vec<String> {
        vec!["forge".to_owned()]
    }
}

async fn fetch(
    origin: &Origin,
    url: &str,
    fields: &[(&str, &str)],
) -> Result<Revision, RemoteError> {
    let fields = fields
        .iter()
        .map(|it| (it.0.into(), it.1.trim().into()))
        .collect();
    let mut home = origin.home();
    home.credentials.cluster = Some(Arc::new(OneEntry(Arc::new(ConfigValues {
        fields,
        error: None,
    }))));
    let git = Git {
        credentials: Some("forge".to_owned()),
        ..of_url(url)
    };
    Ok(Remote::open(&home, SOURCE, &git)
        .await?
        .fetch()
        .await?
        .revision)
}

#[tokio::test]
async fn an_entry_serves_only_its_urls_and_sources_and_hides_the_local_files() {
    let origin = Origin::new();
    let (commit, forge) = (origin.commit("1"), Forge::start(&origin, "https").await);
    let url = format!("{}/closed/shop", forge.origin);
    let entry = [
        ("url", &*url),
        ("ca.pem", &forge.authority),
        ("token", TOKEN),
    ];
    for limit in [("url", "https://forge.test/"), ("sources", "Source/other")] {
        let error = fetch(&origin, &url, &[&entry[..], &[limit]].concat())
            .await
            .unwrap_err();
        assert!(
            error.to_string().ends_with(&format!("field `{}`", limit.0)),
            "{error}"
        );
    }
    assert_eq!(forge.requests(), "");
    origin.hold("forge/url", &url);
    origin.hold("forge/token", TOKEN);
    assert_eq!(
        fetch(&origin, &url, &entry[..2]).await,
        Err(RemoteError::Denied)
    );
    assert_eq!(fetch(&origin, &url, &entry).await, Ok(commit));
}

#[tokio::test]
async fn an_entry_has_an_ssh_key() {
    let origin = Origin::new();
    let commit = origin.commit("1");
    let Some((port, known_host)) = sshd(&origin).await else {
        return;
    };
    let url = format!(
        "ssh://git@127.0.0.1:{port}{}",
        origin.path("shop").display()
    );
    let key = std::fs::read_to_string(origin.path("deploy")).unwrap();
    let entry = [
        ("url", &*url),
        ("identity", &key),
        ("known_hosts", &known_host),
    ];
    assert_eq!(fetch(&origin, &url, &entry).await, Ok(commit));
}

#[tokio::test]
async fn credentials_leave_loopback_unencrypted_only_if_they_allow_it() {
    let origin = Origin::new();
    let (commit, forge) = (origin.commit("1"), Forge::start(&origin, "http").await);
    let url = format!("{}/closed/shop", forge.origin);
    // This spelling reaches the same server, but is not recognized as loopback.
    let remote = url.replace("localhost", "LOCALHOST");
    let entry = [("url", &*remote), ("token", TOKEN), ("insecure", "true")];
    let error = fetch(&origin, &remote, &entry[..2]).await.unwrap_err();
    assert!(error.to_string().contains("sent unencrypted"), "{error}");
    assert_eq!(forge.requests(), "");
    assert_eq!(fetch(&origin, &remote, &entry).await, Ok(commit.clone()));
    assert_eq!(
        fetch(&origin, &url, &[("url", &url), entry[1]]).await,
        Ok(commit)
    );
}
