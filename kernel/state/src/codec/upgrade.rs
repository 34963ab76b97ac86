//! Upgrades of the cluster, and what is said of them.

use kelson_model::cluster::{
    ClusterChange, Machine, Program, ProgramName, ProgramNews, SignedProgram,
};

use super::error::FormError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::command::ChangeUpgrade;
use crate::record::upgrade::{Open, Phase, Programs, Replacement, Said, Settled, Step, Upgrade};
use crate::upgrade::AdvanceUpgrade;

form!(AdvanceUpgrade { leader, present });
form!(ProgramName { version as Name, digest });
form!(SignedProgram {
    name,
    size,
    signed_at,
    signature
});
form!(Program { signed, parts });
form!(Programs { kernel, agents });
form!(Open {
    programs,
    degraded,
    has_begun,
    soaks_since
});
form!(Settled { programs, at });
form!(Replacement {
    machine,
    program,
    given,
    step,
    until,
    min_healthy_time
});
form!(Said { phase, message as Words });
form!(Upgrade { programs, members, spec, replacements, halt as Words, open, settled, said });
numbers!(Phase, "phase of an upgrade" {
    0 = Settled, 1 = NoSigner, 2 = Refused, 3 = Waiting, 4 = Replacing, 5 = Halted, 6 = Soaking,
    7 = Drift,
});

fn unknown<T>(what: &'static str, number: u64) -> Result<T, FormError> {
    Err(FormError::Unknown { what, number })
}

impl Form for Machine {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Member(id) => (0_u8, *id).put(to),
            Self::Agent(id) => (1_u8, *id).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, FormError> {
        match from.number()? {
            0 => Form::take(from).map(Self::Member),
            1 => Form::take(from).map(Self::Agent),
            number => unknown("kind of machine", number),
        }
    }
}

impl Form for Step {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Fetching => to.number(0),
            Self::Prepared => to.number(1),
            Self::Going => to.number(2),
            Self::Back(since) => (3_u8, *since).put(to),
            Self::Installing => to.number(4),
            Self::Held => to.number(5),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, FormError> {
        match from.number()? {
            0 => Ok(Self::Fetching),
            1 => Ok(Self::Prepared),
            2 => Ok(Self::Going),
            3 => Form::take(from).map(Self::Back),
            4 => Ok(Self::Installing),
            5 => Ok(Self::Held),
            number => unknown("step of a replacement", number),
        }
    }
}

impl Form for ProgramNews {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Runs(digest) => (0_u8, digest.clone()).put(to),
            Self::Prepared(given) => (1_u8, *given).put(to),
            Self::Failed(given, why) => (2_u8, (*given, why.clone())).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, FormError> {
        match from.number()? {
            0 => Form::take(from).map(Self::Runs),
            1 => Form::take(from).map(Self::Prepared),
            2 => Ok(Self::Failed(Form::take(from)?, Form::take(from)?)),
            number => unknown("news of a program", number),
        }
    }
}

impl Form for ChangeUpgrade {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Asked(ClusterChange::Upload(program)) => (0_u8, program.clone()).put(to),
            Self::Asked(ClusterChange::Retry) => to.number(1),
            Self::Told(machine, news) => (2_u8, (*machine, news.clone())).put(to),
            Self::Halt(why) => (3_u8, why.clone()).put(to),
            Self::Glance(sight) => (4_u8, sight.clone()).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, FormError> {
        match from.number()? {
            0 => Ok(Self::Asked(ClusterChange::Upload(Form::take(from)?))),
            1 => Ok(Self::Asked(ClusterChange::Retry)),
            2 => Ok(Self::Told(Form::take(from)?, Form::take(from)?)),
            3 => Form::take(from).map(Self::Halt),
            4 => Form::take(from).map(Self::Glance),
            number => unknown("change of an upgrade", number),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::MemberId;

    use super::*;

    fn assert_golden<T: Form + PartialEq + std::fmt::Debug>(value: &T, golden: &[u8]) {
        let mut writer = Writer::new(2);
        value.put(&mut writer);
        assert_eq!(writer.finish().unwrap(), golden);
        assert_eq!(T::take(&mut Reader::new(golden, 2)).unwrap(), *value);
    }

    /// The golden files have one sample of a command, and one of the row.
    #[test]
    fn variants_that_no_golden_file_has_keep_their_bytes() {
        assert_golden(&ChangeUpgrade::Halt("why".to_owned()), b"\x03\x03why");
        assert_golden(&Step::Installing, &[4]);
        assert_golden(&Step::Held, &[5]);
        let (leader, present) = (MemberId(1), vec![MemberId(3)]);
        let sight = AdvanceUpgrade { leader, present };
        assert_golden(&ChangeUpgrade::Glance(sight), &[4, 1, 1, 3]);
    }
}
