//! Encodings of ACME records.

use crate::record::{AcmeRecord, IssuedCertificate, OrderFailure};

form!(AcmeRecord {
    directory,
    thumbprint,
    encrypted,
    key_id,
    certificate,
    failure since 4
});
form!(OrderFailure {
    count,
    retry_at,
    generation,
    is_invalid,
    message
});
form!(IssuedCertificate {
    hosts,
    not_before,
    not_after
});
