//! A member that drops connections during the TLS handshake is unavailable, as one that refuses
//! them is.

use std::io::Read as _;
use std::net::TcpListener;

use kelson_testkit::Cli;

use crate::bootstrap::{Member, init_cluster};

/// Drops each connection after one read of `length` bytes. Unread bytes make the close a reset.
fn dropping(length: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _read = stream.read(&mut vec![0; length]);
        }
    });
    address
}

#[test]
fn an_interrupted_handshake_has_the_exit_code_of_a_refused_connection() {
    let folder = tempfile::tempdir().unwrap();
    let cli = Cli::new(env!("CARGO_BIN_EXE_kelson"), None, folder.path());
    let data_dir = init_cluster(&cli, folder.path());
    let member = Member::run(&cli, &data_dir);
    let run = |line: String| cli.run(&line.split(' ').collect::<Vec<_>>()).unwrap();
    let admin = "--credentials one/admin.credentials";
    for address in [dropping(1), dropping(1 << 16)] {
        let both = format!("{address},{}", member.address);
        let created = run(format!("token create --role agent --addr {both} {admin}"));
        assert_eq!(created.code, Some(0), "{created}");
        let token = created.stdout.trim();
        for line in [
            format!("status --addr {address} {admin}"),
            format!("wait web --addr {address} {admin}"),
            format!("logs web --follow --addr {address} {admin}"),
            format!("events --follow --addr {address} {admin}"),
            format!("agent join {address} --data-dir agent --token {token}"),
        ] {
            let outcome = run(line);
            assert_eq!(outcome.code, Some(3), "{outcome}");
            assert!(outcome.stderr.contains("was interrupted"), "{outcome}");
        }
    }
}
