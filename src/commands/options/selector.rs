//! `-l`, `--selector`. It is evaluated by the client.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::selector::Selector;

use super::lists::{keys, status};

/// Label selectors, all of which must match.
#[derive(Debug, Clone, Args)]
pub(crate) struct SelectorFlags {
    /// Filter by labels (for agents, attributes), such as `team=shop,tier!=db` or
    /// `'zone in (a,b)'`; repeatable
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Vec<Selector>,
}

impl SelectorFlags {
    pub(crate) fn is_set(&self) -> bool {
        !self.selector.is_empty()
    }

    pub(crate) fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.selector.iter().all(|it| it.matches(labels))
    }

    /// The objects that match; `None` without a selector.
    pub(crate) async fn objects(
        &self,
        client: &Client,
        limit: Option<&Namespace>,
    ) -> Result<Option<BTreeSet<ObjectKey>>> {
        if !self.is_set() {
            return Ok(None);
        }
        let mut report = status(client, limit).await?;
        report.objects.retain(|it| self.matches(&it.labels));
        Ok(Some(keys(&report)?.into_iter().collect()))
    }
}
