//! Support for container tests: an isolated network, a registry, images and mock servers.

mod image;
mod lan;
mod lan_cluster;
mod mock_server;
mod namespace;
mod registry;
mod tools;
mod unprivileged;

pub use image::{ImageBuilder, Pushed};
pub use lan::{LanHost, in_network};
pub use lan_cluster::{Container, LanCluster};
pub use mock_server::{MockServer, Request, Response};
pub use namespace::{enter, hide_nft, is_root, isolate_process, share_checkout};
pub use registry::Registry;
pub use tools::{PACKAGES, path, tool};
pub use unprivileged::unprivileged_dev;
