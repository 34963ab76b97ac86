//! Blobs, and tasks of another cluster.

use crate::command::{ForgetBlobs, RecordBlobs, RecordStrangers};
use crate::record::{BlobRecord, Stranger};

form!(RecordBlobs { blobs });
form!(ForgetBlobs { blobs });
form!(BlobRecord { size, since });
form!(RecordStrangers {
    agent,
    incarnation,
    tasks
});
form!(Stranger { name, is_ending });
