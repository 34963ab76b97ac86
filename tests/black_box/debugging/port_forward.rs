//! What `port-forward` does for the Service `web`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use kelson_model::code::Code;
use kelson_testkit::{Cli, http};

use super::support::{Terminal, payload, until};
use crate::cluster::DEADLINE;

fn forward(cli: &Cli, port: &str) -> (Terminal, String) {
    let terminal = Terminal::run(cli, &["port-forward", "web", port]);
    let line = terminal.shows(" to port ");
    (terminal, line.split(' ').nth(1).unwrap().to_owned())
}

pub(super) fn reaches_a_named_port_across_a_restart(cli: &Cli) {
    let unknown = cli.run(&["port-forward", "web", "htp"]).unwrap();
    assert!(
        unknown.code == Some(2) && unknown.stderr.contains("use http or"),
        "{unknown}"
    );
    let (terminal, local) = forward(cli, "http");
    let get = || {
        http::get(&format!("http://{local}/"), DEADLINE)
            .unwrap()
            .body
    };
    assert_eq!(get().trim(), "web 1");
    let old = cli.running("Service/web").unwrap()[0]["id"].clone();
    cli.ok(&["restart", "web"]).unwrap();
    cli.ok(&["wait", "web", "--timeout", "3m"]).unwrap();
    until(
        || cli.tasks().unwrap(),
        |all| {
            all.iter()
                .all(|it| it["id"] != old || it["isEnded"] == true)
        },
    );
    assert_eq!(get().trim(), "web 1");
    terminal.shows("instead of");
}

/// A process shares the host's network, so the test itself can be the server.
pub(super) fn supports_half_close_and_reports_a_closed_port(cli: &Cli) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (terminal, local) = forward(cli, &format!(":{}", server.local_addr().unwrap().port()));
    let read_all = |mut socket: &TcpStream| {
        let mut all = Vec::new();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        socket.read_to_end(&mut all).unwrap();
        all
    };
    let echo = std::thread::spawn(move || {
        let (mut socket, _) = server.accept().unwrap();
        let request = read_all(&socket);
        socket.write_all(&request).unwrap();
    });
    let mut socket = TcpStream::connect(&local).unwrap();
    socket.write_all(&payload()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    assert!(read_all(&socket) == payload());
    echo.join().unwrap();
    assert_eq!(read_all(&TcpStream::connect(&local).unwrap()), b"");
    terminal.shows(Code::TaskAccessFailed.id());
}
