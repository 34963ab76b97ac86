//! The row keys that the change journal stores.

use std::sync::Arc;

use crate::encoding::{CodecError, Form, Reader, Writer};
use crate::state::{RowKey, SeatTombstone};

impl Form for RowKey {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Object(key) => {
                to.number(0);
                key.put(to);
            }
            Self::Task(id) => {
                to.number(1);
                id.put(to);
            }
            Self::Agent(id) => {
                to.number(2);
                id.put(to);
            }
            Self::Framework(key) => {
                to.number(3);
                key.put(to);
            }
            Self::Source(name) => {
                to.number(4);
                to.name(name);
            }
            Self::Drift => to.number(5),
            Self::Event(index, place) => {
                to.number(6);
                to.number(*index);
                place.put(to);
            }
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Object(Form::take(from)?),
            1 => Self::Task(Form::take(from)?),
            2 => Self::Agent(Form::take(from)?),
            3 => Self::Framework(Form::take(from)?),
            4 => Self::Source(Arc::new(from.name()?.to_owned())),
            5 => Self::Drift,
            6 => Self::Event(from.number()?, Form::take(from)?),
            number => {
                return Err(CodecError::Unknown {
                    what: "kind of row",
                    number,
                });
            }
        })
    }
}

impl Form for SeatTombstone {
    fn put(&self, to: &mut Writer) {
        match self {
            Self::Workload(id) => {
                to.number(0);
                id.put(to);
            }
            Self::Task(id, agent) => {
                to.number(1);
                id.put(to);
                agent.put(to);
            }
        }
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match from.number()? {
            0 => Self::Workload(Form::take(from)?),
            1 => Self::Task(Form::take(from)?, Form::take(from)?),
            number => {
                return Err(CodecError::Unknown {
                    what: "farewell",
                    number,
                });
            }
        })
    }
}
