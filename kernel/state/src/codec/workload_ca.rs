//! Encodings of the workload CA.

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
