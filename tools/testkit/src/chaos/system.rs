//! Intercepts system functions in the processes of a node, to skew its clock and, if nodes share
//! one network, to route their connections over separate links.
//!
//! *Flow*: a small library is preloaded into a program. It adds the seconds in a file to the time
//! of day; and a connection from node 1 to `127.0.0.2` is sent to `127.1.0.2`, where the link
//! between the two begins. *Guarantees*: that covers every caller in the process, TLS as well;
//! monotonic clocks (`CLOCK_MONOTONIC`, `CLOCK_BOOTTIME`) are unaffected, as on a real host.
//! *Caveats*: shims and tasks start with their own environment, and so without the library.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::programs;

const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real(clock, now);
    const char *path = clock == CLOCK_REALTIME ? getenv("KELSON_CLOCK") : 0;
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return failed;
    char text[24] = {0};
    if (read(file, text, sizeof text - 1) > 0) now->tv_sec += atoll(text);
    close(file);
    return failed;
}

int connect(int socket, const struct sockaddr *to, socklen_t length) {
    static int (*real)(int, const struct sockaddr *, socklen_t);
    if (!real) real = (int (*)(int, const struct sockaddr *, socklen_t))dlsym(RTLD_NEXT, "connect");
    const char *machine = getenv("KELSON_MACHINE");
    if (!machine || to->sa_family != AF_INET) return real(socket, to, length);
    struct sockaddr_in wire = *(const struct sockaddr_in *)to;
    unsigned own = atoi(machine), meant = ntohl(wire.sin_addr.s_addr);
    if (ntohs(wire.sin_port) == PORT && meant >> 8 == 0x7f0000 && (meant & 255) != own)
        wire.sin_addr.s_addr = htonl(meant | own << 16);
    return real(socket, (const struct sockaddr *)&wire, sizeof wire);
}
"#;

/// Builds the library in a folder, for nodes that listen at this port.
pub(super) fn build(folder: &Path, port: u16) -> Result<PathBuf> {
    let source = SOURCE.replace("PORT", &port.to_string());
    programs::build_preload(folder, "system", &source)
}

/// Preloads the library into a program, with the file of a clock, which need not exist, and, if its
/// node is given, the links from there.
pub(super) fn preload(command: &mut Command, library: &Path, clock: &Path, node: Option<u8>) {
    command.env("LD_PRELOAD", library);
    command.env("KELSON_CLOCK", clock);
    if let Some(node) = node {
        command.env("KELSON_MACHINE", node.to_string());
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::net::{TcpListener, TcpStream};
    use std::time::{SystemTime, UNIX_EPOCH};

    use super::*;

    fn hour() -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        since.as_secs() / 3600
    }

    /// What the processes below are started for.
    #[test]
    fn one_program() {
        println!("\n| {}", hour());
        if let Ok(address) = std::env::var("KELSON_TRY") {
            TcpStream::connect(address).unwrap();
        }
    }

    fn program() -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "chaos::system::tests::one_program"]);
        command.arg("--nocapture");
        command
    }

    #[test]
    fn a_program_has_the_time_of_its_clock() {
        let folder = tempfile::tempdir().unwrap();
        let library = build(folder.path(), 1).unwrap();
        let clock = folder.path().join("clock");
        let reported = || {
            let mut program = program();
            preload(&mut program, &library, &clock, None);
            let text = String::from_utf8(program.output().unwrap().stdout).unwrap();
            let line = text.lines().find_map(|line| line.strip_prefix("| "));
            line.unwrap().parse::<u64>().unwrap()
        };
        assert!(reported().abs_diff(hour()) <= 1);
        std::fs::write(&clock, "-36000").unwrap();
        assert!((reported() + 10).abs_diff(hour()) <= 1);
        std::fs::write(&clock, "36000").unwrap();
        assert!(reported().abs_diff(hour() + 10) <= 1);
    }

    #[test]
    fn a_program_reaches_another_node_over_its_own_link() {
        let folder = tempfile::tempdir().unwrap();
        let link = TcpListener::bind("127.1.0.2:0").unwrap();
        let port = link.local_addr().unwrap().port();
        let library = build(folder.path(), port).unwrap();
        let mut program = program();
        preload(&mut program, &library, Path::new("none"), Some(1));
        program.env("KELSON_TRY", format!("127.0.0.2:{port}"));
        // The address itself has no listener.
        assert!(program.status().unwrap().success());
        link.accept().unwrap();
    }
}
