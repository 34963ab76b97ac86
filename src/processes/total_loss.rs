//! `snapshot restore --all-lost`: prepares a restored cluster for entirely new nodes.

use anyhow::{Result, bail};
use kelson_kernel::Kernel;
use kelson_model::access::Role;
use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_state::Reply;
use kelson_state::command::{Command, CreateToken, DeclareAllLost};
use kelson_trust::{Token, hash_of};

const TOKEN_LIFETIME: Millis = Millis(24 * 3_600_000);
const TOKEN_USES: u32 = 1000;

/// Forgets the snapshot's agents and volumes, and returns a join token for the CA `ca`.
pub(super) async fn replace_nodes(member: &Kernel, ca: Digest) -> Result<String> {
    let agents = member.state().agents.keys().copied().collect();
    if let Reply::Refused(refusal) = member
        .propose(Command::DeclareAllLost(DeclareAllLost { agents }))
        .await?
    {
        bail!("cannot declare the nodes lost: {}", refusal.message);
    }
    let secret = Token::new_secret()?;
    let create = CreateToken {
        role: Role::Agent,
        namespace: None,
        name: "restore".to_owned(),
        hash: hash_of(&secret),
        ttl: TOKEN_LIFETIME,
        uses: TOKEN_USES,
    };
    match member.propose(Command::CreateToken(create)).await? {
        Reply::TokenCreated { token } => Ok(Token::new(token, Role::Agent, secret, ca)
            .to_line()
            .expose()
            .to_owned()),
        reply => bail!("cannot create a join token: {reply:?}"),
    }
}
