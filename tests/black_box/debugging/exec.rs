//! What `exec` does in the Service `web`, with either driver.

use std::io::{Read, Seek, Write};
use std::process::Stdio;

use kelson_testkit::Cli;
use rustix::termios::{LocalModes, tcgetattr};

use super::support::{Terminal, payload, until};

pub(super) fn passes_streams_and_exit_statuses(cli: &Cli) {
    let shell = |script| cli.run(&["exec", "web", "--", "sh", "-c", script]).unwrap();
    let ran = shell("cat; echo $KELSON_NAMESPACE; echo oops >&2; exit 7");
    assert_eq!(
        (ran.code, &*ran.stdout, &*ran.stderr),
        (Some(7), "default\n", "oops\n")
    );
    assert_eq!(shell("kill -9 $$").code, Some(137));
    assert_eq!(shell("sleep 600 & echo left").stdout, "left\n");
    let missing = cli
        .run(&["exec", "web.0", "--", "no-such-program"])
        .unwrap();
    assert!(
        missing.code == Some(127) && missing.stderr.contains("no-such-program"),
        "{missing}"
    );

    for (command, length) in [("cat", payload().len()), ("head -c 5", 5)] {
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(&payload()).unwrap();
        input.rewind().unwrap();
        let mut exec = cli.command(&["exec", "web", "-i", "--", "sh", "-c", command]);
        let output = exec.stdin(input).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(
            output.stdout == payload()[..length],
            "{command}: {} bytes",
            output.stdout.len()
        );
    }
}

pub(super) fn provides_a_terminal(cli: &Cli) {
    let script = "trap 'stty size' WINCH; trap 'exit 42' INT; echo $TERM $(stty size </dev/tty); \
                  read word; echo got $word; while :; do sleep 0.1; done";
    let mut terminal = Terminal::run(cli, &["exec", "web", "-it", "--", "sh", "-c", script]);
    let is_raw = |it: &Terminal| {
        !tcgetattr(&it.master)
            .unwrap()
            .local_modes
            .contains(LocalModes::ICANON)
    };
    terminal.shows("vt100 30 100\r\n");
    assert!(is_raw(&terminal));
    terminal.master.write_all(b"hello\r").unwrap();
    terminal.shows("hello\r\ngot hello\r\n");
    terminal.resize(132, 50);
    terminal.shows("50 132");
    terminal.master.write_all(b"\x03").unwrap();
    assert_eq!(terminal.exit_code(), Some(42));
    assert!(!is_raw(&terminal));
}

pub(super) fn survives_a_stalled_client_and_kills_its_command(cli: &Cli) {
    let mut flood = cli.command(&["exec", "web", "--", "sh", "-c", "printf %9d $$; exec yes"]);
    let mut flood = flood.stdout(Stdio::piped()).spawn().unwrap();
    let mut pid = String::new();
    flood
        .stdout
        .as_mut()
        .unwrap()
        .take(9)
        .read_to_string(&mut pid)
        .unwrap();
    let probe = format!("kill -0 {pid}");
    let status = || {
        cli.run(&["exec", "web", "--", "sh", "-c", &probe])
            .unwrap()
            .code
    };
    let while_stalled = status();
    flood.kill().unwrap();
    flood.wait().unwrap();
    assert_eq!(while_stalled, Some(0));
    until(status, |code| *code == Some(1));
}
