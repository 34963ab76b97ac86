//! `--stale`: what one member has is enough.

use clap::Args;
use kelson_client::Client;

/// How new an answer has to be.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Freshness {
    /// Take what the member that answers has, although others may know more; it needs no leader.
    /// With an index, it is waited for until it has come that far
    #[arg(
        long,
        value_name = "INDEX",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "0"
    )]
    stale: Option<u64>,
}

impl Freshness {
    /// The client, which reads so from now on.
    pub(crate) fn of(self, client: Client) -> Client {
        client.with_stale(self.stale)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Typed {
        objects: Vec<String>,
        #[command(flatten)]
        freshness: Freshness,
    }

    #[test]
    fn an_index_stands_behind_an_equals_sign_and_a_name_is_none() {
        for (line, stale, objects) in [
            ("status web", None, 1),
            ("status --stale web", Some(0), 1),
            ("status --stale=88", Some(88), 0),
        ] {
            let typed = Typed::try_parse_from(line.split(' ')).unwrap();
            assert_eq!(typed.freshness.stale, stale, "{line}");
            assert_eq!(typed.objects.len(), objects, "{line}");
        }
    }
}
