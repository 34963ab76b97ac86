//! Container images and artifacts: registries, downloads and the cache of a node.
//!
//! The kernel uses [`Registries`] to list and resolve tags, to verify signatures and to download
//! scheduler components. An agent has one [`Store`], which turns an image into overlayfs lower
//! directories. This crate mounts nothing and starts no process.
//!
//! References, manifests and configurations are parsed by `oci-client` and `oci-spec`. Requests go
//! through `http.rs`: the client of `oci-client` buffers manifests and tokens without a limit and
//! does not expose `Retry-After`.
//!
//! Read `registry/session.rs` for the protocol, `store/pull.rs` for authorization, and
//! `archive/tree.rs` for how unpacking is confined.

mod archive;
mod body;
mod error;
mod http;
mod registry;
mod store;

pub use error::{Error, ErrorKind};
pub use registry::cluster::ClusterRegistry;
pub use registry::endpoints::Registries;
pub use registry::layout::{LOCAL_REGISTRY, add_archive};
pub use registry::manifest::{Healthcheck, ImageConfig};
pub use registry::settings::{Mirror, RegistrySettings};
pub use store::artifact::{CachedArtifact, Install};
pub use store::cache::{Store, StoreSettings};
pub use store::image::Image;
pub use store::owners::SubordinateIds;
pub use store::progress::Progress;
pub use store::pull::Pull;
