//! Converts between signal names and numbers, for `stop.signal` and exit messages.

/// A string is not the name of a signal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a signal, such as SIGTERM")]
pub struct SignalError(pub String);

/// Linux' numbers, the same on every architecture that we build for.
const SIGNALS: [(&str, i32); 31] = [
    ("SIGHUP", 1),
    ("SIGINT", 2),
    ("SIGQUIT", 3),
    ("SIGILL", 4),
    ("SIGTRAP", 5),
    ("SIGABRT", 6),
    ("SIGBUS", 7),
    ("SIGFPE", 8),
    ("SIGKILL", 9),
    ("SIGUSR1", 10),
    ("SIGSEGV", 11),
    ("SIGUSR2", 12),
    ("SIGPIPE", 13),
    ("SIGALRM", 14),
    ("SIGTERM", 15),
    ("SIGSTKFLT", 16),
    ("SIGCHLD", 17),
    ("SIGCONT", 18),
    ("SIGSTOP", 19),
    ("SIGTSTP", 20),
    ("SIGTTIN", 21),
    ("SIGTTOU", 22),
    ("SIGURG", 23),
    ("SIGXCPU", 24),
    ("SIGXFSZ", 25),
    ("SIGVTALRM", 26),
    ("SIGPROF", 27),
    ("SIGWINCH", 28),
    ("SIGIO", 29),
    ("SIGPWR", 30),
    ("SIGSYS", 31),
];

/// Returns a signal's number. The `SIG` prefix is optional.
///
/// # Errors
/// The name is unknown.
pub fn parse_signal(name: &str) -> Result<i32, SignalError> {
    let bare = name.strip_prefix("SIG").unwrap_or(name);
    SIGNALS
        .iter()
        .find(|(known, _)| known.strip_prefix("SIG") == Some(bare))
        .map(|(_, number)| *number)
        .ok_or_else(|| SignalError(name.chars().take(80).collect()))
}

/// Parses an image's STOPSIGNAL: a name in any case, a number, or a form like `SIGRTMIN+3`.
///
/// # Errors
/// It is none of these.
pub fn parse_image_signal(text: &str) -> Result<i32, SignalError> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let offset = |prefix: &str, base: i32| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?),
    };
    let number = offset("RTMIN", 34)
        .or(offset("RTMAX", 64))
        .or(offset("", 0));
    number
        .filter(|it| (1..=64).contains(it))
        .map_or_else(|| parse_signal(&upper), Ok)
}

/// Returns a signal's name, or its number if it has none.
pub fn signal_name(number: i32) -> String {
    SIGNALS
        .iter()
        .find(|(_, known)| *known == number)
        .map_or_else(|| number.to_string(), |(name, _)| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_read_with_and_without_their_prefix() {
        assert_eq!(parse_signal("SIGTERM"), Ok(15));
        assert_eq!(parse_signal("INT"), Ok(2));
        assert!(parse_signal("SIGNOTHING").is_err());
        assert!(parse_signal("").is_err());
        assert_eq!(signal_name(9), "SIGKILL");
        assert_eq!(signal_name(40), "40");
    }
}
