//! The messages of a copy: MessagePack behind a length. Names are relative to the directory that
//! was entered last.

use std::ffi::OsString;
use std::io::{BufReader, Read, Write};

use serde::{Deserialize, Serialize};

use crate::attributes::Attributes;
use crate::blocks::{Block, Hashing};
use crate::error::{CopyError, Result};

pub(crate) const VERSION: u32 = 1;
const MAX_MESSAGE: usize = 16 << 20;
const BUFFER: usize = 256 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The protocol's version, and the disk space that the tree takes.
    Hello(u32, Hashing, u64),
    /// In the receiver's listing: a file, followed by its `Hashes`.
    HasFile(OsString),
    Hashes(Vec<Block>),
    /// In the listing: an entry that is neither a directory nor the first name of a file.
    HasOther(OsString),
    /// Ends the listing of a directory.
    Listed,
    /// Enters a directory, which is created if necessary.
    Enter(OsString),
    /// Opens or creates a file, and sets its length.
    Open(OsString, u64),
    /// An offset in that file, and the number of bytes that follow this message.
    Data(u64, u64),
    /// The offset of a block that is now a hole.
    Hole(u64),
    /// Leaves that file or directory.
    Close(Attributes),
    Symlink(OsString, OsString, Attributes),
    /// A FIFO, or a device with its number.
    Special(OsString, u64, Attributes),
    /// A hard link, with the components of its target's path.
    Link(OsString, Vec<OsString>),
    Remove(OsString),
    /// Ends a pass, and tells whether it is the last.
    Sync(bool),
    Synced,
}

pub(crate) trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

pub(crate) struct Wire<'a> {
    stream: BufReader<Box<dyn Duplex + 'a>>,
    unsent: Vec<u8>,
}

impl<'a> Wire<'a> {
    pub(crate) fn new(stream: impl Read + Write + 'a) -> Self {
        Self {
            stream: BufReader::new(Box::new(stream)),
            unsent: Vec::new(),
        }
    }

    pub(crate) fn send(&mut self, message: &Message) -> Result<()> {
        let bytes = rmp_serde::to_vec(message).map_err(std::io::Error::other)?;
        self.write(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes())?;
        self.write(&bytes)
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.unsent.extend_from_slice(bytes);
        if self.unsent.len() >= BUFFER {
            self.flush()?;
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        let stream = self.stream.get_mut();
        let written = stream.write_all(&self.unsent).and_then(|()| stream.flush());
        self.unsent.clear();
        written.map_err(CopyError::Connection)
    }

    pub(crate) fn receive(&mut self) -> Result<Message> {
        let mut length = [0; 4];
        self.read(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_MESSAGE {
            return Err(CopyError::Protocol("an oversized message"));
        }
        let mut bytes = vec![0; length];
        self.read(&mut bytes)?;
        rmp_serde::from_slice(&bytes).map_err(|_| CopyError::Protocol("an unreadable message"))
    }

    pub(crate) fn read(&mut self, bytes: &mut [u8]) -> Result<()> {
        self.stream.read_exact(bytes).map_err(CopyError::Connection)
    }
}

pub(crate) const UNEXPECTED: CopyError = CopyError::Protocol("an unexpected message");
