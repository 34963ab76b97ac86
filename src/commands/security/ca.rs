//! `kelson access ca` and `kelson access renew`: rotate the cluster's CA.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use kelson_api_client::{Client, user};
use kelson_model::ca::{CaChange, CaReport, CaRequest};
use kelson_model::enrol::AuthoritiesAnswer;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::text;
use kelson_model::token::{TokenAnswer, TokenRequest};
use kelson_trust::{Addresses, CaBundle, CertificateInfo, ClientAuth, Credentials, Token};

use crate::connect::{own_credentials, resolve_address};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::node_lifecycle::renewal::now;
use crate::output::{Palette, Table, eprint_line, print, sanitize};

const PATH: &str = "/v1/ca";
/// Maximum number of lagging nodes listed by name.
const MAX_LISTED_NODES: usize = 5;

/// A step from one CA to the next.
#[derive(Debug, Subcommand)]
pub(crate) enum Step {
    /// Create a new CA, trusted alongside the old one
    Begin,
    /// Issue certificates from the new CA once all nodes trust it
    Certify {
        /// Proceed without lagging agents, which must then rejoin
        #[arg(long)]
        anyway: bool,
    },
    /// Stop trusting the old CA once no node needs it
    Drop {
        /// Proceed without lagging agents, which must then rejoin
        #[arg(long)]
        anyway: bool,
    },
}

impl Step {
    /// The change to request, and a hint for the next step.
    fn change(&self) -> (CaChange, &'static str) {
        match *self {
            Self::Begin => (
                CaChange::Begin,
                "next: have every user run `kelson access renew`, then run `kelson access ca \
                 certify`",
            ),
            Self::Certify { anyway } => (
                CaChange::Certify { anyway },
                "next: remove the old CA with `kelson access ca drop`",
            ),
            Self::Drop { anyway } => (
                CaChange::Drop { anyway },
                "certificates from the old CA are no longer accepted",
            ),
        }
    }
}

/// Performs a rotation step, if given, and prints the rotation's state.
pub(crate) async fn run(step: Option<&Step>, context: &Context) -> Result<Exit> {
    if let Some(Step::Certify { .. } | Step::Drop { .. }) = step {
        // Otherwise the step would lock out its own caller.
        renew(context).await?;
    }
    let client = context.client().await?;
    let (report, next): (CaReport, _) = match step.map(Step::change) {
        None => (client.get_as(PATH, &[]).await?, None),
        Some((change, next)) => {
            let request = CaRequest {
                principal: Principal::new(&user(), "cli"),
                change,
            };
            (client.post_as(PATH, &request).await?, Some(next))
        }
    };
    print(context.format(), &report, |_| {
        table(&report, context.palette())
    })?;
    if report.awaited_count > 0 {
        let named: Vec<&str> = report.awaited.iter().map(String::as_str).collect();
        let named = sanitize(&named.get(..MAX_LISTED_NODES).unwrap_or(&named).join(", "));
        let count = text::pluralize(report.awaited_count, "machine");
        eprint_line(&format!(
            "waiting for {count} to pick up the change, including {named}"
        ));
    }
    if let Some(next) = next {
        eprint_line(next);
    }
    Ok(Exit::Success)
}

fn table(report: &CaReport, palette: Palette) -> String {
    let mut table = Table::new(vec!["CA", "ISSUING"]);
    for item in &report.items {
        let certifies = if item.certifies { "yes" } else { "-" };
        table.push(vec![item.fingerprint.to_string().into(), certifies.into()]);
    }
    table.render(palette)
}

/// Updates the user's credentials to trust the cluster's current CAs. A certificate from a retiring
/// CA is replaced by a token.
pub(crate) async fn renew(context: &Context) -> Result<Exit> {
    let named = context.common.credentials.clone();
    let file = named.or_else(own_credentials);
    let file = file.context("no credentials found; pass --credentials FILE")?;
    let address = resolve_address(context.common.addr.as_deref(), Some(&file)).await?;
    let client = Client::new(address)?;
    let stored = Credentials::load(&file).map_err(|error| Failure::usage(error.to_string()))?;
    let report: CaReport = client.get_as(PATH, &[]).await?;
    let answer: AuthoritiesAnswer = client.get_as("/v1/authorities", &[]).await?;
    let bundle = CaBundle::from_pem(&answer.authorities)?;
    let trusted = bundle.fingerprints();
    if !report
        .items
        .iter()
        .all(|ca| trusted.contains(&ca.fingerprint))
    {
        let message = "this member does not trust the newest CA yet";
        let failure = Failure::new(Exit::Refused, message);
        return Err(failure.with_hint("retry in a moment").into());
    }
    let proof = match stored.auth {
        ClientAuth::Certificate(own) if own.issuer_fingerprint().as_ref() != trusted.last() => {
            ClientAuth::Token(token_for(&client, own.info()).await?)
        }
        proof @ (ClientAuth::Certificate(_) | ClientAuth::Token(_) | ClientAuth::Command(_)) => {
            proof
        }
    };
    let renewed = Credentials {
        addresses: stored.addresses.and(&Addresses::new(&answer.addresses)?),
        bundle,
        auth: proof,
    };
    renewed.save(&file)?;
    eprint_line(&format!(
        "{} trusts the cluster's current CAs",
        file.display()
    ));
    Ok(Exit::Success)
}

/// Creates a token with a certificate's identity and remaining lifetime.
async fn token_for(client: &Client, own: &CertificateInfo) -> Result<Token> {
    let request = TokenRequest {
        role: own.identity.role,
        namespace: None,
        name: own.identity.name.clone(),
        ttl: Millis(own.until.0.saturating_sub(now().0)),
        uses: 0,
    };
    let answer: TokenAnswer = client.post_as("/v1/tokens", &request).await?;
    Ok(answer.token.parse()?)
}
