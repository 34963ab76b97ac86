//! `kelson access`: manages roles, lockouts and the identity provider.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::user;
use kelson_model::access::{Role, Subject};
use kelson_model::enrol::AuthoritiesAnswer;
use kelson_model::grant::{
    AccessAnswer, AccessChange, AccessCheck, AccessList, AccessRequest, ProviderView,
};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;

use super::ca::{self, Step};
use crate::context::Context;
use crate::exit::Exit;
use crate::files::read_text;
use crate::output::{Palette, Table, eprint_line, print, sanitize};

/// Maximum size of a JWK set file.
const MAX_KEY_SET_BYTES: u64 = 64 << 10;
const PATH: &str = "/v1/access";
const CHECK: &str = "/v1/access/check";

/// The arguments of `access`.
#[derive(Debug, Args)]
pub(crate) struct Access {
    #[command(subcommand)]
    verb: AccessAction,
}

/// What to do with the rules.
#[derive(Debug, Subcommand)]
enum AccessAction {
    /// List granted roles and lockouts
    List,
    /// Grant a role cluster-wide, or with -n in a namespace and its descendants
    ///
    /// It replaces any grant in the same scope, and adds to the roles from the user's credentials.
    Grant {
        /// Token or certificate name, oidc:NAME, or group:NAME
        who: Subject,
        /// reader, operator or admin
        role: Role,
    },
    /// Revoke all of a user's roles, or with -n those in one namespace
    ///
    /// It applies to the user's next write, and disconnects active reads.
    Revoke {
        /// Name used in `grant`
        who: Subject,
    },
    /// Lock out an identity, even if its credentials are valid
    ///
    /// Its connections are closed. For a member, use `kelson members remove`.
    Lock {
        /// A user as in `grant`, an agent such as agt_7, or group:NAME
        who: Subject,
    },
    /// Unlock an identity, restoring its roles
    Unlock {
        /// Name used in `lock`
        who: Subject,
    },
    /// Show or configure the OpenID Connect identity provider
    ///
    /// A cluster has one provider. Without a command, it shows the settings and the login command.
    Provider {
        #[command(subcommand)]
        verb: Option<ProviderAction>,
    },
    /// Check whether a user has a role and explain why; exit with 1 if not
    Check {
        /// Name used in `grant`
        who: Subject,
        /// reader, operator or admin
        role: Role,
    },
    /// Show your identity and roles
    Whoami,
    /// Show or rotate the cluster's certificate authority (CA)
    ///
    /// Without a command, it shows the trusted CAs, the issuing CA and the nodes that lag behind.
    Ca {
        #[command(subcommand)]
        step: Option<Step>,
    },
    /// Renew your certificate and trusted CAs during a CA rotation
    ///
    /// An administrator certificate from an older CA is replaced by a token with the same expiry.
    Renew,
}

/// What to do with the identity provider.
#[derive(Debug, Subcommand)]
enum ProviderAction {
    /// Set or replace the identity provider
    Set {
        /// Token issuer, such as https://accounts.example.com
        issuer: String,
        /// Required audience: the client ID registered with the provider
        #[arg(long, value_name = "ID")]
        audience: String,
        /// Claim containing the user's name
        #[arg(long, default_value = "email", value_name = "CLAIM")]
        name_claim: String,
        /// Claim containing the user's groups
        #[arg(long, default_value = "groups", value_name = "CLAIM")]
        groups_claim: String,
        /// JWK set, as an HTTPS URL or a file [default: discovered from the issuer]
        #[arg(long, value_name = "URL|FILE")]
        keys: Option<String>,
    },
    /// Disable OpenID Connect authentication
    Remove,
}

pub(crate) async fn run(arguments: &Access, context: &Context) -> Result<Exit> {
    let namespace = context.explicit_namespace_filter()?;
    let change = match &arguments.verb {
        AccessAction::List => return list(context).await,
        AccessAction::Check { who, role } => return check(context, who, *role, namespace).await,
        AccessAction::Whoami => return whoami(context).await,
        AccessAction::Ca { step } => return ca::run(step.as_ref(), context).await,
        AccessAction::Renew => return ca::renew(context).await,
        AccessAction::Provider { verb: None } => return provider(context).await,
        AccessAction::Provider { verb: Some(verb) } => provider_change(verb)?,
        AccessAction::Grant { who, role } => AccessChange::Grant {
            who: who.clone(),
            role: *role,
            namespace,
        },
        AccessAction::Revoke { who } => AccessChange::Revoke {
            who: who.clone(),
            namespace,
        },
        AccessAction::Lock { who } => AccessChange::Lock { who: who.clone() },
        AccessAction::Unlock { who } => AccessChange::Unlock { who: who.clone() },
    };
    let done = match &change {
        AccessChange::Grant {
            who,
            role,
            namespace,
        } => format!("{who} is {role}{}\n", namespace_suffix(namespace.as_ref())),
        AccessChange::Revoke { who, namespace } => {
            let place = namespace_suffix(namespace.as_ref());
            format!("revoked the role of {who}{place}\n")
        }
        AccessChange::Lock { who } => format!("{who} is locked out\n"),
        AccessChange::Unlock { who } => format!("{who} is unlocked\n"),
        AccessChange::Provider(provider) => {
            format!("users of {} can now authenticate\n", provider.issuer)
        }
        AccessChange::NoProvider => "removed the identity provider\n".to_owned(),
    };
    let request = AccessRequest {
        principal: Principal::new(&user(), "cli"),
        change,
    };
    let client = context.client().await?;
    let answer: AccessAnswer = client.post_as(PATH, &request).await?;
    print(context.format(), &answer, |_| done)?;
    Ok(Exit::Success)
}

fn namespace_suffix(namespace: Option<&Namespace>) -> String {
    namespace.map_or_else(String::new, |namespace| format!(" in {namespace}"))
}

fn provider_change(verb: &ProviderAction) -> Result<AccessChange> {
    let ProviderAction::Set {
        issuer,
        audience,
        name_claim,
        groups_claim,
        keys,
    } = verb
    else {
        return Ok(AccessChange::NoProvider);
    };
    let is_address = |keys: &&String| keys.starts_with("https://") || keys.starts_with("http://");
    let url = keys.as_ref().filter(is_address);
    let file = keys.as_ref().filter(|keys| !is_address(keys));
    let read = |file: &String| read_text(file.as_ref(), MAX_KEY_SET_BYTES);
    Ok(AccessChange::Provider(ProviderView {
        issuer: issuer.clone(),
        audience: audience.clone(),
        name_claim: name_claim.clone(),
        groups_claim: groups_claim.clone(),
        keys: url.cloned(),
        key_set: file.map(read).transpose()?,
    }))
}

async fn provider(context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let list: AccessList = client.get_as(PATH, &[]).await?;
    let Some(provider) = list.provider else {
        print(context.format(), &None::<ProviderView>, |_| String::new())?;
        eprint_line("no identity provider; configure one with `kelson access provider set`");
        return Ok(Exit::Success);
    };
    let answer: AuthoritiesAnswer = client.get_as("/v1/authorities", &[]).await?;
    print(context.format(), &provider, |_| {
        let keys = match (&provider.keys, &provider.key_set) {
            (Some(url), _) => url.as_str(),
            (None, Some(_)) => "configured inline",
            (None, None) => "discovered from the issuer",
        };
        format!(
            "{}\n  audience {}, names in {}, groups in {}, keys {}\n",
            sanitize(&provider.issuer),
            sanitize(&provider.audience),
            sanitize(&provider.name_claim),
            sanitize(&provider.groups_claim),
            sanitize(keys)
        )
    })?;
    let (at, authority) = (answer.addresses.join(","), answer.certifies);
    eprint_line(&format!(
        "users log in with `kelson login {at} --authority {authority} --command COMMAND`"
    ));
    Ok(Exit::Success)
}

async fn list(context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let answer: AccessList = client.get_as(PATH, &[]).await?;
    let palette = context.palette();
    print(context.format(), &answer, |_| table(&answer, palette))?;
    if answer.items.is_empty() {
        eprint_line("no grants; tokens and certificates carry their own roles");
    }
    Ok(Exit::Success)
}

async fn check(
    context: &Context,
    who: &Subject,
    role: Role,
    namespace: Option<Namespace>,
) -> Result<Exit> {
    let client = context.client().await?;
    let namespace = namespace.map(String::from);
    let mut query = vec![("role", role.name()), ("who", who.as_str())];
    query.extend(
        namespace
            .as_deref()
            .map(|namespace| ("namespace", namespace)),
    );
    let answer: AccessCheck = client.get_as(CHECK, &query).await?;
    print(context.format(), &answer, |_| {
        let verdict = if answer.allowed { "yes" } else { "no" };
        format!("{verdict}: {}\n", sanitize(&answer.reason))
    })?;
    Ok(if answer.allowed {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

async fn whoami(context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let query = [("role", Role::Reader.name())];
    let answer: AccessCheck = client.get_as(CHECK, &query).await?;
    print(context.format(), &answer, |_| {
        let mut text = format!("{}\n", sanitize(&answer.who));
        for right in &answer.rights {
            let place = namespace_suffix(right.namespace.as_ref());
            text.push_str(&format!(
                "  {}{place}, by {}\n",
                right.role,
                sanitize(&right.by)
            ));
        }
        text
    })?;
    Ok(Exit::Success)
}

fn table(list: &AccessList, palette: Palette) -> String {
    let mut table = Table::new(vec!["SUBJECT", "ROLE", "NAMESPACE", "BY", "SINCE"]);
    for grant in &list.items {
        let namespace = grant.namespace.as_ref();
        table.push(vec![
            sanitize(grant.who.as_str()).into(),
            grant.role.name().into(),
            namespace
                .map_or_else(|| "-".to_owned(), ToString::to_string)
                .into(),
            sanitize(&grant.by).into(),
            grant.at.as_str().into(),
        ]);
    }
    let mut text = table.render(palette);
    if !list.locked_out.is_empty() {
        let mut table = Table::new(vec!["LOCKED OUT", "BY", "SINCE"]);
        for lockout in &list.locked_out {
            table.push(vec![
                sanitize(lockout.who.as_str()).into(),
                sanitize(&lockout.by).into(),
                lockout.at.as_str().into(),
            ]);
        }
        text.push_str(&table.render(palette));
    }
    text
}
