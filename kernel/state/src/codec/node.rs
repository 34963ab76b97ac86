//! Encodings of agents, frameworks and members.

use std::sync::Arc;

use kelson_model::agent::{AgentDescription, AgentState, PortRange, ProxyReport};
use kelson_model::framework::{
    Ceiling, Description, FrameworkFailureCause, KindDescription, Limits,
};
use kelson_model::member::{MemberDescription, Supports};
use kelson_model::namespace::Reservation;
use kelson_model::node_health::{ConditionKind, NodeCondition, ProbeReport};
use kelson_model::session::SessionEnd;

use crate::command::AgentCommand;
use crate::encoding::{CodecError, FieldCodec, Form, Name, Reader, Writer};
use crate::record::{
    Agent, Claim, Cordon, Drain, Framework, HeldDevice, MemberRecord, NetworkFault, NodeHealth,
};
use crate::version::CLUSTER_VERSION;

form!(Supports { oldest, newest });
form!(MemberDescription { name as Name, address, version as Name, supports });
form!(MemberRecord {
    id,
    key,
    description,
    removed_at
});

/// Uses the same tags as the standalone commands.
impl Form for AgentCommand {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Register(command) => {
                to.number(2);
                command.put(to);
            }
            Self::State(command) => {
                to.number(3);
                command.put(to);
            }
            Self::Statuses(command) => {
                to.number(4);
                command.put(to);
            }
            Self::Drift(command) => {
                to.number(5);
                command.put(to);
            }
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            2 => Self::Register(Form::take(from)?),
            3 => Self::State(Form::take(from)?),
            4 => Self::Statuses(Form::take(from)?),
            5 => Self::Drift(Form::take(from)?),
            number => {
                return Err(CodecError::Unknown {
                    what: "command of an agent",
                    number,
                });
            }
        })
    }
}

impl AgentCommand {
    /// An upper bound on its encoded size in an entry.
    pub fn bytes(&self) -> usize {
        let mut to = Writer::new(CLUSTER_VERSION);
        self.put(&mut to);
        to.finish().map_or(usize::MAX, |bytes| bytes.len())
    }
}

form!(PortRange { first, last });
form!(AgentDescription {
    name, address, resources, ports, attributes as Name, pid, version as Name, devices as Name since 2,
});
form!(Agent {
    id, token, speaker, incarnation, session, description, attributes as Name, state, state_since, state_at,
    is_written_off, is_awaited, drain, used, used_ports, used_in_range, last_port, taken_ports, capacity_version,
    used_devices since 2, claim since 2, unfit_until since 2, reservations since 2, proxy since 3,
    cordon since 3, health since 4,
});
form!(ProxyReport {
    dns,
    ingress,
    ingress_tls,
    problems,
    repairs
});
form!(NodeHealth {
    reported,
    probes,
    network_fault,
    admission
});
form!(NodeCondition {
    kind,
    reason,
    message as Unhashed,
    remedy as Unhashed,
});
numbers!(ConditionKind, "kind of node condition" {
    0 = DiskPressure, 1 = InodePressure, 2 = MemoryPressure, 3 = ContainerNetworkBlocked,
    4 = NetworkUnreachable, 5 = TunnelUnavailable, 6 = AddressesExhausted,
    7 = EncryptionUnavailable, 8 = AddressLost, 9 = DuplicateName, 10 = NewerBinaryUnused,
});
form!(ProbeReport {
    reaches_peers,
    covers_own_ports,
    silent_hosts,
    failed_ports
});
form!(NetworkFault { condition, tasks });
form!(Claim {
    workload,
    template,
    count,
    leaving,
    deadline,
    until
});
form!(HeldDevice { resource as Name, id as Name, share });
form!(Reservation { namespace, name as Name, resources, used });
form!(Drain {
    by,
    reason as Name,
    since,
    at,
    deadline
});
form!(Cordon { by, reason as Name, at });

numbers!(AgentState, "state of an agent" { 0 = Ready, 1 = Unreachable, 2 = Gone });
numbers!(SessionEnd, "end of a session" {
    0 = UnknownAgent, 1 = OtherDirectory, 2 = OtherCluster, 3 = Superseded, 4 = Replaced,
    5 = Silent, 6 = Misspoken, 7 = Unavailable,
});

form!(Limits {
    memory,
    operations,
    state_writes,
    state
});
form!(Ceiling {
    each,
    total_memory,
    total_state
});
form!(Description {
    name,
    version,
    kinds,
    config_schema
});
form!(KindDescription { kind as Name, schema, templates, count });
form!(Framework {
    key, component, description, namespaces, limits, config, is_built_in, fault as Unhashed, cause,
    fault_generation,
});
numbers!(FrameworkFailureCause, "cause of a fault" {
    0 = BadComponent, 1 = TooLarge, 2 = NotAllowed, 3 = Held, 4 = Unconfirmed, 5 = WentBack,
    6 = NotCertified, 7 = Failing,
});

/// Attributes.
impl FieldCodec<Arc<Vec<(String, String)>>> for Name {
    fn put(value: &Arc<Vec<(String, String)>>, to: &mut Writer) {
        to.count(value.len());
        for (name, value) in &**value {
            to.name(name);
            to.name(value);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Arc<Vec<(String, String)>>, CodecError> {
        let mut attributes = Vec::new();
        for _ in 0..from.count(2)? {
            attributes.push((from.name()?.to_owned(), from.name()?.to_owned()));
        }
        Ok(Arc::new(attributes))
    }
}
