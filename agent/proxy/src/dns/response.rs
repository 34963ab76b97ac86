//! Builds a response and fits it into the client's size limit.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, Metadata, Query, ResponseCode};
use hickory_proto::rr::rdata::{NS, PTR, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};

use super::transport::Transport;
use super::zone::{Node, TASK_PREFIX};

/// Seconds for which a virtual IP may be cached. It changes only if its service is re-created.
const STABLE_TTL: u32 = 30;
/// Seconds for which endpoints and negative answers may be cached.
const SHORT_TTL: u32 = 1;
/// The largest UDP payload that no IPv6 path fragments.
const MAX_UDP_PAYLOAD: u16 = 1232;
/// The size of the smallest record: an A record with a compressed name.
const MIN_RECORD_BYTES: usize = 16;

pub(crate) struct Response {
    message: Message,
    limit: u16,
}

impl Response {
    pub(crate) fn to(request: &Message, transport: Transport) -> Self {
        let mut message = Message::response(request.id, request.op_code);
        message.metadata = Metadata::response_from_request(&request.metadata);
        // Without it, glibc and Go treat an empty answer as a referral.
        message.metadata.recursion_available = true;
        message.queries.extend(request.queries.first().cloned());
        if let Some(asked) = &request.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(MAX_UDP_PAYLOAD);
            edns.set_dnssec_ok(asked.flags().dnssec_ok);
            message.edns = Some(edns);
        }
        let limit = match transport {
            Transport::Udp => request.max_payload().min(MAX_UDP_PAYLOAD),
            Transport::Tcp => u16::MAX,
        };
        Self { message, limit }
    }

    /// Encodes an answer without an SOA record, which resolvers do not cache.
    pub(crate) fn error(mut self, code: ResponseCode) -> Option<Vec<u8>> {
        self.message.metadata.response_code = code;
        self.encode()
    }

    /// Encodes the answer for a name in the zone that its last `zone_labels` form.
    pub(crate) fn authoritative(
        mut self,
        query: &Query,
        zone_labels: usize,
        node: Option<Node>,
    ) -> Option<Vec<u8>> {
        self.message.metadata.authoritative = true;
        match node {
            None => self.message.metadata.response_code = ResponseCode::NXDomain,
            Some(_) if query.name.iter().count() == zone_labels => self.add_apex(query),
            Some(node) => self.add(query, node),
        }
        if self.message.answers.is_empty() {
            let zone = query.name.trim_to(zone_labels);
            self.message.authorities.push(soa(zone));
        }
        self.encode()
    }

    fn add_apex(&mut self, query: &Query) {
        if asks_for(query, RecordType::SOA) {
            self.message.answers.push(soa(query.name.clone()));
        }
        if let Ok(server) = Name::from_ascii("localhost.") {
            self.add_data(query, STABLE_TTL, RData::NS(NS(server)));
        }
    }

    fn add(&mut self, query: &Query, node: Node) {
        match node {
            Node::VirtualIp(address) => self.add_data(query, STABLE_TTL, RData::A(address.into())),
            Node::Addresses(mut addresses) => {
                addresses.retain(|it| asks_for(query, address_data(*it).record_type()));
                for address in self.rotate(addresses) {
                    self.add_data(query, SHORT_TTL, address_data(address));
                }
            }
            Node::Targets(service, targets) if asks_for(query, RecordType::SRV) => {
                let mut previous = None;
                for target in self.rotate(targets) {
                    let host = service.subset_host_name(&format!("{TASK_PREFIX}{}", target.task));
                    // In a deep namespace, the target can exceed the length of a DNS name.
                    let Ok(host) = Name::from_labels(host.split('.').map(str::as_bytes)) else {
                        self.message.metadata.response_code = ResponseCode::ServFail;
                        return;
                    };
                    let data = RData::SRV(SRV::new(0, 1, target.port, host.clone()));
                    self.add_data(query, SHORT_TTL, data);
                    if previous.replace(target.task) != Some(target.task) {
                        let data = address_data(target.address);
                        let record = Record::from_rdata(host, SHORT_TTL, data);
                        self.message.additionals.push(record);
                    }
                }
            }
            Node::Pointer(host) => match Name::from_labels(host.split('.').map(str::as_bytes)) {
                Ok(host) => self.add_data(query, SHORT_TTL, RData::PTR(PTR(host))),
                Err(_) => self.message.metadata.response_code = ResponseCode::NXDomain,
            },
            Node::Empty | Node::Targets(..) => {}
        }
    }

    fn add_data(&mut self, query: &Query, ttl: u32, data: RData) {
        if asks_for(query, data.record_type()) {
            let record = Record::from_rdata(query.name.clone(), ttl, data);
            self.message.answers.push(record);
        }
    }

    /// Spreads clients that use the first record, and drops what cannot fit in any case.
    fn rotate<T>(&self, mut items: Vec<T>) -> Vec<T> {
        let first = usize::from(self.message.id) % items.len().max(1);
        items.rotate_left(first);
        items.truncate(usize::from(self.limit) / MIN_RECORD_BYTES + 1);
        items
    }

    /// A truncated response keeps the answers that fit: musl before 1.2.4 never retries over TCP.
    fn encode(mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(512);
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_max_size(self.limit);
        if let Err(error) = self.message.emit(&mut encoder) {
            tracing::warn!(%error, "cannot encode a DNS response");
            return None;
        }
        let length = encoder.offset();
        bytes.truncate(length);
        let is_truncated = bytes.get(2).is_some_and(|flags| flags & 0b10 != 0);
        if is_truncated && !self.message.additionals.is_empty() {
            // Additional records are optional, so omitting them is no truncation.
            self.message.additionals.clear();
            return self.encode();
        }
        Some(bytes)
    }
}

pub(crate) fn asks_for(query: &Query, kind: RecordType) -> bool {
    query.query_type == kind || query.query_type == RecordType::ANY
}

fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(address.into()),
        IpAddr::V6(address) => RData::AAAA(address.into()),
    }
}

/// The zones have no secondary servers, so only the last field, the negative TTL, has an effect.
fn soa(zone: Name) -> Record {
    let data = SOA::new(zone.clone(), Name::root(), 1, 3600, 600, 86400, SHORT_TTL);
    Record::from_rdata(zone, SHORT_TTL, RData::SOA(data))
}
