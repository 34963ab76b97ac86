//! Named JSON values in the seat's state, per workload or shared. They survive restores and leader
//! changes. A workload's values are deleted with it.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::scheduler_api::Reads;
use crate::turn::Turn;

const PREFIX: &str = "of/";
const SHARED: &str = "shared/";

pub(crate) fn key(workload: u64, name: &str) -> String {
    format!("{PREFIX}{workload}/{name}")
}

impl Reads<'_> {
    /// Reads a stored value of a workload, including the writes of this turn.
    ///
    /// # Errors
    /// The value is not a `T`.
    pub fn kept<T: DeserializeOwned>(
        &self,
        workload: u64,
        name: &str,
    ) -> Result<Option<T>, String> {
        parse(self.state(&key(workload, name)), name)
    }

    /// Reads a value that all workloads of the seat share, including the writes of this turn.
    ///
    /// # Errors
    /// The value is not a `T`.
    pub fn shared<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, String> {
        parse(self.state(&format!("{SHARED}{name}")), name)
    }
}

pub(crate) fn parse<T: DeserializeOwned>(
    bytes: Option<Vec<u8>>,
    name: &str,
) -> Result<Option<T>, String> {
    let value = bytes.map(|bytes| serde_json::from_slice(&bytes));
    value
        .transpose()
        .map_err(|error| format!("stored value '{name}' cannot be read: {error}"))
}

impl Turn<'_> {
    /// Stores a value of a workload under a name of at most 200 bytes. An unchanged value is not
    /// written again.
    pub fn keep(&mut self, workload: u64, name: &str, value: &impl Serialize) {
        self.write(workload, name, value);
    }

    /// Like [`Self::keep`], and returns the value's size and whether it has changed.
    pub(crate) fn write(
        &mut self,
        workload: u64,
        name: &str,
        value: &impl Serialize,
    ) -> (usize, bool) {
        self.write_at(&key(workload, name), value)
    }

    /// Stores a value for all workloads of the seat. It outlives each of them.
    pub fn share(&mut self, name: &str, value: &impl Serialize) {
        self.write_at(&format!("{SHARED}{name}"), value);
    }

    fn write_at(&mut self, key: &str, value: &impl Serialize) -> (usize, bool) {
        // A value that cannot be serialized is stored empty, so reading it fails.
        self.write_bytes(key, serde_json::to_vec(value).unwrap_or_default())
    }

    fn write_bytes(&mut self, key: &str, bytes: Vec<u8>) -> (usize, bool) {
        let is_new = self.read.state(key).as_ref() != Some(&bytes);
        if is_new {
            self.set_state(key, &bytes);
        }
        (bytes.len(), is_new)
    }

    /// Deletes a stored value of a workload, if it exists.
    pub fn discard(&mut self, workload: u64, name: &str) {
        let key = key(workload, name);
        if self.read.state(&key).is_some() {
            self.delete_state(&key);
        }
    }
}

/// The first page of a workload's keys.
pub(crate) fn keys(read: Reads<'_>, workload: u64) -> Vec<String> {
    read.keys(&key(workload, ""), "")
}

/// The workloads that have stored values.
pub(crate) fn owners(read: Reads<'_>) -> BTreeSet<u64> {
    let owner = |key: &String| {
        let (workload, _) = key.strip_prefix(PREFIX)?.split_once('/')?;
        workload.parse::<u64>().ok()
    };
    let (mut owners, mut after) = (BTreeSet::new(), String::new());
    loop {
        let mut keys = read.keys(PREFIX, &after);
        owners.extend(keys.iter().filter_map(owner));
        match keys.pop() {
            Some(last) => after = last,
            None => return owners,
        }
    }
}
