//! Parses an agent's custom resource and device flags.

use kelson_model::quantity::ParseQuantityError;
use kelson_model::resources::Amount;
use kelson_reconciler_core::manifest::check_resource;

/// Parses `tapes=2`.
///
/// # Errors
/// The name or the amount is invalid.
pub(crate) fn parse_resource(text: &str) -> Result<(String, Amount), String> {
    let (name, amount) = text.split_once('=').ok_or("write NAME=AMOUNT")?;
    check_resource(name)?;
    let wrong = |error: ParseQuantityError| error.to_string();
    Ok((name.to_owned(), amount.parse().map_err(wrong)?))
}

/// Parses `gpus=0,1`.
///
/// # Errors
/// The `=` is missing, or the name is invalid.
pub(crate) fn parse_devices(text: &str) -> Result<(String, Vec<String>), String> {
    let (name, ids) = text.split_once('=').ok_or("write NAME=ID,ID")?;
    check_resource(name)?;
    Ok((name.to_owned(), ids.split(',').map(str::to_owned).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_and_devices_are_parsed_and_typos_are_reported() {
        assert_eq!(
            parse_resource("tapes=2.5"),
            Ok(("tapes".to_owned(), Amount(2500)))
        );
        let ids = vec!["0".to_owned(), "1".to_owned()];
        assert_eq!(parse_devices("gpus=0,1"), Ok(("gpus".to_owned(), ids)));
        for (text, word) in [
            ("tapes", "NAME=AMOUNT"),
            ("tapes=two", "at most 3 decimals"),
            ("gpu=1", "did you mean gpus"),
            ("cpus=1", "cpus is built in"),
        ] {
            let found = parse_resource(text).err().unwrap_or_default();
            assert!(found.contains(word), "{text}: {found}");
        }
    }
}
