//! Cluster time, which drives decisions, and wall-clock time, which is for display and calendars.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::Millis;

/// The replicated, monotonic time of deadlines, wake-ups and back-off, in milliseconds since the
/// cluster was made.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The time `span` after this one.
    pub fn after(self, span: Millis) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// The time elapsed since `earlier`, saturating at zero.
    pub fn since(self, earlier: Self) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

/// A wall-clock time in Unix milliseconds. It can go backwards when a clock is set.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl fmt::Display for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = i64::try_from(self.0)
            .ok()
            .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        match shown {
            Some(timestamp) => write!(f, "{timestamp}"),
            None => f.write_str("9999-12-31T23:59:59Z"),
        }
    }
}

/// Serializes a wall-clock time as RFC 3339, for the API.
pub mod rfc3339 {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::WallTime;

    /// `2023-11-14T22:13:20.123Z`.
    pub fn serialize<S: Serializer>(time: &WallTime, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(time)
    }

    /// Parses an RFC 3339 time.
    ///
    /// # Errors
    /// It is malformed or before 1970.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<WallTime, D::Error> {
        let text = String::deserialize(from)?;
        let time: jiff::Timestamp = text.parse().map_err(D::Error::custom)?;
        let millis = u64::try_from(time.as_millisecond()).map_err(D::Error::custom)?;
        Ok(WallTime(millis))
    }

    /// The same for an optional time.
    pub mod optional {
        use serde::{Deserialize, Deserializer, Serialize, Serializer};

        use super::WallTime;

        #[derive(Serialize, Deserialize)]
        struct Text(#[serde(with = "super")] WallTime);

        /// Writes the time or null.
        pub fn serialize<S: Serializer>(time: &Option<WallTime>, to: S) -> Result<S::Ok, S::Error> {
            time.map(Text).serialize(to)
        }

        /// Parses an RFC 3339 time or null.
        ///
        /// # Errors
        /// It is malformed or before 1970.
        pub fn deserialize<'de, D: Deserializer<'de>>(
            from: D,
        ) -> Result<Option<WallTime>, D::Error> {
            Ok(Option::<Text>::deserialize(from)?.map(|it| it.0))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_prints_as_rfc_3339() {
        assert_eq!(WallTime(0).to_string(), "1970-01-01T00:00:00Z");
        assert_eq!(
            WallTime(1_700_000_000_123).to_string(),
            "2023-11-14T22:13:20.123Z"
        );
    }
}
