//! Compiles a regular expression within a size limit, and prices its searches by that size.

/// The size classes of compiled patterns, in units of [`UNIT_BYTES`]. The largest holds any
/// character repeated 1,000 times, which is the highest count that RE2 accepts.
const WEIGHTS: [usize; 4] = [1, 4, 32, 128];
pub(super) const UNIT_BYTES: usize = 16 << 10;

/// Calls `build` with rising size limits, and returns the pattern with its weight.
pub(super) fn compile_smallest<T>(
    mut build: impl FnMut(usize) -> Result<T, regex::Error>,
) -> Result<(T, usize), String> {
    for weight in WEIGHTS {
        match build(weight * UNIT_BYTES) {
            Ok(compiled) => return Ok((compiled, weight)),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(error) => {
                // The lines before the last one quote the pattern.
                let error = error.to_string();
                let cause = error
                    .lines()
                    .next_back()
                    .unwrap_or_default()
                    .trim_start_matches("error: ");
                return Err(format!("the regular expression is invalid: {cause}"));
            }
        }
    }
    Err("the regular expression is too large; check lengths with size() instead".to_owned())
}
