//! Splits files into blocks and hashes them.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use rustix::rand::{GetRandomFlags, getrandom};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

const MIN_BLOCK: u64 = 32 << 10;
pub(crate) const MAX_BLOCK: u64 = 8 << 20;
/// Blocks grow with the tree, so that their hashes take at most about 100 MiB.
const MAX_BLOCKS: u64 = 4 << 20;
/// One read, which stays in the processor's cache until it is hashed.
const READ: u64 = 256 << 10;
/// The fewest reads that are worth a thread.
const READS_PER_THREAD: usize = 16;
const MAX_THREADS: usize = 16;
const SECRET_BYTES: usize = 192;

/// The offset and hash of a block that is not a hole.
pub(crate) type Block = (u64, [u64; 2]);

/// The parameters of one connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Hashing {
    pub(crate) block: u64,
    /// Random, so that nobody can prepare data whose hashes collide.
    secret: Vec<u8>,
}

impl Hashing {
    pub(crate) fn for_tree(bytes: u64) -> io::Result<Self> {
        let mut secret = vec![0_u8; SECRET_BYTES];
        getrandom(secret.as_mut_slice(), GetRandomFlags::empty())?;
        let block = (bytes / MAX_BLOCKS)
            .clamp(MIN_BLOCK, MAX_BLOCK)
            .next_power_of_two();
        Ok(Self { block, secret })
    }

    pub(crate) fn is_valid(&self) -> bool {
        (MIN_BLOCK..=MAX_BLOCK).contains(&self.block) && self.block.is_power_of_two()
    }

    /// The reads that cover all blocks with data. Seeking also waits for a write in progress.
    pub(crate) fn reads(&self, file: &File, length: u64) -> io::Result<Vec<Range<u64>>> {
        let (mut reads, mut at) = (Vec::new(), 0);
        while at < length {
            let extent = seek(file, SeekFrom::Data(at))
                .and_then(|start| Ok((start, seek(file, SeekFrom::Hole(start))?)));
            let (start, end) = match extent {
                Err(Errno::NXIO) => break,
                extent => extent?,
            };
            let end = end.max(start + 1).next_multiple_of(self.block).min(length);
            at = start - start % self.block;
            while at < end {
                let next = (at + READ.max(self.block)).min(end);
                reads.push(at..next);
                at = next;
            }
        }
        Ok(reads)
    }

    /// Reads a range and hashes its blocks. What the file has lost meanwhile reads as zeros.
    pub(crate) fn read(
        &self,
        file: &File,
        range: &Range<u64>,
        buffer: &mut Vec<u8>,
    ) -> io::Result<Vec<Block>> {
        buffer.resize((range.end - range.start) as usize, 0);
        match file.read_exact_at(buffer, range.start) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => buffer.fill(0),
            read => read?,
        }
        let blocks = buffer
            .chunks(self.block as usize)
            .zip(0..)
            .map(|(data, index): (_, u64)| {
                let hash = XxHash3_128::oneshot_with_secret(&self.secret, data)
                    .map_err(|_| io::ErrorKind::InvalidInput)?;
                Ok((
                    range.start + index * self.block,
                    [hash as u64, (hash >> 64) as u64],
                ))
            });
        blocks.collect()
    }

    /// Hashes a file, in parallel if it is large.
    pub(crate) fn scan(&self, file: &File, length: u64) -> io::Result<Vec<Block>> {
        let hash = |reads: &[Range<u64>]| {
            let (mut buffer, mut blocks) = (Vec::new(), Vec::new());
            for range in reads {
                blocks.extend(self.read(file, range, &mut buffer)?);
            }
            io::Result::Ok(blocks)
        };
        let reads = self.reads(file, length)?;
        if reads.len() <= READS_PER_THREAD {
            return hash(&reads);
        }
        let threads = std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(MAX_THREADS);
        std::thread::scope(|scope| {
            let shares = reads.chunks(reads.len().div_ceil(threads).max(READS_PER_THREAD));
            let threads =
                shares.map(|it| std::thread::Builder::new().spawn_scoped(scope, || hash(it)));
            let mut blocks = Vec::new();
            for thread in Vec::from_iter(threads) {
                blocks.extend(
                    thread?
                        .join()
                        .map_err(|_| io::Error::other("a hashing thread panicked"))??,
                );
            }
            Ok(blocks)
        })
    }
}
