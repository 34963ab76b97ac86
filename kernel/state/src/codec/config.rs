//! Encodings of the replicated configuration.

use crate::record::{ConfigContent, ConfigRecord};

form!(ConfigContent {
    fields,
    secret_fields,
    encrypted,
    key_id
});
form!(ConfigRecord {
    content,
    version,
    shipped
});
