//! Repositories behind https and ssh: credentials, known hosts, and servers that do not answer.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kelson_model::declared::{Auth, Git, Verify};
use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::secret::SecretName;
use kelson_reconciler::remote::{FetchLimits, Fetched, Remote, RemoteError, SourceSecretOpener};
use kelson_trust::Plaintext;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::forge::{Forge, TOKEN, ssh_key, sshd};
use crate::origin::{Origin, SOURCE, member_result, of_url};

fn with_credentials(url: String) -> Git {
    Git {
        credentials: Some("forge".to_owned()),
        ..of_url(url)
    }
}

/// The one secret that a member opens.
#[derive(Debug)]
struct Holds(Plaintext);

impl SourceSecretOpener for Holds {
    fn open(&self, secret: SecretName, _: Digest) -> BoxFuture<'_, Result<Plaintext, String>> {
        assert_eq!(secret.to_string(), "shop/login");
        Box::pin(async { Ok(self.0.clone()) })
    }
}

async fn by_secret(
    origin: &Origin,
    url: &str,
    value: Vec<u8>,
    known_hosts: Option<String>,
) -> Result<Fetched, RemoteError> {
    let mut home = origin.home();
    home.secrets = Some(Arc::new(Holds(Plaintext::new(value).unwrap())));
    let auth = Some(Auth {
        secret_ref: "login".to_owned(),
        digest: Some(Digest::of(b"its file")),
        username: None,
        known_hosts,
    });
    let git = Git {
        auth,
        ..of_url(url)
    };
    Remote::open(&home, SOURCE, &git).await?.fetch().await
}

#[tokio::test]
async fn a_secret_is_a_token_for_http_and_a_key_for_ssh() {
    let origin = Origin::new();
    let commit = origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    let url = format!("{}/closed/shop", forge.origin);
    let wrong = by_secret(&origin, &url, b"revoked".to_vec(), None).await;
    assert_eq!(wrong, Err(RemoteError::Denied));
    let fetched = by_secret(&origin, &url, format!("{TOKEN}\n").into(), None).await;
    assert_eq!(fetched.unwrap().revision, commit);

    let Some((port, known_host)) = sshd(&origin).await else {
        return;
    };
    let url = format!(
        "ssh://git@127.0.0.1:{port}{}",
        origin.path("shop").display()
    );
    let key = std::fs::read(origin.path("deploy")).unwrap();
    let other = format!("[127.0.0.1]:{port} {}", ssh_key(&origin, "stranger"));
    let reported = by_secret(&origin, &url, key.clone(), Some(other)).await;
    assert!(
        reported
            .unwrap_err()
            .to_string()
            .ends_with("Host key verification failed")
    );
    let fetched = by_secret(&origin, &url, key, Some(known_host)).await;
    assert_eq!(fetched.unwrap().revision, commit);
}

#[tokio::test]
async fn the_user_in_a_url_is_sent_with_the_token() {
    let origin = Origin::new();
    let commit = origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    for (user, expected) in [
        ("://ada@", Err(RemoteError::Denied)),
        ("://git@", Ok(commit)),
    ] {
        let url = format!("{}/closed/shop", forge.origin.replace("://", user));
        let fetched = by_secret(&origin, &url, TOKEN.into(), None).await;
        assert_eq!(fetched.map(|it| it.revision), expected);
    }
}

async fn failure(origin: &Origin, git: &Git) -> String {
    let error = origin.open(git).await.fetch().await.unwrap_err();
    assert!(!format!("{error:?}").contains(TOKEN));
    error.to_string()
}

#[tokio::test]
async fn https_needs_the_ca_and_the_token_and_fetches_only_changes() {
    let origin = Origin::new();
    let first = origin.commit("1");
    let forge = Forge::start(&origin, "https").await;
    let git = with_credentials(format!("{}/closed/shop", forge.origin));
    origin.hold("forge/url", &forge.origin);
    origin.hold("forge/token", TOKEN);
    assert!(failure(&origin, &git).await.contains("certificate"));
    assert_eq!(forge.requests(), "");

    origin.hold("forge/ca.pem", &forge.authority);
    let remote = origin.open(&git).await;
    assert_eq!(remote.fetch().await.unwrap().revision, first);
    assert!(forge.requests().contains("want "));
    assert_eq!(remote.fetch().await.unwrap().revision, first);
    assert!(!forge.requests().contains("want "));

    origin.hold("forge/token", "revoked");
    assert_eq!(remote.fetch().await, Err(RemoteError::Denied));
    origin.hold("forge/token", TOKEN);
    let second = origin.commit("2");
    assert_eq!(remote.fetch().await.unwrap().revision, second);
    assert!(forge.requests().contains(&format!("have {first}")));
    let mut grep = std::process::Command::new("grep");
    let found = grep.args(["-r", TOKEN]).arg(origin.home().mirrors).status();
    assert_eq!(found.unwrap().code(), Some(1));
}

#[tokio::test]
async fn credentials_that_are_missing_or_revoked_are_a_hold_of_their_own() {
    let origin = Origin::new();
    origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    let git = with_credentials(format!("{}/closed/shop", forge.origin));
    let missing = origin.open(&git).await.fetch().await.unwrap_err();
    assert_eq!(missing.reason(), HoldReason::BadCredentials);
    assert!(missing.hint().contains("credentials/forge/"));

    origin.hold("forge/url", &forge.origin);
    origin.hold("forge/token", "revoked");
    let revoked = origin.open(&git).await.fetch().await.unwrap_err();
    assert_eq!(revoked.reason(), HoldReason::BadCredentials);
    assert!(revoked.hint().contains("renew"));
}

#[tokio::test]
async fn a_manifest_cannot_send_credentials_to_an_address_that_their_folder_does_not_list() {
    let origin = Origin::new();
    origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    let at = &forge.origin;
    let git = with_credentials(format!("{at}/closed/shop"));
    assert!(failure(&origin, &git).await.contains("not on this member"));
    origin.hold("forge/token", TOKEN);
    assert!(failure(&origin, &git).await.contains("no file `url`"));
    for prefix in [
        "",
        "http://",
        "http://localhost",
        "http://localhost:",
        &format!("{at}/close"),
        &format!("{at}/closed/bank"),
    ] {
        origin.hold("forge/url", prefix);
        assert!(
            failure(&origin, &git)
                .await
                .contains("not allowed for this URL")
        );
    }
    origin.hold("forge/url", &format!("{at}/moved/\n{at}/closed"));
    origin.hold("forge/sources", "Source/sho");
    assert!(
        failure(&origin, &git)
            .await
            .contains("not allowed for this source")
    );
    origin.hold("forge/sources", "Source/shop");
    assert_eq!(forge.requests(), "");

    let moved = with_credentials(format!("{at}/moved/shop"));
    assert!(failure(&origin, &moved).await.contains("302"));
    assert!(!forge.requests().contains("closed"));
    origin.open(&git).await.fetch().await.unwrap();
}

#[tokio::test]
async fn the_credential_helper_of_the_member_is_used_only_without_named_credentials() {
    let origin = Origin::new();
    origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    let (git, off) = (
        of_url(format!("{}/closed/shop", forge.origin)),
        Verify::default(),
    );
    let denied = RemoteError::Denied.to_string();
    assert_eq!(member_result(&mut origin.member(&git, &off)).await, denied);

    let store = origin.path("store");
    let config = format!("[credential]\nhelper = store --file {}\n", store.display());
    std::fs::write(origin.path("gitconfig"), config).unwrap();
    origin.hold("forge/url", &forge.origin);
    origin.hold("forge/password", TOKEN);
    let named = with_credentials(git.url.clone());
    assert_eq!(
        member_result(&mut origin.member(&named, &off)).await,
        "Ok(Off)"
    );
    assert!(!store.exists());

    let line = forge.origin.replace("://", &format!("://git:{TOKEN}@"));
    std::fs::write(store, line).unwrap();
    origin.commit("2");
    // As in a member that a hook of git has started.
    let mut member = origin.member(&git, &off);
    member.env("GIT_OBJECT_DIRECTORY", "/nowhere");
    assert_eq!(member_result(&mut member).await, "Ok(Off)");
}

#[tokio::test]
async fn a_tenant_gets_nothing_of_the_members_own_and_only_credentials_that_name_it() {
    let origin = Origin::new();
    origin.commit("1");
    let forge = Forge::start(&origin, "http").await;
    let tenant = |git: &Git| {
        let mut member = origin.member(git, &Verify::default());
        member.env("KELSON_TEST_TENANT", "1");
        member.env("HOME", origin.path(""));
        member
    };
    let with_token = forge.origin.replace("://", &format!("://git:{TOKEN}@"));
    let config = format!(
        "[credential]\nhelper = store\n[url \"{with_token}\"]\ninsteadOf = {}\n",
        forge.origin
    );
    std::fs::write(origin.path("gitconfig"), config).unwrap();
    std::fs::write(origin.path(".git-credentials"), with_token).unwrap();
    let netrc = format!("default login git password {TOKEN}\n");
    std::fs::write(origin.path(".netrc"), netrc).unwrap();
    let git = of_url(format!("{}/closed/shop", forge.origin));
    let denied = RemoteError::Denied.to_string();
    assert_eq!(member_result(&mut tenant(&git)).await, denied);

    let named = with_credentials(git.url.clone());
    origin.hold("forge/url", &forge.origin);
    origin.hold("forge/token", TOKEN);
    assert!(
        member_result(&mut tenant(&named))
            .await
            .contains("`sources`")
    );
    origin.hold("forge/sources", "Source/shop");
    assert_eq!(member_result(&mut tenant(&named)).await, "Ok(Off)");
}

#[tokio::test]
async fn the_proxy_and_the_ca_of_the_members_environment_serve_it_and_its_tenants() {
    let origin = Origin::new();
    let forge = Forge::start(&origin, "https").await;
    std::fs::write(origin.path("ca.pem"), &forge.authority).unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", proxy.local_addr().unwrap());
    let behind = forge.origin.replace("https://localhost", "127.0.0.1");
    tokio::spawn(async move {
        loop {
            let (mut client, _) = proxy.accept().await.unwrap();
            let mut head: Vec<u8> = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await.unwrap());
            }
            assert!(head.starts_with(b"CONNECT localhost:1 "));
            let mut server = TcpStream::connect(behind.as_str()).await.unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    // Only the proxy knows a way there.
    let git = of_url("https://localhost:1/open/shop");
    let mut member = origin.member(&git, &Verify::default());
    member.env("https_proxy", address);
    member.env_remove("no_proxy").env_remove("NO_PROXY");
    member.env("GIT_SSL_CAINFO", origin.path("ca.pem"));
    for content in ["as the member", "as a tenant"] {
        origin.commit(content);
        assert_eq!(member_result(&mut member).await, "Ok(Off)", "{content}");
        assert!(forge.requests().contains("want "), "{content}");
        member.env("KELSON_TEST_TENANT", "1");
    }
}

#[tokio::test]
async fn plain_files_are_refused_because_git_does_not_check_them() {
    let origin = Origin::new();
    origin.commit("1");
    origin.git("gc");
    let forge = Forge::start(&origin, "http").await;
    let git = of_url(format!("{}/plain/shop", forge.origin));
    let message = failure(&origin, &git).await;
    assert!(message.contains("dumb protocol"), "{message}");
}

#[tokio::test]
async fn ssh_needs_a_known_host_and_the_right_key() {
    let origin = Origin::new();
    let (first, second) = (origin.commit("1"), origin.commit("2"));
    let Some((port, known_host)) = sshd(&origin).await else {
        return;
    };
    let server = format!("ssh://git@127.0.0.1:{port}");
    let git = with_credentials(format!("{server}{}", origin.path("shop").display()));
    let held = origin.home().credentials.join("forge");
    let other_key = ssh_key(&origin, "stranger");
    origin.hold("forge/url", &server);
    std::fs::copy(origin.path("stranger"), held.join("identity")).unwrap();
    assert!(failure(&origin, &git).await.contains("`known_hosts`"));
    for known in [String::new(), format!("[127.0.0.1]:{port} {other_key}")] {
        origin.hold("forge/known_hosts", &known);
        let message = failure(&origin, &git).await;
        assert!(
            message.ends_with("Host key verification failed"),
            "{message}"
        );
    }
    origin.hold("forge/known_hosts", &known_host);
    let message = failure(&origin, &git).await;
    assert!(message.contains("Permission denied"), "{message}");
    std::fs::copy(origin.path("deploy"), held.join("identity")).unwrap();
    let remote = origin.open(&git).await;
    // This server does not give it by its id.
    remote.ensure(&first).await.unwrap();
    assert_eq!(remote.fetch().await.unwrap().revision, second);

    // The member's own configuration counts, but for its trust in any host.
    let (config, hosts) = (origin.path("ssh_config"), origin.path("hosts"));
    let alias = format!(
        "Host forge\nHostName 127.0.0.1\nPort {port}\nStrictHostKeyChecking no\n\
         IdentityFile {}\nUserKnownHostsFile {}\n",
        origin.path("deploy").display(),
        hosts.display()
    );
    std::fs::write(&config, alias).unwrap();
    let own = format!("[core]\nsshCommand = ssh -F {}\n", config.display());
    std::fs::write(origin.path("gitconfig"), own).unwrap();
    let git = of_url(format!("git@forge:{}", origin.path("shop").display()));
    let mut member = origin.member(&git, &Verify::default());
    member.env_remove("GIT_SSH_COMMAND");
    let message = member_result(&mut member).await;
    assert!(
        message.ends_with("Host key verification failed"),
        "{message}"
    );
    std::fs::write(hosts, known_host).unwrap();
    assert_eq!(member_result(&mut member).await, "Ok(Off)");
}

#[tokio::test]
async fn an_unreachable_repository_is_the_same_news_each_time() {
    let origin = Origin::new();
    // Bound and not listening, so that no other process gets the port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    for scheme in ["http", "ssh"] {
        let git = of_url(format!("{scheme}://{address}/shop"));
        let remote = origin.open(&git).await;
        let error = remote.fetch().await.unwrap_err();
        assert_eq!(error.reason(), HoldReason::Unreachable);
        let message = error.to_string();
        assert!(
            message.contains("127.0.0.1") && !message.contains(" ms"),
            "{message}"
        );
        assert_eq!(remote.fetch().await, Err(error));
    }
}

/// Returns when the process at the other end has gone.
async fn hung_up(mut stream: TcpStream) {
    let (mut all, deadline) = (Vec::new(), std::time::Duration::from_secs(20));
    let end = tokio::time::timeout(deadline, stream.read_to_end(&mut all));
    drop(end.await.unwrap());
}

#[tokio::test]
async fn a_silent_repository_times_out_and_no_git_outlasts_its_future_or_its_member() {
    let origin = Origin::new();
    let first = origin.commit("1");
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let git = of_url(format!("http://{}/shop", silent.local_addr().unwrap()));
    let remote = origin.open(&git).await;
    let asked = async {
        let (stream, _) = silent.accept().await.unwrap();
        // Meanwhile the mirror answers.
        let error = RemoteError::NoSuchCommit(first.clone());
        assert_eq!(remote.keep(&first).await, Err(error));
        stream
    };
    let stream = tokio::select! {
        fetched = remote.fetch() => panic!("{fetched:?}"),
        stream = asked => stream,
    };
    hung_up(stream).await;

    let mut member = origin.member(&git, &Verify::default());
    let mut member = member.stdout(std::process::Stdio::null()).spawn().unwrap();
    let (stream, _) = silent.accept().await.unwrap();
    member.kill().await.unwrap();
    hung_up(stream).await;

    let bounds = FetchLimits {
        list_timeout: Millis(100),
        ..FetchLimits::default()
    };
    let remote = Remote::open_with(&origin.home(), SOURCE, &git, bounds).await;
    let error = remote.unwrap().fetch().await.unwrap_err().to_string();
    assert_eq!(error, "querying the repository takes longer than 100ms");
}
