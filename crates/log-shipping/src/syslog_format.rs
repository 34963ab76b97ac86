//! Formats records as RFC 5424 messages.

use std::fmt::Write as _;

use kelson_model::config::ConfigValues;

use crate::record::{Group, Labels, RecordType, prefix_length};
use crate::settings::{size, static_labels};

/// Kelson has no enterprise number of its own, so it uses the one that is reserved for examples.
const SD_ID: &str = "kelson@32473";
/// Within rsyslog's default limit.
const DEFAULT_MAX_MESSAGE: u64 = 8000;
/// A message carries this much of a record, however long its labels are.
const MIN_BODY_BYTES: usize = 128;

pub(crate) struct Formatter {
    hostname: String,
    labels: Vec<(String, String)>,
    max_message: usize,
}

/// A header field: printable ASCII of limited length, or the nil value.
fn header_field(text: &str, limit: usize) -> String {
    let printable = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    match text {
        "" => "-".to_owned(),
        text => text.chars().take(limit).map(printable).collect(),
    }
}

impl Formatter {
    pub(crate) fn new(values: &ConfigValues, node: &str) -> Result<Self, String> {
        // The upper limit fits a datagram.
        let max_message =
            size(values, "max-message", 1 << 10..=63 << 10)?.unwrap_or(DEFAULT_MAX_MESSAGE);
        Ok(Self {
            hostname: header_field(node, 255),
            labels: static_labels(values)?,
            max_message: usize::try_from(max_message).unwrap_or(usize::MAX),
        })
    }

    /// Everything between the timestamp and the body.
    fn describe(&self, labels: &Labels) -> String {
        let mut text = format!(
            "{} {} {} {} [{SD_ID}",
            self.hostname,
            header_field(labels.application(), 48),
            // Fluent Bit's parser drops a message whose process ID is not a number.
            header_field(
                labels
                    .get("task")
                    .unwrap_or_default()
                    .trim_start_matches("tsk_"),
                128
            ),
            labels.get("stream").unwrap_or(labels.record_type.name()),
        );
        let added = self.labels.iter().filter(|it| labels.get(&it.0).is_none());
        for (name, value) in labels.values.iter().chain(added.map(|it| (&it.0, &it.1))) {
            let value = value
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace(']', "\\]");
            let _ = write!(text, " {name}=\"{value}\"");
        }
        text + "] "
    }

    /// Passes the header and body of each message to `emit`. A long record becomes several.
    pub(crate) fn format(&self, groups: &[Group], mut emit: impl FnMut(&[u8], &[u8])) {
        for Group { labels, records } in groups {
            // The facilities user, daemon and log audit, with the severity informational.
            let priority = 6 + 8 * match labels.record_type {
                RecordType::Tasks => 1,
                RecordType::Access | RecordType::Events => 3,
                RecordType::Audit => 13,
            };
            let description = self.describe(labels);
            for run in records.chunk_by(|a, b| a.unix_ms == b.unix_ms) {
                let time = run.first().and_then(|it| {
                    jiff::Timestamp::from_millisecond(it.unix_ms.try_into().ok()?).ok()
                });
                let header = format!(
                    "<{priority}>1 {:.3} {description}",
                    time.unwrap_or_default()
                );
                let limit = self
                    .max_message
                    .saturating_sub(header.len())
                    .max(MIN_BODY_BYTES);
                for record in run {
                    // Fluent Bit's parser drops a message without text.
                    let mut rest: &[u8] = if record.body.is_empty() {
                        b" "
                    } else {
                        &record.body
                    };
                    while rest.len() > limit {
                        let (part, later) = rest.split_at(prefix_length(rest, limit));
                        emit(header.as_bytes(), part);
                        rest = later;
                    }
                    emit(header.as_bytes(), rest);
                }
            }
        }
    }
}
