//! The init of containers: `kelson-init MODE PROGRAM [ARGUMENT]...`.
//!
//! It runs in any image, so it uses no C library. `agent/build.rs` compiles it.
//!
//! | Mode | Behaviour |
//! |---|---|
//! | `init` | Forwards signals to the program, reaps orphans, and exits with the program |
//! | `stdin`, `tty` | The same, with a pipe or a terminal as input that stays open |
//! | `check` | Kills and reaps the program's process group when it exits, or on any signal |
#![no_std]
#![no_main]
#![no_builtins]

mod system;

use system::{Call, call};

const SIGKILL: usize = 9;
const SIGCHLD: usize = 17;
const SIGSET_BYTES: usize = 8;
const SIG_SETMASK: usize = 2;
const WNOHANG: usize = 1;
const PR_SET_CHILD_SUBREAPER: usize = 36;
const O_CLOEXEC: usize = 0o2_000_000;
const O_RDWR_NOCTTY: usize = 0o402;
const TIOCSCTTY: usize = 0x540E;
const TIOCGPTPEER: usize = 0x5441;
const TIOCSPTLCK: usize = 0x4004_5431;
const ENOENT: usize = 2;
const ENOTDIR: usize = 20;

/// A null-terminated array of C strings.
type Strings = *const *const u8;

/// `stack` holds the argument count, the arguments and the environment, as Linux lays them out.
unsafe extern "C" fn start(stack: *const usize) -> ! {
    unsafe {
        if *stack < 3 {
            fail(b"usage", b"MODE PROGRAM [ARGUMENT]...", 2);
        }
        let arguments: Strings = stack.add(1).cast();
        let mode = **arguments.add(1);
        let input = open_input(mode).unwrap_or_else(|_| fail(b"stdin", b"cannot be opened", 126));
        block_signals(u64::MAX);
        let _ = call(Call::Prctl, [PR_SET_CHILD_SUBREAPER, 1, 0, 0]);
        match call(Call::Clone, [SIGCHLD, 0, 0, 0]) {
            Ok(0) => {
                let _ = call(Call::Setsid, [0; 4]);
                if let Some(input) = input {
                    let _ = call(Call::Dup3, [input, 0, 0, 0]);
                    // It fails for a pipe.
                    let _ = call(Call::Ioctl, [0, TIOCSCTTY, 0, 0]);
                }
                block_signals(0);
                execute(arguments.add(2), arguments.add(*stack + 1))
            }
            Ok(child) => exit(supervise(child, mode == b'c')),
            Err(_) => fail(b"fork", b"out of memory or processes", 126),
        }
    }
}

/// Returns the program's end of its input. This process keeps the other one open.
fn open_input(mode: u8) -> Result<Option<usize>, usize> {
    let mut words = [0_u32; 2];
    let (buffer, flags) = (&raw mut words as usize, O_RDWR_NOCTTY | O_CLOEXEC);
    unsafe {
        match mode {
            b's' => call(Call::Pipe2, [buffer, O_CLOEXEC, 0, 0]).map(|_| Some(words[0] as usize)),
            b't' => {
                let master = call(Call::Openat, [0, c"/dev/ptmx".as_ptr() as usize, flags, 0])?;
                call(Call::Ioctl, [master, TIOCSPTLCK, buffer, 0])?;
                call(Call::Ioctl, [master, TIOCGPTPEER, flags, 0]).map(Some)
            }
            _ => Ok(None),
        }
    }
}

fn block_signals(set: u64) {
    let _ = unsafe {
        call(
            Call::Sigprocmask,
            [SIG_SETMASK, &raw const set as usize, 0, SIGSET_BYTES],
        )
    };
}

/// Returns the program's exit status, or 128 plus the signal that killed it.
fn supervise(child: usize, is_check: bool) -> usize {
    let (all, group) = (u64::MAX, child.wrapping_neg());
    loop {
        match unsafe {
            call(
                Call::Sigtimedwait,
                [&raw const all as usize, 0, 0, SIGSET_BYTES],
            )
        } {
            Ok(SIGCHLD) | Err(_) => {}
            Ok(signal) => kill(child, if is_check { SIGKILL } else { signal }),
        }
        while let Some((pid, status)) = wait(usize::MAX, WNOHANG) {
            if pid != child {
                continue;
            }
            if is_check {
                kill(group, SIGKILL);
                while wait(group, 0).is_some() {}
            }
            return match status & 0x7F {
                0 => status >> 8 & 0xFF,
                signal => 128 + signal,
            };
        }
    }
}

fn kill(target: usize, signal: usize) {
    let _ = unsafe { call(Call::Kill, [target, signal, 0, 0]) };
}

/// Reaps one child, and returns its ID and status.
fn wait(target: usize, options: usize) -> Option<(usize, usize)> {
    let mut status = 0_u32;
    let pid = unsafe { call(Call::Wait4, [target, &raw mut status as usize, options, 0]) }.ok()?;
    (pid != 0).then_some((pid, status as usize))
}

/// Replaces this process with the program, which is looked up on `PATH` unless it has a slash.
unsafe fn execute(command: Strings, environment: Strings) -> ! {
    static mut FILE: [u8; 4096] = [0; 4096];
    unsafe {
        let (name, file) = (bytes(*command), &raw mut FILE);
        let mut variables = (0..)
            .map(|it| *environment.add(it))
            .take_while(|it| !it.is_null());
        let path = variables.find_map(|it| match bytes(it) {
            [b'P', b'A', b'T', b'H', b'=', value @ ..] => Some(value),
            _ => None,
        });
        let path = path
            .filter(|_| name.iter().all(|it| *it != b'/'))
            .unwrap_or_default();
        let mut exists = false;
        for directory in path.split(|it| *it == b':') {
            let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
            // Linux rejects a path that fills the buffer without a NUL.
            let mut free = (*file).iter_mut();
            for part in [directory, slash, name, b"\0"] {
                part.iter()
                    .zip(&mut free)
                    .for_each(|(from, to)| *to = *from);
            }
            let failed = call(
                Call::Execve,
                [file as usize, command as usize, environment as usize, 0],
            );
            exists |= !matches!(failed, Err(ENOENT | ENOTDIR));
        }
        match exists {
            true => fail(name, b"cannot be executed", 126),
            false => fail(name, b"not found", 127),
        }
    }
}

unsafe fn bytes(string: *const u8) -> &'static [u8] {
    unsafe {
        core::slice::from_raw_parts(string, (0..).take_while(|it| *string.add(*it) != 0).count())
    }
}

fn fail(subject: &[u8], reason: &[u8], status: usize) -> ! {
    for part in [subject, b": ", reason, b"\n"] {
        let _ = unsafe { call(Call::Write, [2, part.as_ptr() as usize, part.len(), 0]) };
    }
    exit(status)
}

fn exit(status: usize) -> ! {
    loop {
        let _ = unsafe { call(Call::Exit, [status, 0, 0, 0]) };
    }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    exit(125)
}
