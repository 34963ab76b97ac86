//! The heartbeat interval and the election timeout.

use std::time::Duration;

/// Validated Raft timers.
///
/// openraft abandons a heartbeat that is not answered within one interval, so the interval must
/// exceed the round trip between members. The defaults allow 250 ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    heartbeat: Duration,
    election: Duration,
}

/// Why timers are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TimersError {
    /// Connections and read barriers have deadlines of about a second.
    #[error("the heartbeat interval must be from 10ms to 500ms")]
    Heartbeat,
    /// Lease reads rely on the lower bound, and a failover must fit into an agent's lease.
    #[error("the election timeout must be from 400ms to 3s")]
    Election,
    /// A few late heartbeats would start an election.
    #[error("the election timeout must be at least four heartbeat intervals")]
    Ratio,
}

impl Timers {
    /// Fast failover on a local network. No member of any release has a shorter election timeout.
    pub const LAN: Self = Self {
        heartbeat: Duration::from_millis(50),
        election: Duration::from_millis(400),
    };

    /// Validates a pair of timers.
    ///
    /// # Errors
    /// One is out of range, or they do not fit each other.
    pub fn new(heartbeat: Duration, election: Duration) -> Result<Self, TimersError> {
        if !(10..=500).contains(&heartbeat.as_millis()) {
            Err(TimersError::Heartbeat)
        } else if !(Self::LAN.election..=Duration::from_secs(3)).contains(&election) {
            Err(TimersError::Election)
        } else if election < heartbeat * 4 {
            Err(TimersError::Ratio)
        } else {
            Ok(Self {
                heartbeat,
                election,
            })
        }
    }

    /// How often the leader sends a heartbeat.
    #[must_use]
    pub const fn heartbeat(self) -> Duration {
        self.heartbeat
    }

    /// How long after a heartbeat a follower refuses to vote. It starts an election after a further
    /// random half to whole of this time.
    #[must_use]
    pub const fn election(self) -> Duration {
        self.election
    }
}

impl Default for Timers {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(300),
            election: Duration::from_millis(1_500),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_that_are_unsafe_or_unstable_are_rejected() {
        let new = |a, b| Timers::new(Duration::from_millis(a), Duration::from_millis(b));
        assert_eq!(new(300, 1_500), Ok(Timers::default()));
        assert_eq!(new(50, 400), Ok(Timers::LAN));
        assert_eq!(new(0, 400), Err(TimersError::Heartbeat));
        assert_eq!(new(50, 399), Err(TimersError::Election));
        assert_eq!(new(300, 1_000), Err(TimersError::Ratio));
    }
}
