//! Encodings of blob records and unknown tasks.

use crate::record::{BlobRecord, UnknownTask};

form!(BlobRecord { size, since });
form!(UnknownTask { name, is_stopping });
