//! The tokens with which the first node invites the others.

use std::time::Duration;

use anyhow::Result;
use kelson_model::access::Role;
use kelson_model::quantity::Millis;
use kelson_model::token::{TokenAnswer, TokenRequest};
use serde::{Deserialize, Serialize};

use super::member::client;
use super::retry::Deadline;
use super::unit::Unit;
use crate::files;
use crate::processes::directory_owner::as_owner;
use crate::runtime::block_on;

const FILE: &str = "join-tokens.json";
const LIFETIME: Millis = Millis(3_600_000);
/// Few, because a member receives the CA key.
const MEMBERS: u32 = 2;
const AGENTS: u32 = 100;

#[derive(Serialize, Deserialize)]
pub(super) struct JoinTokens {
    member: String,
    agent: String,
}

impl JoinTokens {
    /// Creates them once, on a cluster's only member, and returns them until they expire. A command
    /// that runs at every boot thus leaves no fresh tokens in its log.
    pub(super) fn get(is_only_member: bool, deadline: Deadline) -> Result<Option<Self>> {
        let data_dir = Unit::Kernel.data_dir();
        let file = data_dir.join(FILE);
        if is_only_member && !file.exists() {
            let tokens = Self {
                member: create(Role::Member, MEMBERS, deadline)?,
                agent: create(Role::Agent, AGENTS, deadline)?,
            };
            as_owner(&data_dir, || {
                Ok(kelson_atomic_file::replace(
                    &file,
                    &serde_json::to_vec(&tokens)?,
                    kelson_atomic_file::Mode::Private,
                )?)
            })?;
        }
        let age = file
            .metadata()
            .and_then(|it| it.modified())
            .map(|it| it.elapsed().unwrap_or_default());
        if !age.is_ok_and(|it| it < Duration::from_millis(LIFETIME.0)) {
            return Ok(None);
        }
        as_owner(&data_dir, || {
            Ok(serde_json::from_slice(&files::read_bounded(&file, 4096)?)?)
        })
    }

    pub(super) fn instructions(&self, address: &str) -> String {
        let Self { member, agent } = self;
        format!(
            "\nOn {MEMBERS} more members:\n  sudo kelson setup {address} --token {member}\n\
             On each agent:\n  sudo kelson setup {address} --token {agent}\n\
             The tokens last {LIFETIME}; `kelson token create` issues more.\n"
        )
    }
}

pub(super) fn create(role: Role, uses: u32, deadline: Deadline) -> Result<String> {
    let request = TokenRequest {
        role,
        namespace: None,
        name: "setup".to_owned(),
        ttl: LIFETIME,
        uses,
    };
    let answer: TokenAnswer =
        deadline.retry(|| block_on(client()?.post_as("/v1/tokens", &request)))?;
    Ok(answer.token)
}
