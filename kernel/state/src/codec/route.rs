//! Encodings of Route statuses and ACME records.

use crate::command::{RecordAcme, RecordRouteStatuses};
use crate::record::{AcmeRecord, IssuedCertificate};

form!(AcmeRecord {
    directory,
    thumbprint,
    encrypted,
    key_id,
    certificate
});
form!(IssuedCertificate {
    hosts,
    not_before,
    not_after
});
form!(RecordAcme { owner, record });
form!(RecordRouteStatuses { statuses });
