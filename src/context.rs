//! The context of a command: global flags, API client and palette.

use anyhow::Result;
use kelson_api_client::Client;
use kelson_model::object::Namespace;

use crate::arguments::Common;
use crate::connect::resolve_address;
use crate::exit::Failure;
use crate::output::{Format, Palette};

/// The context that every command receives.
pub(crate) struct Context {
    /// The global flags.
    pub(crate) common: Common,
}

impl Context {
    /// The output format.
    pub(crate) fn format(&self) -> Format {
        self.common.output.format().unwrap_or_default()
    }

    /// The colours of stdout.
    pub(crate) fn palette(&self) -> Palette {
        Palette::for_stdout()
    }

    /// A client for the kernel selected by the flags, the environment or the current directory.
    ///
    /// # Errors
    /// The address is invalid, or none is given and the default would reach another repository's
    /// cluster.
    pub(crate) async fn client(&self) -> Result<Client> {
        let credentials = self.common.credentials.as_deref();
        let address = resolve_address(self.common.addr.as_deref(), credentials).await?;
        Ok(Client::new(address)?)
    }

    /// The namespace that objects are looked up in.
    ///
    /// # Errors
    /// Its name is invalid.
    pub(crate) fn namespace(&self) -> Result<Namespace, Failure> {
        match self
            .common
            .namespace
            .as_deref()
            .filter(|text| !text.is_empty())
        {
            Some(text) => text
                .parse()
                .map_err(|error| Failure::usage(format!("{error}"))),
            None => Ok(Namespace::default_namespace()),
        }
    }

    /// The namespace given with `-n`; `None` for all.
    ///
    /// # Errors
    /// Its name is invalid.
    pub(crate) fn explicit_namespace_filter(&self) -> Result<Option<Namespace>, Failure> {
        match &self.common.namespace {
            Some(_) => self.namespace_filter(),
            None => Ok(None),
        }
    }

    /// The namespace that lists are limited to; `None` for all.
    ///
    /// # Errors
    /// Its name is invalid.
    pub(crate) fn namespace_filter(&self) -> Result<Option<Namespace>, Failure> {
        if self.common.all_namespaces {
            Ok(None)
        } else {
            self.namespace().map(Some)
        }
    }
}
