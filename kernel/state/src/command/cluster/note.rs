//! A test-only command that adds a note to the audit log.
//!
//! The `next` feature builds a binary that is one cluster version ahead, so that tests can upgrade
//! a cluster. It adds this command, and a field in entry headers and audit records for the member
//! that received the request.

use kelson_model::access::Role;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::state::State;

/// Records a note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// The note's text.
    pub text: String,
}

form!(Note { text });

impl ClientCommand for Note {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.text.clone())
    }
}
