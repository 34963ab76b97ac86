//! Encodings of the workload CA.

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::command::ChangeWorkloadCa;
use crate::record::{SealedCa, WorkloadCa};

form!(SealedCa {
    certificate,
    encrypted
});
form!(WorkloadCa {
    issuer,
    next,
    previous,
    phase,
    overlap,
    acknowledged
});
variants!(ChangeWorkloadCa, "change of the workload CA" {
    0 = Create(ca), 1 = Rotate(ca, overlap), 2 = Acknowledge(agent, phase), 3 = Advance(phase),
    4 = Reseal(ca),
});
