//! Encodes a command with its tag and version, and checks it against the cluster version.

use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::outlook::Outlook;
use kelson_model::request::Refusal;

use super::spec_versions::check_spec_fields;
use super::version::{level_of, newest};
use crate::command::{COMMANDS, Command, CommandEncoding, command_form};
use crate::encoding::{CodecError, Reader, Writer};
use crate::reply::refusal;
use crate::state::State;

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
    command.put_body(to);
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
    Command::take_body(number, from)
}

impl Command {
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
