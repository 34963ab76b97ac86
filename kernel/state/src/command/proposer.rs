//! Who proposes a command, which decides the role that it needs and whether it is audited.

use kelson_model::access::Role;
use kelson_model::object::ObjectKey;

use super::{ChangeUpgrade, Command, UseToken};
use crate::access_scope::AccessScope;
use crate::state::State;

/// The origin of a command.
pub(crate) enum Proposer<'a> {
    /// A loop of the leader. It needs the member role, is not audited and cannot be forwarded.
    Leader,
    /// Any member, for itself or for an agent. It needs the member role and is not audited.
    Member,
    /// A node that joins, which its token authorizes.
    JoiningNode(&'a UseToken),
    /// A user or a reconciler.
    Client(&'a dyn ClientCommand),
}

/// The rules for a command that a user or a reconciler can request.
pub(crate) trait ClientCommand {
    /// The role and scope that the caller needs.
    fn required_role(&self, state: &State) -> (Role, AccessScope);

    /// The target shown in the audit log; `None` if the command is not audited. It omits values,
    /// which may be secret.
    fn audit_target(&self) -> Option<String>;

    /// The objects whose specification, tasks or data it changes manually. A caller with only a
    /// namespace role cannot change one that is under a cluster-wide operator's override.
    fn changed_objects<'a>(&'a self, _state: &'a State) -> Vec<&'a ObjectKey> {
        Vec::new()
    }
}

impl<T: ClientCommand> ClientCommand for Box<T> {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        T::required_role(self, state)
    }

    fn audit_target(&self) -> Option<String> {
        T::audit_target(self)
    }

    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        T::changed_objects(self, state)
    }
}

/// The names that follow `by` in the table of commands.
impl<'a> Proposer<'a> {
    pub(super) fn leader<T>(_: &T) -> Self {
        Self::Leader
    }

    pub(super) fn member<T>(_: &T) -> Self {
        Self::Member
    }

    pub(super) fn joining_node(command: &'a UseToken) -> Self {
        Self::JoiningNode(command)
    }

    pub(super) fn client(command: &'a dyn ClientCommand) -> Self {
        Self::Client(command)
    }
}

impl Command {
    /// The role and scope that the caller needs; `None` for a join, which its token authorizes.
    pub fn required_role(&self, state: &State) -> Option<(Role, AccessScope)> {
        match self.proposer() {
            Proposer::Leader | Proposer::Member => Some((Role::Member, AccessScope::ClusterWide)),
            Proposer::JoiningNode(_) => None,
            Proposer::Client(command) => Some(command.required_role(state)),
        }
    }

    /// Whether it originates from a client, an agent or a member rather than a leader loop.
    pub fn is_forwardable(&self) -> bool {
        if let Self::ChangeUpgrade(change) = self {
            return match **change {
                ChangeUpgrade::Requested(_) | ChangeUpgrade::Reported(..) => true,
                ChangeUpgrade::Halt(_) | ChangeUpgrade::AdvanceWithoutRestart(_) => false,
            };
        }
        !matches!(self.proposer(), Proposer::Leader)
    }
}
