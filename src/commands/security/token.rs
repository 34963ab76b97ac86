//! `kelson token`: manages join tokens for nodes and access tokens for users.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_model::access::Role;
use kelson_model::id::TokenId;
use kelson_model::quantity::Millis;
use kelson_model::token::{RevokeAnswer, RevokeRequest, TokenAnswer, TokenRequest, TokenView};
use kelson_model::view::List;

use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Palette, Table, eprint_line, print};

/// The arguments of `token`.
#[derive(Debug, Args)]
pub(crate) struct Token {
    #[command(subcommand)]
    verb: TokenAction,
}

/// What to do with tokens.
#[derive(Debug, Subcommand)]
enum TokenAction {
    /// Create and print a token; it is shown only once
    Create {
        /// Role: member or agent for nodes; reader, operator or admin for users, limited by -n to a
        /// namespace and its descendants
        #[arg(long)]
        role: Role,
        /// Token lifetime
        #[arg(long, default_value = "1h", value_name = "DURATION")]
        ttl: Millis,
        /// Number of nodes that can join with the token; user tokens have no limit [default: 1]
        #[arg(long, value_name = "MACHINES")]
        uses: Option<u32>,
        /// User name shown in drift and events [default: the token ID]
        #[arg(long, default_value = "", hide_default_value = true)]
        name: String,
    },
    /// List valid tokens and the nodes that used them
    List,
    /// Revoke a token; nodes that already joined are unaffected
    Revoke {
        /// Token ID, such as tok_7
        token: TokenId,
    },
}

pub(crate) async fn run(arguments: &Token, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    match &arguments.verb {
        TokenAction::Create {
            role,
            ttl,
            uses,
            name,
        } => {
            let default_uses = if role.is_user_role() { 0 } else { 1 };
            let request = TokenRequest {
                role: *role,
                namespace: context.explicit_namespace_filter()?,
                name: name.clone(),
                ttl: *ttl,
                uses: uses.unwrap_or(default_uses),
            };
            let answer: TokenAnswer = client.post_as("/v1/tokens", &request).await?;
            print(context.format(), &answer, |_| format!("{}\n", answer.token))?;
        }
        TokenAction::List => {
            let answer: List<TokenView> = client.get_as("/v1/tokens", &[]).await?;
            let palette = context.palette();
            print(context.format(), &answer, |_| table(&answer, palette))?;
            if answer.items.is_empty() {
                eprint_line("no tokens; create one with `kelson token create`");
            }
        }
        TokenAction::Revoke { token } => {
            let request = RevokeRequest { token: *token };
            let answer: RevokeAnswer = client.post_as("/v1/tokens/revoke", &request).await?;
            print(context.format(), &answer, |_| {
                format!("{token} is revoked\n")
            })?;
        }
    }
    Ok(Exit::Success)
}

fn table(list: &List<TokenView>, palette: Palette) -> String {
    let mut table = Table::new(vec!["ID", "ROLE", "NAMESPACE", "NAME", "EXPIRES", "JOINED"]);
    for token in &list.items {
        let namespace = token.namespace.as_ref();
        let joined = if token.role.is_user_role() {
            "-".to_owned()
        } else {
            format!("{}/{}", token.joined.len(), token.uses)
        };
        table.push(vec![
            token.id.as_str().into(),
            token.role.name().into(),
            namespace
                .map_or_else(|| "-".to_owned(), ToString::to_string)
                .into(),
            token.name.as_str().into(),
            token.expires_at.as_str().into(),
            joined.into(),
        ]);
    }
    table.render(palette)
}
