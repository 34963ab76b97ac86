//! Checks that the history of each register is linearizable.
//!
//! *Flow*: each client records a call before it sends it, and the response afterwards. At the end
//! every register is checked separately, which is as strict as checking all together and much
//! faster. *Guarantees*: a call whose outcome is not known may have happened at any time after it,
//! or never. *Caveats*: the checker is exponential at worst; a few hundred calls for each register,
//! of a handful of clients at a time, take milliseconds.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use parking_lot::Mutex;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// One operation on a register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    /// Writes this number.
    Write(u64),
    /// Reads; the value is known once the call is answered.
    Read(Option<u64>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Asked,
    Answered,
}

/// The history, in the order in which it was recorded.
#[derive(Debug, Default)]
pub struct Registers {
    inner: Mutex<Noted>,
}

#[derive(Debug, Default)]
struct Noted {
    calls: usize,
    by_name: BTreeMap<String, Vec<(usize, Moment, Call)>>,
}

/// A call in flight. If it is dropped, its outcome is unknown.
#[derive(Debug)]
#[must_use]
pub struct Asked<'a> {
    registers: &'a Registers,
    name: String,
    number: usize,
    call: Call,
}

/// How much was checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Judged {
    /// Registers.
    pub registers: usize,
    /// Calls that were answered.
    pub answered: usize,
    /// Calls whose outcome is not known.
    pub unknown: usize,
}

/// A register whose history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no order of these calls explains what was read of {name}:\n{calls}")]
pub struct NotLinearizable {
    /// Its name.
    pub name: String,
    /// The shortest prefix of its history that no order explains, one event in each line.
    pub calls: String,
}

impl Registers {
    /// Records a write; call it before sending the request. Each number is written at most once,
    /// and none is 0.
    pub fn write(&self, name: &str, number: u64) -> Asked<'_> {
        self.ask(name, Call::Write(number))
    }

    /// Records a read; call it before sending the request.
    pub fn read(&self, name: &str) -> Asked<'_> {
        self.ask(name, Call::Read(None))
    }

    fn ask(&self, name: &str, call: Call) -> Asked<'_> {
        let mut noted = self.inner.lock();
        let number = noted.calls;
        noted.calls += 1;
        let history = noted.by_name.entry(name.to_owned()).or_default();
        history.push((number, Moment::Asked, call));
        Asked {
            registers: self,
            name: name.to_owned(),
            number,
            call,
        }
    }

    /// Checks every register; a register holds 0 at first.
    ///
    /// # Errors
    /// The first register whose answers no order of its calls explains.
    pub fn judge(&self) -> Result<Judged, NotLinearizable> {
        let noted = self.inner.lock();
        let mut judged = Judged::default();
        for (name, history) in &noted.by_name {
            let answered = history
                .iter()
                .filter(|(_, moment, _)| *moment == Moment::Answered)
                .count();
            judged.registers += 1;
            judged.answered += answered;
            judged.unknown += history.len() - 2 * answered;
            if !is_linearizable(history) {
                return Err(NotLinearizable {
                    name: name.clone(),
                    calls: shortest(history),
                });
            }
        }
        Ok(judged)
    }
}

impl Asked<'_> {
    /// Notes that a write was acknowledged.
    pub fn done(self) {
        let call = self.call;
        self.answer(call);
    }

    /// Notes what was read.
    pub fn holds(self, number: u64) {
        self.answer(Call::Read(Some(number)));
    }

    /// Notes that it was refused, and has certainly not happened.
    pub fn refused(self) {
        let mut noted = self.registers.inner.lock();
        if let Some(history) = noted.by_name.get_mut(&self.name) {
            history.retain(|(number, ..)| *number != self.number);
        }
    }

    fn answer(self, call: Call) {
        let mut noted = self.registers.inner.lock();
        if let Some(history) = noted.by_name.get_mut(&self.name) {
            history.push((self.number, Moment::Answered, call));
        }
    }
}

/// The sequential model of a register.
struct Register;

impl Specification for Register {
    type State = u64;
    type Operation = Call;

    fn init() -> u64 {
        0
    }

    fn apply(call: &Call, held: &u64) -> (bool, u64) {
        match call {
            Call::Write(number) => (true, *number),
            Call::Read(Some(number)) => (number == held, *held),
            Call::Read(None) => (true, *held),
        }
    }
}

fn is_linearizable(history: &[(usize, Moment, Call)]) -> bool {
    // Each call is a process of its own, so that one without a response blocks no other.
    let mut places: BTreeMap<usize, usize> = BTreeMap::new();
    let mut open: BTreeMap<usize, Call> = BTreeMap::new();
    let mut actions = Vec::with_capacity(history.len() + 8);
    for (number, moment, call) in history {
        let next = places.len();
        let place = *places.entry(*number).or_insert(next);
        match moment {
            Moment::Asked => {
                open.insert(place, *call);
                actions.push((place, Action::Call(*call)));
            }
            Moment::Answered => {
                open.remove(&place);
                actions.push((place, Action::Response(*call)));
            }
        }
    }
    // An unanswered call counts as answered at the end of time.
    for (place, call) in open {
        actions.push((place, Action::Response(call)));
    }
    actions.is_empty() || WGLChecker::<Register>::is_linearizable(History::from_actions(actions))
}

/// The shortest prefix that no order explains, as text.
fn shortest(history: &[(usize, Moment, Call)]) -> String {
    let ends = 1..=history.len();
    let is_wrong = |end: &usize| !is_linearizable(history.get(..*end).unwrap_or_default());
    let end = ends.into_iter().find(is_wrong).unwrap_or(history.len());
    let mut text = String::new();
    for (number, moment, call) in history.iter().take(end) {
        let reported = match (moment, call) {
            (Moment::Asked, Call::Write(value)) => format!("asks to write {value}"),
            (Moment::Asked, Call::Read(_)) => "asks to read".to_owned(),
            (Moment::Answered, Call::Write(value)) => format!("has written {value}"),
            (Moment::Answered, Call::Read(value)) => {
                format!("has read {}", value.unwrap_or_default())
            }
        };
        // Writing to a string does not fail.
        let _ = writeln!(text, "  call {number:>5} {reported}");
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn calls_that_overlap_may_have_happened_in_either_order() {
        let registers = Registers::default();
        let (first, second) = (registers.write("a", 1), registers.write("a", 2));
        first.done();
        second.done();
        registers.read("a").holds(1);
        registers.read("a").holds(1);
        let judged = registers.judge().unwrap();
        assert_eq!(
            (judged.registers, judged.answered, judged.unknown),
            (1, 4, 0)
        );
    }

    #[test]
    fn a_write_that_was_acknowledged_and_is_gone_is_found() {
        let registers = Registers::default();
        registers.write("a", 1).done();
        registers.write("b", 7).done();
        registers.read("b").holds(7);
        registers.read("a").holds(0);
        registers.write("a", 2).done();
        let found = registers.judge().unwrap_err();
        assert_eq!(found.name, "a");
        assert_eq!(found.calls.lines().count(), 4, "{}", found.calls);
    }

    #[test]
    fn a_read_that_goes_back_is_found() {
        let registers = Registers::default();
        let pending = registers.write("a", 1);
        registers.read("a").holds(1);
        registers.read("a").holds(0);
        pending.done();
        assert!(registers.judge().is_err());
    }

    #[test]
    fn a_write_that_was_applied_twice_is_found() {
        let registers = Registers::default();
        registers.write("a", 1).done();
        registers.write("a", 2).done();
        registers.read("a").holds(1);
        assert!(registers.judge().is_err());
    }

    #[test]
    fn an_unanswered_write_may_apply_late_or_never_and_a_refused_one_may_not() {
        let registers = Registers::default();
        drop(registers.write("a", 1));
        registers.read("a").holds(0);
        registers.read("a").holds(1);
        drop(registers.write("a", 2));
        registers.read("a").holds(1);
        assert_eq!(registers.judge().unwrap().unknown, 2);
        registers.write("a", 3).refused();
        registers.read("a").holds(3);
        assert!(registers.judge().is_err());
    }

    #[test]
    fn hundreds_of_calls_of_many_clients_are_checked_quickly() {
        let registers = Registers::default();
        let mut held = 0;
        for round in 0..200_u64 {
            let writes: Vec<_> = (1..=4)
                .map(|own| (round * 4 + own, registers.write("a", round * 4 + own)))
                .collect();
            for (number, write) in writes {
                held = number;
                write.done();
            }
            registers.read("a").holds(held);
        }
        assert_eq!(registers.judge().unwrap().answered, 1000);
    }
}
