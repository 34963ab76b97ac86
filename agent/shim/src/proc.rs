//! Reads process information from `/proc`.

use std::fs;
use std::io::Read as _;
use std::os::fd::AsRawFd;

use crate::record::ProcessIdentity;

/// One line of /proc/PID/stat, the fields that we need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// `R`, `S`, `Z` and so on.
    pub state: char,
    /// Its process group.
    pub group: u32,
    /// Its session.
    pub session: u32,
    /// CPU time in user mode, with that of reaped children.
    pub user_ticks: u64,
    /// The same in kernel mode.
    pub system_ticks: u64,
    /// When it started, since boot.
    pub start_ticks: u64,
}

impl Stat {
    /// Whether it has exited and is waiting to be reaped.
    pub fn is_zombie(self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }
}

/// Linux reports processor time to programs in hundredths of a second on every architecture that we
/// build for.
pub const MS_PER_TICK: u64 = 10;

fn parse_stat(line: &str) -> Option<Stat> {
    // The name is in parentheses and may contain anything, even ") R 1".
    let (_, after_name) = line.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let number = |field: usize| {
        fields
            .get(field - 3)
            .and_then(|text| text.parse::<u64>().ok())
    };
    Some(Stat {
        state: fields.first()?.chars().next()?,
        group: u32::try_from(number(5)?).ok()?,
        session: u32::try_from(number(6)?).ok()?,
        user_ticks: number(14)?.saturating_add(number(16)?),
        system_ticks: number(15)?.saturating_add(number(17)?),
        start_ticks: number(22)?,
    })
}

/// Reads a file of `/proc`. It reports no size, so `read_to_string` would start with a few bytes.
pub(crate) fn read_text(path: &str) -> Option<String> {
    let mut text = String::with_capacity(4096);
    let mut file = fs::File::open(path).ok()?.take(u64::MAX);
    file.read_to_string(&mut text).ok().map(|_| text)
}

/// Reads the state of a process, if it exists.
pub fn stat(pid: u32) -> Option<Stat> {
    parse_stat(&read_text(&format!("/proc/{pid}/stat"))?)
}

/// Identifies a process by its PID and start time.
pub fn identify(pid: u32) -> Option<ProcessIdentity> {
    stat(pid).map(|stat| ProcessIdentity {
        pid,
        start_ticks: stat.start_ticks,
    })
}

/// The path at which other processes open a descriptor of this one.
pub fn descriptor_path(file: &impl AsRawFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

/// The ID of the current boot.
pub fn boot_id() -> String {
    read_text("/proc/sys/kernel/random/boot_id")
        .map(|text| text.trim().to_owned())
        .unwrap_or_default()
}

/// The IDs of all processes.
pub fn pids() -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect()
}

/// The children of this process, which must have one thread only.
pub fn children_of_self() -> Vec<u32> {
    children_of(std::process::id())
}

/// The children of a process's main thread.
pub fn children_of(pid: u32) -> Vec<u32> {
    fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|text| text.parse().ok())
        .collect()
}

/// Whether this exact process exists and has not exited.
pub fn is_alive(process: ProcessIdentity) -> bool {
    stat(process.pid)
        .is_some_and(|stat| stat.start_ticks == process.start_ticks && !stat.is_zombie())
}

/// Whether this exact process is stopped by a signal or a debugger.
pub fn is_stopped(process: ProcessIdentity) -> bool {
    stat(process.pid).is_some_and(|stat| {
        stat.start_ticks == process.start_ticks && matches!(stat.state, 'T' | 't')
    })
}

/// The command line of a process; empty if it is unreadable.
pub fn command_line(pid: u32) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = bytes.split(|byte| *byte == 0);
    words
        .filter(|word| !word.is_empty())
        .map(|word| String::from_utf8_lossy(word).into_owned())
        .collect()
}

/// Whether a process's initial environment contains `wanted` and one of `either`, each as
/// `NAME=value`.
pub fn environment_contains(pid: u32, wanted: &str, either: &[String]) -> bool {
    let Ok(environment) = fs::read(format!("/proc/{pid}/environ")) else {
        return false;
    };
    let contains = |entry: &str| {
        environment
            .split(|byte| *byte == 0)
            .any(|one| one == entry.as_bytes())
    };
    contains(wanted) && either.iter().any(|entry| contains(entry))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_name_with_parentheses_is_parsed() {
        let line = "7 (a) R 1 (b) S 1 7 5 0 -1 4194560 1 2 3 4 10 20 30 40 20 0 1 0 99 100 0";
        let stat = parse_stat(line).unwrap();
        assert_eq!((stat.state, stat.session, stat.start_ticks), ('S', 5, 99));
        assert_eq!((stat.user_ticks, stat.system_ticks), (40, 60));
        assert!(parse_stat("7 (a) S").is_none());
    }

    #[test]
    fn this_process_is_found() {
        assert!(identify(std::process::id()).is_some());
        assert!(pids().contains(&std::process::id()));
    }
}
