//! The registry of commands: their tags, encoding versions and required cluster versions.

use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::outlook::Outlook;
use kelson_model::request::Refusal;

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::spec_versions::check_spec_fields;
use super::version::{Since, level_of, newest};
use super::writer::Writer;
use crate::command::Command;
use crate::reply::refusal;
use crate::state::State;

/// Describes the encoding of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandEncoding {
    /// Its permanent tag, which is never reused.
    pub number: u64,
    /// Its display name.
    pub name: &'static str,
    /// The cluster version that introduced each encoding version, starting with version 1.
    pub since: &'static [u32],
}

macro_rules! commands {
    ($($(#[$when:meta])* $number:literal $name:ident $word:literal $since:expr;)*) => {
        /// All commands, in the order of their numbers.
        pub const COMMANDS: &[CommandEncoding] = &[$($(#[$when])* CommandEncoding {
            number: $number,
            name: $word,
            since: $since,
        },)*];

        /// Describes the encoding of a command.
        pub fn command_form(command: &Command) -> CommandEncoding {
            match command {
                $($(#[$when])* Command::$name(_) => CommandEncoding {
                    number: $number,
                    name: $word,
                    since: $since,
                },)*
            }
        }

        fn put_body(command: &Command, to: &mut Writer) {
            match command {
                $($(#[$when])* Command::$name(body) => body.put(to),)*
            }
        }

        fn take_body(number: u64, from: &mut Reader<'_>) -> Result<Command, CodecError> {
            match number {
                $($(#[$when])* $number => Form::take(from).map(Command::$name),)*
                _ => Err(CodecError::Unknown { what: "command", number }),
            }
        }
    };
}

const FIRST: Since = &[0];
/// Commands introduced in cluster version 2.
const SECOND: Since = &[2];

commands! {
    1 BootstrapCluster "foundCluster" FIRST;
    2 RegisterAgent "registerAgent" &[0, 2, 3];
    3 SetAgentState "setAgentState" FIRST;
    4 RecordStatuses "recordStatuses" &[0, 4];
    5 RecordAgentDrift "recordAgentDrift" FIRST;
    6 CommitTurn "commitTurn" &[0, 2];
    7 InstallFramework "installFramework" FIRST;
    8 FailFramework "failFramework" FIRST;
    9 Stage "stage" &[0, 2, 5];
    10 Accept "accept" &[0, 2, 5];
    11 ReportSource "reportSource" &[0, 5];
    12 RecordDrift "recordDrift" FIRST;
    13 SetField "setField" FIRST;
    14 StopTask "stopTask" FIRST;
    15 Confirm "confirm" FIRST;
    16 SetNamespace "setNamespace" FIRST;
    17 SetClusterVersion "setClusterVersion" FIRST;
    18 AdmitMember "admitMember" FIRST;
    19 RecordMember "recordMember" FIRST;
    20 RemoveMember "dismissMember" FIRST;
    21 SetClock "setClock" &[2];
    30 CreateToken "createToken" FIRST;
    31 UseToken "useToken" FIRST;
    32 RevokeToken "revokeToken" FIRST;
    40 AgentBatch "together" &[0, 2, 3, 4];
    45 ProcessAgentDeadlines "settleAgents" FIRST;
    46 DrainAgent "drainAgent" FIRST;
    47 ResumeAgent "resumeAgent" FIRST;
    48 DeclareGone "declareGone" FIRST;
    49 SetLossLimit "setLossLimit" FIRST;
    50 RecordBlobs "recordBlobs" FIRST;
    51 ForgetBlobs "forgetBlobs" FIRST;
    52 RecordUnknownTasks "recordStrangers" &[0, 4];
    53 FinishRestore "finishRestore" &[3];
    54 RecordProxy "recordProxy" &[3];
    55 RecordNodeHealth "recordNodeHealth" &[4];
    56 SetNetworkFault "setNetworkFault" &[4];
    60 GrantRole "grantRole" FIRST;
    61 RevokeRole "revokeRole" FIRST;
    62 LockOut "lockOut" FIRST;
    63 Unlock "letIn" FIRST;
    64 SetProvider "setProvider" FIRST;
    65 RotateCa "replaceAuthority" FIRST;
    66 AcknowledgeCaRotation "followAuthorities" FIRST;
    67 RecordAudit "recordDeed" SECOND;
    68 RecordTaskAccess "recordTaskAccess" &[3];
    70 DeleteVolume "deleteVolume" SECOND;
    71 RecordVolumes "recordVolumes" &[2, 4];
    80 CallFramework "callFramework" SECOND;
    81 RecordTaskMessages "recordWords" SECOND;
    82 UpgradeFramework "upgradeFramework" SECOND;
    83 EndProbation "endProbation" SECOND;
    84 SkipWorkload "skipWorkload" SECOND;
    85 IsolateWorkload "isolateWorkload" &[3];
    90 Preempt "preempt" SECOND;
    91 MoveTasks "moveTasks" SECOND;
    92 EnforceQuota "enforceLimit" SECOND;
    93 RestartWorkload "restartWorkload" &[3];
    94 CordonAgent "cordonAgent" &[3];
    95 HealTasks "healTasks" &[4];
    96 ResetLossLimit "resetLossLimit" &[4];
    97 UndoRollout "undoRollout" &[4, 5];
    100 SetOverride "setOverride" &[2, 4, 5];
    101 RecordFate "recordFate" &[2, 5];
    102 DeclareSource "declareSource" &[2, 5];
    103 RemoveObject "removeObject" SECOND;
    104 AskFetch "askFetch" SECOND;
    105 RecordNotified "recordTold" SECOND;
    106 RecordRouteStatuses "recordRouteStatuses" &[3];
    107 RecordAcme "recordAcme" &[3, 4];
    108 RecordAlerts "recordAlerts" &[4];
    109 ChangeUpgrade "changeUpgrade" SECOND;
    110 AdvanceUpgrade "advanceUpgrade" SECOND;
    120 ChangeVolumes "changeVolumes" &[4, 5];
    121 AdvanceVolumes "advanceVolumes" &[4];
    130 CreateBackup "createBackup" &[4];
    131 RecordBackups "recordBackups" &[4, 5];
    132 DeclareAllLost "declareAllLost" &[4];
    133 TestBackup "testBackup" &[5];
    138 AcceptRepository "acceptRepository" &[5];
    139 RecordRepository "recordRepository" &[5];
    140 SetConfig "setConfig" &[4];
    141 RecordShipping "recordShipping" &[4];
    150 SetVirtualIpRange "setVirtualIpRange" &[3];
    160 Scale "scale" &[4];
    170 ChangeWorkloadCa "changeWorkloadCa" &[4];
    #[cfg(feature = "next")]
    1000 Note "note" &[6];
}

impl CommandEncoding {
    /// Checks that the cluster supports an encoding introduced in version `since`.
    ///
    /// # Errors
    /// The cluster version is older.
    pub(crate) fn check_cluster_version(
        &self,
        since: u32,
        cluster_version: u32,
    ) -> Result<(), Refusal> {
        if since <= cluster_version {
            return Ok(());
        }
        let message = format!(
            "{} requires cluster version {since}, but the cluster has version {cluster_version}",
            self.name
        );
        let hint = "upgrade every member, then retry";
        Err(refusal(Code::ClusterVersionTooLow, message, hint))
    }
}

/// Checks that every member supports a command and interprets it identically. Call it before
/// encoding.
///
/// # Errors
/// The command or one of its fields needs a newer cluster version.
pub fn check_cluster_version(command: &Command, state: &State) -> Result<(), Refusal> {
    let form = command_form(command);
    form.check_cluster_version(min_cluster_version(&form), state.cluster_version)?;
    check_spec_fields(command, state)
}

/// The cluster version that introduced a command.
pub(crate) fn min_cluster_version(form: &CommandEncoding) -> u32 {
    form.since.first().copied().unwrap_or(u32::MAX)
}

pub(super) fn put_command(
    command: &Command,
    cluster_version: u32,
    to: &mut Writer,
) -> Result<(), CodecError> {
    let form = command_form(command);
    let (version, level) = newest(form.since, form.name, cluster_version)?;
    to.number(form.number);
    to.number(version);
    to.set_level(level);
    put_body(command, to);
    Ok(())
}

pub(super) fn take_command(from: &mut Reader<'_>) -> Result<Command, CodecError> {
    let number = from.number()?;
    let version = from.number()?;
    let known = COMMANDS.iter().find(|form| form.number == number);
    let form = known.ok_or(CodecError::Unknown {
        what: "command",
        number,
    })?;
    from.set_level(level_of(form.since, form.name, version)?);
    take_body(number, from)
}

impl Command {
    /// The command's display name.
    pub fn name(&self) -> &'static str {
        command_form(self).name
    }

    /// Drops the fields that only inform checks which the cluster version does not make yet.
    pub fn restrict_to(&mut self, cluster_version: u32) {
        if Feature::SourceTracking.is_in(cluster_version) {
            return;
        }
        if let Self::SetOverride(set) = self {
            (set.seen, set.anyway, set.automatic) = (None, false, None);
        } else if let Self::RecordFate(fate) = self {
            fate.object = None;
        } else if let Self::ReportSource(report) = self {
            report.outlook = Outlook::default();
        }
    }
}
