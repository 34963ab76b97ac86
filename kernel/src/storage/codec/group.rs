//! Packs several entries, or their replies, into one payload of the Raft log.
//!
//! *Format:* the byte 3, then each part as a little-endian 32-bit length and its bytes. Any other
//! first byte marks a payload that is a single entry or reply.

use super::CodecError;

const FIRST_BYTE: u8 = 3;
/// An upper bound on the bytes that a group adds for each part.
pub(crate) const BYTES_PER_PART: usize = 1 + size_of::<u32>();

/// Packs the parts. A single part stays as it is.
pub(crate) fn pack(parts: &[impl AsRef<[u8]>]) -> Vec<u8> {
    if let [only] = parts {
        return only.as_ref().to_vec();
    }
    let parts = parts.iter().map(AsRef::as_ref);
    let mut group = Vec::with_capacity(parts.clone().map(|it| it.len() + BYTES_PER_PART).sum());
    group.push(FIRST_BYTE);
    for part in parts {
        group.extend(u32::try_from(part.len()).unwrap_or(u32::MAX).to_le_bytes());
        group.extend(part);
    }
    group
}

/// The parts of what [`pack`] returned.
pub(crate) fn unpack(payload: &[u8]) -> Result<Vec<&[u8]>, CodecError> {
    let Some(mut rest) = payload.strip_prefix(&[FIRST_BYTE]) else {
        return Ok(vec![payload]);
    };
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let part;
        (part, rest) = rest
            .split_first_chunk()
            .and_then(|(length, rest)| {
                rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
            })
            .ok_or(CodecError::TruncatedGroup)?;
        parts.push(part);
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_a_truncated_part_is_rejected() {
        let parts: [&[u8]; 2] = [&[2, 7], &[2]];
        let group = pack(&parts);
        assert_eq!(group, [3, 2, 0, 0, 0, 2, 7, 1, 0, 0, 0, 2]);
        assert_eq!(unpack(&group).unwrap(), parts);
        for length in [2, 6, 9, 11] {
            assert!(unpack(group.get(..length).unwrap()).is_err(), "{length}");
        }
        assert_eq!(unpack(&pack(&[[2, 7]])).unwrap(), [[2, 7]]);
    }
}
