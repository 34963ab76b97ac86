//! Joins a rack's agents to the cluster, with one shared key and a data directory name for each.

use kelson_model::enrol::{EnrolAnswer, EnrolRequest, Joining};
use kelson_model::id::AgentId;
use kelson_trust::{
    Addresses, CaBundle, ClientTls, Dialer, KeyedCertificate, PrivateKey, Protocol, Token,
};

use crate::error::FleetError;
use crate::exchange::exchange;
use crate::plan::Plan;

/// How agents authenticate.
#[derive(Debug, Clone)]
pub enum Admission {
    /// The kernel serves plaintext on its own host only, and admits every agent.
    Open(Addresses),
    /// Over TLS.
    ByToken {
        /// The members' addresses.
        addresses: Addresses,
        /// As many as [`Plan::tokens`] requires.
        tokens: Vec<Token>,
    },
}

/// A rack that has joined.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) dialer: Dialer,
    /// Each agent's index in the fleet and its ID; 0 if that is assigned when it attaches.
    pub(crate) agents: Vec<(usize, AgentId)>,
}

/// Joins the agents of a rack.
///
/// # Errors
/// The cluster rejects them.
pub(crate) async fn join(
    plan: &Plan,
    admission: &Admission,
    rack: usize,
) -> Result<Joined, FleetError> {
    // Each rack tries the members in its own order, which spreads the load.
    let name = plan.name_of(rack);
    let (addresses, tokens) = match admission {
        Admission::Open(addresses) => {
            let agents = plan.agent_indexes(rack).map(|index| (index, AgentId(0)));
            return Ok(Joined {
                dialer: Dialer::plain(addresses.clone().for_name(&name)),
                agents: agents.collect(),
            });
        }
        Admission::ByToken { addresses, tokens } => (addresses.clone().for_name(&name), tokens),
    };
    let token = tokens.get(rack / plan.racks_per_token());
    let token = token.ok_or(FleetError::NoAgents)?;
    let pinned = ClientTls::pinned(&token.ca_fingerprint, Protocol::Http1)?;
    let dialer = Dialer::secure(addresses.clone(), pinned);
    let client = dialer.into_http_client();
    let key = PrivateKey::generate()?;
    let mut agents = Vec::new();
    let mut first: Option<EnrolAnswer> = None;
    for index in plan.agent_indexes(rack) {
        let directory = plan.name_of(index);
        let request = EnrolRequest {
            token: token.to_line().expose().to_owned(),
            request: key.csr()?,
            joining: Joining::Agent {
                name: directory.clone(),
                directory,
            },
        };
        let body = serde_json::to_string(&request)?;
        let answer = exchange(&client, "POST", "/v1/enrol", body).await?;
        let answer: EnrolAnswer = serde_json::from_str(&answer)?;
        agents.push((index, answer.id.parse()?));
        first.get_or_insert(answer);
    }
    let first = first.ok_or(FleetError::NoAgents)?;
    let bundle = CaBundle::from_pem(&first.authorities)?;
    let identity = KeyedCertificate::new(&first.certificate, key)?;
    let tls = ClientTls::new(&bundle, Some(&identity), Protocol::Http2)?;
    let addresses = match Addresses::new(&first.addresses) {
        Ok(advertised) => advertised.for_name(&name).and(&addresses),
        Err(_) => addresses,
    };
    Ok(Joined {
        dialer: Dialer::secure(addresses, tls),
        agents,
    })
}
