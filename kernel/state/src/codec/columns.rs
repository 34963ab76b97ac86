//! Columnar delta encoding for rows of integers. If rows are similar, each value takes one byte.

use crate::encoding::{CodecError, Reader, Writer};

/// Writes the first `width` values of each row, column by column. The row count is not written.
pub(super) fn put_columns<const N: usize>(rows: &[[u64; N]], width: usize, to: &mut Writer) {
    for column in 0..width {
        let mut last = 0;
        for number in rows.iter().filter_map(|row| row.get(column)) {
            to.delta(&mut last, *number);
        }
    }
}

/// Reads `count` rows of `width` values, each at least one byte long. The remaining columns are 0.
pub(super) fn take_columns<const N: usize>(
    count: usize,
    width: usize,
    from: &mut Reader<'_>,
) -> Result<Vec<[u64; N]>, CodecError> {
    let min_bytes = count.checked_mul(width.max(1));
    if min_bytes.is_none_or(|min_bytes| min_bytes > from.remaining()) {
        return Err(CodecError::Truncated);
    }
    let mut rows = vec![[0; N]; count];
    for column in 0..width {
        let mut last = 0;
        for number in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
            *number = from.delta(&mut last)?;
        }
    }
    Ok(rows)
}

/// Converts a value to a narrower integer type.
pub(super) fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T, CodecError> {
    T::try_from(number).map_err(|_| CodecError::Number)
}
