//! Records uploaded binaries, retries, halts and nodes' progress in a cluster upgrade.

use kelson_model::access::Role;
use kelson_model::cluster::{ClusterChange, Program, ProgramNews, UpgradeNode};
use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::member::MemberDescription;
use kelson_model::request::Refusal;
use kelson_model::text;
use semver::Version;

use super::advance_upgrade::{apply_without_restart, emit_cluster_event};
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::record::upgrade::{NodeUpgradeStep, Upgrade};
use crate::reply::{Reply, refusal};
use crate::state::State;
use crate::upgrade::AdvanceUpgrade;

/// Changes the inputs of an upgrade. Signatures are verified by the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeUpgrade {
    /// A user's request.
    Requested(ClusterChange),
    /// A node's progress report. One about an outdated order is ignored.
    Reported(UpgradeNode, ProgramNews),
    /// The leader cannot continue, for this reason.
    Halt(String),
    /// Performs the steps that are due, unless they would restart a member.
    AdvanceWithoutRestart(AdvanceUpgrade),
}

impl Form for ChangeUpgrade {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Requested(ClusterChange::Upload(program)) => (0_u8, program.clone()).put(to),
            Self::Requested(ClusterChange::Retry) => to.number(1),
            Self::Reported(node, report) => (2_u8, (*node, report.clone())).put(to),
            Self::Halt(why) => (3_u8, why.clone()).put(to),
            Self::AdvanceWithoutRestart(sight) => (4_u8, sight.clone()).put(to),
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        match from.number()? {
            0 => Ok(Self::Requested(ClusterChange::Upload(Form::take(from)?))),
            1 => Ok(Self::Requested(ClusterChange::Retry)),
            2 => Ok(Self::Reported(Form::take(from)?, Form::take(from)?)),
            3 => Form::take(from).map(Self::Halt),
            4 => Form::take(from).map(Self::AdvanceWithoutRestart),
            number => Err(CodecError::Unknown {
                what: "change of an upgrade",
                number,
            }),
        }
    }
}

impl ClientCommand for ChangeUpgrade {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        let role = match self {
            Self::Requested(ClusterChange::Upload(_)) => Role::Admin,
            Self::Requested(ClusterChange::Retry) => Role::Operator,
            Self::Reported(..) | Self::Halt(_) | Self::AdvanceWithoutRestart(_) => Role::Member,
        };
        (role, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        match self {
            Self::Requested(ClusterChange::Upload(program)) => {
                Some(format!("upload {}", program.signed.name))
            }
            Self::Requested(ClusterChange::Retry) => Some("retry".to_owned()),
            Self::Reported(..) | Self::Halt(_) | Self::AdvanceWithoutRestart(_) => None,
        }
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &ChangeUpgrade,
) -> Result<Reply, Refusal> {
    let mut upgrade = state.upgrade_or_default();
    match command {
        ChangeUpgrade::Requested(ClusterChange::Upload(binary)) => {
            check(state, binary)?;
            store_binary(&mut upgrade, binary);
        }
        ChangeUpgrade::Requested(ClusterChange::Retry) => {
            // Without a Cluster object, an unfinished upgrade is abandoned and stops holding back
            // the cluster version.
            if state.cluster_object().is_err() && upgrade.open.take().is_none() {
                let message = "an upgrade requires exactly one Cluster object";
                return Err(refusal(
                    Code::UpgradeRefused,
                    message,
                    "see `kelson status -A`",
                ));
            }
            // Treat the specification as new.
            (upgrade.spec, upgrade.halt) = (None, None);
            if let Ok(mut cluster) = state.cluster_object().cloned() {
                cluster.generation_since = context.now;
                state.put_object(cluster);
            }
        }
        ChangeUpgrade::Reported(node, report) => {
            record_report(state, context, &mut upgrade, *node, report)
        }
        ChangeUpgrade::AdvanceWithoutRestart(view) => {
            return Ok(apply_without_restart(state, context, view));
        }
        ChangeUpgrade::Halt(why) => halt(state, context, &mut upgrade, why),
    }
    state.put_upgrade(upgrade);
    Ok(context.done(None))
}

fn check(state: &State, binary: &Program) -> Result<(), Refusal> {
    let signed = &binary.signed;
    let version = &signed.name.version;
    let refuse = |message: String| {
        let hint = "sign it with `kelson cluster sign`, and upload it again";
        Err(refusal(Code::UpgradeRefused, message, hint))
    };
    if version.len() > MemberDescription::MAX_VERSION_BYTES || Version::parse(version).is_err() {
        return refuse(format!(
            "invalid version '{version}': expected a version such as 1.2.3"
        ));
    }
    let parts = u64::try_from(binary.parts.len()).unwrap_or(u64::MAX);
    let sizes = binary.parts.iter().map(|part| state.blobs.get(part));
    let size: Option<u64> = sizes.map(|part| Some(part?.size)).sum();
    if signed.size > Program::MAX_BYTES
        || parts != signed.size.div_ceil(Program::PART_BYTES)
        || size != Some(signed.size)
    {
        return refuse(format!("the upload of {} is incomplete", signed.name));
    }
    // Which releases may be rolled back to depends on the newest signature among those that have
    // soaked.
    let upgrade = state.upgrade.as_ref();
    let known = upgrade.and_then(|it| it.binary(&signed.name.digest));
    if known.is_some_and(|it| it.signed.signed_at > signed.signed_at) {
        return refuse(format!(
            "{} is already stored with a newer signature",
            signed.name
        ));
    }
    Ok(())
}

/// Stores a binary. At the limit, it evicts the oldest that is neither the source nor the target of
/// an upgrade.
fn store_binary(upgrade: &mut Upgrade, binary: &Program) {
    let mut programs = std::mem::take(&mut upgrade.binaries);
    programs.retain(|it| it.signed.name.digest != binary.signed.name.digest);
    let is_needed = |digest: &Digest| {
        let open = upgrade.open.iter().map(|it| &it.binaries);
        let mut named = open.chain(upgrade.settled.iter().map(|it| &it.binaries));
        named.any(|programs| programs.contains(digest))
    };
    let mut surplus = (programs.len() + 1).saturating_sub(Upgrade::RETAINED_BINARIES);
    programs.retain(|it| {
        let is_evicted = surplus > 0 && !is_needed(&it.signed.name.digest);
        surplus -= usize::from(is_evicted);
        !is_evicted
    });
    programs.push(binary.clone());
    upgrade.binaries = programs;
}

fn halt(state: &mut State, context: &Context, upgrade: &mut Upgrade, why: &str) {
    let (reason, message) = upgrade.halt_for(why);
    emit_cluster_event(state, context, reason, message);
}

fn record_report(
    state: &mut State,
    context: &Context,
    upgrade: &mut Upgrade,
    node: UpgradeNode,
    report: &ProgramNews,
) {
    let Some(node_name) = state.node_label(node) else {
        return;
    };
    let replacements = &mut upgrade.replacements;
    match (report, node) {
        (ProgramNews::Runs(digest), UpgradeNode::Member(id)) => {
            upgrade.members.insert(id, digest.clone());
            replacements.retain(|it| {
                it.node != node
                    || it.step != NodeUpgradeStep::Installing
                    || it.binary.digest != *digest
            });
            // A binary under which members keep restarting never completes its soak.
            if let Some(open) = &mut upgrade.open {
                open.soaks_since = None;
            }
        }
        (ProgramNews::Runs(_), UpgradeNode::Agent(_)) => {}
        (ProgramNews::Prepared(given), _) => {
            let mut replacements = replacements.iter_mut();
            let replacement = replacements.find(|it| it.node == node && it.assigned_at == *given);
            if let Some(replacement) = replacement.filter(|it| it.step == NodeUpgradeStep::Fetching)
            {
                replacement.step = NodeUpgradeStep::Prepared;
            }
        }
        (ProgramNews::Failed(given, why), _) => {
            let failed =
                replacements.extract_if(.., |it| it.node == node && it.assigned_at == *given);
            let Some(replacement) = failed.last() else {
                return;
            };
            let why = text::truncate(why, text::MESSAGE_BYTES / 2);
            let why = format!("{node_name} cannot run {}: {why}", replacement.binary);
            // The failure of a binary that is no longer the target must not halt the rollback.
            let named = upgrade.target_binaries();
            if named.is_some_and(|it| it.contains(&replacement.binary.digest)) {
                halt(state, context, upgrade, &why);
            }
        }
    }
}
