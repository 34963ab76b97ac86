//! Certificates are renewed automatically, and a CA is replaced under a running cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::time::WallTime;
use kelson_testkit::{Cli, Look, Members, keys, wait_for};
use kelson_trust::{CertificateAuthority, Credentials, TrustDirectory};

use crate::bootstrap::{Member, init_cluster, ready_agent, start};
use crate::cluster::DEADLINE;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kelson");

fn now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    WallTime(u64::try_from(since.as_millis()).unwrap())
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let look = || {
        Ok(if is_so() {
            Look::Found(())
        } else {
            Look::NotYet("it is as it was".to_owned())
        })
    };
    wait_for(what, DEADLINE, look).unwrap();
}

fn until(data_dir: &Path) -> WallTime {
    let (own, _) = TrustDirectory::new(data_dir).load().unwrap().unwrap();
    own.info().until
}

/// Gives a node a certificate that is due for renewal in some seconds, and returns its expiry.
fn age(data_dir: &Path, authority: &CertificateAuthority, hosts: &[String]) -> WallTime {
    let folder = TrustDirectory::new(data_dir);
    let (own, bundle) = folder.load().unwrap().unwrap();
    // It is valid from an hour ago, for clocks that are behind.
    let life = Millis((30 * 60 + 5) * 1000);
    let identity = &own.info().identity;
    let aged = authority.issue(identity, hosts, now(), life).unwrap();
    folder.save(&aged, &bundle).unwrap();
    aged.info().until
}

#[test]
fn the_certificate_of_a_running_node_is_renewed_automatically() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(PROGRAM, None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let credentials = data_dir.join("admin.credentials");
    let authority = TrustDirectory::new(&data_dir).ca_key_file();
    let authority = CertificateAuthority::load(&authority).unwrap().unwrap();
    let aged = age(&data_dir, &authority, &["127.0.0.1".to_owned()]);
    let member = Member::run(&cli, &data_dir);
    wait_until("the member is certified anew", || until(&data_dir) > aged);
    let admin = [
        "--addr",
        &member.address,
        "--credentials",
        credentials.to_str().unwrap(),
    ];
    let create = [&admin[..], &["token", "create", "--role", "agent"]].concat();
    let token = cli.ok(&create).unwrap();
    let home = folder.path().join("agent");
    let text = home.to_str().unwrap();
    let join = [
        "agent",
        "join",
        &member.address,
        "--token",
        token.trim_end(),
    ];
    let joined = start(&cli, &[&join[..], &["--data-dir", text]].concat());
    let id = ready_agent(&cli, &admin);
    drop(joined);
    let aged = age(&home, &authority, &[]);
    let _again = start(&cli, &["agent", "--data-dir", text]);
    wait_until("the agent is certified anew", || until(&home) > aged);
    assert_eq!(ready_agent(&cli, &admin), id);
}

/// The CAs that a node trusts, and the one that issued its certificate.
fn known(data_dir: &Path) -> (Vec<Digest>, Option<Digest>) {
    let (own, bundle) = TrustDirectory::new(data_dir).load().unwrap().unwrap();
    (bundle.fingerprints(), own.issuer_fingerprint())
}

fn wait_until_all_follow(cli: &Cli) {
    wait_until("all machines follow", || {
        cli.json(&["access", "ca"]).unwrap()["awaitedCount"] == 0
    });
}

/// The files at or below a path that hold any of these.
fn holding(path: &Path, traces: &[Vec<u8>]) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        let below = entries.flat_map(|entry| holding(&entry.unwrap().path(), traces));
        return below.collect();
    }
    // A member that runs may have removed it since.
    let bytes = fs::read(path).unwrap_or_default();
    let is_held = traces.iter().any(|trace| {
        let mut parts = bytes.windows(trace.len());
        // The first check is quick, and spares the second a megabyte of zeros.
        bytes.contains(&trace[0]) && parts.any(|part| part == trace.as_slice())
    });
    is_held.then(|| path.to_owned()).into_iter().collect()
}

/// What would give away the key of the CA that certifies now.
fn key_traces(members: &Members) -> Vec<Vec<u8>> {
    let data_dir = members.data_dir(0).unwrap();
    let file = TrustDirectory::new(data_dir).ca_key_file();
    let traces = keys::traces(&file).unwrap();
    assert!(holding(&data_dir.join("trust"), &traces).contains(&file));
    traces
}

/// Logs, snapshots and archives are copied to where a key of a CA must not come.
fn no_key_is_in_a_log_or_an_archive(members: &Members, traces: &[Vec<u8>]) {
    let cli = members.cli();
    cli.ok(&["snapshot", "save", "saved"]).unwrap();
    let mut places = vec![cli.folder().join("saved")];
    places.extend((0..4).map(|member| members.data_dir(member).unwrap().join("raft")));
    let address = [members.address(1).unwrap().as_bytes().to_vec()];
    for place in places {
        // What is stored there is found as it is.
        assert!(!holding(&place, &address).is_empty(), "{place:?}");
        let found = holding(&place, traces);
        assert!(found.is_empty(), "a key is in {found:?}");
    }
}

#[test]
fn a_ca_is_replaced_while_all_nodes_keep_running() {
    let mut members = Members::raise(3).unwrap();
    // It learns of the others by its session alone.
    let first = members.address(0).unwrap().to_owned();
    members.join_agent(&["--kernel", &first]).unwrap();
    let cli = members.cli();
    let id = ready_agent(&cli, &[]);
    let agent = members.agent_dir(0).unwrap().to_owned();
    let old_ca = known(&agent).1.unwrap();
    let old = Credentials::load(&members.credentials()).unwrap();
    let mut traces = key_traces(&members);
    members.kill(0).unwrap();
    members.settle().unwrap();
    cli.ok(&["access", "ca", "begin"]).unwrap();
    wait_until("the agent believes both", || known(&agent).0.len() == 2);
    assert_eq!(known(&agent).1, Some(old_ca.clone()));
    // All members have the new key before it issues certificates.
    let refused = cli.run(&["access", "ca", "certify"]).unwrap();
    let message = format!("{}: ", Code::CaRotationRefused.id());
    assert!(refused.stderr.contains(&message), "{refused}");
    members.run(0).unwrap();
    wait_until_all_follow(&cli);
    cli.ok(&["access", "renew"]).unwrap();
    cli.ok(&["access", "ca", "certify"]).unwrap();
    wait_until_all_follow(&cli);
    cli.ok(&["access", "ca", "drop"]).unwrap();
    wait_until_all_follow(&cli);
    let (trusted, by) = known(&agent);
    let new_ca = by.unwrap();
    assert_ne!(new_ca, old_ca);
    assert_eq!(trusted, std::slice::from_ref(&new_ca));
    for member in 0..3 {
        let data_dir = members.data_dir(member).unwrap();
        assert_eq!(known(data_dir), known(&agent));
        let key = TrustDirectory::new(data_dir).ca_key_file();
        let key = CertificateAuthority::load(&key).unwrap().unwrap();
        assert_eq!(key.fingerprint(), new_ca);
    }
    // They restart with their new certificates, and admit other nodes.
    members.kill(1).unwrap();
    members.run(1).unwrap();
    members.settle().unwrap();
    assert_eq!(ready_agent(&cli, &[]), id);
    members.join().unwrap();
    members.settle().unwrap();
    traces.extend(key_traces(&members));
    no_key_is_in_a_log_or_an_archive(&members, &traces);
    // Credentials that were not renewed are rejected.
    old.save(&members.credentials()).unwrap();
    let outcome = cli.run(&["status"]).unwrap();
    assert_ne!(outcome.code, Some(0), "{outcome}");
}
