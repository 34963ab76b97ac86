//! Retains the recent log lines of schedulers, from both committed and aborted turns.

use std::collections::{BTreeMap, VecDeque};

use kelson_model::framework::LogLevel;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_scheduler_api::{LogLine, SeatId, TurnError, TurnRequest};

use crate::limits;

/// The most recent lines of each seat.
#[derive(Debug, Default)]
pub(crate) struct LogStore {
    seats: BTreeMap<SeatId, SeatLog>,
    bytes: usize,
    /// A counter of writes, for evicting the seat that logged least recently.
    writes: u64,
}

#[derive(Debug, Default)]
struct SeatLog {
    lines: VecDeque<LogLine>,
    bytes: usize,
    written: u64,
}

impl LogStore {
    /// Stores a turn's lines and, if it was aborted, the reason.
    pub(crate) fn append(
        &mut self,
        request: &TurnRequest,
        written: Vec<(LogLevel, String)>,
        failure: Option<&TurnError>,
    ) {
        let failure =
            failure.map(|failure| (LogLevel::Error, format!("the turn was aborted: {failure}")));
        let lines: Vec<LogLine> = written
            .into_iter()
            .chain(failure.clone())
            .map(|(level, text)| LogLine {
                seat: request.seat.clone(),
                turn_no: request.turn_no,
                at: request.now,
                level,
                text,
                is_aborted: failure.is_some(),
            })
            .collect();
        if lines.is_empty() {
            return;
        }
        self.writes += 1;
        let log = self.seats.entry(request.seat.clone()).or_default();
        log.written = self.writes;
        for line in lines {
            log.bytes += line.text.len();
            self.bytes += line.text.len();
            log.lines.push_back(line);
        }
        while log.lines.len() > limits::RETAINED_LOG_LINES {
            if let Some(line) = log.lines.pop_front() {
                log.bytes -= line.text.len();
                self.bytes -= line.text.len();
            }
        }
        while self.bytes > limits::RETAINED_LOG_BYTES && self.seats.len() > 1 {
            let oldest = self.seats.iter().min_by_key(|(_, log)| log.written);
            let Some(seat) = oldest.map(|(seat, _)| seat.clone()) else {
                break;
            };
            if let Some(log) = self.seats.remove(&seat) {
                self.bytes -= log.bytes;
            }
        }
    }

    /// The lines of a framework, in one namespace or in all, sorted by time.
    pub(crate) fn for_framework(
        &self,
        framework: &ObjectKey,
        namespace: Option<&Namespace>,
    ) -> Vec<LogLine> {
        let seats = self.seats.iter().filter(|(seat, _)| {
            seat.framework == *framework
                && namespace.is_none_or(|namespace| seat.namespace == *namespace)
        });
        let mut lines: Vec<LogLine> = seats
            .flat_map(|(_, log)| log.lines.iter().cloned())
            .collect();
        lines.sort_by_key(|line| line.at);
        lines
    }
}
