//! Joining: one key for all agents of a rack, and a directory's name for each.

use kelson_model::enrol::{EnrolAnswer, EnrolRequest, Joining};
use kelson_model::id::AgentId;
use kelson_trust::{
    Addresses, CaBundle, ClientTls, Dialer, KeyedCertificate, PrivateKey, Protocol, Token,
};

use crate::error::FleetError;
use crate::exchange::exchange;
use crate::plan::Plan;

/// How agents are let in.
#[derive(Debug, Clone)]
pub enum Admission {
    /// The kernel serves its own machine alone, in plain, and lets everybody in.
    Open(Addresses),
    /// Over TLS.
    ByToken {
        /// Where members are.
        addresses: Addresses,
        /// As many as [`Plan::tokens`] says.
        tokens: Vec<Token>,
    },
}

/// A rack that has joined.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) dialer: Dialer,
    /// The place of each agent among all, and its id; 0: it is given one when it attaches.
    pub(crate) agents: Vec<(usize, AgentId)>,
}

/// Lets the agents of a rack join.
///
/// # Errors
/// The cluster does not let them in.
pub(crate) async fn join(
    plan: &Plan,
    admission: &Admission,
    rack: usize,
) -> Result<Joined, FleetError> {
    // Each tries members in an order of its own, so that all of them have some.
    let name = plan.name_of(rack);
    let (addresses, tokens) = match admission {
        Admission::Open(addresses) => {
            let agents = plan.places(rack).map(|place| (place, AgentId(0)));
            return Ok(Joined {
                dialer: Dialer::plain(addresses.clone().for_name(&name)),
                agents: agents.collect(),
            });
        }
        Admission::ByToken { addresses, tokens } => (addresses.clone().for_name(&name), tokens),
    };
    let token = tokens.get(rack / plan.racks_of_token());
    let token = token.ok_or(FleetError::Nobody)?;
    let pinned = ClientTls::pinned(&token.authority, Protocol::Http1)?;
    let dialer = Dialer::secure(addresses.clone(), pinned);
    let client = dialer.into_http_client();
    let key = PrivateKey::generate()?;
    let mut agents = Vec::new();
    let mut first: Option<EnrolAnswer> = None;
    for place in plan.places(rack) {
        let directory = plan.name_of(place);
        let request = EnrolRequest {
            token: token.to_line().expose().to_owned(),
            request: key.request()?,
            joining: Joining::Agent {
                name: directory.clone(),
                directory,
            },
        };
        let body = serde_json::to_string(&request)?;
        let answer = exchange(&client, "POST", "/v1/enrol", body).await?;
        let answer: EnrolAnswer = serde_json::from_str(&answer)?;
        agents.push((place, answer.id.parse()?));
        first.get_or_insert(answer);
    }
    let first = first.ok_or(FleetError::Nobody)?;
    let bundle = CaBundle::from_pem(&first.authorities)?;
    let identity = KeyedCertificate::new(&first.certificate, key)?;
    let tls = ClientTls::new(&bundle, Some(&identity), Protocol::Http2)?;
    let addresses = match Addresses::new(&first.addresses) {
        Ok(told) => told.for_name(&name).and(&addresses),
        Err(_) => addresses,
    };
    Ok(Joined {
        dialer: Dialer::secure(addresses, tls),
        agents,
    })
}
