//! Reads filtered and paged lists.
//!
//! *Guarantees:* a row that exists throughout a read is returned exactly once, because each page
//! starts after the last key of the previous one. The index and the other fields are those of the
//! first page.

use kelson_model::report::{StatusReport, TaskList};
use kelson_model::view::{List, ObjectView};
use serde::de::DeserializeOwned;

use crate::api::Client;
use crate::error::ClientError;

type Query<'a> = [(&'a str, &'a str)];

/// A response that can be read in pages.
pub trait PagedList: DeserializeOwned {
    /// The route.
    const PATH: &'static str;
    /// Keeps a page of large rows below the size limit of a response.
    const PAGE_ROWS: usize = 5_000;

    /// The number of rows.
    fn row_count(&self) -> usize;

    /// The `after` parameter that selects the rows that follow.
    fn cursor(&self) -> Option<String>;

    /// Appends the rows of the next page.
    fn append(&mut self, next: Self);
}

impl PagedList for TaskList {
    const PATH: &'static str = "/v1/tasks";

    fn row_count(&self) -> usize {
        self.items.len()
    }

    fn cursor(&self) -> Option<String> {
        self.items.last().map(|it| it.id.clone())
    }

    fn append(&mut self, next: Self) {
        self.items.extend(next.items);
    }
}

impl PagedList for StatusReport {
    const PATH: &'static str = "/v1/status";

    fn row_count(&self) -> usize {
        self.objects.len()
    }

    fn cursor(&self) -> Option<String> {
        let last = self.objects.last()?;
        Some(format!("{}/{}/{}", last.kind, last.namespace, last.name))
    }

    fn append(&mut self, next: Self) {
        self.objects.extend(next.objects);
    }
}

impl PagedList for List<ObjectView> {
    const PATH: &'static str = "/v1/objects";
    /// A row has a specification and its history.
    const PAGE_ROWS: usize = 500;

    fn row_count(&self) -> usize {
        self.items.len()
    }

    fn cursor(&self) -> Option<String> {
        let ObjectView { kind, metadata, .. } = self.items.last()?;
        Some(format!("{kind}/{}/{}", metadata.namespace, metadata.name))
    }

    fn append(&mut self, next: Self) {
        self.items.extend(next.items);
    }
}

impl Client {
    /// Reads the rows of a list of any length that match `query` and `filters`.
    ///
    /// # Errors
    /// As [`Client::get_as`].
    pub async fn list<T: PagedList>(
        &self,
        query: &Query<'_>,
        filters: &Query<'_>,
    ) -> Result<T, ClientError> {
        self.pages(&[query, filters].concat(), T::PAGE_ROWS).await
    }

    /// Reads a list in pages of `rows` rows.
    ///
    /// # Errors
    /// As [`Client::get_as`].
    pub async fn pages<T: PagedList>(
        &self,
        query: &Query<'_>,
        rows: usize,
    ) -> Result<T, ClientError> {
        let limit = rows.to_string();
        let query = [query, &[("limit", limit.as_str())]].concat();
        let mut list: T = self.get_as(T::PATH, &query).await?;
        let mut received = list.row_count();
        while let Some(cursor) = list.cursor().filter(|_| received == rows) {
            let query = [query.as_slice(), &[("after", cursor.as_str())]].concat();
            let page: T = self.get_as(T::PATH, &query).await?;
            received = page.row_count();
            list.append(page);
        }
        Ok(list)
    }
}
