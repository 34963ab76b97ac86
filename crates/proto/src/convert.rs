//! Converts between protobuf messages and the model. Encoding is infallible, and decoding
//! validates.

use std::collections::HashMap;

use kelson_model::agent::{AgentDescription, Devices, PortRange, check_devices};
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_model::resources::{Amount, CustomResources, Resources, check_resource_name};
use kelson_model::restart::{RestartBackoff, RestartPolicy, RestartStage, Restarts};
use kelson_model::session::SessionEnd;
use kelson_model::task::{CheckState, Exit, ExitCause, MAX_TAKEN_PORTS, TaskState, TaskStatus};
use kelson_model::time::WallTime;
use kelson_model::volume::VolumeLabel;

use crate::v1;

/// A message cannot be represented in the model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// A required field is missing.
    #[error("the field {0} is missing")]
    Missing(&'static str),
    /// A number is out of range.
    #[error("the field {field} is {value}, which is out of range")]
    OutOfRange {
        /// The field's name.
        field: &'static str,
        /// The received value.
        value: u64,
    },
    /// An enum has a value that this version does not know.
    #[error("the field {field} has the unknown value {value}")]
    Unknown {
        /// The field's name.
        field: &'static str,
        /// The received value.
        value: i32,
    },
    /// A resource or device is invalid, or there are too many.
    #[error("{0}")]
    Resource(String),
    /// A string field cannot be parsed.
    #[error("the field {0} cannot be read")]
    Unreadable(&'static str),
}

impl From<&AgentDescription> for v1::AgentDescription {
    fn from(from: &AgentDescription) -> Self {
        let (others, devices) = (
            from.resources.custom.iter(),
            from.devices.clone().into_iter(),
        );
        Self {
            name: from.name.clone(),
            address: from.address.clone(),
            milli_cpus: from.resources.cpus.0,
            memory_bytes: from.resources.memory.0,
            disk_bytes: from.resources.disk.0,
            first_port: u32::from(from.ports.first),
            last_port: u32::from(from.ports.last),
            attributes: from.attributes.clone().into_iter().collect(),
            pid: from.pid,
            version: from.version.clone(),
            others: others
                .map(|(name, amount)| ((**name).to_owned(), amount.0))
                .collect(),
            devices: devices
                .map(|(name, ids)| (name, v1::Devices { ids }))
                .collect(),
        }
    }
}

fn port(field: &'static str, number: u32) -> Result<u16, ConvertError> {
    u16::try_from(number).map_err(|_| ConvertError::OutOfRange {
        field,
        value: u64::from(number),
    })
}

fn others(from: HashMap<String, u64>) -> Result<CustomResources, ConvertError> {
    let names = from.keys().try_for_each(|name| check_resource_name(name));
    names.map_err(ConvertError::Resource)?;
    let amounts = from.into_iter();
    Ok(amounts
        .map(|(name, amount)| (name.into(), Amount(amount.min(Resources::MAX_AMOUNT))))
        .collect())
}

impl TryFrom<v1::AgentDescription> for AgentDescription {
    type Error = ConvertError;
    fn try_from(from: v1::AgentDescription) -> Result<Self, Self::Error> {
        let ports = PortRange {
            first: port("first_port", from.first_port)?,
            last: port("last_port", from.last_port)?,
        };
        if ports.first == 0 || ports.first > ports.last {
            return Err(ConvertError::OutOfRange {
                field: "last_port",
                value: u64::from(ports.last),
            });
        }
        let devices = from.devices.into_iter();
        let devices: Devices = devices.map(|(name, devices)| (name, devices.ids)).collect();
        check_devices(&devices).map_err(ConvertError::Resource)?;
        let common = Resources::new(
            MilliCpus(from.milli_cpus.min(Resources::MAX_AMOUNT)),
            Bytes(from.memory_bytes.min(Resources::MAX_AMOUNT)),
            Bytes(from.disk_bytes.min(Resources::MAX_AMOUNT)),
        );
        let resources = Resources {
            custom: others(from.others)?,
            ..common
        };
        let resources = resources.with_devices(&devices);
        if resources.custom.iter().count() > CustomResources::MAX_NAMES {
            let max = CustomResources::MAX_NAMES;
            let text =
                format!("an agent can have at most {max} resources besides cpus, memory and disk");
            return Err(ConvertError::Resource(text));
        }
        Ok(Self {
            name: from.name,
            address: from.address,
            resources,
            devices,
            ports,
            attributes: from.attributes.into_iter().collect(),
            pid: from.pid,
            version: from.version,
        })
    }
}

impl From<TaskState> for v1::TaskState {
    fn from(state: TaskState) -> Self {
        match state {
            TaskState::Staging => Self::Staging,
            TaskState::Starting => Self::Starting,
            TaskState::Running => Self::Running,
            TaskState::Stopping => Self::Stopping,
            TaskState::Finished => Self::Finished,
            TaskState::Failed => Self::Failed,
            TaskState::Killed => Self::Killed,
            TaskState::Lost => Self::Lost,
        }
    }
}

fn task_state(value: i32) -> Result<TaskState, ConvertError> {
    let unknown = ConvertError::Unknown {
        field: "state",
        value,
    };
    match v1::TaskState::try_from(value).map_err(|_| unknown.clone())? {
        v1::TaskState::Unspecified => Err(unknown),
        v1::TaskState::Staging => Ok(TaskState::Staging),
        v1::TaskState::Starting => Ok(TaskState::Starting),
        v1::TaskState::Running => Ok(TaskState::Running),
        v1::TaskState::Stopping => Ok(TaskState::Stopping),
        v1::TaskState::Finished => Ok(TaskState::Finished),
        v1::TaskState::Failed => Ok(TaskState::Failed),
        v1::TaskState::Killed => Ok(TaskState::Killed),
        v1::TaskState::Lost => Ok(TaskState::Lost),
    }
}

impl From<CheckState> for v1::CheckState {
    fn from(state: CheckState) -> Self {
        match state {
            CheckState::Unknown => Self::Unknown,
            CheckState::Healthy => Self::Healthy,
            CheckState::Unhealthy => Self::Unhealthy,
        }
    }
}

fn check_state(value: i32) -> Result<CheckState, ConvertError> {
    match v1::CheckState::try_from(value).map_err(|_| ConvertError::Unknown {
        field: "health",
        value,
    })? {
        v1::CheckState::Unknown => Ok(CheckState::Unknown),
        v1::CheckState::Healthy => Ok(CheckState::Healthy),
        v1::CheckState::Unhealthy => Ok(CheckState::Unhealthy),
    }
}

impl From<&Exit> for v1::Exit {
    fn from(from: &Exit) -> Self {
        let cause = match from.cause {
            None | Some(ExitCause::MachineUnfit) => v1::ExitCause::Unspecified,
            Some(ExitCause::AgentGone) => v1::ExitCause::AgentGone,
            Some(ExitCause::MachineRestarted) => v1::ExitCause::MachineRestarted,
            Some(ExitCause::ShimDied) => v1::ExitCause::ShimDied,
            Some(ExitCause::RecordsUnreadable) => v1::ExitCause::RecordsUnreadable,
            Some(ExitCause::NotThere) => v1::ExitCause::NotThere,
            Some(ExitCause::PortsTaken) => v1::ExitCause::PortsTaken,
            Some(ExitCause::AgentEnds) => v1::ExitCause::AgentEnds,
            Some(ExitCause::Fenced) => v1::ExitCause::Fenced,
        };
        Self {
            code: from.code,
            signal: from.signal,
            oom: from.oom,
            by_agent: from.by_agent,
            reason: from.reason.clone(),
            cause: cause.into(),
            taken_ports: from.taken_ports.iter().copied().map(u32::from).collect(),
            machine_unfit: from.cause == Some(ExitCause::MachineUnfit),
        }
    }
}

fn exit(from: v1::Exit) -> Result<Exit, ConvertError> {
    let unknown = ConvertError::Unknown {
        field: "exit.cause",
        value: from.cause,
    };
    let cause = match v1::ExitCause::try_from(from.cause).map_err(|_| unknown)? {
        v1::ExitCause::Unspecified => from.machine_unfit.then_some(ExitCause::MachineUnfit),
        v1::ExitCause::AgentGone => Some(ExitCause::AgentGone),
        v1::ExitCause::MachineRestarted => Some(ExitCause::MachineRestarted),
        v1::ExitCause::ShimDied => Some(ExitCause::ShimDied),
        v1::ExitCause::RecordsUnreadable => Some(ExitCause::RecordsUnreadable),
        v1::ExitCause::NotThere => Some(ExitCause::NotThere),
        v1::ExitCause::PortsTaken => Some(ExitCause::PortsTaken),
        v1::ExitCause::AgentEnds => Some(ExitCause::AgentEnds),
        v1::ExitCause::Fenced => Some(ExitCause::Fenced),
    };
    let ports = from.taken_ports.into_iter();
    Ok(Exit {
        code: from.code,
        signal: from.signal,
        oom: from.oom,
        by_agent: from.by_agent,
        reason: from.reason,
        cause,
        taken_ports: ports
            .filter_map(|port| u16::try_from(port).ok())
            .take(MAX_TAKEN_PORTS)
            .collect(),
    })
}

impl From<SessionEnd> for v1::SessionEnd {
    fn from(end: SessionEnd) -> Self {
        match end {
            SessionEnd::UnknownAgent => Self::UnknownAgent,
            SessionEnd::OtherDirectory => Self::OtherDirectory,
            SessionEnd::OtherCluster => Self::OtherCluster,
            SessionEnd::Superseded => Self::Superseded,
            SessionEnd::Replaced => Self::Replaced,
            SessionEnd::Silent => Self::Silent,
            SessionEnd::Misspoken => Self::Misspoken,
            SessionEnd::Unavailable => Self::Unavailable,
        }
    }
}

/// Reads why a session is over; `None` for a reason that this version does not know.
pub fn session_end(value: i32) -> Option<SessionEnd> {
    match v1::SessionEnd::try_from(value).ok()? {
        v1::SessionEnd::Unspecified => None,
        v1::SessionEnd::UnknownAgent => Some(SessionEnd::UnknownAgent),
        v1::SessionEnd::OtherDirectory => Some(SessionEnd::OtherDirectory),
        v1::SessionEnd::OtherCluster => Some(SessionEnd::OtherCluster),
        v1::SessionEnd::Superseded => Some(SessionEnd::Superseded),
        v1::SessionEnd::Replaced => Some(SessionEnd::Replaced),
        v1::SessionEnd::Silent => Some(SessionEnd::Silent),
        v1::SessionEnd::Misspoken => Some(SessionEnd::Misspoken),
        v1::SessionEnd::Unavailable => Some(SessionEnd::Unavailable),
    }
}

impl From<&TaskStatus> for v1::TaskStatus {
    fn from(from: &TaskStatus) -> Self {
        Self {
            task: from.task.0,
            sequence: from.sequence,
            state: v1::TaskState::from(from.state).into(),
            health: v1::CheckState::from(from.health).into(),
            ready: from.ready,
            pid: from.pid,
            started_at_ms: from.started_at.map(|at| at.0),
            healthy_for_ms: from.healthy_for,
            exit: from.exit.as_ref().map(v1::Exit::from),
            isolation: from.isolation.clone(),
            restarts: from.restarts.as_ref().map(|it| v1::Restarts {
                count: it.count,
                streak: it.streak,
                proposed: it.stage == RestartStage::Proposed,
                reason: it.reason.clone(),
            }),
            message: from.message.clone(),
        }
    }
}

impl TryFrom<v1::TaskStatus> for TaskStatus {
    type Error = ConvertError;
    fn try_from(from: v1::TaskStatus) -> Result<Self, Self::Error> {
        let state = task_state(from.state)?;
        if state.is_terminal() && from.exit.is_none() {
            return Err(ConvertError::Missing("exit"));
        }
        Ok(Self {
            task: TaskId(from.task),
            sequence: from.sequence,
            state,
            health: check_state(from.health)?,
            ready: from.ready,
            pid: from.pid,
            started_at: from.started_at_ms.map(WallTime),
            healthy_for: from.healthy_for_ms,
            exit: from.exit.map(exit).transpose()?,
            isolation: from.isolation,
            restarts: from.restarts.map(|it| Restarts {
                count: it.count,
                streak: it.streak,
                stage: match it.proposed {
                    true => RestartStage::Proposed,
                    false => RestartStage::Accepted,
                },
                reason: it.reason,
            }),
            message: from.message,
        })
    }
}

impl From<RestartPolicy> for v1::RestartPolicy {
    fn from(from: RestartPolicy) -> Self {
        Self {
            initial_ms: from.backoff.initial.0,
            factor_thousandths: from.backoff.factor,
            max_ms: from.backoff.max.0,
            replica: from.is_replica,
            forbids_root: from.forbids_root,
            upstream: from.upstream,
            answered: from.answered,
            declined: from.is_declined,
            success_is_final: from.is_success_final,
        }
    }
}

impl From<v1::RestartPolicy> for RestartPolicy {
    fn from(from: v1::RestartPolicy) -> Self {
        Self {
            backoff: RestartBackoff {
                initial: Millis(from.initial_ms),
                factor: from.factor_thousandths,
                max: Millis(from.max_ms),
            },
            is_replica: from.replica,
            forbids_root: from.forbids_root,
            upstream: from.upstream,
            answered: from.answered,
            is_declined: from.declined,
            is_success_final: from.success_is_final,
        }
    }
}

impl From<&VolumeLabel> for v1::Volume {
    fn from(from: &VolumeLabel) -> Self {
        Self {
            volume: from.id.0,
            kind: from.object.kind.clone(),
            namespace: from.object.namespace.to_string(),
            workload: from.object.name.clone(),
            slot: from.slot,
            name: from.name.clone(),
            size_bytes: from.size.0,
            enforced: from.is_enforced,
        }
    }
}

impl TryFrom<v1::Volume> for VolumeLabel {
    type Error = ConvertError;
    fn try_from(from: v1::Volume) -> Result<Self, Self::Error> {
        let namespace = from.namespace.parse();
        let namespace = namespace.map_err(|_| ConvertError::Unreadable("namespace"))?;
        Ok(Self {
            id: VolumeId(from.volume),
            object: ObjectKey::new(&from.kind, namespace, &from.workload),
            slot: from.slot,
            name: from.name,
            size: Bytes(from.size_bytes.min(Resources::MAX_AMOUNT)),
            is_enforced: from.enforced,
        })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::object::Namespace;

    use super::*;

    fn description() -> AgentDescription {
        let ids = vec!["a".to_owned(), "b".to_owned()];
        let devices = Devices::from([("gpus".to_owned(), ids)]);
        let common = Resources::new(MilliCpus(4000), Bytes(1 << 30), Bytes(0));
        let tapes = [("tapes".into(), Amount(2500))];
        AgentDescription {
            name: "machine".to_owned(),
            address: "10.0.0.1".to_owned(),
            resources: Resources {
                custom: tapes.into_iter().collect(),
                ..common
            }
            .with_devices(&devices),
            devices,
            ports: PortRange { first: 1, last: 9 },
            attributes: [("zone".to_owned(), "a".to_owned())].into(),
            pid: 7,
            version: "0.1.0".to_owned(),
        }
    }

    #[test]
    fn agent_resources_round_trip_and_omitted_ones_are_absent() {
        let told = v1::AgentDescription::from(&description());
        assert_eq!(AgentDescription::try_from(told.clone()), Ok(description()));
        let earlier = v1::AgentDescription {
            others: HashMap::new(),
            devices: HashMap::new(),
            ..told
        };
        let read = AgentDescription::try_from(earlier).unwrap();
        assert!(read.devices.is_empty() && read.resources.custom.is_empty());
    }

    #[test]
    fn huge_capacities_are_clamped() {
        let told = v1::AgentDescription {
            disk_bytes: u64::MAX,
            others: [("tapes".to_owned(), u64::MAX)].into(),
            ..v1::AgentDescription::from(&description())
        };
        let read = AgentDescription::try_from(told).unwrap().resources;
        assert_eq!(read.disk, Bytes((1 << 53) - 1));
        assert_eq!(read.custom.get("tapes"), Amount((1 << 53) - 1));
        assert_eq!(read.memory, Bytes(1 << 30));
    }

    #[test]
    fn an_invalid_resource_is_rejected() {
        let with = |name: &str| {
            let mut told = v1::AgentDescription::from(&description());
            told.others.insert(name.to_owned(), 1);
            AgentDescription::try_from(told)
        };
        assert!(with("links").is_ok());
        assert!(matches!(with("cpus"), Err(ConvertError::Resource(_))));
        assert!(matches!(with("GPU"), Err(ConvertError::Resource(_))));
    }

    #[test]
    fn a_volume_round_trips() {
        let label = VolumeLabel {
            id: VolumeId(7),
            object: ObjectKey::new("Service", Namespace::default_namespace(), "db"),
            slot: 2,
            name: "data".to_owned(),
            size: Bytes(5),
            is_enforced: false,
        };
        let volume = v1::Volume::from(&label);
        assert_eq!(VolumeLabel::try_from(volume.clone()), Ok(label));
        let namespace = "No Name".to_owned();
        let wrong = VolumeLabel::try_from(v1::Volume {
            namespace,
            ..volume
        });
        assert_eq!(wrong, Err(ConvertError::Unreadable("namespace")));
    }

    #[test]
    fn a_status_round_trips() {
        let mut status = TaskStatus {
            task: TaskId(3),
            sequence: 2,
            state: TaskState::Failed,
            health: CheckState::Unhealthy,
            ready: false,
            pid: Some(17),
            started_at: Some(WallTime(5)),
            healthy_for: 9,
            exit: Some(Exit {
                code: Some(1),
                signal: None,
                oom: false,
                by_agent: false,
                reason: "exited with status 1".to_owned(),
                ..Exit::default()
            }),
            isolation: "memory: none".to_owned(),
            message: String::new(),
            restarts: None,
        };
        for cause in ExitCause::ALL.map(Some).into_iter().chain([None]) {
            let exit = status.exit.as_mut().unwrap();
            exit.cause = cause;
            exit.taken_ports = vec![8080, 20_000];
            assert_eq!(
                TaskStatus::try_from(v1::TaskStatus::from(&status)).unwrap(),
                status
            );
        }
    }

    #[test]
    fn every_session_close_reason_round_trips() {
        for end in SessionEnd::ALL {
            assert_eq!(session_end(v1::SessionEnd::from(end).into()), Some(end));
        }
        assert_eq!(session_end(0), None);
        assert_eq!(session_end(99), None);
    }

    #[test]
    fn a_terminal_status_without_an_exit_is_refused() {
        let status = v1::TaskStatus {
            task: 1,
            sequence: 1,
            state: v1::TaskState::Failed.into(),
            ..Default::default()
        };
        assert_eq!(
            TaskStatus::try_from(status),
            Err(ConvertError::Missing("exit"))
        );
    }
}
