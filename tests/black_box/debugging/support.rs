//! Manifests, and commands that run in the background.

use std::fs::File;
use std::io::Read;
use std::process::{Child, Stdio};
use std::sync::Arc;

use kelson_testkit::{Cli, Look, wait_for};
use parking_lot::Mutex;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use serde_json::{Value, json};

use crate::cluster::DEADLINE;

/// A YAML document for an object in the default namespace.
pub(super) fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    format!("---\napiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n")
}

/// A task template that runs a shell script.
pub(super) fn script(script: &str) -> Value {
    json!({"run": {"command": "sh", "args": ["-c", script.replace('$', "$$")]},
        "resources": {"cpus": 0.05, "memory": "64Mi"}})
}

/// Reads until the result is accepted.
pub(crate) fn until<T: std::fmt::Debug>(read: impl Fn() -> T, accept: impl Fn(&T) -> bool) -> T {
    let found = wait_for("the expected result", DEADLINE, || {
        let seen = read();
        Ok(match accept(&seen) {
            true => Look::Found(seen),
            false => Look::NotYet(format!("{seen:?}")),
        })
    });
    found.unwrap()
}

/// The CLI on a pseudoterminal of 100 by 30; killed when dropped.
pub(crate) struct Terminal {
    child: Child,
    pub(super) master: File,
    screen: Arc<Mutex<Vec<u8>>>,
}

impl Terminal {
    pub(crate) fn run(cli: &Cli, args: &[&str]) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = File::from(openpt(flags).unwrap());
        unlockpt(&master).unwrap();
        set_size(&master, 100, 30);
        let slave = || Stdio::from(ioctl_tiocgptpeer(&master, flags).unwrap());
        let mut command = cli.command(args);
        command
            .env("TERM", "vt100")
            .stdin(slave())
            .stdout(slave())
            .stderr(slave());
        let child = command.spawn().unwrap();
        let screen = Arc::new(Mutex::new(Vec::new()));
        let (mut reader, shown) = (master.try_clone().unwrap(), Arc::clone(&screen));
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = reader.read(&mut buffer) {
                shown.lock().extend(&buffer[..count]);
            }
        });
        Self {
            child,
            master,
            screen,
        }
    }

    /// Waits for a string, and returns the whole output.
    pub(crate) fn shows(&self, text: &str) -> String {
        let read = || String::from_utf8_lossy(&self.screen.lock()).into_owned();
        until(read, |screen| screen.contains(text))
    }

    pub(super) fn resize(&self, columns: u16, rows: u16) {
        set_size(&self.master, columns, rows);
        // It is not the CLI's controlling terminal, so Linux sends no signal.
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::WINCH).unwrap();
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        let status = wait_for("the command exits", DEADLINE, || {
            Ok(self
                .child
                .try_wait()?
                .map_or(Look::NotYet("it runs".to_owned()), Look::Found))
        });
        status.unwrap().code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn set_size(master: &File, ws_col: u16, ws_row: u16) {
    tcsetwinsize(
        master,
        Winsize {
            ws_row,
            ws_col,
            ws_xpixel: 0,
            ws_ypixel: 0,
        },
    )
    .unwrap();
}

/// Binary data of several flow control windows.
pub(super) fn payload() -> Vec<u8> {
    (0..500_000_u32).flat_map(u32::to_le_bytes).collect()
}
