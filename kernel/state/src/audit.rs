//! Derives audit records: who changed what, from which address, and with what result.
//!
//! A record is derived from its entry during apply, so nothing extra is replicated. Requests from
//! users and git are audited, as are node joins. Actions of the kernel, agents and schedulers, and
//! the reconciler's progress reports, are not. Values are omitted, because a manual edit may
//! contain a secret.

use kelson_model::cluster::ClusterChange;
use kelson_model::declared::source_key;
use kelson_model::feature::Feature;
use kelson_model::object::Namespace;
use kelson_model::text;
use kelson_model::volume_transfer::ChangeVolumes;

use crate::authz::AccessScope;
use crate::command::{
    ChangeUpgrade, Command, RecordAudit, RotateCa, leader_commands, member_commands,
};
use crate::state::State;

impl Command {
    /// The top-level namespace that it acts in; empty if it is cluster-wide. A tenant can create
    /// tokens, commit authors and child namespaces at will, so none of those identifies it.
    pub(crate) fn tenant(&self, state: &State) -> String {
        if !state.has(Feature::AuditTenants) {
            return String::new();
        }
        let top = |namespace: Option<&Namespace>| {
            let top = namespace.and_then(|it| it.as_str().split('/').next());
            top.unwrap_or_default().to_owned()
        };
        if let Self::Accept(accept) = self {
            // Pushing needs no role, so commits have shares of their own.
            let source = source_key(&accept.source);
            return format!("git:{}", top(source.as_ref().map(|it| &it.namespace)));
        }
        if let Self::UseToken(joining) = self {
            let token = state.tokens.get(&joining.token);
            return format!("join:{}", top(token.and_then(|it| it.namespace.as_ref())));
        }
        let tenant = match self.required_role(state) {
            Some((_, AccessScope::In(namespace))) => top(Some(&namespace)),
            Some((_, AccessScope::Unscoped | AccessScope::ClusterWide)) | None => String::new(),
        };
        // Otherwise a reader could evict the changes of their own tenant.
        if matches!(self, Self::RecordAudit(action) if action.is_read()) {
            return format!("read:{tenant}");
        }
        tenant
    }

    /// The action's name in the audit log.
    pub(crate) fn audit_action(&self) -> &'static str {
        if let Self::RecordAudit(action) = self {
            return action.name();
        }
        if let Self::RecordTaskAccess(access) = self {
            return access.tool.name();
        }
        self.name()
    }

    /// The target shown in the audit log; `None` if the command is not audited.
    pub(crate) fn audit_subject(&self) -> Option<String> {
        let in_namespace = |namespace: &Option<Namespace>| {
            let place = namespace.as_ref().map(|place| format!(" in {place}"));
            place.unwrap_or_default()
        };
        let about = match self {
            Self::Accept(accept) => format!("{} {}", accept.source, accept.revision),
            Self::SetField(set) => format!("{} {}", set.object, set.path),
            Self::SetOverride(set) => {
                let end = if set.lifts { " no more" } else { "" };
                format!("{} {}{end}", set.source, set.order)
            }
            Self::DeclareSource(declare) => declare.object.key.to_string(),
            Self::RemoveObject(remove) => remove.object.to_string(),
            Self::AcceptRepository(accept) => accept.object.to_string(),
            Self::CreateBackup(create) => create.object.to_string(),
            Self::TestBackup(test) => test.object.to_string(),
            Self::RestartWorkload(restart) => restart.object.to_string(),
            Self::UndoRollout(undo) => format!("{} to generation {}", undo.object, undo.to),
            Self::RecordTaskAccess(it) => format!("{} of {}: {:?}", it.task, it.object, it.target),
            Self::StopTask(stop) => stop.task.to_string(),
            Self::SkipWorkload(skip) => format!("{} skips={}", skip.object, skip.skips),
            Self::CallFramework(call) => {
                format!("{}@{} {}", call.framework, call.namespace, call.verb)
            }
            Self::Confirm(confirm) => format!("{} {}", confirm.source, confirm.revision),
            Self::SetNamespace(set) => format!("{} weight {}", set.namespace, set.weight),
            Self::DrainAgent(drain) => drain.agent.to_string(),
            Self::CordonAgent(cordon) => cordon.agent.to_string(),
            Self::ResumeAgent(resume) => resume.agent.to_string(),
            Self::DeclareGone(gone) => gone.agent.to_string(),
            Self::FinishRestore(it) => it
                .object
                .as_ref()
                .map_or_else(|| "all workloads".to_owned(), ToString::to_string),
            Self::SetVirtualIpRange(set) => set.range.to_string(),
            Self::ResetLossLimit(_) => "default".to_owned(),
            Self::SetLossLimit(limit) => format!("{} %", limit.percent),
            Self::MoveTasks(moving) => {
                let tasks = moving.tasks.iter().map(ToString::to_string);
                tasks.collect::<Vec<_>>().join(" ")
            }
            Self::ChangeVolumes(change) => match change {
                ChangeVolumes::Move(it) => format!("move {}", it.volume),
                ChangeVolumes::Restore(it) => format!("restore {} from {}", it.object, it.from),
                ChangeVolumes::Revert(volume) => format!("revert to {volume}"),
                ChangeVolumes::Cancel(volume) => format!("cancel {volume}"),
                ChangeVolumes::StartEmpty(object) => format!("start {object} empty"),
            },
            Self::DeleteVolume(delete) => delete.volume.to_string(),
            Self::AdmitMember(admit) => {
                let description = &admit.description;
                format!("{} at {}", description.name, description.address)
            }
            Self::RemoveMember(dismiss) => dismiss.member.to_string(),
            Self::CreateToken(create) => {
                let place = in_namespace(&create.namespace);
                format!("{} {}{place}", create.role, create.name)
            }
            Self::UseToken(joining) => joining.token.to_string(),
            Self::RevokeToken(revoke) => revoke.token.to_string(),
            Self::GrantRole(grant) => {
                let place = in_namespace(&grant.namespace);
                format!("{} {}{place}", grant.who, grant.role)
            }
            Self::RevokeRole(revoke) => {
                format!("{}{}", revoke.who, in_namespace(&revoke.namespace))
            }
            Self::LockOut(lock) => lock.who.to_string(),
            Self::Unlock(unlock) => unlock.who.to_string(),
            Self::RecordAudit(action) => match action {
                RecordAudit::Promote(member) | RecordAudit::Transfer(member) => member.to_string(),
                RecordAudit::Reset {
                    framework,
                    namespace,
                } => format!("{framework}{}", in_namespace(namespace)),
                RecordAudit::SaveSnapshot | RecordAudit::ExportKeys => {
                    "the whole cluster".to_owned()
                }
                RecordAudit::ShowSecret(secret) => secret.to_string(),
                RecordAudit::CreateKey(key) | RecordAudit::DropKey(key) => key.clone(),
                RecordAudit::ReadLogs(object) | RecordAudit::ReadDump(object) => object.to_string(),
                RecordAudit::ReadUsage(namespace) => format!("tasks{}", in_namespace(namespace)),
            },
            #[cfg(feature = "next")]
            Self::Note(note) => note.text.clone(),
            Self::SetConfig(set) if set.content.is_none() => format!("{} deleted", set.key),
            Self::SetConfig(set) => set.key.clone(),
            Self::SetProvider(set) => {
                let issuer = set
                    .provider
                    .as_ref()
                    .map(|provider| provider.issuer.as_str());
                issuer.unwrap_or("none").to_owned()
            }
            Self::RotateCa(step) => match **step {
                RotateCa::Begin { .. } => "a new CA is believed",
                RotateCa::Switch { .. } => "the new CA certifies",
                RotateCa::Drop { .. } => "the old CA is dropped",
            }
            .to_owned(),
            Self::ChangeWorkloadCa(change) if change.is_requested() => "rotate".to_owned(),
            Self::ChangeUpgrade(change) => match &**change {
                ChangeUpgrade::Requested(ClusterChange::Upload(program)) => {
                    format!("upload {}", program.signed.name)
                }
                ChangeUpgrade::Requested(ClusterChange::Retry) => "retry".to_owned(),
                ChangeUpgrade::Reported(..)
                | ChangeUpgrade::Halt(_)
                | ChangeUpgrade::AdvanceWithoutRestart(_) => {
                    return None;
                }
            },
            leader_commands!()
            | member_commands!()
            | Self::Stage(_)
            | Self::ReportSource(_)
            | Self::RecordDrift(_)
            | Self::RecordFate(_)
            | Self::AskFetch(_) => return None,
        };
        Some(text::message(&about))
    }
}
