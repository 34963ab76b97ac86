//! Encodings of cluster upgrades and their status.

use kelson_model::cluster::{Program, ProgramName, ProgramNews, SignedProgram, UpgradeNode};

use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::record::upgrade::{
    ActiveUpgrade, ClusterBinaries, NodeUpgrade, NodeUpgradeStep, Settled, Upgrade,
    UpgradeCondition, UpgradePhase,
};

form!(ProgramName { version as Name, digest });
form!(SignedProgram {
    name,
    size,
    signed_at,
    signature
});
form!(Program { signed, parts });
form!(ClusterBinaries { kernel, agents });
form!(ActiveUpgrade {
    binaries,
    degraded,
    has_begun,
    soaks_since
});
form!(Settled { binaries, at });
form!(NodeUpgrade {
    node,
    binary,
    assigned_at,
    step,
    until,
    min_healthy_time
});
form!(UpgradeCondition { phase, message as Unhashed });
form!(Upgrade { binaries, members, spec, replacements, halt as Unhashed, open, settled, condition });
numbers!(UpgradePhase, "phase of an upgrade" {
    0 = Settled, 1 = NoSigner, 2 = Refused, 3 = Waiting, 4 = Replacing, 5 = Halted, 6 = Soaking,
    7 = Drift,
});

fn unknown<T>(what: &'static str, number: u64) -> Result<T, CodecError> {
    Err(CodecError::Unknown { what, number })
}

impl Form for UpgradeNode {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Member(id) => (0_u8, *id).put(to),
            Self::Agent(id) => (1_u8, *id).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Form::take(from).map(Self::Member),
            1 => Form::take(from).map(Self::Agent),
            number => unknown("kind of machine", number),
        }
    }
}

impl Form for NodeUpgradeStep {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Fetching => to.number(0),
            Self::Prepared => to.number(1),
            Self::Restarting => to.number(2),
            Self::Restarted(since) => (3_u8, *since).put(to),
            Self::Installing => to.number(4),
            Self::Held => to.number(5),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Ok(Self::Fetching),
            1 => Ok(Self::Prepared),
            2 => Ok(Self::Restarting),
            3 => Form::take(from).map(Self::Restarted),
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
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Form::take(from).map(Self::Runs),
            1 => Form::take(from).map(Self::Prepared),
            2 => Ok(Self::Failed(Form::take(from)?, Form::take(from)?)),
            number => unknown("news of a program", number),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::MemberId;

    use super::*;
    use crate::command::ChangeUpgrade;
    use crate::upgrade::AdvanceUpgrade;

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
        assert_golden(&NodeUpgradeStep::Installing, &[4]);
        assert_golden(&NodeUpgradeStep::Held, &[5]);
        let (leader, present) = (MemberId(1), vec![MemberId(3)]);
        let sight = AdvanceUpgrade { leader, present };
        assert_golden(&ChangeUpgrade::AdvanceWithoutRestart(sight), &[4, 1, 1, 3]);
    }
}
