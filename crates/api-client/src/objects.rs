//! Requests about one object.

use kelson_model::endpoints::ServiceView;
use kelson_model::object::ObjectKey;
use kelson_model::view::List;

use crate::api::Client;

/// The query that names an object.
pub fn object_query(key: &ObjectKey) -> [(&'static str, &str); 3] {
    [
        ("kind", &key.kind),
        ("namespace", key.namespace.as_str()),
        ("name", &key.name),
    ]
}

impl Client {
    /// The endpoints of a workload; `None` if it has none or the request fails.
    pub async fn service(&self, key: &ObjectKey) -> Option<ServiceView> {
        let list: List<ServiceView> = self
            .get_as("/v1/endpoints", &object_query(key))
            .await
            .ok()?;
        list.items.into_iter().next()
    }
}
